//! The messages that docs/reference/troubleshooting.md quotes: the program has them, and no other
//! error code.

use std::collections::BTreeSet;
use std::fs;

use crate::assert_none;
use crate::page::{Page, files_below, root};

/// The source of the program without comments and tests. Texts stand on one line each, with `…` for
/// what is filled in.
fn source() -> String {
    let mut source = String::new();
    let names = files_below("src").into_iter().filter(|name| name.ends_with(".rs"));
    for name in names.filter(|name| !name.contains("/tests") && !name.contains("/testing/")) {
        let text = fs::read_to_string(root().join(&name)).unwrap();
        let text = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap();
        for line in text.lines().map(str::trim_start).filter(|line| !line.starts_with("//")) {
            match line.strip_suffix('\\') {
                Some(begin) => source += begin,
                None => source.extend([line, "\n"]),
            }
        }
    }
    let mut filled = String::new();
    for piece in source.split('{') {
        // `{name}`, `{}` and `{name:?}`, not a block.
        let (name, rest) = piece.split_once('}').unwrap_or((" ", piece));
        if filled.is_empty() || name.contains([' ', '\n', ';']) {
            filled += piece;
        } else {
            filled.extend(["…", rest]);
        }
    }
    filled
}

/// True if the program can write this text. Its end may come from another place than its begin: the
/// first word of an error, or a part that is filled in.
fn can_write(source: &str, text: &str) -> bool {
    let is_code = |word: &str| word.chars().all(|c| c.is_ascii_uppercase());
    let rest = text.split_once(' ').filter(|(code, _)| is_code(code)).map(|(_, rest)| rest);
    [Some(text), rest].into_iter().flatten().any(|text| {
        let mut blanks = text.match_indices(' ');
        source.contains(text)
            || blanks.any(|(at, _)| {
                let (begin, end) = (&text[..at], &text[at + 1..]);
                source.contains(&format!("{begin} …")) && source.contains(&format!("\"{end}"))
                    || source.contains(&format!("\"{begin}\""))
                        && source.contains(&format!("… {end}"))
            })
    })
}

/// Quoted messages that the program does not have. Flags, paths and names are no messages.
fn unknown(source: &str, page: &Page) -> Vec<String> {
    let spans = page.spans().into_iter().filter(|(_, span)| span.contains(' '));
    let unknown =
        spans.filter(|(_, span)| !span.starts_with("nodesync ") && !can_write(source, span));
    unknown.map(|(line, span)| format!("{}:{line}: {span}", page.name)).collect()
}

#[test]
fn messages_are_those_of_the_program() {
    let source = source();
    let page = Page::read("docs/reference/troubleshooting.md");
    assert!(page.spans().len() > 80, "it quotes few messages");
    assert_none("the program has no such message", &unknown(&source, &page));
    let text = "`TRYAGAIN node is shutting down` `TRYAGAIN node is shut down` `Memory is fool`";
    let expected = ["a:1: TRYAGAIN node is shut down", "a:1: Memory is fool"];
    assert_eq!(unknown(&source, &Page::new("a", text)), expected);
}

/// The error codes of a source: first words in capitals of texts that become error replies.
fn error_codes(source: &str) -> BTreeSet<&str> {
    let is_code = |word: &&str| word.len() > 2 && word.chars().all(|c| c.is_ascii_uppercase());
    let starts = ["error(\"", "error(\n\"", "error(format!(\"", "error(&format!(\"", "Borrowed(\""];
    let texts = starts.into_iter().flat_map(|start| source.split(start).skip(1));
    let mut codes: BTreeSet<&str> = texts.filter_map(|text| text.split(' ').next()).collect();
    // Other texts are constants, used as `error(NAME)`.
    let is_name = |word: &&str| word.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    for name in source.split("error(").filter_map(|rest| rest.split(')').next()).filter(is_name) {
        let text = source.split_once(&format!("const {name}: &str = \""));
        codes.extend(text.and_then(|(_, text)| text.split(' ').next()));
    }
    codes.into_iter().filter(is_code).collect()
}

#[test]
fn every_error_code_is_explained() {
    // The texts of `#[error(…)]` get their code later.
    let source = source().replace("#[error(", "#[(");
    let mut codes = error_codes(&source);
    // These codes are put in front of their texts later.
    let reply = fs::read_to_string(root().join("src/commands/table/reply.rs")).unwrap();
    let quoted = reply.split('"').skip(1).step_by(2);
    codes.extend(quoted.filter(|it| it.len() > 2 && it.chars().all(|c| c.is_ascii_uppercase())));
    assert!(["CROSSSLOT", "NOPERM", "NOSCRIPT"].iter().all(|it| codes.contains(it)), "{codes:?}");
    let spans = Page::read("docs/reference/troubleshooting.md").section("## Error replies").spans();
    codes.retain(|code| !spans.iter().any(|(_, span)| span.split(' ').next() == Some(code)));
    assert!(codes.is_empty(), "docs/reference/troubleshooting.md lacks {codes:?}");
}
