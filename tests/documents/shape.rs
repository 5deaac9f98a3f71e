//! The length of the README, and of the lines of all documents.

use crate::assert_none;
use crate::page::Page;

const COLUMNS_MAX: usize = 120;
const README_WORDS_MAX: usize = 900;

fn long_lines(page: &Page) -> Vec<String> {
    let lines = (1..).zip(page.text.lines().map(|line| line.chars().count()));
    let long = lines.filter(|(_, columns)| *columns > COLUMNS_MAX);
    // The cells of a table cannot be broken.
    let is_row = |line: usize| page.text.lines().nth(line - 1).unwrap().starts_with('|');
    let long = long.filter(|(line, _)| !is_row(*line));
    long.map(|(line, columns)| format!("{}:{line}: {columns} columns", page.name)).collect()
}

#[test]
fn the_readme_stays_short() {
    let words = Page::read("README.md").text.split_whitespace().count();
    assert!(words <= README_WORDS_MAX, "README.md: {words} words");
}

#[test]
fn no_line_is_too_long() {
    let pages = Page::all();
    assert_none("a line is too long", &pages.iter().flat_map(long_lines).collect::<Vec<_>>());
    let text = format!("{}\n{}\n", "ä".repeat(COLUMNS_MAX), "ä".repeat(COLUMNS_MAX + 1));
    assert_eq!(long_lines(&Page::new("a", &text)), ["a:2: 121 columns"]);
}
