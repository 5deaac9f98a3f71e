//! Build script: passes the Git commit and its date to the program, for `--version`, `INFO` and
//! `/metrics`.
//!
//! The date of the build is left out, so that one source always gives the same program.
//! `NODESYNC_COMMIT` and `SOURCE_DATE_EPOCH` take precedence, for builds without a repository. A
//! debug build names no commit.
//!
//! Only a change of the source builds the program again; a commit does not. So the program names
//! the commit that was checked out when it was compiled.
//!
//! Any edit runs this script again, and so rebuilds its crate. Hence it belongs to the highest
//! crate that reports the commit.

use std::env;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The root of the workspace, from this package.
const ROOT: &str = "../..";

/// The paths that the program is built from.
const SOURCES: [&str; 4] = ["src", "build.rs", "Cargo.toml", "Cargo.lock"];

/// The suffix of the commit if the source differs from that commit.
const CHANGED: &str = "-changed";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_debug = env::var("PROFILE").is_ok_and(|profile| profile == "debug");
    let found = if is_debug { None } else { from_repository().or_else(from_package) };
    let (commit, seconds) = found.unwrap_or_default();
    for (name, from, found) in
        [("COMMIT", "NODESYNC_COMMIT", commit), ("DATE", "SOURCE_DATE_EPOCH", seconds)]
    {
        println!("cargo::rerun-if-env-changed={from}");
        println!("cargo::rustc-env=NODESYNC_{name}={}", env::var(from).unwrap_or(found));
    }
}

/// The commit of the work tree, and its time in seconds since 1970.
fn from_repository() -> Option<(String, String)> {
    // A package that was unpacked inside another project's repository must not report that
    // project's commit.
    let root = Path::new(ROOT);
    if !root.join(".git").exists() || !root.join("src/node/build.rs").exists() {
        return None;
    }
    // Git's own files are not watched: each run of this script makes Cargo compile the whole crate
    // again. A path that does not exist would run it at every build.
    for path in SOURCES.iter().filter(|source| root.join(source).exists()) {
        println!("cargo::rerun-if-changed={ROOT}/{path}");
    }
    let shown = git(&["show", "--no-patch", "--abbrev=12", "--format=%h %ct"])?;
    let (commit, seconds) = shown.split_once(' ')?;
    let changes = git(&[&["status", "--porcelain", "--"], &SOURCES[..]].concat())?;
    let mark = if changes.is_empty() { "" } else { CHANGED };
    Some((format!("{commit}{mark}"), seconds.into()))
}

/// The commit that `cargo package` has noted, without a time.
fn from_package() -> Option<(String, String)> {
    let noted = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let (_, behind) = noted.split_once("\"sha1\": \"")?;
    let mark = if noted.contains("\"dirty\": true") { CHANGED } else { "" };
    Some((format!("{}{mark}", behind.get(..12)?), String::new()))
}

/// The output of a command of git, if there is git and it succeeds.
fn git(words: &[&str]) -> Option<String> {
    let output = Command::new("git").args(words).current_dir(ROOT).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().into())
}
