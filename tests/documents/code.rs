//! References to the source: `src/file.rs:function`, and constants with their values.

use std::fs;

use nodesync::types::Level;

use crate::assert_none;
use crate::page::{Page, files_below, quoted, root};

/// References `src/file.rs:function` that lead to no function.
fn wrong_steps(page: &Page) -> Vec<String> {
    let mut wrong = Vec::new();
    for (line, span) in page.spans() {
        let Some((file, name)) = span.split_once(".rs:") else { continue };
        let text = fs::read_to_string(root().join(format!("{file}.rs"))).unwrap_or_default();
        let head = format!("fn {name}");
        let mut found = text.match_indices(&head).map(|(at, _)| &text[at + head.len()..]);
        if !found.any(|rest| rest.starts_with(['(', '<'])) {
            wrong.push(format!("{}:{line}: there is no {span}", page.name));
        }
    }
    wrong
}

/// The comment at the top of a source file, if it walks through functions.
fn walk_in(name: &str) -> Option<Page> {
    let source = fs::read_to_string(root().join(name)).ok()?;
    let lines: Vec<&str> = source.lines().map_while(|line| line.strip_prefix("//!")).collect();
    Some(Page::new(name, &lines.join("\n"))).filter(|page| page.text.contains(".rs:"))
}

#[test]
fn every_function_that_is_named_exists() {
    let mut pages = Page::all();
    pages.extend(files_below("src").iter().filter_map(|name| walk_in(name)));
    assert_none("a function is not there", &pages.iter().flat_map(wrong_steps).collect::<Vec<_>>());
    let count: usize = pages.iter().map(|page| page.text.matches(".rs:").count()).sum();
    assert!(count > 100, "only {count} references to functions");
    let text =
        "`src/node/state/core.rs:walk` and `src/core.rs:ask`, not `src/node/state/core.rs:ask`";
    let expected = ["src/node/state/core.rs:walk", "src/core.rs:ask"];
    assert_eq!(
        wrong_steps(&Page::new("a", text)),
        expected.map(|it| format!("a:1: there is no {it}"))
    );
}

/// The number that a constant of a file stands for.
fn value(file: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(root().join(file)).ok()?;
    let head = format!("const {name}: ");
    let (_, rest) = text.split_once(&head)?;
    let (_, value) = rest.split_once(';')?.0.split_once('=')?;
    value.trim_matches(|c: char| !c.is_ascii_digit()).parse().ok()
}

#[test]
fn versions_of_formats_are_those_of_the_program() {
    let page = Page::read("docs/internals/formats.md");
    let mut wrong = Vec::new();
    for row in page.rows("format") {
        let [format, version, constant] = &row.cells[..] else { panic!("{:?}", row.cells) };
        let [file, name] = quoted(constant)[..] else { panic!("{constant}") };
        let found = match file {
            "src/base/types/level.rs" => Some(Level::NEWEST.0.into()),
            // It follows the level.
            "src/raft/wal/identity.rs" => Some(u64::from(Level::NEWEST.0) + 1),
            _ => value(file, name),
        };
        if found.is_none() || found != version.parse().ok() {
            wrong.push(format!("{}:{}: {format} has version {found:?}", page.name, row.line));
        }
    }
    assert_none("a version is wrong", &wrong);
    assert_eq!(value("src/raft/wire/handshake.rs", "NONE"), None);
}

#[test]
fn the_rules_of_the_house_are_those_that_are_checked() {
    let page = Page::read("CONTRIBUTING.md");
    let tidy = fs::read_to_string(root().join("tests/tidy.rs")).unwrap();
    for row in page.rows("table") {
        let table = quoted(&row.cells[0])[0];
        let place = format!("{}:{}", page.name, row.line);
        let (_, rest) = tidy
            .split_once(&format!("const {table}: "))
            .unwrap_or_else(|| panic!("{place}: no {table}"));
        let items = rest.split_once("];").expect("a table ends").0;
        // The rules that a table has, and the rooms that it names.
        let rules = items.split("rule: \"").skip(1).filter_map(|rest| rest.split('"').next());
        let rules = rules.map(|rule| rule.split(" and ").next().unwrap());
        let rooms = items.split("\"src/").skip(1).filter_map(|rest| rest.split("/\"").next());
        let expected: Vec<&str> = match table {
            "RESERVED" => rules.collect(),
            "PURE" => rooms.collect(),
            _ => Vec::new(),
        };
        for word in expected {
            assert!(row.cells[1].contains(word), "{place}: does not name {word}");
        }
    }
    let lines = fs::read_to_string(root().join("clippy.toml")).unwrap();
    let lines = lines.split("too-many-lines-threshold = ").nth(1).expect("a limit").trim();
    let columns = value("tests/tidy.rs", "COLUMNS_MAX").unwrap();
    let rule = format!("Lines have at most {columns} columns, functions {lines} lines.");
    assert!(page.text.contains(&rule), "{}: no {rule:?}", page.name);
}
