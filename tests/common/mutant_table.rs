//! The tables of mutants in tests/mutant_seeds.md: for each mutant the invariant that it breaks,
//! and a hint at a seed that shows it. Two test binaries have one each.

use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use nodesync_sim::Features;
use parking_lot::Mutex;

const HEAD: &str = "| mutant | seed | features | invariant |\n|---|---|---|---|\n";

/// If the hint misses, one of the seeds below this one must catch the mutant.
const SEEDS: u64 = 200;

/// A mutant, and the run in which it breaks its invariant.
#[derive(Debug)]
pub struct Row {
    pub name: String,
    /// The seed that is tried first.
    hint: u64,
    pub features: Features,
    pub invariant: String,
}

/// One table, with the rest of its document.
pub struct MutantTable {
    path: PathBuf,
    before: String,
    behind: String,
    pub rows: Vec<Row>,
}

impl MutantTable {
    /// Reads the table between `<!-- marker -->` and `<!-- /marker -->`.
    ///
    /// # Panics
    /// If it is not there, or has another form.
    pub fn read(marker: &str) -> MutantTable {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/mutant_seeds.md");
        let document = fs::read_to_string(&path).unwrap();
        let begin = format!("<!-- {marker} -->\n{HEAD}");
        let (before, rest) = document.split_once(&begin).expect("a marker and the table's head");
        let (table, behind) =
            rest.split_once(&format!("<!-- /{marker} -->")).expect("a marker behind the table");
        let before = format!("{before}{begin}");
        let behind = format!("<!-- /{marker} -->{behind}");
        MutantTable { path, before, behind, rows: table.lines().map(row).collect() }
    }

    /// Checks that each mutant breaks its invariant. `broken` runs a row at a seed and returns the
    /// invariant that has failed. If a hint misses, this searches other seeds and prints the new
    /// hint, which `UPDATE_GOLDENFILES=1` writes. It never accepts another invariant.
    ///
    /// # Panics
    /// If a mutant does not break its invariant.
    pub fn check(mut self, broken: impl Fn(&Row, u64) -> Option<String> + Sync) {
        let (rows, missed) = (Mutex::new(self.rows.iter_mut()), Mutex::new(Vec::new()));
        // A run has one thread, so each processor takes the next row.
        let work = || {
            while let Some(row) = { rows.lock().next() } {
                let hint = row.hint;
                let mut seeds = [hint].into_iter().chain((0..SEEDS).filter(|seed| *seed != hint));
                match seeds.find(|seed| broken(row, *seed).as_ref() == Some(&row.invariant)) {
                    Some(seed) if seed == hint => {}
                    Some(seed) => {
                        // `cargo test` would hide the output of a macro.
                        _ = writeln!(std::io::stderr(), "{}: the new hint is {seed}", row.name);
                        row.hint = seed;
                    }
                    None => missed.lock().push(format!("{row:?}")),
                }
            }
        };
        let workers = std::thread::available_parallelism().map_or(2, usize::from);
        std::thread::scope(|scope| (0..workers).for_each(|_| _ = scope.spawn(work)));
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            self.write();
        }
        let missed = missed.into_inner().join("\n");
        assert!(
            missed.is_empty(),
            "{SEEDS} seeds miss these mutants: a check is lost, or they need scenarios:\n{missed}"
        );
    }

    /// Writes the document with its rows as they are now.
    fn write(&self) {
        let mut rows = String::new();
        for Row { name, hint, features, invariant } in &self.rows {
            writeln!(rows, "| `{name}` | {hint} | {features} | {invariant} |").unwrap();
        }
        fs::write(&self.path, [self.before.as_str(), &rows, &self.behind].concat()).unwrap();
    }
}

fn row(line: &str) -> Row {
    let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
    let [mutant, seed, features, invariant] = cells[..] else {
        panic!("no row of four cells: {line}")
    };
    Row {
        name: mutant.trim_matches('`').to_owned(),
        hint: seed.parse().unwrap(),
        features: features.parse().unwrap(),
        invariant: invariant.to_owned(),
    }
}
