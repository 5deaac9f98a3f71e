//! Finds the circles of imports between sibling modules, in every folder of every crate.
//!
//! A file that names something inside a sibling of its module, or of one of its ancestors, makes
//! that module or ancestor depend on the sibling. An item that a parent defines itself belongs to
//! none of its children. A name that the parent only imports or re-exports belongs to the child
//! that it comes from.
//!
//! Left out: methods, which need no import, and the paths of modules that have no file of their
//! own (`mod tag { … }`), which count as those of their file.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use crate::{Source, crate_root, is_punct, is_test_attribute};

/// The words before the name of an item.
const DEFINES: &[&str] = &["const", "enum", "fn", "static", "struct", "trait", "type"];

/// The segments of a path, such as those of a module below `src`.
type Path = Vec<String>;

/// The names at the top level of a file.
#[derive(Default)]
struct Names {
    defined: BTreeSet<String>,
    imported: BTreeMap<String, Path>,
    /// The `a::b` of each `use a::b::*`.
    globs: Vec<Path>,
}

impl Names {
    fn of(source: &Source) -> Names {
        let tokens: Vec<TokenTree> = source.tokens().into_iter().collect();
        let mut names = Names::default();
        let is_end = |token: &TokenTree| is_punct(Some(token), ';') || braces(token).is_some();
        for item in tokens.split_inclusive(is_end) {
            if item.iter().any(is_test_attribute) {
                continue;
            }
            if let Some(at) = item.iter().position(|token| word(token) == "use") {
                names.import(&[], &item[at + 1..]);
            }
            for pair in item.windows(2).filter(|pair| DEFINES.contains(&&*word(&pair[0]))) {
                names.defined.insert(word(&pair[1]));
            }
        }
        names
    }

    /// Adds the names of a `use` tree, such as `a::{b, c as d}`.
    fn import(&mut self, prefix: &[String], tree: &[TokenTree]) {
        let words = tree.iter().map(word).filter(|word| !word.is_empty());
        let mut path = prefix.to_vec();
        path.extend(words.clone().take_while(|word| word != "as").filter(|word| word != "self"));
        if let Some(group) = tree.iter().find_map(braces) {
            let tokens: Vec<TokenTree> = group.into_iter().collect();
            let branches = tokens.split(|token| is_punct(Some(token), ','));
            for branch in branches.filter(|branch| !branch.is_empty()) {
                self.import(&path, branch);
            }
        } else if tree.iter().any(|token| is_punct(Some(token), '*')) {
            self.globs.push(path);
        } else if let Some(name) = words.skip_while(|word| word != "as").nth(1) {
            self.imported.insert(name, path);
        } else if let Some(name) = path.last().cloned() {
            self.imported.insert(name, path);
        }
    }

    /// True if the module defines `name`, or takes it from a child.
    fn has(&self, name: &str) -> bool {
        let is_from_below = |path: &Path| path[0] != "super" && path[0] != "crate";
        self.defined.contains(name) || self.imported.get(name).is_some_and(is_from_below)
    }
}

/// The text of an identifier. Empty for any other token.
fn word(token: &TokenTree) -> String {
    match token {
        TokenTree::Ident(word) => word.to_string(),
        _ => String::new(),
    }
}

/// The content of `{ … }`.
fn braces(token: &TokenTree) -> Option<TokenStream> {
    match token {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => Some(group.stream()),
        _ => None,
    }
}

/// The modules of all crates.
struct Modules(BTreeMap<Path, Names>);

impl Modules {
    /// Follows `path`, which stands in `module`, as far as it stays among the ancestors of `user`.
    /// Returns the module that it names, or the first one outside of them. `None` if it ends at an
    /// item of an ancestor, or in another crate.
    fn follow(&self, user: &[String], module: &[String], path: &[String]) -> Option<Path> {
        let mut module = module.to_vec();
        for segment in path {
            match segment.as_str() {
                "crate" => module.truncate(crate_root(user).len()),
                "super" => _ = module.pop(),
                "self" => {}
                _ => module = self.look_up(user, &module, segment)?,
            }
            if !user.starts_with(&module) {
                break;
            }
        }
        Some(module)
    }

    /// One step of [`Modules::follow`].
    fn look_up(&self, user: &[String], module: &[String], name: &String) -> Option<Path> {
        let child = [module, std::slice::from_ref(name)].concat();
        if self.0.contains_key(&child) {
            return Some(child);
        }
        let names = self.0.get(module)?;
        if let Some(path) = names.imported.get(name) {
            // `use log::log` begins in another crate, not with the name that it imports.
            return (path[0] != *name).then(|| self.follow(user, module, path))?;
        }
        // A glob is written from the crate's root, or from `module`.
        let globbed = |glob: &Path| match glob.split_first() {
            Some((first, rest)) if first == "crate" => [crate_root(user), rest].concat(),
            _ => [module, glob].concat(),
        };
        let has_name = |child: &Path| self.0.get(child).is_some_and(|names| names.has(name));
        let child = names.globs.iter().map(globbed).find(has_name)?;
        // If `user` lies in that module too, the name may come from one of its children.
        if user.starts_with(&child) { self.look_up(user, &child, name) } else { Some(child) }
    }
}

/// For each module of a folder, the siblings that it uses, each with one line that does so.
type Uses = BTreeMap<String, BTreeMap<String, String>>;

/// The uses between the modules of each folder, such as `src/raft/wal/`.
fn uses_by_folder(program: &[&Source]) -> BTreeMap<String, Uses> {
    let modules = program.iter().map(|source| (source.module(), Names::of(source)));
    let modules = Modules(modules.collect());
    let mut folders = BTreeMap::<String, Uses>::new();
    for source in program {
        let user = source.module();
        for (line, text) in source.paths() {
            let path: Path = text.split("::").map(String::from).collect();
            let Some(used) = modules.follow(&user, &user, &path) else { continue };
            let depth = user.iter().zip(&used).take_while(|(a, b)| a == b).count();
            // Directly below `src`, the manifests and `LAYERS` give the order.
            if let (1.., Some(from), Some(to)) = (depth, user.get(depth), used.get(depth)) {
                let uses = folders.entry(format!("src/{}/", user[..depth].join("/"))).or_default();
                let siblings = uses.entry(from.clone()).or_default();
                let place = || format!("{}:{line}: {text}", source.name);
                siblings.entry(to.clone()).or_insert_with(place);
            }
        }
    }
    folders
}

/// The lines of a shortest circle from `module` back to it.
fn shortest_circle(uses: &Uses, module: &str) -> Option<Vec<String>> {
    let (mut ways, mut seen) = (VecDeque::from([(module, Vec::new())]), BTreeSet::new());
    while let Some((from, way)) = ways.pop_front() {
        for (to, line) in uses.get(from).into_iter().flatten() {
            let way = [&way[..], std::slice::from_ref(line)].concat();
            if to == module {
                return Some(way);
            } else if seen.insert(to) {
                ways.push_back((to, way));
            }
        }
    }
    None
}

/// A module that depends on itself through its siblings.
pub struct Circle {
    /// The folder of the module, such as `src/raft/wal/`.
    pub folder: String,
    pub module: String,
    /// The imports of a shortest circle, each with its file and line.
    pub lines: Vec<String>,
}

/// All modules of `program` that lie on a circle.
pub fn circles(program: &[&Source]) -> Vec<Circle> {
    let mut circles = Vec::new();
    for (folder, uses) in uses_by_folder(program) {
        for module in uses.keys() {
            if let Some(lines) = shortest_circle(&uses, module) {
                circles.push(Circle { folder: folder.clone(), module: module.clone(), lines });
            }
        }
    }
    circles
}

/// The modules on circles in a made-up folder `src/r/`, from the names and texts of its files.
fn on_circles(files: &[(&str, &str)]) -> String {
    let source = |(name, text): &(&str, &str)| Source::new(&format!("src/r/{name}.rs"), text);
    let sources: Vec<Source> = files.iter().map(source).collect();
    let found = circles(&sources.iter().collect::<Vec<_>>());
    let name = |circle: &Circle| format!("{}{}", &circle.folder["src/r/".len()..], circle.module);
    found.iter().map(name).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_circle_is_found_however_its_paths_are_written() {
    let with = |parent, b| {
        on_circles(&[("mod", parent), ("a", "use super::b::B; pub const fn f() {}"), ("b", b)])
    };
    assert_eq!(with("", "use std::fmt; use log::log; fn g() { log::warn!() }"), "");
    assert_eq!(with("", "use super::a::f;"), "a b");
    assert_eq!(with("", "use super::{a};"), "a b");
    assert_eq!(with("", "fn g() { crate::r::a::f() }"), "a b");
    assert_eq!(with("", "use crate::r::{self as room}; fn g() { room::a::f() }"), "a b");
    assert_eq!(with("", "#[cfg(test)] mod tests { use crate::r::a::f; }"), "");
    // The parent's own items, and those that it takes from `a`.
    assert_eq!(with("use a::A; pub fn f(_: A) {}", "use super::f;"), "");
    assert_eq!(with("pub use a::f;", "use super::f;"), "a b");
    assert_eq!(with("use self::a::{e, f as g};", "use crate::r::g;"), "a b");
    assert_eq!(with("pub use a::*; fn g() {}", "use super::f;"), "a b");
    assert_eq!(with("pub use a::*; fn g() {}", "use super::g;"), "");
    assert_eq!(with("pub use self::a::*;", "use super::f;"), "a b");
    assert_eq!(with("pub use crate::r::a::*;", "use super::f;"), "a b");
}

#[test]
fn a_circle_is_found_at_every_depth_and_of_any_length() {
    let (a, b, tail) = (("a", "use super::b::B;"), ("b", "use super::c::C;"), "use super::a::A;");
    let room = ("mod", "");
    assert_eq!(on_circles(&[room, a, b, ("c", ""), ("d", tail)]), "");
    assert_eq!(on_circles(&[room, a, b, ("c", tail), ("d", tail)]), "a b c");
    // No file is on a circle here, but the folder `c` is.
    let (c, y) = (("c/mod", ""), ("c/y", "use crate::r::a::A;"));
    let b = ("b", "use super::c::x::X;");
    assert_eq!(on_circles(&[room, a, b, c, ("c/x", ""), y]), "a b c");
    // The name passes two parents on its way from `x` to `y`.
    let (room, c) = (("mod", "pub use c::X;"), ("c/mod", "pub use x::X;"));
    let (x, y) = (("c/x", "use super::y::Y;"), ("c/y", "use crate::r::X;"));
    assert_eq!(on_circles(&[room, c, x, y]), "c/x c/y");
}
