//! Builds another source of this project, such as an old release, with the libraries that Cargo has
//! compiled for this one. They would take longer than the project itself.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// Builds the program in `source` with these arguments of `cargo build`. Returns the target
/// directory. `tag` must be unique to this source.
///
/// # Panics
/// If the source does not build.
pub fn build(source: &Path, tag: &str, arguments: &[&str]) -> PathBuf {
    // Cargo names artifacts by package and version, not by path. Without a version of its own, this
    // source would overwrite the artifacts of the real one.
    let manifest = source.join("Cargo.toml");
    let text = fs::read_to_string(&manifest).unwrap();
    let (_, rest) = text.split_once("\nversion = \"").expect("the manifest has a version");
    let (version, _) = rest.split_once('"').unwrap();
    // The members of a workspace inherit that version, and require it of each other.
    let text = text
        .replace(&format!("\nversion = \"{version}"), &format!("\nversion = \"{version}-{tag}"))
        .replace(&format!("\"={version}\" }}"), &format!("\"={version}-{tag}\" }}"));
    fs::write(&manifest, text).unwrap();

    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let target = scratch.join("builds").join(tag);
    let mut cargo = Command::new(env!("CARGO"));
    // `--examples` gives the libraries the features that they have in a build of tests.
    cargo.args(["build", "--quiet", "--bin", "nodesync", "--examples"]).args(arguments);
    // Only the finished program goes to the target directory.
    cargo.env("CARGO_TARGET_DIR", &target).env("CARGO_BUILD_BUILD_DIR", scratch.parent().unwrap());
    // Releases up to 0.4.0 optimize through a wrapper, which would triple the time of this build.
    cargo.env("RUSTC_WORKSPACE_WRAPPER", "");
    // Cargo sets these for a test, and ring's build script runs again when one of them changes.
    let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"];
    for (name, _) in env::vars_os() {
        if prefixes.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    assert!(cargo.current_dir(source).status().unwrap().success(), "{tag} does not build");
    target
}
