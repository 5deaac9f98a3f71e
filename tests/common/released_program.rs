//! The programs of releases, built from the history of this repository. Each takes minutes, once:
//! `target/tmp/nodesync-COMMIT` keeps it. `NODESYNC_RELEASES` may name a folder that has them.

#[path = "history.rs"]
pub mod history;
#[path = "other_build.rs"]
mod other_build;

use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// The path of the program of this commit, which the first call builds. Without the history of this
/// repository there is none, and the test says that it is skipped.
pub fn of(commit: &str) -> Option<PathBuf> {
    static BUILDING: Mutex<()> = Mutex::new(());
    let _building = BUILDING.lock();
    let work = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let name = format!("nodesync-{commit}");
    let (program, source) = (work.join(&name), work.join(commit));
    let given = std::env::var_os("NODESYNC_RELEASES").map(|dir| Path::new(&dir).join(name));
    if let Some(built) = given.iter().chain([&program]).find(|path| path.exists()) {
        return Some(built.clone());
    }
    if !history::unpack(commit, &[], &source) {
        return None;
    }
    // With today's settings of the profile, most libraries of `cargo test` serve this build.
    // It is never repeated, so an incremental build would only cost time and disk.
    let settings =
        ["opt-level=0", "lto='off'", "debug=false", "debug-assertions=false", "incremental=false"];
    let settings = settings.map(|setting| format!("--config=profile.dev.{setting}"));
    let arguments = settings.each_ref().map(String::as_str);
    let target = other_build::build(&source, &format!("commit-{commit}"), &arguments);
    std::fs::rename(target.join("debug/nodesync"), &program).unwrap();
    Some(program)
}
