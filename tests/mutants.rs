//! Mutants: mistakes planted into the real lines, to prove that the simulator finds them.
//! `tests/mutants/` holds one file for each: the right lines, and the same lines with the mistake
//! behind a switch. The source itself knows nothing of them.
//!
//! The first test checks that each file still fits the source. The second takes some minutes: it
//! builds a copy of the simulator with all mistakes in it, and runs the seeds of
//! tests/mutant_seeds.md.
//!
//! ```sh
//! cargo test --test mutants -- --ignored
//! ```
//!
//! `UPDATE_GOLDENFILES=1` looks for a seed for each mutant that its row does not find any more, and
//! writes the table.

#[path = "common/mutant_table.rs"]
mod mutant_table;
#[path = "common/other_build.rs"]
mod other_build;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nodesync::testing::sim::Features;
use rustix::process::{Pid, Signal, kill_process};

use mutant_table::MutantTable;

/// A mutant can make a run spin at one moment of virtual time. Its seed is given up after this.
const HUNG_AFTER: Duration = Duration::from_secs(120);

/// The switch, and a `main` that knows only `nodesync sim`, for the copy of the crate.
const MAIN: &str = r#"
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    #[derive(clap::Parser)]
    enum Tool {
        Sim(tools::sim::SimArgs),
    }
    let Tool::Sim(args) = clap::Parser::parse();
    tools::sim::run(&args).expect("the test passes sound flags").into()
}

/// True if this mistake is switched on.
pub fn planted(name: &str) -> bool {
    static ON: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    ON.get_or_init(|| std::env::var("NODESYNC_PLANTED").unwrap_or_default()) == name
}
"#;

/// One mistake.
struct Mutant {
    name: String,
    /// From the project's root.
    file: String,
    right: String,
    wrong: String,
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
    let parts = text.split_once("--- right\n").and_then(|(head, rest)| {
        let (right, wrong) = rest.split_once("--- wrong\n")?;
        let file = head.lines().find_map(|line| line.strip_prefix("file: "))?;
        let groups = head.lines().find_map(|line| line.strip_prefix("groups: ")).unwrap_or("1");
        Some([file, right, wrong, groups].map(str::to_owned))
    });
    let [file, right, wrong, groups] =
        parts.unwrap_or_else(|| panic!("{}: no mutant", path.display()));
    assert!(wrong.contains(&format!("planted(\"{name}\")")), "{name}: not behind its switch");
    let scenario = text.lines().find_map(|line| line.strip_prefix("scenario: ")).map(str::to_owned);
    Mutant { name, file, right, wrong, groups, scenario }
}

#[test]
fn each_planted_mistake_fits_the_source_and_has_its_row() {
    let rows = MutantTable::read("planted").rows;
    let mutants = mutants();
    for Mutant { name, file, right, .. } in &mutants {
        let source = fs::read_to_string(root().join(file)).unwrap();
        let found = source.matches(right.as_str()).count();
        assert_eq!(found, 1, "tests/mutants/{name}.mutant: its right lines in {file}");
    }
    let names: Vec<&str> = mutants.iter().map(|mutant| mutant.name.as_str()).collect();
    let listed: Vec<&str> = rows.iter().map(|row| row.name.as_str()).collect();
    assert_eq!(names, listed, "the rows of tests/mutant_seeds.md");
}

/// Copies a folder with all that is in it.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            copy(&path, &target);
        } else {
            fs::copy(&path, &target).unwrap();
        }
    }
}

/// Builds the simulator with all mistakes in it, each behind its switch: the program.
fn build(mutants: &[Mutant]) -> PathBuf {
    let work = Path::new(env!("CARGO_TARGET_TMPDIR")).join("mutants");
    let _ = fs::remove_dir_all(work.join("source"));
    for folder in ["src", "benches", "packaging/quick"] {
        copy(&root().join(folder), &work.join("source").join(folder));
    }
    for file in ["Cargo.toml", "Cargo.lock", "build.rs"] {
        fs::copy(root().join(file), work.join("source").join(file)).unwrap();
    }
    for Mutant { file, right, wrong, .. } in mutants {
        let path = work.join("source").join(file);
        let text = fs::read_to_string(&path).unwrap().replacen(right.as_str(), wrong, 1);
        let import = "\nuse crate::planted;\n";
        let text = if text.contains(import) { text } else { with_import(&text, import) };
        fs::write(&path, text).unwrap();
    }
    let lib = work.join("source/src/lib.rs");
    let text = fs::read_to_string(&lib).unwrap();
    // The library becomes the program, because rustc then optimizes only what `main` reaches.
    fs::write(lib.with_file_name("main.rs"), format!("#![allow(unused)]\n{text}{MAIN}")).unwrap();
    fs::remove_file(lib).unwrap();
    let optimized = ["--config=profile.dev.package.nodesync.opt-level=1"];
    other_build::build(&work.join("source"), "mutants", &optimized).join("debug/nodesync")
}

/// Puts an import in front of the first one.
fn with_import(text: &str, import: &str) -> String {
    let at = text.find("\nuse ").expect("the file has imports");
    format!("{}{import}{}", &text[..at], &text[at + 1..])
}

/// Runs a seed with a mutant. Returns the invariant that it breaks, if any.
fn broken(program: &Path, mutant: &Mutant, seed: u64, features: Features) -> Option<String> {
    let (name, groups) = (&mutant.name, &mutant.groups);
    let child = Command::new(program)
        .args(["sim", "--seeds", &format!("{seed}..{seed}"), "--features", &features.to_string()])
        .args(["--groups", groups])
        .args(mutant.scenario.iter().flat_map(|name| ["--scenario", name]))
        .env("NODESYNC_PLANTED", name)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (pid, (ended, end)) = (Pid::from_child(&child), crossbeam_channel::bounded(1));
    std::thread::spawn(move || ended.send(child.wait_with_output().unwrap()));
    let Ok(output) = end.recv_timeout(HUNG_AFTER) else {
        // SIGTERM would wait for the end of the run.
        kill_process(pid, Signal::KILL).unwrap();
        eprintln!("{name}, seed {seed}: no end within {HUNG_AFTER:?}");
        return None;
    };
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    match output.status.code() {
        // The run has passed, or its history was too hard to decide.
        Some(0 | 3) => None,
        Some(1) => {
            let label = format!("  seed {seed}: ");
            text.lines().find_map(|line| line.strip_prefix(&label)).map(str::to_owned)
        }
        other => panic!("{name}, seed {seed}: exit {other:?}: {text}"),
    }
}

#[test]
#[ignore = "long: .ci/nightly"]
fn each_planted_mistake_is_found_by_the_simulator() {
    let mutants = mutants();
    let program = build(&mutants);
    let unchanged = Command::new(&program).args(["sim", "--seeds", "0..3"]).output().unwrap();
    assert!(unchanged.status.success(), "without a mutant nothing is wrong: {unchanged:?}");
    MutantTable::read("planted").check(|row, seed| {
        let mutant = mutants.iter().find(|mutant| mutant.name == row.name).unwrap();
        broken(&program, mutant, seed, row.features)
    });
}
