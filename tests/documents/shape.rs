//! The length of the documents: a manual that grows is read by nobody.

use crate::assert_none;
use crate::page::Page;

const COLUMNS_MAX: usize = 120;
const README_WORDS_MAX: usize = 900;
const MANUAL_WORDS_MAX: usize = 30_400;

fn words(page: &Page) -> usize {
    page.text.split_whitespace().count()
}

fn long_lines(page: &Page) -> Vec<String> {
    let lines = (1..).zip(page.text.lines().map(|line| line.chars().count()));
    let long = lines.filter(|(_, columns)| *columns > COLUMNS_MAX);
    // The cells of a table cannot be broken.
    let is_row = |line: usize| page.text.lines().nth(line - 1).unwrap().starts_with('|');
    let long = long.filter(|(line, _)| !is_row(*line));
    long.map(|(line, columns)| format!("{}:{line}: {columns} columns", page.name)).collect()
}

#[test]
fn the_manual_keeps_its_length() {
    let pages = Page::all();
    let readme = words(&Page::read("README.md"));
    assert!(readme <= README_WORDS_MAX, "README.md: {readme} words");
    let manual = pages.iter().filter(|page| page.name.starts_with("docs/")).map(words);
    let words = readme + manual.sum::<usize>();
    assert!(words <= MANUAL_WORDS_MAX, "README.md and docs/: {words} words");
    assert_none("a line is too long", &pages.iter().flat_map(long_lines).collect::<Vec<_>>());
    let text = format!("{}\n{}\n", "ä".repeat(COLUMNS_MAX), "ä".repeat(COLUMNS_MAX + 1));
    assert_eq!(long_lines(&Page::new("a", &text)), ["a:2: 121 columns"]);
}
