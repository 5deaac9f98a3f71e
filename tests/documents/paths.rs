//! Files of the project that documents, comments, messages and scripts name: they exist.

use std::fs;
use std::path::Path;

use crate::assert_none;
use crate::page::{files_below, root};

const FOLDERS: [&str; 9] = [
    ".ci/",
    ".github/",
    "benches/",
    "contrib/",
    "docs/",
    "examples/",
    "packaging/",
    "src/",
    "tests/",
];

/// Files with names that look like those of the project and are not.
const FOREIGN: [&str; 2] = [
    // Names of wrong links, by which these tests are tested.
    "tests/documents/",
    // Tests of Redis and of its clients, which run against a node.
    "tests/redis_suite.",
];

/// True for what may stand in a file's name, or for a pattern.
fn is_part(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_-./*".contains(c)
}

/// The names of the project's files in a text, each with its place.
fn names(text: &str) -> Vec<(usize, &str)> {
    let mut names = Vec::new();
    for begin in FOLDERS.into_iter().chain(["./"]) {
        for (at, _) in text.match_indices(begin) {
            let before = text[..at].strip_suffix("./").unwrap_or(&text[..at]);
            let word = text[at..].split(|c| !is_part(c)).next().unwrap().trim_end_matches('.');
            // Beside the folders there are scripts.
            let name = word.strip_prefix("./").unwrap_or(word);
            let is_script = name.ends_with(".sh") && !name.contains('/');
            if !before.ends_with(is_part) && (begin != "./" || is_script) {
                names.push((at, name));
            }
        }
    }
    names.sort_unstable();
    names
}

/// True if a file has this name below `folder`. Each segment of the name may have one pattern.
fn exists_in(folder: &Path, name: &str) -> bool {
    let (first, rest) = name.split_once('/').unwrap_or((name, ""));
    let has_rest = |path: &Path| path.exists() && (rest.is_empty() || exists_in(path, rest));
    let Some((begin, end)) = first.split_once('*') else { return has_rest(&folder.join(first)) };
    fs::read_dir(folder).into_iter().flatten().map(Result::unwrap).any(|entry| {
        let name = entry.file_name().into_string().unwrap();
        name.starts_with(begin) && name.ends_with(end.trim_matches('*')) && has_rest(&entry.path())
    })
}

fn exists(name: &str) -> bool {
    exists_in(root(), name)
}

/// Names of files that are not there. Tests invent some, but no pages.
fn wrong_names(file: &str, text: &str) -> Vec<String> {
    let is_test = file.starts_with("tests/") && !file.ends_with(".md");
    let names = names(text).into_iter();
    let names = names.filter(|(_, name)| !is_test || name.starts_with("docs/"));
    let missing = names.filter(|(_, name)| !exists(name)).map(|(at, name)| {
        let line = text[..at].matches('\n').count() + 1;
        format!("{file}:{line}: there is no {name}")
    });
    missing.collect()
}

#[test]
fn every_file_that_is_named_exists() {
    let beside = fs::read_dir(root()).unwrap().map(Result::unwrap);
    let beside = beside.filter(|entry| entry.path().is_file());
    let beside = beside.map(|entry| entry.file_name().into_string().unwrap());
    let below = FOLDERS.iter().flat_map(|folder| files_below(folder.trim_end_matches('/')));
    let mut wrong = Vec::new();
    let is_foreign = |name: &String| FOREIGN.iter().any(|begin| name.starts_with(begin));
    for name in beside.chain(below).filter(|name| !is_foreign(name)) {
        // Pictures and damaged inputs are no text.
        let Ok(text) = fs::read_to_string(root().join(&name)) else { continue };
        wrong.extend(wrong_names(&name, &text));
    }
    assert_none("a file is named that is not there", &wrong);
}

#[test]
fn names_of_files_are_seen() {
    let text =
        "docs/none.md, docs/*.md; ./run_cluster.sh\nsee https://x.org/docs/a.html, `src/no.rs`.";
    let expected = ["a:1: there is no docs/none.md", "a:2: there is no src/no.rs"];
    assert_eq!(wrong_names("a", text), expected);
    assert_eq!(wrong_names("tests/a.rs", text), [expected[0].replace("a:", "tests/a.rs:")]);
}
