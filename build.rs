//! Tells the program its commit and the date of that, for `--version`, `INFO` and `/metrics`.
//!
//! The date of the build is left out, so that one source always gives the same program.
//! `NODESYNC_COMMIT` and `SOURCE_DATE_EPOCH` take precedence, for builds without a repository. A
//! debug build names no commit.
//!
//! Only a change of the source builds the program again; a commit does not. So the program names
//! the commit that was checked out when it was compiled.
//!
//! It also gives Luau the flags of `.cargo/config.toml` where Cargo does not read that file.

use std::env;
use std::fs;
use std::path::Path;
use std::process::Command;

/// What the program is made of.
const SOURCES: [&str; 4] = ["src", "build.rs", "Cargo.toml", "Cargo.lock"];

/// Follows a commit if the source differs from it.
const CHANGED: &str = "-changed";

fn main() {
    #[cfg(feature = "server")]
    optimize_luau();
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

/// Compiles Luau again without its assertions, if mlua-sys has compiled it with them.
///
/// `cargo install` from Git or from a registry ignores `.cargo/config.toml`, and a manifest cannot
/// set a variable for a dependency. The linker meets this copy first, and so leaves out the other.
#[cfg(feature = "server")]
fn optimize_luau() {
    const FLAGS: &str = "LUAU_CXXFLAGS";
    const COMPILE: &str = "compile-luau";

    if env::args().nth(1).as_deref() == Some(COMPILE) {
        // The same stack size as mlua-sys sets.
        let luau = luau0_src::Build::new().set_max_cstack_size(1_000_000).build();
        println!("cargo::rustc-link-search=native={}", luau.lib_dir().display());
        for library in luau.libs() {
            println!("cargo::rustc-link-lib=static:+whole-archive={library}");
        }
        std::process::exit(0);
    }
    println!("cargo::rerun-if-env-changed={FLAGS}");
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    // A program that depends on this crate may have chosen other features of Luau.
    let is_primary = option_env!("CARGO_PRIMARY_PACKAGE").is_some();
    if is_release && is_primary && env::var_os(FLAGS).is_none() {
        // luau0-src takes flags only from the environment, and changing our own needs `unsafe`.
        let script = env::current_exe().expect("a build script has a path");
        let status = Command::new(script).arg(COMPILE).env(FLAGS, "-DNDEBUG").status();
        assert!(status.is_ok_and(|status| status.success()), "cannot compile Luau");
    }
}

/// The commit of the work tree, and its time in seconds since 1970.
fn from_repository() -> Option<(String, String)> {
    // A package that was unpacked inside another project's repository is not of its commit.
    if !Path::new(".git").exists() {
        return None;
    }
    // Git's own files are not watched: each run of this script makes Cargo compile the whole crate
    // again. A path that does not exist would run it at every build.
    for path in SOURCES.iter().filter(|it| Path::new(it).exists()) {
        println!("cargo::rerun-if-changed={path}");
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
    let output = Command::new("git").args(words).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().into())
}
