//! The commands of the clients: the manual lists those that the program has, and names no others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use nodesync::protocol::{AccessControl, AwaitedFounders, Limits, Parameters, ServerInfo};
use nodesync::service::Connection;
use nodesync::types::{Consistency, Endpoints, NodeId};

use crate::assert_none;
use crate::page::Page;

/// All commands, in upper case; those of a container are `CONFIG|GET`.
fn table() -> BTreeSet<String> {
    let info = ServerInfo {
        node: NodeId(1),
        version: String::new(),
        password: None,
        limits: Limits::default(),
        consistency: Consistency::Strong,
        config: Parameters::new(Vec::new()),
        awaited: AwaitedFounders::default(),
        access: AccessControl::default(),
        endpoints: Endpoints::default(),
        sentinel: Default::default(),
        purge_request: Default::default(),
    };
    let mut connection = Connection::new(1, Arc::new(info), Duration::ZERO);
    let request = b"*2\r\n$7\r\nCOMMAND\r\n$4\r\nLIST\r\n";
    connection.space()[..request.len()].copy_from_slice(request);
    connection.filled(request.len());
    connection.next_without_node();
    let reply = String::from_utf8(connection.output().take()).unwrap();
    let names = reply.lines().filter(|line| !line.starts_with(['*', '$']));
    let names: BTreeSet<String> =
        names.map(|name| name.trim_start_matches('+').to_ascii_uppercase()).collect();
    assert!(names.len() > 100, "{reply}");
    names
}

/// True for a word in upper case, as documents write commands.
fn is_command(word: &str) -> bool {
    word.len() > 1 && word.chars().all(|c| c.is_ascii_uppercase() || c == '_')
}

#[test]
fn the_manual_names_every_command_and_no_other() {
    let table = table();
    let (mut named, mut wrong) = (BTreeSet::new(), Vec::new());
    let (of_redis, own) =
        (Page::read("docs/reference/commands.md"), Page::read("docs/reference/own-commands.md"));
    let own_list = Page::new(&own.name, own.text.split("\n## ").next().unwrap());
    for page in [of_redis.section("## Commands"), own_list] {
        let lines: Vec<&str> = page.text.lines().collect();
        // The lists have commands alone.
        let is_listed = |line: usize| lines[line - page.first].starts_with(['-', ' ']);
        for (line, span) in page.spans().into_iter().filter(|(line, _)| is_listed(*line)) {
            let word = span.split(' ').next().unwrap_or_default();
            if is_command(word) && !table.contains(word) {
                wrong.push(format!("{}:{line}: there is no {span}", page.name));
            }
            named.insert(word.to_owned());
        }
    }
    let missing = table.difference(&named).filter(|name| !name.contains('|'));
    wrong.extend(missing.map(|name| format!("docs/reference/commands.md:1: does not name {name}")));
    assert_none("the list of commands is wrong", &wrong);
}

/// Names such as `CONFIG GET` whose container has no such command.
fn wrong_parts(page: &Page, table: &BTreeSet<String>) -> Vec<String> {
    let mut wrong = Vec::new();
    for (line, span) in page.spans() {
        let mut words = span.split(' ');
        let (Some(first), Some(second)) = (words.next(), words.next()) else { continue };
        let is_container = table.iter().any(|name| name.starts_with(&format!("{first}|")));
        if is_container && is_command(second) && !table.contains(&format!("{first}|{second}")) {
            wrong.push(format!("{}:{line}: there is no {first} {second}", page.name));
        }
    }
    wrong
}

#[test]
fn every_part_of_a_command_exists() {
    let table = table();
    let mut pages = Page::all();
    // Another test checks that a node lacks the parts on this page.
    pages.retain(|page| page.name != "docs/reference/missing.md");
    let wrong: Vec<String> = pages.iter().flat_map(|page| wrong_parts(page, &table)).collect();
    assert_none("a command has no such part", &wrong);
    let page = Page::new("a", "`CONFIG GET x` `SET KEY` `CONFIG GOT x`");
    assert_eq!(wrong_parts(&page, &table), ["a:1: there is no CONFIG GOT"]);
}
