//! Mutants: mistakes planted into the real lines, to prove that the simulator finds them.
//! `tests/mutants/` holds one file for each: the right lines, and the same lines with the mistake
//! behind a switch. The source itself knows nothing of them. If the source has two guards against a
//! mistake, the lines of the second one follow after `--- and`.
//!
//! The first test checks that each file still fits the source. The second takes some minutes: it
//! builds a copy of the simulator with all mistakes in it, and searches a seed that catches each.
//! The search begins with the hint in tests/mutant_seeds.md.
//!
//! ```sh
//! cargo test --test mutants -- --ignored
//! ```
//!
//! `UPDATE_GOLDENFILES=1` writes the new hints into that table.

#[path = "common/mutant_table.rs"]
mod mutant_table;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nodesync_sim::Features;
use rustix::process::{Pid, Signal, kill_process};

use mutant_table::MutantTable;

/// A mutant can make a run spin at one moment of virtual time. Its seed is given up after this.
const HUNG_AFTER: Duration = Duration::from_secs(120);

/// The end of the simulator's manifest in the copy.
const RUNNER: &str = r#"
[dependencies.mimalloc]
workspace = true

[[bin]]
name = "runner"
path = "../../tests/mutants/runner.rs"
"#;

/// The end of the lowest crate in the copy.
const SWITCH: &str = r#"
/// True if this mistake is switched on.
pub fn planted(name: &str) -> bool {
    static ON: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    ON.get_or_init(|| std::env::var("NODESYNC_PLANTED").unwrap_or_default()) == name
}
"#;

/// One place of a mistake.
struct Edit {
    /// From the project's root.
    file: String,
    right: String,
    wrong: String,
}

/// One mistake.
struct Mutant {
    name: String,
    edits: Vec<Edit>,
    /// The number of groups in its runs.
    groups: String,
    /// The scenario that its runs play, if random runs lack its case.
    scenario: Option<String>,
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// All mistakes, by name.
fn mutants() -> Vec<Mutant> {
    let mut paths: Vec<PathBuf> = fs::read_dir(root().join("tests/mutants"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "mutant"))
        .collect();
    paths.sort();
    assert!(paths.len() >= 7, "only {} mistakes", paths.len());
    paths.iter().map(|path| mutant(path)).collect()
}

fn mutant(path: &Path) -> Mutant {
    let text = fs::read_to_string(path).unwrap();
    let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
    let header = |text: &str, key: &str| {
        text.lines().find_map(|line| line.strip_prefix(key)).map(str::to_owned)
    };
    let edit = |text: &str| {
        let (head, rest) = text.split_once("--- right\n")?;
        let (right, wrong) = rest.split_once("--- wrong\n")?;
        assert!(wrong.contains(&format!("planted(\"{name}\")")), "{name}: not behind its switch");
        Some(Edit { file: header(head, "file: ")?, right: right.into(), wrong: wrong.into() })
    };
    let edits = text.split("--- and\n").map(edit).collect::<Option<_>>();
    let edits = edits.unwrap_or_else(|| panic!("{}: no mutant", path.display()));
    let groups = header(&text, "groups: ").unwrap_or("1".into());
    Mutant { name, edits, groups, scenario: header(&text, "scenario: ") }
}

/// All edits, each with the name of its mutant.
fn edits(mutants: &[Mutant]) -> impl Iterator<Item = (&str, &Edit)> {
    mutants.iter().flat_map(|mutant| mutant.edits.iter().map(|edit| (mutant.name.as_str(), edit)))
}

#[test]
fn each_planted_mistake_fits_the_source_and_has_its_row() {
    let rows = MutantTable::read("planted").rows;
    let mutants = mutants();
    for (name, Edit { file, right, .. }) in edits(&mutants) {
        let source = fs::read_to_string(root().join(file)).unwrap();
        let found = source.matches(right.as_str()).count();
        assert_eq!(found, 1, "tests/mutants/{name}.mutant: its right lines in {file}");
    }
    let names: Vec<&str> = mutants.iter().map(|mutant| mutant.name.as_str()).collect();
    let listed: Vec<&str> = rows.iter().map(|row| row.name.as_str()).collect();
    assert_eq!(names, listed, "the rows of tests/mutant_seeds.md");
}

/// The content of a file in the copy. `file` is its path from the project's root.
fn planted_content(file: &Path, mutants: &[Mutant]) -> Vec<u8> {
    let mut content = fs::read(root().join(file)).unwrap();
    let base = if file.starts_with("src/base") { "crate" } else { "nodesync_base" };
    for (name, Edit { right, wrong, .. }) in edits(mutants).filter(|(_, edit)| file == &edit.file) {
        let text = String::from_utf8(content).unwrap();
        assert!(text.contains(right), "{name}: another mutant has changed its right lines");
        let wrong = wrong.replace("planted(", &format!("{base}::planted("));
        content = text.replacen(right, &wrong, 1).into_bytes();
    }
    match file.to_str() {
        Some("src/base/lib.rs") => content.extend(SWITCH.bytes()),
        Some("src/sim/Cargo.toml") => content.extend(RUNNER.bytes()),
        _ => {}
    }
    content
}

/// Brings a file or a folder of the copy up to date. Cargo then rebuilds only what has changed.
fn update(copy: &Path, path: &Path, mutants: &[Mutant]) {
    let (from, to) = (root().join(path), copy.join(path));
    if from.is_dir() {
        fs::create_dir_all(&to).unwrap();
        let entries = fs::read_dir(from).unwrap().chain(fs::read_dir(to).unwrap());
        let names: BTreeSet<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.iter().for_each(|name| update(copy, &path.join(name), mutants));
    } else if from.exists() {
        let content = planted_content(path, mutants);
        if !fs::read(&to).is_ok_and(|former| former == content) {
            fs::write(to, content).unwrap();
        }
    } else if to.is_dir() {
        fs::remove_dir_all(to).unwrap();
    } else {
        fs::remove_file(to).unwrap();
    }
}

/// Builds the simulator and the crates below it with all mistakes. Returns the runner.
fn build(mutants: &[Mutant]) -> PathBuf {
    let copy = Path::new(env!("CARGO_TARGET_TMPDIR")).join("mutants");
    // Cargo demands the file of each target that a manifest names.
    for path in ["src", "benches", "examples", "tests", "build.rs", "Cargo.toml", "Cargo.lock"] {
        update(&copy, Path::new(path), mutants);
    }
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--quiet", "--offline", "--package", "nodesync-sim", "--bin", "runner"]);
    cargo.arg("--manifest-path").arg(copy.join("Cargo.toml"));
    // In the project's own target directory, the mutated crates would replace the real ones.
    cargo.env("CARGO_TARGET_DIR", copy.join("target")).current_dir(root());
    assert!(cargo.status().unwrap().success(), "the copy does not build");
    copy.join("target/debug/runner")
}

/// Makes a run of a mutant, with the mistake `name`. Returns the invariant that it breaks, if any.
fn broken(
    program: &Path,
    mutant: &Mutant,
    name: &str,
    seed: u64,
    features: Features,
) -> Option<String> {
    let child = Command::new(program)
        .args([&seed.to_string(), &features.to_string(), &mutant.groups])
        .args(&mutant.scenario)
        .env("NODESYNC_PLANTED", name)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (pid, (ended, end)) = (Pid::from_child(&child), crossbeam_channel::bounded(1));
    std::thread::spawn(move || ended.send(child.wait_with_output().unwrap()));
    let Ok(output) = end.recv_timeout(HUNG_AFTER) else {
        kill_process(pid, Signal::KILL).unwrap();
        eprintln!("{name}, seed {seed}: no end within {HUNG_AFTER:?}");
        return None;
    };
    assert!(output.status.success(), "{name}, seed {seed}: {output:?}");
    Some(String::from_utf8(output.stdout).unwrap()).filter(|invariant| !invariant.is_empty())
}

#[test]
#[ignore = "long: .ci/nightly"]
fn each_planted_mistake_is_found_by_the_simulator() {
    let mutants = mutants();
    let program = build(&mutants);
    MutantTable::read("planted").check(|row, seed| {
        let mutant = mutants.iter().find(|mutant| mutant.name == row.name).unwrap();
        let found = broken(&program, mutant, &mutant.name, seed, row.features)?;
        // A run that also fails without the mistake proves nothing about it.
        if found == row.invariant {
            assert_eq!(
                broken(&program, mutant, "none", seed, row.features),
                None,
                "seed {seed} fails without {row:?}"
            );
        }
        Some(found)
    });
}
