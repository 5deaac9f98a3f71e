//! Links: each relative one leads to a file, and to a heading by GitHub's rule; each page and each
//! picture has one.

use std::collections::{BTreeMap, BTreeSet};

use crate::assert_none;
use crate::page::{Page, files_below, root};

/// The table of contents. mdBook builds only the pages that it lists.
const SUMMARY: &str = "docs/SUMMARY.md";

/// The targets of a page's links, of its pictures and of its references.
fn targets(page: &Page) -> Vec<(usize, String)> {
    let mut targets = Vec::new();
    for (line, text) in (1..).zip(page.prose().lines()) {
        // What stands in backquotes is no link, but a link may have some in its text.
        let pieces = text.split('`').enumerate();
        let text: String = pieces.map(|(at, text)| if at % 2 == 0 { text } else { "x" }).collect();
        let ends = [("](", ")"), ("src=\"", "\""), ("href=\"", "\"")];
        for (begin, end) in ends {
            let rest = text.split(begin).skip(1);
            targets
                .extend(rest.filter_map(|rest| Some((line, rest.split_once(end)?.0.to_owned()))));
        }
        if let Some((name, target)) = text.split_once("]: ")
            && name.starts_with('[')
        {
            targets.push((line, target.to_owned()));
        }
    }
    targets
}

/// References `[text][name]` that the page does not define.
fn undefined(page: &Page) -> Vec<String> {
    let prose = page.prose();
    let mut wrong = Vec::new();
    for (line, text) in (1..).zip(prose.lines()) {
        let names = text.split("][").skip(1).filter_map(|rest| rest.split(']').next());
        let is_undefined = |name: &&str| !prose.contains(&format!("\n[{name}]: "));
        let names = names.filter(is_undefined);
        wrong.extend(names.map(|name| format!("{}:{line}: no [{name}]", page.name)));
    }
    wrong
}

/// The anchors of a page's headings.
fn anchors(page: &Page) -> BTreeSet<String> {
    let (mut counts, mut anchors) = (BTreeMap::new(), BTreeSet::new());
    for line in page.prose().lines() {
        let text = line.trim_start_matches('#');
        let Some(text) = text.strip_prefix(' ').filter(|_| line.starts_with('#')) else { continue };
        // Of a link, the text alone.
        let pieces = text.split('[').map(|piece| match piece.split_once("](") {
            Some((text, rest)) => {
                [text, rest.split_once(')').map_or("", |(_, rest)| rest)].concat()
            }
            None => piece.to_owned(),
        });
        let text = pieces.collect::<String>().trim().to_lowercase().replace(' ', "-");
        let is_kept = |c: &char| c.is_alphanumeric() || ['-', '_'].contains(c);
        let anchor: String = text.chars().filter(is_kept).collect();
        let count = counts.entry(anchor.clone()).or_insert(0);
        anchors.insert(if *count == 0 { anchor } else { format!("{anchor}-{count}") });
        *count += 1;
    }
    anchors
}

/// The file that a link of `page` leads to, from the project's root.
fn resolve(page: &str, path: &str) -> String {
    let mut parts: Vec<&str> = page.split('/').collect();
    // A link within the page has no path.
    if !path.is_empty() {
        parts.pop();
    }
    for part in path.split('/').filter(|part| !["", "."].contains(part)) {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// Links that lead nowhere; the files to which the others lead go into `linked`.
fn dead_links(page: &Page, linked: &mut BTreeSet<String>) -> Vec<String> {
    let mut wrong = undefined(page);
    let is_elsewhere = |target: &str| target.contains("://") || target.starts_with("mailto:");
    for (line, target) in targets(page).into_iter().filter(|(_, target)| !is_elsewhere(target)) {
        let (path, anchor) = target.split_once('#').unwrap_or((&target, ""));
        let file = resolve(&page.name, path);
        let is_there = match (path, anchor) {
            ("", anchor) => anchors(page).contains(anchor),
            (_, "") => root().join(&file).exists(),
            (_, anchor) => {
                let is_page = file.ends_with(".md") && root().join(&file).exists();
                is_page && anchors(&Page::read(&file)).contains(anchor)
            }
        };
        if is_there {
            linked.insert(file);
        } else {
            wrong.push(format!("{}:{line}: {target} leads nowhere", page.name));
        }
    }
    wrong
}

#[test]
fn every_link_leads_somewhere_and_every_page_has_one() {
    let mut linked = BTreeSet::from([SUMMARY, "docs/book.toml"].map(str::to_owned));
    let mut wrong: Vec<String> =
        Page::all().iter().flat_map(|page| dead_links(page, &mut linked)).collect();
    let alone = files_below("docs").into_iter().filter(|name| !linked.contains(name));
    wrong.extend(alone.map(|name| format!("{name}:1: no document links to it")));
    assert_none("a link is wrong", &wrong);
}

#[test]
fn the_table_of_contents_has_every_page() {
    let mut listed = BTreeSet::from([SUMMARY.to_owned()]);
    assert_none("a link is wrong", &dead_links(&Page::read(SUMMARY), &mut listed));
    let mut missing = files_below("docs");
    missing.retain(|name| name.ends_with(".md") && !listed.contains(name));
    assert_none("docs/SUMMARY.md lacks a page", &missing);
}

#[test]
fn dead_links_are_found() {
    let text = "# One `two`, [three](x)!\n# One\n# One\n\
                [a](#one-two-three) [b](#one-1) [c](README.md) `[d](e)`\n\
                [f](#one-2) [g](docs/none.md) [h](README.md#no-such) ![i](j.png) [k][l]\n\n\
                [m]: docs/none\n";
    let wrong = dead_links(&Page::new("a.md", text), &mut BTreeSet::new());
    let expected = ["5: no [l]", "1: x", "5: #one-2", "5: docs/none.md", "5: README.md#no-such"];
    let expected = expected.into_iter().chain(["5: j.png", "7: docs/none"]);
    for (wrong, expected) in wrong.iter().zip(expected) {
        assert!(wrong.starts_with(&format!("a.md:{expected}")), "{wrong}, not {expected}");
    }
    assert_eq!(wrong.len(), 7, "{wrong:?}");
    assert_eq!(resolve("docs/internals/a.md", "../../src/x.rs"), "src/x.rs");
}
