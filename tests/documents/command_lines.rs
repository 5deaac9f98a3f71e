//! Commands that documents show: `nodesync …` is read by the program's own command line, and what
//! `cargo …` names is in the project.

use std::ffi::OsString;
use std::fs;

use clap::error::ErrorKind;
use nodesync::admin::check_all;
use nodesync::config::complete_redis;

use crate::assert_none;
use crate::command_line::{parse, whole};
use crate::page::{Page, files_below, root};
use crate::shell::{Typed, typed};

/// True for a word that stands for another one, such as `PORT` or `PEERS…`.
fn is_placeholder(word: &str) -> bool {
    word.contains('…') || word.len() > 1 && word.chars().all(|c| c.is_ascii_uppercase())
}

/// Why the program would refuse a command line.
fn refusal(line: &clap::Command, typed: &Typed) -> Option<String> {
    let words = typed.words.iter().take_while(|word| !is_placeholder(word));
    let words: Vec<OsString> = words.map(Into::into).collect();
    let mut error = parse(line, &words).err()?;
    if words.get(1).is_some_and(|word| line.find_subcommand(word).is_none()) {
        // The reader's redis.conf is not here, and the name `redis-server` has the same defaults.
        let has_file = typed.words[1].ends_with(".conf");
        let flags = &words[1 + usize::from(has_file)..];
        if let Ok(completed) = complete_redis(line, flags, has_file, check_all) {
            error = parse(line, &[&words[..1], &completed.words[..]].concat()).err()?;
        }
    }
    let may_be_short = typed.is_mention || typed.words.iter().any(|word| word == "--config");
    let is_right = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => may_be_short,
        _ => false,
    };
    (!is_right).then(|| error.to_string().lines().next().unwrap_or_default().to_owned())
}

fn wrong_lines(line: &clap::Command, page: &Page) -> Vec<String> {
    let ours = typed(page).into_iter().filter(|typed| typed.words[0] == "nodesync");
    let wrong = ours.filter_map(|typed| {
        let refusal = refusal(line, &typed)?;
        Some(format!("{}:{}: {}: {refusal}", page.name, typed.line, typed.words.join(" ")))
    });
    wrong.collect()
}

#[test]
fn the_program_takes_every_command_line() {
    let line = whole();
    let wrong: Vec<String> = Page::all().iter().flat_map(|page| wrong_lines(&line, page)).collect();
    assert_none("the program refuses a command line", &wrong);
    let text = "`nodesync status` `nodesync statu`\n```sh\nnodesync 1 --no-such 2\nnodesync lab 3\n\
                nodesync restore\n```\n```console\n$ nodesync --version\nnodesync x\n```";
    let wrong = wrong_lines(&line, &Page::new("a", text));
    let lines: Vec<_> = wrong.iter().map(|wrong| &wrong[..4]).collect();
    assert_eq!(lines, ["a:3:", "a:5:", "a:1:"], "{wrong:?}");
}

/// True if a filter of `cargo test` can find something: each part of the path is the name of a
/// function, a module or a file.
fn finds_tests(filter: &str) -> bool {
    let names: Vec<String> = ["src", "tests"].into_iter().flat_map(files_below).collect();
    let is_name = |part: &str| {
        names.iter().any(|name| name.split(['/', '.']).any(|piece| piece == part))
            || names.iter().filter(|name| name.ends_with(".rs")).any(|name| {
                let text = fs::read_to_string(root().join(name)).unwrap();
                text.split("fn ").skip(1).any(|rest| rest.split('(').next().unwrap().contains(part))
            })
    };
    filter.split("::").filter(|part| !part.is_empty()).all(is_name)
}

/// What a command of `cargo` names and the project has not.
fn missing(words: &[String]) -> Vec<String> {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let benches = fs::read_to_string(root().join("benches/Cargo.toml")).unwrap();
    let mut missing = Vec::new();
    let mut words = words.iter().skip(1).map(|word| &**word);
    let command = words.next().unwrap_or_default();
    while let Some(word) = words.next() {
        let is_there = match word {
            "--" if command != "test" => break,
            "--test" | "--profile" | "--features" | "-p" | "--bench" => {
                let name = words.next().unwrap_or_default();
                let is_there = match word {
                    "--test" => {
                        let paths = [format!("tests/{name}.rs"), format!("tests/{name}/main.rs")];
                        paths.iter().any(|path| root().join(path).exists())
                    }
                    "--profile" => manifest.contains(&format!("[profile.{name}]")),
                    "--features" => manifest.contains(&format!("\n{name} = [")),
                    "-p" if name == "nodesync" => true,
                    "-p" if manifest.contains(&format!("\n{name} = {{ path")) => true,
                    _ => benches.contains(&format!("name = \"{name}\"")),
                };
                if !is_there {
                    missing.push(format!("{word} {name}"));
                }
                continue;
            }
            _ if word.starts_with('-') || command != "test" => true,
            filter => finds_tests(filter),
        };
        if !is_there {
            missing.push(word.to_owned());
        }
    }
    missing
}

#[test]
fn cargo_finds_what_it_is_asked_for() {
    let mut wrong = Vec::new();
    for page in Page::all() {
        for typed in typed(&page).iter().filter(|typed| typed.words[0] == "cargo") {
            let missing = missing(&typed.words).into_iter();
            wrong.extend(missing.map(|name| format!("{}:{}: no {name}", page.name, typed.line)));
        }
    }
    assert_none("cargo would not find something", &wrong);
    let typed = "cargo test --test nowhere --profile quick core::no_such_test -- --ignored";
    let words: Vec<String> = typed.split(' ').map(str::to_owned).collect();
    assert_eq!(missing(&words), ["--test nowhere", "core::no_such_test"]);
}
