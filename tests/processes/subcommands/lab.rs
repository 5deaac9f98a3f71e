//! `nodesync lab`: each lesson shows what it explains, and leaves nothing behind.

use std::fs::File;
use std::path::Path;

use rustix::io::write;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::common::tool::{command, output_of, result_of, run, wait};
use crate::common::{SOON, eventually, shared};
use crate::subcommands::terminal::terminal;

/// The output of a lesson that has ended well, with its blanks and line ends made one blank each.
#[track_caller]
fn lesson(number: usize) -> String {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let mut command = command(&format!("lab {number} --auto"));
    let (code, page, lines) =
        result_of(output_of(command.env("TMPDIR", scratch.path()).spawn().unwrap()));
    assert_eq!((code, lines.as_str()), (Some(0), ""), "{page}");
    assert!(page.starts_with(&format!("Lesson {number} of 8: ")), "{page}");
    assert_eq!(left_behind(&scratch), [""; 0]);
    let (_, files) = page.split_once("READ ").expect("it names files to read");
    for file in files.split_whitespace() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
        assert!(path.is_file(), "{file} is not there");
    }
    page.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The files and processes of a lab that has ended.
fn left_behind(scratch: &TempDir) -> Vec<String> {
    let names = |dir: &Path| {
        let entries = std::fs::read_dir(dir).unwrap().flatten();
        entries.map(|entry| entry.path()).collect::<Vec<_>>()
    };
    let files = names(scratch.path()).into_iter().map(|path| path.display().to_string());
    let lines = names(Path::new("/proc")).into_iter();
    // A process may end while it is looked at.
    let lines = lines.map(|path| std::fs::read(path.join("cmdline")).unwrap_or_default());
    let lines = lines.map(|line| String::from_utf8_lossy(&line).replace('\0', " "));
    let place = scratch.path().display().to_string();
    files.chain(lines.filter(|line| line.contains(&place))).collect()
}

#[track_caller]
fn assert_shows(page: &str, facts: &[&str]) {
    for fact in facts {
        assert!(page.contains(fact), "{fact:?} is not in {page}");
    }
}

/// The number that follows these words.
#[track_caller]
fn number_after(page: &str, words: &str) -> u64 {
    let (_, rest) = page.split_once(words).unwrap_or_else(|| panic!("{words:?} is not in {page}"));
    rest.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap()
}

#[test]
fn lesson_1_shows_an_election() {
    let page = lesson(1);
    assert_shows(&page, &["1 follower 3", "2 follower 3", "3 leader 3", "New leader elected: 3"]);
}

#[test]
fn lesson_2_shows_a_write_that_one_node_lacks_for_a_while() {
    let page = lesson(2);
    let facts = ["node 1> SET colour blue OK", "2 no answer", "node 2> GET colour \"blue\""];
    assert_shows(&page, &facts);
}

#[test]
fn lesson_3_shows_that_no_count_is_lost_or_doubled() {
    let page = lesson(3);
    let answers = number_after(&page, "The client had ");
    assert!(answers >= 400, "{page}");
    assert_eq!(number_after(&page, "GET counter \""), answers);
    assert_shows(&page, &["and 0 errors", "2 leader 2", "Node 3 has caught up and leads again"]);
}

#[test]
fn lesson_4_shows_that_a_minority_refuses() {
    let page = lesson(4);
    let facts = ["SET colour red CLUSTERDOWN", "GET colour CLUSTERDOWN", "GET colour \"blue\""];
    assert_shows(&page, &facts);
}

#[test]
fn lesson_5_shows_both_sides_of_a_partition() {
    let page = lesson(5);
    let strong = ["node 3> SET owner three CLUSTERDOWN", "node 1> SET owner one OK"];
    let eventual = [3, 1].map(|id| format!("node {id}> WITH eventual SET colour"));
    let apart = ["WITH eventual GET colour \"red\"", "WITH eventual GET colour \"blue\""];
    assert_shows(&page, &[strong, apart, eventual.each_ref().map(String::as_str)].concat());
    for id in 1..=3 {
        let healed =
            [format!("node {id}> GET colour \"blue\""), format!("node {id}> GET owner \"one\"")];
        assert_shows(&page, &healed.each_ref().map(String::as_str));
    }
}

#[test]
fn lesson_6_shows_a_survivor_whose_write_comes_to_all() {
    let page = lesson(6);
    let facts = [
        "SET note strong CLUSTERDOWN",
        "WITH eventual SET note eventual OK",
        "It holds 1 write",
        "node 3> GET note \"eventual\"",
        "Node 1 holds 0 writes",
    ];
    assert_shows(&page, &facts);
}

#[test]
fn lesson_7_shows_that_a_node_without_memory_learns_first() {
    let page = lesson(7);
    let facts = ["catching up before taking part", "Caught up", "node 1> GET colour \"blue\""];
    assert_shows(&page, &facts);
}

#[test]
#[ignore = "long: .ci/release"]
fn lesson_8_shows_a_bug_that_can_be_replayed() {
    let page = lesson(8);
    assert_shows(&page, &["BROKEN: a vote that has left its node is found again", "held"]);
    let (_, words) = page.split_once("nodesync sim ").expect("it names a command");
    let (words, _) = words.split_once(" --trace=svg").unwrap();
    let (code, again, _) = run(&format!("sim {words}"));
    assert_eq!(code, Some(1), "{again}");
    assert!(again.contains("BROKEN: a vote that has left its node is found again"), "{again}");
}

#[test]
fn a_reader_presses_enter_before_each_answer() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let page = scratch.path().join("page");
    let (master, keyboard) = terminal();
    let mut command = command("lab 4");
    let mut lab = command.stdin(keyboard).stdout(File::create(&page).unwrap()).spawn().unwrap();
    for (prompt, later) in [("[Enter: see what happens] ", "ACT"), ("[Enter: why?] ", "WHY")] {
        let shown = eventually(prompt, SOON, || {
            std::fs::read_to_string(&page).ok().filter(|shown| shown.ends_with(prompt))
        });
        assert!(!shown.contains(later), "{shown}");
        write(&master, b"\n").unwrap();
    }
    assert_eq!(wait(&mut lab).code(), Some(0));
    assert!(std::fs::read_to_string(&page).unwrap().contains("WHY"));
}

#[test]
fn ctrl_c_ends_the_nodes_and_removes_their_files() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let lab = command("lab --auto").env("TMPDIR", scratch.path()).spawn().unwrap();
    eventually("nodes run", SOON, || (left_behind(&scratch).len() >= 4).then_some(()));
    kill_process(Pid::from_child(&lab), Signal::INT).unwrap();
    let (code, page, lines) = result_of(output_of(lab));
    assert_eq!(code, Some(3), "{page}{lines}");
    assert_eq!(lines, "nodesync lab: stopped; all nodes have ended\n");
    assert_eq!(left_behind(&scratch), [""; 0]);
}

#[test]
fn a_list_names_the_lessons_and_a_wrong_number_is_refused() {
    let _shared = shared();
    let (code, page, _) = run("lab --list");
    assert_eq!((code, page.lines().count()), (Some(0), 8), "{page}");
    assert!(page.starts_with("1  Elect a leader\n"), "{page}");
    for wrong in ["0", "9", "x", "1 --list"] {
        assert_eq!(run(&format!("lab {wrong}")).0, Some(2), "{wrong}");
    }
}
