//! The settings of a node: docs/reference/configuration.md has all of them with their defaults, and
//! no document names another one. `UPDATE_GOLDENFILES=1` adds the row of a new setting.

use std::collections::BTreeMap;
use std::fs;

use clap::{Arg, CommandFactory};
use nodesync::config::{NodeArgs, Scope, complete, setting_name, settings};
use nodesync::protocol::Parameters;

use crate::assert_none;
use crate::command_line::whole;
use crate::page::{Page, files_below, quoted, root};

const PAGE: &str = "docs/reference/configuration.md";

/// The flags of an argument, as the page writes them.
fn flags(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("`, `-{short}")).unwrap_or_default();
    format!("`--{}{short}`", arg.get_long().expect("each setting has a flag"))
}

/// The default of an argument, as the page writes it.
fn default(arg: &Arg) -> String {
    let values = arg.get_default_values().first();
    values.map_or("none".into(), |value| format!("`{}`", value.to_str().unwrap()))
}

/// The differences between two tables of names and values; `rows` have their lines.
fn differences(
    mut expected: BTreeMap<String, String>,
    rows: impl IntoIterator<Item = (usize, String, String)>,
) -> Vec<String> {
    let mut wrong = Vec::new();
    for (line, name, value) in rows {
        match expected.remove(&name) {
            None => wrong.push(format!("{PAGE}:{line}: there is no {name}")),
            Some(own) if own != value => {
                wrong.push(format!("{PAGE}:{line}: the default of {name} is {own}"));
            }
            Some(_) => {}
        }
    }
    wrong.extend(expected.into_keys().map(|name| format!("{PAGE}:1: {name} is missing")));
    wrong
}

/// Gives each flag that lacks a row one with its help, after the others of its heading.
fn add_missing_rows(node: &clap::Command) {
    let mut lines: Vec<String> = Page::read(PAGE).text.lines().map(String::from).collect();
    for arg in settings(node).filter(|arg| !arg.is_hide_set()) {
        let row_of =
            |arg| lines.iter().position(|it| it.starts_with(&format!("| {} |", flags(arg))));
        let related = settings(node).filter(|it| it.get_help_heading() == arg.get_help_heading());
        if let (None, Some(last)) = (row_of(arg), related.filter_map(row_of).max()) {
            let help = arg.get_help().expect("each flag has a help");
            lines.insert(last + 1, format!("| {} | {} | {help} |", flags(arg), default(arg)));
            fs::write(root().join(PAGE), lines.join("\n") + "\n").unwrap();
        }
    }
}

#[test]
fn the_settings_of_each_scope_are_listed() {
    let (node, rows) = (NodeArgs::command(), Page::read(PAGE).rows("scope"));
    for (row, scope) in [(0, Scope::Cluster), (1, Scope::Uniform)] {
        let names = settings(&node).map(setting_name);
        let mut names: Vec<&str> = names.filter(|name| NodeArgs::scope(name) == scope).collect();
        names.sort_unstable();
        assert_eq!(quoted(&rows[row].cells[1]), names);
    }
}

#[test]
fn every_flag_has_its_row_and_its_default() {
    let node = NodeArgs::command();
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        add_missing_rows(&node);
    }
    // The hidden flags are settings of CONFIG SET, which have their own table.
    let flags = node.get_arguments().filter(|arg| !arg.is_positional() && !arg.is_hide_set());
    let expected = flags.map(|arg| (self::flags(arg), default(arg))).collect();
    let rows = Page::read(PAGE).rows("flag").into_iter();
    let rows = rows.map(|row| (row.line, row.cells[0].clone(), row.cells[1].clone()));
    assert_none("a flag is wrong", &differences(expected, rows));
}

#[test]
fn every_setting_at_run_time_has_its_row_and_its_default() {
    let defaults = Parameters::new(Vec::new());
    let expected = Parameters::applied().map(|name| {
        let value = defaults.get(name);
        let value = match name {
            "keep-flushed" | "maxclients" | "maxdisk" | "maxmemory" | "maxmemory-clients" => {
                "as started".into()
            }
            "feed-memory" | "masterauth" | "masteruser" | "process-memory" | "search-timeout"
            | "tls-replication" => "as started".into(),
            _ if value.is_empty() => "empty".into(),
            _ => format!("`{value}`"),
        };
        (name.to_owned(), value)
    });
    let page = Page::read(PAGE);
    let mut rows = Vec::new();
    for row in page.rows("setting") {
        let names = quoted(&row.cells[0]).into_iter();
        rows.extend(names.map(|name| (row.line, name.to_owned(), row.cells[1].clone())));
    }
    assert_none("a setting is wrong", &differences(expected.collect(), rows));
}

#[test]
fn the_settings_without_an_effect_are_listed() {
    let source = fs::read_to_string(root().join("src/protocol/server/parameters.rs")).unwrap();
    let table = source.split_once("static WITHOUT_EFFECT").unwrap().1.split_once("\n];").unwrap().0;
    let expected: Vec<&str> = table.lines().filter_map(|row| row.split('"').nth(1)).collect();
    let spans = Page::read(PAGE).section("### Settings without an effect").spans();
    let names = spans.iter().map(|(_, name)| name.as_str()).filter(|name| *name != "CONFIG SET");
    assert_eq!(names.collect::<Vec<_>>(), expected);
}

#[test]
fn differences_are_found() {
    let expected = [("a", "1"), ("b", "2"), ("c", "3")];
    let expected = expected.map(|(name, value)| (name.into(), value.into()));
    let rows = [(4, "a", "1"), (5, "b", "1"), (6, "d", "1")];
    let rows = rows.map(|(line, name, value)| (line, name.into(), value.into()));
    let wrong = ["5: the default of b is 2", "6: there is no d", "1: c is missing"];
    let wrong = wrong.map(|wrong| format!("{PAGE}:{wrong}"));
    assert_eq!(differences(expected.into(), rows), wrong);
}

/// The variables that a text names.
fn variables(text: &str) -> Vec<(usize, &str)> {
    let is_part = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    let lines = (1..).zip(text.lines());
    let words = lines
        .flat_map(|(line, text)| text.split(move |c| !is_part(c)).map(move |word| (line, word)));
    let is_name = |word: &str| word.len() > "NODESYNC_".len() && word.starts_with("NODESYNC_");
    words.filter(|(_, word)| is_name(word)).collect()
}

#[test]
fn every_variable_that_is_named_is_read() {
    let names = ["src", "tests", "benches"].into_iter().flat_map(files_below);
    let names = names.filter(|name| name.ends_with(".rs") && !name.contains("/documents"));
    let mut source: String =
        names.map(|name| fs::read_to_string(root().join(name)).unwrap()).collect();
    source += &fs::read_to_string(root().join("build.rs")).unwrap();
    // The names of some variables are made from those of their flags.
    source += &format!("{:?}", variables_of(&NodeArgs::command()));
    let unknown = |page: &Page| -> Vec<String> {
        let named = variables(&page.text).into_iter();
        let unknown = named.filter(|(_, name)| !source.contains(&format!("\"{name}\"")));
        unknown.map(|(line, name)| format!("{}:{line}: nothing reads {name}", page.name)).collect()
    };
    let wrong: Vec<String> = Page::all().iter().flat_map(unknown).collect();
    assert_none("a variable has no effect", &wrong);
    let page = Page::new("a", "`NODESYNC_IO`, `NODESYNC_…`\nNODESYNC_NOTHING=1");
    assert_eq!(unknown(&page), ["a:2: nothing reads NODESYNC_NOTHING"]);
}

/// The variables of a command and of those below it.
fn variables_of(command: &clap::Command) -> Vec<String> {
    let own = command.get_arguments().filter_map(|arg| arg.get_env());
    let own = own.map(|name| name.to_str().unwrap().to_owned());
    own.chain(command.get_subcommands().flat_map(variables_of)).collect()
}

#[test]
fn every_variable_of_the_tools_is_in_the_manual() {
    let node = variables_of(&NodeArgs::command());
    let tools = variables_of(&whole()).into_iter().filter(|name| !node.contains(name));
    let page = Page::read(PAGE);
    let rows = page.rows("variable");
    let is_listed = |name: &str| rows.iter().any(|row| quoted(&row.cells[0]).contains(&name));
    let missing: Vec<String> = tools.filter(|name| !is_listed(name)).collect();
    assert_none("docs/reference/configuration.md: variables are missing", &missing);
}

/// The files with settings that documents show are files that a node takes.
#[test]
fn every_file_with_settings_is_one() {
    let (node, scratch) = (NodeArgs::command(), tempfile::tempdir().unwrap());
    assert!(settings(&node).count() > 40);
    let file = scratch.path().join("node.toml");
    let mut wrong = Vec::new();
    for page in Page::all() {
        // Another one is a dependency for Cargo.
        let is_file = |text: &str| !text.starts_with("nodesync = {");
        let blocks = page.blocks().into_iter().filter(|block| block.language == "toml");
        for block in blocks.filter(|block| is_file(&block.text)) {
            fs::write(&file, block.text).unwrap();
            if let Err(error) = complete(&node, &["--config".into(), file.clone().into()]) {
                wrong.push(format!("{}:{}: {error}", page.name, block.line));
            }
        }
    }
    assert_none("a node does not take a file", &wrong);
}
