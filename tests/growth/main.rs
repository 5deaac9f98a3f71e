//! No command's work or memory grows faster than in Redis, but for logarithms and the exceptions
//! that the manual lists.
//!
//! Each line of `cases.txt` runs at two sizes, ten times apart, through the real connection,
//! scripts and store. The test counts steps (`values::steps`) and allocated bytes, never seconds.
//! `costs` compares the counts with what each command states. `--nocapture` prints them.
//!
//! Left out: a fake plays the node, so of INFO, CLIENT LIST, PUBLISH and other requests to the
//! node only the request is counted, except in `clients`.
//! Its clock stands still, so nothing expires.

// Only a build with debug assertions counts steps.
#![cfg(debug_assertions)]

mod allocations;
#[path = "../common/allocator.rs"]
mod allocator;
mod bench;
mod clients;
mod costs;
#[expect(dead_code, reason = "the tests of the protocols use all of it")]
#[path = "../protocol/driven.rs"]
mod driven;
mod footprint;
mod hash_tags;
mod indexes;
mod indexing;
mod language;
mod low_memory;
mod purges;
mod requests;
#[path = "../protocol/scripted.rs"]
mod scripted;
mod scripts;
mod shapes;
mod short_lists;
mod streaming;
mod weights;

use std::collections::BTreeSet;

use bench::{Bench, Counts};

/// The smaller size is above the 512 entries up to which a collection is searched from end to end.
const SIZES: [usize; 2] = [600, 6_000];

/// A count may differ by this much whatever the size: an entry lies anywhere in its page.
const NOISE: Counts = Counts { steps: 500, allocated: 12 << 10, held: 12 << 10 };

/// The threads that share the cases. Their number is fixed, so every machine counts the same.
const THREADS: usize = 3;

/// The section of the manual with the exceptions.
const MANUAL: (&str, &str) = ("docs/reference/limits.md", "\n## How commands grow\n");

/// How a count grows with the size.
#[derive(Clone, Copy, Debug)]
enum Order {
    Constant,
    Linear,
    Quadratic,
}

impl Order {
    /// The highest count at the larger size. There is room for a logarithm, and for vectors and
    /// tables that double.
    fn allows(self, small: u64, noise: u64) -> u64 {
        noise
            + match self {
                // A large fixed part, such as a new interpreter, must not hide growth.
                Order::Constant => small + (small / 2).min(2 * noise),
                Order::Linear => small * 25,
                Order::Quadratic => small * 250,
            }
    }
}

/// A line of `cases.txt`.
struct Case {
    work: Order,
    memory: Order,
    is_exception: bool,
    text: String,
}

impl Case {
    fn parse(line: &str) -> Case {
        let (work, rest) = line.split_once(' ').expect("three columns");
        let (memory, text) = rest.trim_start().split_once(' ').expect("three columns");
        let order = |word: &str| match word.trim_end_matches('*') {
            "1" => Order::Constant,
            "n" => Order::Linear,
            "n2" => Order::Quadratic,
            _ => panic!("{word} is no order: {line}"),
        };
        let is_exception = work.ends_with('*') || memory.ends_with('*');
        Case { work: order(work), memory: order(memory), is_exception, text: text.trim().into() }
    }

    /// The first two words of each request that is measured, in lower case.
    fn commands(&self) -> Vec<(String, String)> {
        let measured = self.text.rsplit("=>").next().unwrap_or_default();
        let names = |request: language::Request| {
            let mut words = request.words.into_iter().map(|word| word.to_lowercase());
            (words.next().unwrap_or_default(), words.next().unwrap_or_default())
        };
        language::requests(measured, SIZES[0]).into_iter().map(names).collect()
    }

    /// Measures the case at both sizes. An error says what grows too fast, or is not stated.
    fn check(&self, benches: &mut [Bench; 2]) -> Result<(), String> {
        let (small, large) = (benches[0].measure(&self.text)?, benches[1].measure(&self.text)?);
        let mut faults = costs::faults(&self.text, &small, &large);
        let (small, large) = (small.counts, large.counts);
        let counts = [
            ("steps", self.work, small.steps, large.steps, NOISE.steps),
            ("allocated", self.work, small.allocated, large.allocated, NOISE.allocated),
            ("held", self.memory, small.held, large.held, NOISE.held),
        ];
        let shown = counts.map(|(name, _, small, large, _)| format!("{name} {small} → {large}"));
        println!("{}: {}", self.text, shown.join(", "));
        for ((_, order, small, large, noise), shown) in counts.into_iter().zip(shown) {
            if large > order.allows(small, noise) {
                faults.push(format!("{shown} is more than {order:?}"));
            }
        }
        if faults.is_empty() { Ok(()) } else { Err(faults.join(", ")) }
    }
}

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{}/{path}", env!("CARGO_MANIFEST_DIR"))).expect("it exists")
}

/// The lines of a file beside this one, without comments.
fn lines_of(name: &str) -> Vec<String> {
    let text = read(&format!("tests/growth/{name}"));
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(Into::into).collect()
}

fn cases() -> Vec<Case> {
    lines_of("cases.txt").iter().map(|line| Case::parse(line)).collect()
}

#[test]
fn no_command_grows_faster_than_in_redis() {
    let cases = &cases();
    let check_share = |first: usize| -> Vec<String> {
        let mut benches = SIZES.map(Bench::new);
        let fault =
            |case: &Case| Some(format!("{}: {}", case.text, case.check(&mut benches).err()?));
        cases.iter().skip(first).step_by(THREADS).filter_map(fault).collect()
    };
    let faults: Vec<String> = std::thread::scope(|scope| {
        let threads: [_; THREADS] = std::array::from_fn(|n| scope.spawn(move || check_share(n)));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn each_row_of_the_command_table_has_a_case() {
    let mut bench = Bench::new(SIZES[0]);
    let names = bench::lines(bench.run("COMMAND LIST").unwrap()).filter_map(|(_, name)| name);
    let mut missing: BTreeSet<_> = names.map(|name| name.escape_ascii().to_string()).collect();
    assert!(missing.contains("get") && missing.contains("client|id"), "the list has all rows");
    for (command, subcommand) in cases().iter().flat_map(Case::commands) {
        missing.remove(&format!("{command}|{subcommand}"));
        missing.remove(&command);
    }
    assert!(missing.is_empty(), "tests/growth/cases.txt has no case of {missing:?}");
}

#[test]
fn the_manual_names_each_exception() {
    let (page, heading) = (read(MANUAL.0), MANUAL.1);
    let section = page.split_once(heading).expect("the section exists").1;
    let section = section.split("\n#").next().unwrap_or_default().to_lowercase();
    for (command, _) in cases().iter().filter(|case| case.is_exception).flat_map(Case::commands) {
        assert!(section.contains(&format!("`{command}")), "{} lacks {command}", MANUAL.0);
    }
}

#[test]
fn each_count_tells_an_order_from_the_next_one() {
    let mut benches = SIZES.map(Bench::new);
    for (line, count) in [
        ("1 1 LPOS list missing", "steps"),
        ("1 1 BITCOUNT text", "steps"),
        ("1 n GETRANGE text 0 -1", "allocated"),
        ("n 1 LRANGE list 0 -1", "held"),
        ("n n BITOP XOR new few{text}", "steps"),
        ("n2 n LCS word word", "held"),
    ] {
        let fault = Case::parse(line).check(&mut benches).expect_err(line);
        assert!(fault.contains(count), "{line}: {fault}");
    }
}
