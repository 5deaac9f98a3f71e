//! The variables and settings files that documents show: the program reads them.

use std::fs;

use clap::CommandFactory;
use nodesync::config::{NodeArgs, complete, settings};

use crate::assert_none;
use crate::command_line::whole;
use crate::page::{Page, files_below, quoted, root};

const PAGE: &str = "docs/reference/configuration.md";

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
