//! The recipes of the manual, run against real processes.
//!
//! A scenario in `recipes/` is a shell script in which `recipe PAGE 'FIRST WORDS'` stands for the
//! block, or the command in backquotes, that begins so in the manual. The scenario prepares
//! what the page assumes and checks what it promises. Scenario and recipes name the manual's
//! addresses and ports, which are replaced by the test's own.
//!
//! The guides on operating use the cluster of `three-machines.md`, which `recipes/machines.sh` sets
//! up. Its machines are addresses on loopback, or have namespaces of their own.
//!
//! `released_recipes.rs` runs the manuals of the releases in the same way.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::assert_none;
use crate::common::{Port, binary, cache_python_modules, shared, skip};
use crate::page::{Page, files_below, root};
use crate::released_program;

pub const SCENARIOS: &str = "tests/documents/recipes";

/// The blocks that no scenario runs: page, first words and reason.
const NOT_RUN: &str = "tests/documents/not_run.txt";

/// `tests/processes/subcommands/sim_command.rs` runs the blocks of this page, and compares their
/// diagrams.
const LESSONS: &str = "docs/internals/lessons.md";

/// The manual's nodes listen on this many ports from [`FIRST_PORT`] on.
const NODE_PORTS: u16 = 13;
const FIRST_PORT: u16 = 5000;
/// The first port of a second cluster, which no scenario runs beside the first.
const OTHER_FIRST_PORT: u16 = 6000;
const REDIS_PORT: u16 = 6379;

/// On loopback, a machine is an address and a directory, and the test's user runs the service.
const ON_LOOPBACK: [(&str, &str); 5] = [
    ("10.0.0.", "127.0.0."),
    ("/etc/nodesync", "$HOME/etc"),
    ("/var/lib/nodesync", "$HOME/lib"),
    ("-g nodesync", "-g $(id -g)"),
    ("-o nodesync", "-o $(id -u)"),
];

/// The first process of these namespaces takes all others with it, and their mounts and links.
const UNSHARE: [&str; 7] =
    ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// The release from which `docs/guides/upgrading.md` upgrades.
const LAST_RELEASE: &str = "d8c64a0a";

const SCENARIO_TIMEOUT: Duration = Duration::from_secs(300);

/// Commands that the manual shows.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Recipe {
    page: String,
    line: usize,
    text: String,
    /// The block of text that follows the commands, if there is one.
    output: String,
}

/// A manual, and the scenarios that run its recipes.
pub struct Manual {
    /// The folder that has its `README.md` and `docs`.
    pub root: PathBuf,
    /// The scenarios, and the files that they include.
    pub scripts: Vec<PathBuf>,
}

impl Manual {
    /// The manual of the source in this folder, with the scenarios of that source.
    pub fn at(root: &Path) -> Manual {
        Manual { root: root.into(), scripts: scripts_in(&root.join(SCENARIOS)) }
    }

    /// Finds a page by its name. The manuals of the releases keep their pages directly in `docs`.
    pub fn page(&self, name: &str) -> Page {
        let paths = ["", "docs/", "docs/guides/", "docs/reference/"]
            .map(|folder| format!("{folder}{name}.md"));
        // From the end: a file system that ignores case would take SECURITY.md for the guide.
        let name = paths.into_iter().rfind(|path| self.root.join(path).exists()).expect(name);
        Page::new(&name, &fs::read_to_string(self.root.join(&name)).expect(&name))
    }

    /// Runs a scenario with the test's own addresses, ports and paths.
    pub fn run_on_loopback(&self, name: &str) {
        self.run_on_loopback_under(name, &[]);
    }

    /// Does that with `wrapper` in front of the shell.
    fn run_on_loopback_under(&self, name: &str, wrapper: &[&str]) {
        let _shared = shared();
        let reserved = Port::take_row(NODE_PORTS + 1);
        let ports: Vec<u16> = reserved.iter().map(|port| port.number).collect();
        run(self, name, wrapper, |text| {
            let text = with_ports(text, &ports);
            ON_LOOPBACK.iter().fold(text, |text, (from, to)| text.replace(from, to))
        });
    }

    /// Requires that a scenario runs each block of these pages, except for those `not_run`.
    pub fn assert_covers(&self, pages: &[Page], not_run: &[(&str, &str, &str)]) {
        let mut known = BTreeSet::new();
        for file in &self.scripts {
            expand(self, &fs::read_to_string(file).unwrap(), |recipe| {
                known.insert(recipe);
                String::new()
            });
        }
        for (page, first_words, reason) in not_run {
            let is_new = known.insert(find(&self.page(page), first_words));
            assert!(is_new, "{page}: {first_words} is run, although: {reason}");
        }
        let missing: Vec<_> = pages.iter().flat_map(|page| unknown_blocks(page, &known)).collect();
        assert_none("a block is in no scenario and not in not_run.txt", &missing);
    }
}

/// The files of a folder, sorted.
pub fn scripts_in(folder: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path()).collect();
    files.sort();
    files
}

fn command_blocks(page: &Page) -> Vec<Recipe> {
    let blocks = page.blocks();
    let mut recipes = Vec::new();
    for (at, block) in blocks.iter().enumerate() {
        if ["sh", "bash", "console", "python"].contains(&&*block.language) {
            let output = blocks.get(at + 1).filter(|next| next.language == "text");
            recipes.push(Recipe {
                page: page.name.clone(),
                line: block.line,
                text: unindented(&block.text),
                output: output.map(|next| unindented(&next.text)).unwrap_or_default(),
            });
        }
    }
    recipes
}

/// A block without the indentation that it has as a step of a list.
fn unindented(text: &str) -> String {
    let indentation = &text[..text.len() - text.trim_start_matches(' ').len()];
    text.split_inclusive('\n').map(|line| line.strip_prefix(indentation).unwrap_or(line)).collect()
}

/// Finds the recipe that is `first_words`, or else the only one that begins with them.
fn find(page: &Page, first_words: &str) -> Recipe {
    let spans = page.spans().into_iter();
    let spans = spans.map(|(line, text)| Recipe {
        page: page.name.clone(),
        line,
        text,
        output: String::new(),
    });
    let mut found: Vec<Recipe> = command_blocks(page).into_iter().chain(spans).collect();
    found.retain(|recipe| {
        // The first words may go on in the next line.
        let lines: Vec<&str> = recipe.text.lines().map(str::trim_start).collect();
        lines.join(" ").starts_with(first_words)
    });
    if let Some(exact) = found.iter().position(|recipe| recipe.text.trim() == first_words) {
        return found.swap_remove(exact);
    }
    assert_eq!(found.len(), 1, "{}: recipes that begin with {first_words:?}", page.name);
    found.remove(0)
}

/// Replaces each `recipe PAGE 'FIRST WORDS'` of a scenario by the command that `call` returns.
fn expand(manual: &Manual, scenario: &str, mut call: impl FnMut(Recipe) -> String) -> String {
    let mut script = String::new();
    for line in scenario.lines() {
        let is_comment = line.trim_start().starts_with('#');
        match line.split_once("recipe ").filter(|_| !is_comment) {
            Some((before, rest)) => {
                let (page, quoted) = rest.split_once(' ').expect("first words follow the page");
                let (quote, rest) = quoted.split_at(1);
                let (first_words, after) = rest.split_once(quote).expect("they are in quotes");
                let recipe = find(&manual.page(page), first_words);
                script.extend([before, &call(recipe), after]);
            }
            None => script += line,
        }
        script.push('\n');
    }
    script
}

/// Replaces the manual's ports: those of nodes by the first of `ports`, Redis's by the last.
fn with_ports(text: &str, ports: &[u16]) -> String {
    let own_port = |digits: &str| match digits.parse().ok()? {
        REDIS_PORT => ports.last(),
        OTHER_FIRST_PORT => ports.first(),
        port => ports[..ports.len() - 1].get(usize::from(port.checked_sub(FIRST_PORT)?)),
    };
    let mut replaced = String::new();
    for piece in text.split_inclusive(|c: char| !c.is_ascii_digit()) {
        let digits = piece.trim_end_matches(|c: char| !c.is_ascii_digit());
        replaced += &own_port(digits).map_or(digits.to_owned(), u16::to_string);
        replaced += &piece[digits.len()..];
    }
    replaced
}

/// Writes a scenario and its recipes into `dir`, all changed by `adapt`.
fn write_scenario(manual: &Manual, name: &str, dir: &Path, adapt: impl Fn(&str) -> String) {
    let mut count = 0;
    for file in &manual.scripts {
        let source = fs::read_to_string(file).unwrap();
        // Expand first: the first words of a recipe are those of the manual.
        let script = expand(manual, &source, |recipe| {
            // One line may have several commands in backquotes.
            count += 1;
            let file = format!("{}:{}-{count}", recipe.page.replace('/', "-"), recipe.line);
            fs::write(dir.join(&file), adapt(&recipe.text)).unwrap();
            // For `shows` in common.sh.
            fs::write(dir.join(format!("{file}.output")), adapt(&recipe.output)).unwrap();
            format!("source \"$RECIPES/{file}\"")
        });
        fs::write(dir.join(file.file_name().unwrap()), adapt(&script)).unwrap();
    }
    assert!(dir.join(name).exists(), "there is no scenario {name}");
}

/// Runs a scenario in a scratch directory, with `wrapper` in front of the shell.
fn run(manual: &Manual, name: &str, wrapper: &[&str], adapt: impl Fn(&str) -> String) {
    let scratch = tempfile::tempdir().unwrap();
    // In namespaces, the nodes run as another user.
    fs::set_permissions(scratch.path(), fs::Permissions::from_mode(0o755)).unwrap();
    write_scenario(manual, name, scratch.path(), adapt);

    let (mut output, writer) = io::pipe().unwrap();
    let words = [wrapper, &["bash", name]].concat();
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).current_dir(scratch.path()).process_group(0);
    command.env("RECIPES", scratch.path()).env("PROGRAM", binary()).env("PROJECT", &manual.root);
    command.stdin(Stdio::null()).stdout(writer.try_clone().unwrap()).stderr(writer);
    cache_python_modules(&mut command);
    let mut shell = command.spawn().unwrap();
    drop(command);

    // The output ends when the last process of the scenario has ended.
    let reader = thread::spawn(move || {
        let mut bytes = Vec::new();
        output.read_to_end(&mut bytes).map(|_| String::from_utf8_lossy(&bytes).into_owned())
    });
    let started = Instant::now();
    while shell.try_wait().unwrap().is_none() && started.elapsed() < SCENARIO_TIMEOUT {
        thread::sleep(Duration::from_millis(20));
    }
    // SIGTERM lets `nodesync up` stop its nodes, which have process groups of their own.
    let _ = kill_process_group(Pid::from_child(&shell), Signal::TERM);
    let _ = shell.kill();
    let (status, output) = (shell.wait().unwrap(), reader.join().unwrap().unwrap());
    assert!(status.success(), "{output}\n{name}: {status}");
    // The output is shown only after a failure, so pass on the scenario's notices.
    for notice in output.lines().filter(|line| line.starts_with("SKIPPED")) {
        skip(notice.split_once(" needs ").map_or(notice, |(_, missing)| missing));
    }
}

fn run_on_loopback(name: &str) {
    Manual::at(root()).run_on_loopback(name);
}

/// Runs a scenario on machines in namespaces, where the addresses, the paths, the user and the
/// firewall are the manual's. Without the means for that, it runs on loopback.
fn run_on_machines(name: &str, variables: &[&str]) {
    let manual = Manual::at(root());
    let environment = [&["env"], variables].concat();
    let mut probe = Command::new(UNSHARE[0]);
    probe.args(&UNSHARE[1..]).args(["sh", "-c", "ip link add type bridge && nft add table t"]);
    if !probe.status().is_ok_and(|status| status.success()) {
        manual.run_on_loopback_under(name, &environment);
        return skip("root, iproute2 and nftables");
    }
    let _shared = shared();
    let wrapper = [&UNSHARE[..], &environment, &["MACHINES=namespaces"]].concat();
    run(&manual, name, &wrapper, str::to_owned);
}

#[test]
fn a_first_failover() {
    run_on_loopback("first_failover.sh");
}

#[test]
fn suggestions_synonyms_and_spelling() {
    run_on_loopback("search_words.sh");
}

#[test]
fn a_first_time_series() {
    run_on_loopback("time_series.sh");
}

#[test]
fn the_examples_of_commands() {
    run_on_loopback("examples.sh");
}

#[test]
fn finding_a_slow_command() {
    run_on_loopback("slow.sh");
}

#[test]
fn eviction_and_tiering() {
    run_on_loopback("memory.sh");
}

#[test]
fn a_first_search() {
    run_on_loopback("search.sh");
}

#[test]
#[ignore = "long: .ci/release"]
fn the_tools() {
    run_on_loopback("tools.sh");
}

#[test]
fn three_machines_on_loopback() {
    run_on_loopback("three_machines.sh");
}

#[test]
#[ignore = "long: .ci/release"]
fn three_machines_in_namespaces() {
    run_on_machines("three_machines.sh", &[]);
}

#[test]
#[ignore = "long: .ci/release"]
fn an_upgrade_and_the_ways_back() {
    let Some(old_program) = released_program::of(LAST_RELEASE) else { return };
    run_on_machines("upgrade.sh", &[&format!("OLD_PROGRAM={}", old_program.display())]);
}

#[test]
fn users_and_passwords() {
    run_on_loopback("users.sh");
}

#[test]
fn an_audit_log() {
    run_on_loopback("access.sh");
}

#[test]
fn renewing_certificates() {
    run_on_loopback("tls.sh");
}

#[test]
fn starting_in_the_place_of_redis() {
    run_on_loopback("redis_conf.sh");
}

#[test]
fn config_set() {
    run_on_loopback("config_set.sh");
}

#[test]
#[ignore = "long: .ci/release"]
fn backup_and_restore() {
    run_on_machines("backups.sh", &[]);
}

#[test]
#[ignore = "long: .ci/release"]
fn lost_directories() {
    run_on_machines("lost_directories.sh", &[]);
}

#[test]
#[ignore = "long: .ci/release"]
fn membership_changes() {
    run_on_machines("members.sh", &[]);
}

#[test]
#[ignore = "long: .ci/release"]
fn groups_and_slots() {
    run_on_loopback("slots.sh");
}

#[test]
#[ignore = "long: .ci/release"]
fn export_and_import() {
    run_on_loopback("transfer.sh");
}

#[test]
fn the_recovery_from_a_standby() {
    run_on_loopback("standby.sh");
}

#[test]
#[ignore = "long: .ci/release"]
fn the_recovery_of_two_groups_from_their_standbys() {
    run_on_loopback("standby_groups.sh");
}

#[test]
fn undoing_a_flush() {
    run_on_loopback("undo.sh");
}

#[test]
fn coming_from_redis() {
    run_on_loopback("coming_from_redis.sh");
}

/// The blocks of commands of a page that are not among the `known` ones.
fn unknown_blocks(page: &Page, known: &BTreeSet<Recipe>) -> Vec<String> {
    let unknown = command_blocks(page).into_iter().filter(|block| !known.contains(block));
    let first_line = |block: &Recipe| block.text.lines().next().unwrap_or_default().to_owned();
    unknown.map(|block| format!("{}:{}: {}", block.page, block.line, first_line(&block))).collect()
}

#[test]
fn every_block_is_run_or_has_a_reason() {
    let mut callers = fs::read_to_string(root().join("tests/documents/recipes.rs")).unwrap();
    let files = files_below(SCENARIOS);
    callers.extend(files.iter().map(|file| fs::read_to_string(root().join(file)).unwrap()));
    for name in files.iter().filter_map(|file| file.rsplit('/').next()) {
        let is_called = [format!("(\"{name}\""), format!("source \"$RECIPES/{name}\"")];
        assert!(is_called.iter().any(|call| callers.contains(call)), "no test runs {name}");
    }
    let mut covered = Page::all();
    covered
        .retain(|it| it.name == "README.md" || it.name.starts_with("docs/") && it.name != LESSONS);
    let not_run = fs::read_to_string(root().join(NOT_RUN)).unwrap();
    let not_run = not_run.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let cells: Vec<&str> = line.split(" | ").collect();
        let [page, first_words, reason] = cells[..] else { panic!("{NOT_RUN}: {line}") };
        (page, first_words, reason)
    });
    Manual::at(root()).assert_covers(&covered, &not_run.collect::<Vec<_>>());
}

#[test]
fn a_new_block_is_found() {
    let page = Page::new("a", "`old`\n```sh\nold one\n```\n```toml\nx\n```\n```sh\nnew\n```");
    assert_eq!(find(&page, "old").line, 1);
    assert_eq!(unknown_blocks(&page, &[find(&page, "old o")].into()), ["a:9: new"]);
}

#[test]
fn a_step_of_a_list_has_its_commands_and_their_output() {
    let page = Page::new("a", "1.\n   ```sh\n   a \\\n     b\n   ```\n   ```text\n   c\n   ```");
    let recipe = find(&page, "a");
    assert_eq!((&*recipe.text, &*recipe.output), ("a \\\n  b\n", "c\n"));
}

#[test]
fn only_the_ports_of_the_manual_are_replaced() {
    let replaced = with_ports("h:5000 5001.old 5002 15000 6379 ä0-8191", &[7, 8, 9]);
    assert_eq!(replaced, "h:7 8.old 5002 15000 9 ä0-8191");
}
