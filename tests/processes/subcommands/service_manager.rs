//! A node under a service manager: what it says to systemd over its life (`Type=notify`).

use std::fs::{self, File};
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use rustix::process::Signal;

use crate::common::cluster::Cluster;
use crate::common::tool::limited;
use crate::common::{SOON, eventually, shared};
use crate::memory::working_memory::{FULL_FOLLOWER_MB, with_full_follower_behind};

/// The next message of the node that begins with this.
#[track_caller]
fn hear(manager: &UnixDatagram, wanted: &str) -> String {
    let mut message = [0; 256];
    loop {
        let len = manager.recv(&mut message).unwrap_or_else(|error| panic!("{wanted}: {error}"));
        let text = String::from_utf8_lossy(&message[..len]).into_owned();
        if text.starts_with(wanted) {
            return text;
        }
    }
}

/// The messages that have arrived and are still unread.
fn unread(manager: &UnixDatagram) -> Vec<String> {
    let (mut message, mut texts) = ([0; 256], Vec::new());
    manager.set_nonblocking(true).unwrap();
    while let Ok(len) = manager.recv(&mut message) {
        texts.push(String::from_utf8_lossy(&message[..len]).into_owned());
    }
    manager.set_nonblocking(false).unwrap();
    texts
}

#[test]
fn a_service_manager_hears_that_a_node_is_ready_alive_and_stopping() {
    let _shared = shared();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(SOON)).unwrap();
    let mut cluster = Cluster::new(1, &[]);
    let node = &mut cluster.nodes[0];
    let mut command = node.command();
    command.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "200000");
    node.start_by(command);
    // The port is open by now, so the first attempt must succeed.
    hear(&manager, "READY=1");
    node.resp();
    let status = hear(&manager, "STATUS=");
    assert!(status.contains("members: 1; applied index: "), "{status}");
    for _ in 0..3 {
        hear(&manager, "WATCHDOG=1");
    }
    node.signal(Signal::TERM);
    hear(&manager, "STOPPING=1");
    assert_eq!(node.wait(SOON).code(), Some(0), "{}", node.log());
}

/// The follower replaces its process twice: at its start for `ulimit`, and later for the snapshot.
#[test]
fn a_follower_that_restarts_itself_feeds_the_watchdog_however_long_its_start_takes() {
    let _shared = shared();
    let dir = tempfile::tempdir().unwrap();
    let [socket, pidfile, audit_log] = ["notify", "pid", "audit"].map(|it| dir.path().join(it));
    let manager = UnixDatagram::bind(&socket).unwrap();
    manager.set_read_timeout(Some(SOON)).unwrap();
    let mut cluster = with_full_follower_behind();
    let (follower, others) = cluster.nodes.split_first_mut().unwrap();
    let (plain, mut shell) = (follower.command(), Command::new("sh"));
    shell.args(["-c", r#"export WATCHDOG_PID=$$ && exec "$0" "$@""#]);
    shell.arg(plain.get_program()).args(plain.get_args());
    shell.arg("--pidfile").arg(&pidfile).arg("--audit-log").arg(&audit_log);
    let mut command = limited(&shell, "-d", FULL_FOLLOWER_MB);
    command.env("NOTIFY_SOCKET", &socket).env("WATCHDOG_USEC", "200000");
    // The snapshot must not arrive before the files are changed.
    others.iter().for_each(|node| node.signal(Signal::STOP));
    follower.start_by(command);
    hear(&manager, "READY=1");
    // The next start writes a new pidfile, and then waits for a reader of this pipe.
    fs::remove_file(&pidfile).unwrap();
    fs::remove_file(&audit_log).unwrap();
    assert!(Command::new("mkfifo").arg(&audit_log).status().unwrap().success());
    others.iter().for_each(|node| node.signal(Signal::CONT));
    eventually("the follower has restarted itself", SOON, || {
        let has_restarted = pidfile.exists();
        assert!(!unread(&manager).contains(&"STOPPING=1".into()), "systemd would kill it");
        has_restarted.then_some(())
    });
    for _ in 0..5 {
        assert_eq!(hear(&manager, ""), "WATCHDOG=1");
    }
    let _reader = File::open(&audit_log).unwrap();
    hear(&manager, "READY=1");
    // The start's own thread gives no signs now, or it would hide a node that hangs.
    eventually("the apply thread has taken over", SOON, || {
        unread(&manager);
        let threads = fs::read_dir(format!("/proc/{}/task", follower.pid())).unwrap();
        let mut names = threads.flatten().flat_map(|it| fs::read_to_string(it.path().join("comm")));
        names.all(|name| name != "watchdog\n").then_some(())
    });
    unread(&manager);
    hear(&manager, "WATCHDOG=1");
    follower.wait_until_ready();
}
