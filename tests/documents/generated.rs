//! Pages of the manual that are generated from the program. A test fails if such a page is
//! outdated, and `UPDATE_GOLDENFILES=1 cargo test --test documents generated` writes them all.

use std::fmt::Display;
use std::{env, fs};

use crate::page::root;

const COLUMNS_MAX: usize = 120;

const NOTICE: &str =
    "<!-- Do not edit. Run: UPDATE_GOLDENFILES=1 cargo test --test documents generated -->";

/// A page while it is written. Each method appends a block of Markdown.
pub struct Markdown(String);

impl Markdown {
    pub fn new(title: &str) -> Markdown {
        Markdown(format!("# {title}\n\n{NOTICE}\n"))
    }

    pub fn heading(&mut self, heading: &str) {
        self.0 += &format!("\n## {heading}\n");
    }

    /// Appends a paragraph, and breaks its lines.
    pub fn paragraph(&mut self, text: &str) {
        let mut lines: Vec<String> = Vec::new();
        for word in text.split_whitespace() {
            match lines.last_mut() {
                Some(line) if line.chars().count() + word.chars().count() < COLUMNS_MAX => {
                    line.extend([" ", word]);
                }
                _ => lines.push(word.into()),
            }
        }
        self.0 += &format!("\n{}\n", lines.join("\n"));
    }

    pub fn table<const N: usize>(
        &mut self,
        titles: [&str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) {
        self.0 += &format!("\n| {} |\n{}|\n", titles.join(" | "), "|---".repeat(N));
        for cells in rows {
            let cells = cells.map(|cell| match cell.as_str() {
                "" => " ".into(),
                text => format!(" {} ", text.replace('|', "\\|")),
            });
            self.0 += &format!("|{}|\n", cells.join("|"));
        }
    }

    /// The first line in which the text of a file differs from this page.
    fn difference(&self, file: &str) -> Option<String> {
        if file == self.0 {
            return None;
        }
        let equal = file.lines().zip(self.0.lines()).take_while(|(old, new)| old == new).count();
        let [old, new] = [file, &self.0].map(|text| text.lines().nth(equal).unwrap_or_default());
        Some(format!("{}: is\n{old}\nbut the program has\n{new}", equal + 1))
    }

    /// Fails unless the file has this page. With `UPDATE_GOLDENFILES`, writes the file instead.
    #[track_caller]
    pub fn assert_is_in(&self, name: &str) {
        let path = root().join(name);
        if env::var_os("UPDATE_GOLDENFILES").is_some() {
            fs::write(&path, &self.0).unwrap();
        }
        if let Some(difference) = self.difference(&fs::read_to_string(path).unwrap()) {
            panic!("{name}:{difference}\nUPDATE_GOLDENFILES=1 writes the page anew");
        }
    }
}

/// Names in backquotes, separated by commas.
pub fn listed(names: impl IntoIterator<Item: Display>) -> String {
    names.into_iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

/// The doc comment and the code of the row in a macro's table that has this name as a literal.
pub fn documented_row(source: &str, name: &str) -> (String, String) {
    let literal = format!("\"{name}\",");
    let row = source.split(";\n").find(|row| row.contains(&literal));
    let lines = row.unwrap_or_else(|| panic!("no row has {literal}")).lines().map(str::trim);
    let comment: Vec<&str> = lines.clone().filter_map(|line| line.strip_prefix("/// ")).collect();
    assert!(!comment.is_empty(), "{name} has no doc comment");
    (comment.join(" "), lines.filter(|line| !line.starts_with("///")).collect())
}

#[test]
fn an_outdated_page_is_found() {
    let mut page = Markdown::new("A");
    page.table(["flag", "default"], [["`--b yes|no`".into(), String::new()]]);
    let file = page.0.clone();
    assert!(file.ends_with("\n| flag | default |\n|---|---|\n| `--b yes\\|no` | |\n"), "{file}");
    assert_eq!(page.difference(&file), None);
    assert!(page.difference(&file.replace("--b", "--c")).unwrap().starts_with("7: is\n| `--c"));
    assert!(page.difference(&format!("{file}more\n")).unwrap().starts_with("8: is\nmore\n"));
    page.paragraph("New.");
    assert!(page.difference(&file).is_some());
}
