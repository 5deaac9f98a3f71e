//! The directives of the installed servers, and the files that came with them.

use std::fs;
use std::path::{Path, PathBuf};

use super::by_file;
use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::{shared, skip};
use crate::compatibility::real_redis::Program;

/// Starts a node with this file, also as Windows saves it. Flags keep the node in its scratch
/// directory.
fn assert_starts(text: &str) {
    let windows = format!("\u{FEFF}{}", text.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [text.as_bytes(), windows.as_bytes(), &utf16] {
        let mut cluster = Cluster::new(1, &[]);
        let mut command = by_file(&cluster, saved);
        command.args(["--daemonize", "no", "--pidfile", "", "--logfile", "", "--dir"]);
        command.arg(cluster.scratch.path());
        let node = &mut cluster.nodes[0];
        node.start_by(command);
        node.wait_until_ready();
        let setting = ask(&mut node.resp(), "CONFIG GET slowlog-log-slower-than");
        assert_eq!(setting.items()[1].text(), "10000");
        node.stop();
        assert_eq!(node.log().matches("client-output-buffer-limit").count(), 1, "{}", node.log());
    }
}

#[test]
fn the_stock_files_start_a_node() {
    let _shared = shared();
    let prefix = |program: Program| Some(Path::new(&program.path).parent()?.parent()?.join("etc"));
    let dirs = Program::all().into_iter().filter_map(prefix);
    let dirs = dirs.chain(["/etc/redis", "/etc/valkey"].map(PathBuf::from));
    let files = dirs.flat_map(|dir| ["redis.conf", "valkey.conf"].map(|name| dir.join(name)));
    let texts: Vec<String> = files.flat_map(fs::read_to_string).collect();
    if texts.is_empty() {
        skip("a readable redis.conf");
    }
    texts.iter().for_each(|text| assert_starts(text));
}

#[test]
fn a_file_with_every_directive_of_a_server_at_its_default_starts_a_node() {
    let _shared = shared();
    for program in Program::all() {
        let all = program.start(&[]).call("CONFIG GET *");
        let pairs = all.items().chunks(2);
        let lines = pairs.map(|pair| format!("{} {:?}", pair[0].text(), pair[1].text()));
        let mut lines: Vec<String> = lines.collect();
        assert!(lines.len() > 150, "{lines:?}");
        lines.sort();
        assert_starts(&lines.join("\n"));
    }
}
