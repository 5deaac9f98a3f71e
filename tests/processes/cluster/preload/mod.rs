//! Slow disks and wrong clocks for single nodes, by libraries for `LD_PRELOAD`.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::cluster::Node;

/// Compiles a library of this folder. From its next start on, the node loads it.
fn preload(node: &mut Node, name: &str, variable: (&'static str, String)) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/processes/cluster/preload");
    let library = node.dir.with_extension(format!("{name}.so"));
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]).arg(&library);
    assert!(compiler.arg(folder.join(format!("{name}.c"))).status().unwrap().success());
    node.env.extend([("LD_PRELOAD", library.display().to_string()), variable]);
}

/// From the node's next start on, [`shift_clock`] affects it.
pub fn control_clock(node: &mut Node) {
    let file = node.dir.with_extension("shift");
    fs::write(&file, [0; 8]).unwrap();
    preload(node, "shifted_clock", ("CLOCK_SHIFT_FILE", file.display().to_string()));
}

/// Sets the node's wall clock this far ahead of the true one.
pub fn shift_clock(node: &Node, seconds: i64) {
    // The node has mapped the file, so it must keep its length.
    let file = fs::File::options().write(true).open(node.dir.with_extension("shift")).unwrap();
    file.write_all_at(&seconds.to_ne_bytes(), 0).unwrap();
}

/// From the node's next start on, [`delay_syncs`] and [`stall_syncs`] affect it.
pub fn control_syncs(node: &mut Node) {
    delay_syncs(node, 0);
    let file = delay_file(node).display().to_string();
    preload(node, "slow_sync", ("SYNC_DELAY_FILE", file));
}

/// Delays each sync of the node, and ends a stall.
pub fn delay_syncs(node: &Node, milliseconds: u64) {
    set_delay(node, &milliseconds.to_string());
}

/// Stalls each sync of a file whose path has this part.
pub fn stall_syncs(node: &Node, part: &str) {
    set_delay(node, &format!("-1 {part}"));
}

fn delay_file(node: &Node) -> PathBuf {
    node.dir.with_extension("delay")
}

fn set_delay(node: &Node, setting: &str) {
    // The node must never read half a number.
    let next = node.dir.with_extension("next");
    fs::write(&next, setting).unwrap();
    fs::rename(next, delay_file(node)).unwrap();
}
