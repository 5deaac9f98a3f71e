//! The files of releases, from the history of this repository.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::common::skip;

/// Writes these paths of a commit to a folder, or without paths all its files. False if this clone
/// lacks the commit: the test is skipped then.
pub fn unpack(commit: &str, paths: &[&str], folder: &Path) -> bool {
    let git = |words: &[&str]| {
        let mut git = Command::new("git");
        git.args(words).current_dir(env!("CARGO_MANIFEST_DIR"));
        git
    };
    if !git(&["cat-file", "-e", commit]).output().is_ok_and(|output| output.status.success()) {
        skip("the history of this repository");
        return false;
    }
    fs::create_dir_all(folder).unwrap();
    let mut archive = git(&["archive", commit]).args(paths).stdout(Stdio::piped()).spawn().unwrap();
    let mut tar = Command::new("tar");
    tar.args(["-x", "-C"]).arg(folder).stdin(archive.stdout.take().unwrap());
    assert!(tar.status().unwrap().success());
    assert!(archive.wait().unwrap().success(), "{commit} lacks one of {paths:?}");
    true
}
