//! The exit codes: docs/reference/troubleshooting.md has those of the program, and no document
//! another one.

use std::collections::BTreeSet;
use std::fs;

use nodesync::node::Fatal;

use crate::assert_none;
use crate::page::{Page, root};

/// All exit codes of nodes and tools.
fn codes() -> BTreeSet<u8> {
    let fatal = [Fatal::Data, Fatal::Io, Fatal::Removed, Fatal::Config, Fatal::Bug];
    let mut codes: BTreeSet<u8> = fatal.map(|kind| kind(String::new()).exit_code()).into();
    let tools = fs::read_to_string(root().join("src/tools/exit.rs")).unwrap();
    let tools = tools.split(": u8 = ").skip(1).filter_map(|rest| rest.split(';').next());
    codes.extend(tools.map(|code| code.parse::<u8>().unwrap()));
    // Done, and ended by SIGINT or SIGTERM.
    codes.extend([0, 128 + 2, 128 + 15]);
    codes
}

/// The exit codes that a text names: `exit code 65`, `exit codes 1 and 3`.
fn named(text: &str) -> Vec<u8> {
    let places = text.split("exit code").skip(1).map(|rest| rest.trim_start_matches(['s', ' ']));
    let numbers = places.map(|rest| rest.chars().take_while(char::is_ascii_digit));
    numbers.filter_map(|digits| digits.collect::<String>().parse().ok()).collect()
}

#[test]
fn exit_codes_are_those_of_the_program() {
    let codes = codes();
    let page = Page::read("docs/reference/troubleshooting.md");
    let rows = page.section("## Exit codes").rows("code");
    let numbers = rows.iter().flat_map(|row| row.cells[0].split(", "));
    let listed: BTreeSet<u8> = numbers.map(|code| code.parse().unwrap()).collect();
    assert_eq!(listed, codes, "{}:{}: the table of exit codes", page.name, rows[0].line);
    let mut wrong = Vec::new();
    for page in Page::all() {
        for (line, text) in (1..).zip(page.text.lines()) {
            let unknown = named(text).into_iter().filter(|code| !codes.contains(code));
            wrong.extend(unknown.map(|code| format!("{}:{line}: exit code {code}", page.name)));
        }
    }
    assert_none("the program has no such exit code", &wrong);
    assert_eq!(named("exit code 65, exit codes 4 and 5, exit code"), [65, 4]);
}
