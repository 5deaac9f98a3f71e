//! A document in Markdown: its prose, code, tables and sections, each piece with its line.

use std::fs;
use std::path::Path;

/// A document, or a section of one.
pub struct Page {
    /// From the project's root, such as `docs/reference/commands.md`.
    pub name: String,
    /// The line of the document on which `text` begins.
    pub first: usize,
    pub text: String,
}

/// A block of code between two fences.
pub struct Block {
    pub line: usize,
    pub language: String,
    pub text: String,
}

/// The row of a table.
pub struct Row {
    pub line: usize,
    pub cells: Vec<String>,
}

/// The project's root.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The names of all files below `dir`, from the project's root.
pub fn files_below(dir: &str) -> Vec<String> {
    let mut names = Vec::new();
    let entries = fs::read_dir(root().join(dir)).unwrap_or_else(|error| panic!("{dir}: {error}"));
    for entry in entries.map(Result::unwrap) {
        let name = format!("{dir}/{}", entry.file_name().to_str().unwrap());
        if entry.path().is_dir() {
            names.extend(files_below(&name));
        } else {
            names.push(name);
        }
    }
    names.sort();
    names
}

impl Page {
    pub fn new(name: &str, text: &str) -> Page {
        Page { name: name.into(), first: 1, text: text.into() }
    }

    pub fn read(name: &str) -> Page {
        let text = fs::read_to_string(root().join(name));
        Page::new(name, &text.unwrap_or_else(|error| panic!("{name}: {error}")))
    }

    /// All documents of the project.
    pub fn all() -> Vec<Page> {
        let beside = fs::read_dir(root()).unwrap().map(|entry| entry.unwrap().file_name());
        let beside = beside.map(|name| name.into_string().unwrap());
        let mut names: Vec<String> = beside.chain(files_below("docs")).collect();
        names.retain(|name| name.ends_with(".md"));
        names.sort();
        assert!(names.len() > 15, "only {names:?}");
        names.iter().map(|name| Page::read(name)).collect()
    }

    /// The section below a heading, up to the next one of its level or above.
    pub fn section(&self, heading: &str) -> Page {
        let level = heading.split(' ').next().unwrap().len();
        let is_end = |line: &str| {
            let marks = line.bytes().take_while(|byte| *byte == b'#').count();
            (1..=level).contains(&marks) && line[marks..].starts_with(' ')
        };
        let prose = self.prose();
        let mut lines = prose.lines();
        let begin = lines.position(|line| line == heading);
        let begin = begin.unwrap_or_else(|| panic!("{} has no {heading}", self.name)) + 1;
        let len = lines.position(is_end).unwrap_or(usize::MAX);
        let lines: Vec<&str> = self.text.lines().skip(begin).take(len).collect();
        Page { name: self.name.clone(), first: self.first + begin, text: lines.join("\n") }
    }

    /// The text without its blocks of code, whose lines are empty.
    pub fn prose(&self) -> String {
        let mut is_code = false;
        let lines = self.text.lines().map(|line| {
            let is_fence = line.trim_start().starts_with("```");
            is_code ^= is_fence;
            if is_code || is_fence { "\n".into() } else { format!("{line}\n") }
        });
        lines.collect()
    }

    /// The blocks of code.
    pub fn blocks(&self) -> Vec<Block> {
        let mut blocks: Vec<Block> = Vec::new();
        let mut is_code = false;
        for (line, text) in (self.first..).zip(self.text.lines()) {
            if let Some(language) = text.trim_start().strip_prefix("```") {
                is_code = !is_code;
                if is_code {
                    let (line, language) = (line + 1, language.to_owned());
                    blocks.push(Block { line, language, text: String::new() });
                }
            } else if is_code {
                let block = blocks.last_mut().expect("a block has begun");
                block.text += text;
                block.text.push('\n');
            }
        }
        blocks
    }

    /// The texts in backquotes, outside of blocks.
    pub fn spans(&self) -> Vec<(usize, String)> {
        let (mut line, mut spans) = (self.first, Vec::new());
        for (index, piece) in self.prose().split('`').enumerate() {
            if index % 2 == 1 {
                assert!(!piece.contains("\n\n"), "{}:{line}: a backquote is open", self.name);
                spans.push((line, piece.split_whitespace().collect::<Vec<_>>().join(" ")));
            }
            line += piece.matches('\n').count();
        }
        spans
    }

    /// The rows of all tables whose first column has this title.
    pub fn rows(&self, title: &str) -> Vec<Row> {
        let prose = self.prose();
        let mut rows = Vec::new();
        let mut is_wanted = None;
        for (line, text) in (self.first..).zip(prose.lines()) {
            let Some(row) = text.strip_prefix('|').and_then(|text| text.strip_suffix('|')) else {
                is_wanted = None;
                continue;
            };
            let cells: Vec<String> = row.split('|').map(|cell| cell.trim().to_owned()).collect();
            match is_wanted {
                None => is_wanted = Some(cells[0] == title),
                Some(true) if !cells[0].starts_with("--") => rows.push(Row { line, cells }),
                Some(_) => {}
            }
        }
        assert!(!rows.is_empty(), "{} has no table of {title:?}", self.name);
        rows
    }
}

/// The texts in backquotes of a cell.
pub fn quoted(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

#[test]
fn pieces_of_a_page_keep_their_lines() {
    let text = "# A\n\n`x\ny`\n\n```sh\n# no `heading\n```\n\n## B\n\n| flag | z |\n|---|---|\n\
                | `--b` | 1 |\n\n## C\n`c`\n";
    let page = Page::new("a.md", text);
    assert_eq!(page.spans(), [(3, "x y".into()), (14, "--b".into()), (17, "c".into())]);
    let section = page.section("## B");
    assert_eq!(section.spans(), [(14, "--b".into())]);
    let rows = section.rows("flag");
    assert_eq!((rows.len(), rows[0].line, &*rows[0].cells[1]), (1, 14, "1"));
    let blocks = page.blocks();
    assert_eq!((blocks.len(), blocks[0].line, &*blocks[0].text), (1, 7, "# no `heading\n"));
}
