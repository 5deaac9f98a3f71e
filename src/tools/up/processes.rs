//! The processes of this machine, as far as this user may see them. Linux shows them in `/proc`;
//! elsewhere `lsof` and `ps` do.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The file of a data directory that a running node has locked.
pub const LOCK: &str = "lock";

/// The nodes that use the data directories of these ports in `dir`: the port and the process of
/// each.
pub fn nodes_in(dir: &Path, ports: &[u16]) -> BTreeSet<(u16, u32)> {
    // As the system names the files that a process has open.
    let Ok(dir) = dir.canonicalize() else { return BTreeSet::new() };
    let data = |port: u16| dir.join(port.to_string());
    let mut nodes = BTreeSet::new();
    if !has_proc() {
        for port in ports {
            let [of_dir, of_lock] =
                [data(*port), data(*port).join(LOCK)].map(|path| lsof(&[&path.to_string_lossy()]));
            nodes.extend(of_dir.intersection(&of_lock).map(|id| (*port, *id)));
        }
        return nodes;
    }
    for id in all() {
        let port_of = |used: PathBuf| ports.iter().find(|port| used == data(**port));
        nodes.extend(data_dirs_of(id).into_iter().filter_map(port_of).map(|port| (*port, id)));
    }
    nodes
}

/// The data directories from which a process runs a node.
///
/// The name of the program proves nothing: a node may be called `nodesync-0.2.0`, and another
/// program `nodesync`. A node keeps its directory open, and the file `lock` in it open for writing
/// (`wal/data_dir/lock.rs`). A program that copies the directory only reads that file.
pub fn data_dirs_of(id: u32) -> Vec<PathBuf> {
    let files: Vec<(PathBuf, PathBuf)> = descriptors(id).collect();
    // proc(5): the permissions of a descriptor's link are the mode in which the file is open.
    let is_for_writing =
        |link: &Path| link.symlink_metadata().is_ok_and(|link| !link.permissions().readonly());
    let locks = files.iter().filter(|(link, file)| file.ends_with(LOCK) && is_for_writing(link));
    let dirs = locks.filter_map(|(_, lock)| lock.parent());
    dirs.filter(|dir| files.iter().any(|(_, file)| file == dir)).map(Path::to_owned).collect()
}

/// The processes that listen on this port.
pub fn listeners_on(port: u16) -> BTreeSet<u32> {
    if !has_proc() {
        return lsof(&["-nP", &format!("-iTCP:{port}"), "-sTCP:LISTEN"]);
    }
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(fs::read_to_string);
    let socket = |row: &str| match row.split_whitespace().collect::<Vec<_>>()[..] {
        // The local port in hexadecimal, the state LISTEN, and the number of the socket.
        [_, local, _, "0A", _, _, _, _, _, number, ..] => {
            local.ends_with(&format!(":{port:04X}")).then(|| format!("socket:[{number}]").into())
        }
        _ => None,
    };
    let rows = tables.iter().flatten().flat_map(|table| table.lines());
    let sockets: Vec<PathBuf> = rows.filter_map(socket).collect();
    all().filter(|id| descriptors(*id).any(|(_, file)| sockets.contains(&file))).collect()
}

/// The command line of a process, in one line.
pub fn command_line(id: u32) -> String {
    let words = fs::read(format!("/proc/{id}/cmdline"));
    let words = words.map_or_else(|_| ps("args=", id), |it| String::from_utf8_lossy(&it).into());
    words.replace(char::is_control, " ").trim_end().to_owned()
}

/// True unless the process has ended, even if its parent has not asked for its status yet.
pub fn lives(id: u32) -> bool {
    if !has_proc() {
        return ps("stat=", id).starts_with(|state| state != 'Z');
    }
    let Ok(status) = fs::read_to_string(format!("/proc/{id}/status")) else { return false };
    // The state is that of the first thread. Other threads may still run.
    !(status.contains("State:\tZ") && status.contains("Threads:\t1\n"))
}

fn has_proc() -> bool {
    Path::new("/proc/self/fd").is_dir()
}

/// The ids of all processes. Empty without `/proc`.
pub fn all() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The open files of a process: the link in `/proc`, and the file that it leads to.
fn descriptors(id: u32) -> impl Iterator<Item = (PathBuf, PathBuf)> {
    let links = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
    links.filter_map(|link| Some((link.path(), fs::read_link(link.path()).ok()?)))
}

fn lsof(words: &[&str]) -> BTreeSet<u32> {
    let ids = output(Command::new("lsof").arg("-t").args(words));
    ids.lines().filter_map(|id| id.parse().ok()).collect()
}

fn ps(column: &str, id: u32) -> String {
    output(Command::new("ps").args(["-o", column, "-p", &id.to_string()]))
}

/// The output of a command. Empty if it cannot run.
fn output(command: &mut Command) -> String {
    let bytes = command.output().map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&bytes).trim().to_owned()
}
