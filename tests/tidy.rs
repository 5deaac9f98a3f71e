//! The rules that no compiler checks: the order of the modules that share a crate, that modules
//! import each other in no circle, where threads, sockets, files and clocks may be named, and how
//! long lines may get. Each failure names file and line.
//!
//! A file is read as tokens (`proc_macro2`), so comments and literals are out of the way and paths
//! inside macros are seen. Test code (`#[cfg(test)]` items, files named `tests.rs` or in a folder
//! `tests`) may use anything; lengths and leftovers count there too. Exceptions stand in
//! [`EXCEPTIONS`], with their reasons; an exception that nothing needs any more is a failure
//! itself. The rule against circles has none.
//!
//! Left out: renamed roots (`use std as s`). The length of functions is clippy's (`clippy.toml`).

#[path = "tidy/circles.rs"]
mod circles;

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use circles::{Circle, circles};

const COLUMNS_MAX: usize = 100;

/// A module below `src`, and all the other modules of its crate that it may use. The manifests
/// order the crates.
const LAYERS: &[(&str, &str)] = &[
    ("base/allocations", ""),
    ("base/clock", ""),
    ("base/codec", ""),
    ("base/platform", ""),
    ("base/rng", ""),
    ("base/values", "allocations codec rng"),
    ("base/types", "allocations clock codec rng values"),
    ("client/tls", ""),
    ("commands/rdb", ""),
    ("node/config", "version"),
    ("node/health", ""),
    ("protocol/psync", ""),
    ("raft/replica", ""),
    ("raft/wal", "checksum replica"),
    ("raft/wire", "checksum replica"),
    ("stdio", ""),
    ("admin", "stdio"),
    ("tools", "stdio"),
];

/// Names that belong to some places. A place is a file, or a folder with a slash behind it.
struct Reserved {
    rule: &'static str,
    paths: &'static [&'static str],
    places: &'static [&'static str],
}

const CLOSED_PIPES: &str = "it panics at a closed pipe: use src/stdio.rs";

/// These count as paths, although they have only one segment.
const PRINT_MACROS: &[&str] = &["print!", "println!", "eprint!", "eprintln!"];

const RESERVED: &[Reserved] = &[
    Reserved {
        rule: "threads and channels",
        paths: &["std::thread", "std::sync::mpsc", "crossbeam_channel"],
        places: &["src/node/", "src/admin/", "src/tools/", "src/main.rs"],
    },
    Reserved {
        rule: "sockets",
        paths: &["std::net", "std::os::unix::net", "socket2", "mio"],
        places: &[
            "src/node/",
            "src/tools/",
            "src/client/",
            "src/persistence/archive/objects/s3/transport.rs",
            "src/base/platform/",
            "src/main.rs",
        ],
    },
    Reserved {
        rule: "files",
        paths: &["std::fs", "rustix::fs"],
        places: &[
            "src/raft/wal/disk.rs",
            "src/raft/wal/disk/",
            "src/raft/wal/data_dir.rs",
            "src/raft/wal/data_dir/",
            "src/persistence/archive/objects/",
            "src/client/tls/files.rs",
            "src/client/tls/testing.rs",
            "src/admin/",
            "src/tools/",
            "src/base/platform/",
        ],
    },
    Reserved {
        rule: "system-specific calls",
        paths: &[
            "std::os::linux",
            "rustix::event::epoll",
            "rustix::event::eventfd",
            "rustix::fs::fadvise",
            "rustix::fs::fallocate",
            "rustix::fs::statfs",
            "rustix::net::SendFlags",
            "rustix::process::pidfd_open",
            "rustix::thread",
            "sysinfo",
        ],
        places: &[PLATFORM],
    },
    Reserved {
        // In these places the macros are those of `src/stdio.rs`.
        rule: CLOSED_PIPES,
        paths: PRINT_MACROS,
        places: &["src/admin/", "src/tools/", "src/stdio.rs"],
    },
    Reserved {
        rule: CLOSED_PIPES,
        paths: &["std::print", "std::println", "std::eprint", "std::eprintln"],
        places: &[],
    },
    Reserved {
        // Unlike `File::sync_all`, these do not reach the disk on macOS.
        rule: "raw syncs",
        paths: &["rustix::fs::fsync", "rustix::fs::fdatasync"],
        places: &[],
    },
    Reserved {
        // A simulation does not replay if the order of such a table decides anything.
        rule: "randomly seeded hash tables",
        paths: &[
            "std::collections::HashMap",
            "std::collections::HashSet",
            "std::hash::RandomState",
            "foldhash",
        ],
        places: &[
            "src/node/",
            "src/admin/",
            "src/tools/",
            "src/client/",
            "src/store/records/entropy.rs",
            // These have fixed seeds, or never depend on the order.
            "src/commands/sets/sources.rs",
            "src/raft/replica/eventual/outbox.rs",
            "src/search/aggregate/grouping.rs",
            "src/store/defrag/occupancy.rs",
            "src/store/groups/locks.rs",
            "src/store/records/loaded_values.rs",
            "src/store/optimistic/mod.rs",
            "src/store/optimistic/fields.rs",
            "src/store/overlays.rs",
            "src/sim/linearizability/",
            "src/sim/oracle/log.rs",
            "src/sim/oracle/requests.rs",
        ],
    },
    Reserved {
        // Other code asks the pool of working memory, so that one margin holds for all work.
        rule: "measurements of the process",
        paths: &[
            "nodesync_base::platform::own_process::data_bytes",
            "nodesync_base::platform::own_process::resident_bytes",
            "own_process::data_bytes",
            "own_process::resident_bytes",
            "crate::process::gauge::process_used_bytes",
            "crate::process_used_bytes",
        ],
        places: &["src/node/process/gauge.rs"],
    },
    Reserved {
        rule: "the kind of the memory limit",
        paths: &["crate::process::address_space::is_limited", "address_space::is_limited"],
        places: &["src/node/process/"],
    },
    Reserved {
        rule: "the real clock",
        paths: &["std::time::Instant", "std::time::SystemTime"],
        places: &[
            "src/base/clock.rs",
            "src/node/",
            "src/admin/",
            "src/tools/",
            "src/client/",
            "src/main.rs",
        ],
    },
];

/// The modules of the node's crate that run nothing, and so do not share its reserved names.
const PASSIVE: &[&str] = &["src/node/config.rs", "src/node/config/", "src/node/health/"];

/// The only module that may differ between operating systems.
const PLATFORM: &str = "src/base/platform/";

/// Signs of code for one operating system that are no paths of Rust.
const SYSTEM_SIGNS: &[&str] =
    &["target_os", "target_vendor", "feature = \"portable\"", "\"/proc", "`/proc", "\"/sys/"];

/// The places that may compare with a numbered feature level. The simulator checks the levels
/// themselves, and the other two compare the level that a command needs.
const LEVEL_COMPARERS: &[&str] =
    &["src/sim/", "src/protocol/", "src/service/", "src/script_runs/", "src/groups/"];

/// Modules whose results depend on their inputs alone.
const PURE: &[&str] = &["src/raft/replica/", "src/service/", "src/script_runs/", "src/groups/"];

/// Names that would let something else into a pure module.
const IMPURE: &[&str] = &[
    "std::collections::HashMap",
    "std::collections::HashSet",
    "std::sync",
    "std::env",
    "std::process",
    "foldhash",
    "getrandom",
    "parking_lot",
];

const PURITY: &str = "pure modules depend on their inputs alone";

/// An exception: the rule, the place, the name that is allowed there, and the reason.
struct Exception {
    rule: &'static str,
    place: &'static str,
    path: &'static str,
    reason: &'static str,
}

const fn except(
    rule: &'static str,
    place: &'static str,
    path: &'static str,
    reason: &'static str,
) -> Exception {
    Exception { rule, place, path, reason }
}

const EXCEPTIONS: &[Exception] = &[
    except(
        PURITY,
        "src/raft/replica/eventual/outbox.rs",
        "foldhash::fast::FixedState",
        "seeded by the replica's own generator, which is an input",
    ),
    except(PURITY, "src/service/", "std::sync::Arc", "shared values, no shared state"),
    except(PURITY, "src/script_runs/", "std::sync::Arc", "shared values, no shared state"),
    except(PURITY, "src/groups/", "std::sync::Arc", "shared values, no shared state"),
    except(
        "threads and channels",
        "src/client/pool.rs",
        "std::thread::sleep",
        "the caller's own thread pauses between two attempts",
    ),
    except(
        "threads and channels",
        "src/persistence/archive/objects/s3/client.rs",
        "std::thread::sleep",
        "the caller's own thread pauses between two attempts",
    ),
    except(CLOSED_PIPES, "src/sim/groups/scenarios/costs.rs", "println!", "a module of tests"),
    except("files", "src/node/process/daemon.rs", "std::fs", "the pidfile holds no state"),
    except("files", "src/node/process/logging.rs", "std::fs::File", "--logfile holds no state"),
    except("files", "src/node/lifecycle/declared_users.rs", "std::fs", "a mark about settings"),
    except("files", "src/node/state/peer_secrets.rs", "std::fs::read", "a record about settings"),
    except("files", "src/node/lifecycle/directory.rs", "std::fs", "Redis's files, at a start"),
    except("files", "src/node/process/atomic_file.rs", "std::fs", "files for the operator"),
    except("files", "src/node/process/dump_file.rs", "std::fs", "a file for backup jobs"),
    except("files", "src/node/config/redis/includes.rs", "std::fs", "read before there is a node"),
    except(
        "sockets",
        "src/node/config/table.rs",
        "std::net::IpAddr",
        "an address is a value, not a socket",
    ),
    except("sockets", "src/node/config/values.rs", "std::net", "an address is a value"),
    except("sockets", "src/node/config/address.rs", "std::net::IpAddr", "an address is a value"),
    except("sockets", "src/base/types/endpoints.rs", "std::net::IpAddr", "an address is a value"),
    except(
        "sockets",
        "src/admin/migrate/preconditions.rs",
        "std::net::IpAddr",
        "an address is a value",
    ),
    except(
        "sockets",
        "src/service/discovery/sentinel.rs",
        "std::net::IpAddr",
        "an address is a value",
    ),
    except("sockets", "src/node/config/address.rs", "std::net::Ipv4Addr", "an address is a value"),
    except("sockets", "src/node/config/address.rs", "std::net::Ipv6Addr", "an address is a value"),
    except(
        "files",
        "src/node/config/access.rs",
        "std::fs::read",
        "--requirepass-file is read before there is a node",
    ),
    except(
        "files",
        "src/node/config/file.rs",
        "std::fs::read",
        "--config is read before there is a node",
    ),
    except("files", "src/node/frontend/unix_socket.rs", "std::fs", "the socket is a file"),
    except("files", "src/node/workers/audit.rs", "std::fs", "the audit log is outside of the data"),
    except(
        "files",
        "src/node/server_commands/acl_file.rs",
        "std::fs",
        "the ACL file is outside of the data",
    ),
];

/// Signs of unfinished work; in pieces, so that this file passes.
const LEFTOVERS: &[&str] = &[
    concat!("TO", "DO"),
    concat!("FIX", "ME"),
    concat!("X", "XX"),
    concat!("dbg", "!"),
    concat!("todo", "!"),
    concat!("unimplemented", "!"),
];

/// A source file.
struct Source {
    /// From the project's root, such as `src/raft/wal/mod.rs`.
    name: String,
    text: String,
    // Reading tokens takes most of the time, and most rules need only the text.
    tokens: OnceCell<TokenStream>,
    paths: OnceCell<Vec<(usize, String)>>,
}

impl Source {
    fn new(name: &str, text: &str) -> Source {
        let (tokens, paths) = (OnceCell::new(), OnceCell::new());
        Source { name: name.into(), text: text.into(), tokens, paths }
    }

    fn tokens(&self) -> TokenStream {
        let Source { name, text, .. } = self;
        let parse = || text.parse().unwrap_or_else(|error| panic!("{name} is no Rust: {error}"));
        self.tokens.get_or_init(parse).clone()
    }

    /// The paths outside of test items, each with its line.
    fn paths(&self) -> &[(usize, String)] {
        self.paths.get_or_init(|| {
            let mut paths = Vec::new();
            collect_paths(self.tokens(), "", &mut paths);
            paths
        })
    }

    /// True if it is part of the program, not of its tests.
    fn is_program(&self) -> bool {
        let mut parts = self.name.split('/');
        let is_build_script = self.name == format!("src/{}/build.rs", self.crate_root().concat());
        parts.next() == Some("src")
            && !is_build_script
            && !parts.any(|part| part == "tests" || part == "tests.rs")
    }

    /// Its module as a path below `src`, such as `["raft", "wal"]`.
    fn module(&self) -> Vec<String> {
        let name = self.name.trim_start_matches("src/").trim_end_matches(".rs");
        name.split('/').filter(|part| !["mod", "lib"].contains(part)).map(String::from).collect()
    }

    /// The module that `crate` names in it.
    fn crate_root(&self) -> Vec<String> {
        crate_root(&self.module()).to_vec()
    }

    fn is_in(&self, place: &str) -> bool {
        if place.ends_with('/') { self.name.starts_with(place) } else { self.name == place }
    }
}

/// The root of a module's crate: the folder of a member, or nothing for the root package.
fn crate_root(module: &[String]) -> &[String] {
    let is_member = module.first().is_some_and(|folder| MEMBERS.contains(folder));
    &module[..usize::from(is_member)]
}

/// The folders of `src` that have a manifest.
static MEMBERS: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let entries = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src")).unwrap().flatten();
    let members = entries.filter(|entry| entry.path().join("Cargo.toml").exists());
    members.map(|entry| entry.file_name().into_string().unwrap()).collect()
});

/// All `.rs` files of the project.
fn sources() -> Vec<Source> {
    fn collect(root: &Path, dir: &Path, sources: &mut Vec<Source>) {
        let Ok(entries) = fs::read_dir(dir) else { return };
        let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        for path in paths {
            if path.is_dir() {
                collect(root, &path, sources);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let name = path.strip_prefix(root).unwrap().to_str().unwrap().replace('\\', "/");
                sources.push(Source::new(&name, &fs::read_to_string(&path).unwrap()));
            }
        }
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut sources = Vec::new();
    for dir in ["src", "tests", "benches"] {
        collect(root, &root.join(dir), &mut sources);
    }
    assert!(sources.len() > 50, "only {} files found", sources.len());
    sources
}

/// True for `[cfg(test)]`, the attribute without its `#`.
fn is_test_attribute(token: &TokenTree) -> bool {
    matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Bracket
        && group.stream().to_string().replace(' ', "") == "cfg(test)")
}

fn is_punct(token: Option<&TokenTree>, wanted: char) -> bool {
    matches!(token, Some(TokenTree::Punct(punct)) if punct.as_char() == wanted)
}

/// Collects the paths of `tokens` that have more than one segment, each behind `prefix`:
/// `use a::{b, c::d}` gives `a::b` and `a::c::d`. A test item is skipped.
fn collect_paths(tokens: TokenStream, prefix: &str, paths: &mut Vec<(usize, String)>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut at = 0;
    while at < tokens.len() {
        match &tokens[at] {
            // The item behind `#[cfg(test)]` ends with its braces, or with a semicolon.
            token if is_test_attribute(token) => {
                let ends = |token: &TokenTree| match token {
                    TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
                    other => is_punct(Some(other), ';'),
                };
                at += tokens[at..].iter().position(ends).unwrap_or(tokens.len() - at) + 1;
            }
            TokenTree::Ident(_) => at = collect_path(&tokens, at, prefix, paths),
            TokenTree::Group(group) => {
                collect_paths(group.stream(), "", paths);
                at += 1;
            }
            _ => at += 1,
        }
    }
}

/// Collects the path that begins at `at`, with the group that it may open; the place behind it.
fn collect_path(
    tokens: &[TokenTree],
    mut at: usize,
    prefix: &str,
    paths: &mut Vec<(usize, String)>,
) -> usize {
    let line = tokens[at].span().start().line;
    let mut path = String::from(prefix);
    loop {
        match tokens.get(at) {
            Some(TokenTree::Ident(name)) => path += &name.to_string(),
            Some(TokenTree::Punct(star)) if star.as_char() == '*' => path += "*",
            Some(TokenTree::Group(group)) if group.delimiter() == Delimiter::Brace => {
                collect_paths(group.stream(), &path, paths);
                return at + 1;
            }
            // A turbofish.
            _ => break,
        }
        at += 1;
        if !(is_punct(tokens.get(at), ':') && is_punct(tokens.get(at + 1), ':')) {
            break;
        }
        path += "::";
        at += 2;
    }
    let as_macro = format!("{path}!");
    if is_punct(tokens.get(at), '!') && PRINT_MACROS.contains(&as_macro.as_str()) {
        paths.push((line, as_macro));
    } else if path.contains("::") {
        paths.push((line, path));
    }
    // In a group, the new name of `old as new` is no path.
    if !prefix.is_empty() {
        at += tokens[at..].iter().take_while(|token| !is_punct(Some(token), ',')).count();
    }
    at
}

/// True if `path` is `name` or lies in it.
fn is_within(path: &str, name: &str) -> bool {
    path.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// True if `path` is a glob that brings `name` in.
fn is_all_of(path: &str, name: &str) -> bool {
    path.strip_suffix("::*").is_some_and(|parent| is_within(name, parent))
}

/// True if an exception allows it; the exception goes into `used`.
fn is_excepted(rule: &str, source: &Source, path: &str, used: &mut BTreeSet<usize>) -> bool {
    let found = EXCEPTIONS.iter().position(|exception| {
        exception.rule == rule && source.is_in(exception.place) && is_within(path, exception.path)
    });
    found.inspect(|index| _ = used.insert(*index)).is_some()
}

/// The name at the crate's root that a path of `source` leads to.
fn top_name<'a>(source: &Source, path: &'a str) -> Option<&'a str> {
    let (first, rest) = path.split_once("::")?;
    let is_at_top = || source.module().len() == source.crate_root().len() + 1;
    rest.split("::").next().filter(|_| first == "crate" || first == "super" && is_at_top())
}

/// Uses that the layers do not allow, paths that climb more than one module, and globs that
/// hide a sibling.
fn wrong_uses(source: &Source) -> Vec<String> {
    let (name, module) = (&source.name, source.module().join("::"));
    let layer = LAYERS.iter().find(|(own, _)| is_within(&module, &own.replace('/', "::")));
    let mut wrong = Vec::new();
    for (line, path) in source.paths() {
        if path.starts_with("super::super::") {
            wrong.push(format!("{name}:{line}: {path} climbs twice; say crate::"));
        } else if path == "super::*" {
            wrong.push(format!("{name}:{line}: {path} hides which siblings it uses"));
        } else if let Some((own, allowed)) = layer
            && let Some(used) = top_name(source, path)
            && !allowed.split(' ').chain(own.rsplit('/').next()).any(|it| it == used)
        {
            wrong.push(format!("{name}:{line}: {own} may not use {path}"));
        }
    }
    wrong
}

/// Names that belong to other places.
fn wrong_names(source: &Source, used: &mut BTreeSet<usize>) -> Vec<String> {
    let is_passive = PASSIVE.iter().any(|place| source.is_in(place));
    let may_name = |it: &Reserved| !is_passive && it.places.iter().any(|place| source.is_in(place));
    let reserved = RESERVED.iter().filter(|it| !may_name(it));
    let mut rules: Vec<(&str, &[&str])> =
        reserved.map(|reserved| (reserved.rule, reserved.paths)).collect();
    if PURE.iter().any(|place| source.is_in(place)) {
        rules.push((PURITY, IMPURE));
    }
    let mut wrong = Vec::new();
    for (line, path) in source.paths() {
        for (rule, names) in &rules {
            let is_named = names.iter().any(|name| is_within(path, name) || is_all_of(path, name));
            if is_named && !is_excepted(rule, source, path, used) {
                wrong.push(format!("{}:{line}: {path} ({rule})", source.name));
            }
        }
    }
    wrong
}

/// Modules that lie on a circle, each with the imports that close it.
fn wrong_circles(program: &[&Source]) -> Vec<String> {
    let describe = |Circle { folder, module, lines }| {
        format!("{folder}{module} needs itself:\n  {}", lines.join("\n  "))
    };
    circles(program).into_iter().map(describe).collect()
}

/// Lines that are too long (by characters, as rustfmt counts), signs of unfinished work, a file
/// that does not begin with what it is.
fn shapeless(source: &Source) -> Vec<String> {
    let (name, mut wrong) = (&source.name, Vec::new());
    if !source.text.starts_with("//!") {
        wrong.push(format!("{name}:1: does not begin with what it is (//!)"));
    }
    for (line, text) in (1..).zip(source.text.lines()) {
        let columns = text.chars().count();
        if columns > COLUMNS_MAX {
            wrong.push(format!("{name}:{line}: {columns} columns"));
        }
        let signs = LEFTOVERS.iter().filter(|sign| text.contains(*sign));
        wrong.extend(signs.map(|sign| format!("{name}:{line}: {sign}")));
    }
    wrong
}

/// Lines of the crate that are written for one operating system, outside of [`PLATFORM`].
fn unportable(source: &Source) -> Vec<String> {
    let mut wrong = Vec::new();
    if source.is_in("src/") && !source.is_in(PLATFORM) {
        for (line, text) in (1..).zip(source.text.lines()) {
            let signs = SYSTEM_SIGNS.iter().filter(|sign| text.contains(*sign));
            wrong.extend(signs.map(|sign| format!("{}:{line}: {sign}", source.name)));
        }
    }
    wrong
}

/// Comparisons with a numbered feature level, where the code should ask for a field of `Rules`.
fn compared_levels(source: &Source) -> Vec<String> {
    let is_comparison = |word: &str| ["<", "<=", "==", "!=", ">=", ">"].contains(&word);
    // The levels of the crate `log` are not in capitals.
    let is_numbered = |word: &str| {
        let word = word.trim_start_matches("Some(").trim_end_matches([')', ',', ';']);
        let is_name = |name: &str| name != "NEWEST" && !name.contains(char::is_lowercase);
        word.strip_prefix("Level::").is_some_and(is_name) || word.starts_with("Level(")
    };
    let compares = |pair: &[&str]| {
        pair.iter().any(|it| is_comparison(it)) && pair.iter().any(|it| is_numbered(it))
    };
    let program = source.text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let mut wrong = Vec::new();
    for (line, text) in (1..).zip(program.lines()) {
        let words: Vec<&str> =
            text.split_whitespace().take_while(|it| !it.starts_with("//")).collect();
        if words.windows(2).any(compares) {
            wrong.push(format!("{}:{line}: {}", source.name, text.trim()));
        }
    }
    wrong
}

#[track_caller]
fn assert_none(what: &str, wrong: &[String]) {
    assert!(wrong.is_empty(), "{what}, {} times:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn modules_use_only_what_they_may() {
    let (sources, mut used) = (sources(), BTreeSet::new());
    let program: Vec<_> = sources.iter().filter(|source| source.is_program()).collect();
    let mut wrong = wrong_circles(&program);
    for source in &program {
        wrong.extend(wrong_uses(source));
        wrong.extend(wrong_names(source, &mut used));
    }
    wrong.extend(sources.iter().flat_map(unportable));
    for (index, Exception { rule, place, path, reason }) in EXCEPTIONS.iter().enumerate() {
        if !used.contains(&index) {
            wrong.push(format!("{place}: nothing needs the exception {path} ({rule}: {reason})"));
        }
    }
    assert_none("a module uses something that it may not", &wrong);
}

#[test]
fn code_asks_for_a_rule_instead_of_a_level() {
    let may_compare = |it: &Source| LEVEL_COMPARERS.iter().any(|place| it.is_in(place));
    let checked = sources().into_iter().filter(|it| it.is_program() && !may_compare(it));
    let wrong: Vec<_> = checked.flat_map(|it| compared_levels(&it)).collect();
    assert_none("code compares with a numbered feature level", &wrong);

    let is_found = |text: &str| !compared_levels(&Source::new("src/x.rs", text)).is_empty();
    for text in ["a >= Level::BOUNDS;", "a < Some(Level(9))", "Level::FIRST == a"] {
        assert!(is_found(text), "{text}");
    }
    for text in ["a < Level::NEWEST", "_ => Level::BOUNDS,", "a == Level::Warn", "// < Level(9)"] {
        assert!(!is_found(text), "{text}");
    }
}

#[test]
fn files_are_of_bearable_length_and_finished() {
    let wrong: Vec<_> = sources().iter().flat_map(shapeless).collect();
    assert_none("a file is out of shape", &wrong);
}

#[test]
fn cargo_tests_and_lints_every_crate() {
    let manifest: toml::Table = include_str!("../Cargo.toml").parse().unwrap();
    let tested = manifest["workspace"]["default-members"].as_array().unwrap();
    assert_eq!(tested.len(), MEMBERS.len() + 1, "default-members");
    for folder in MEMBERS.iter().map(|name| format!("src/{name}")) {
        assert!(tested.contains(&folder.as_str().into()), "default-members lacks {folder}");
        let read = |file| fs::read_to_string(format!("{folder}/{file}")).unwrap();
        assert!(read("Cargo.toml").contains("[lints]\nworkspace = true"), "{folder}");
        assert!(read("lib.rs").contains("#![warn(clippy::unwrap_used)]"), "{folder}");
    }
}

#[test]
fn saved_indexes_have_the_stemmers_of_their_format() {
    let manifest: toml::Table = include_str!("../Cargo.toml").parse().unwrap();
    assert_eq!(
        manifest["workspace"]["dependencies"]["frostem"]["version"].as_str(),
        Some("=3.20261223.1"),
        "a node would load the terms of an older program: raise the FORMAT of saved indexes"
    );
}

#[test]
fn paths_are_seen_and_comments_literals_and_tests_are_not() {
    let text = "use std::{fs::File, net::{IpAddr, TcpStream as S}};\n\
                // std::thread\n/* std::fs /* nested */ std::fs */\n\
                let x = \"std::a \\\" std::b\"; let c = '\"'; let r = r#\"std::c \" \"#;\n\
                fn f<'a>(x: &'a str) -> std::io::Result<()> { Vec::<u8>::new() }\n\
                #[cfg(test)]\nmod tests { fn f() { std::thread::spawn(); } }\n\
                use crate::wal::*; say!(std::env::args());\n";
    let source = Source::new("src/raft/wire/mod.rs", text);
    let found: Vec<_> = source.paths().iter().map(|(line, path)| (*line, &**path)).collect();
    let expected = [
        (1, "std::fs::File"),
        (1, "std::net::IpAddr"),
        (1, "std::net::TcpStream"),
        (5, "std::io::Result"),
        (5, "Vec::"),
        (8, "crate::wal::*"),
        (8, "std::env::args"),
    ];
    assert_eq!(found, expected);
    let uses = wrong_uses(&source);
    assert_eq!(uses, ["src/raft/wire/mod.rs:8: raft/wire may not use crate::wal::*"]);
    let names = wrong_names(&source, &mut BTreeSet::new());
    assert_eq!(names[0], "src/raft/wire/mod.rs:1: std::fs::File (files)");
    assert_eq!(names.len(), 3, "{names:?}");
}

#[test]
fn the_rules_find_what_breaks_them() {
    let uses = |name: &str, text: &str| !wrong_uses(&Source::new(name, text)).is_empty();
    assert!(uses("src/raft/wal/frame.rs", "use crate::{replica::Input, wire::Frame};"));
    assert!(uses("src/raft/wal/frame.rs", "use super::super::replica::Input;"));
    assert!(!uses("src/raft/wal/frame.rs", "use super::wire::Frame; use crate::wal::DataDir;"));
    assert!(uses("src/raft/wal/mod.rs", "use super::wire;"));
    assert!(uses("src/store/writer.rs", "use super::*;"));
    assert!(uses("src/base/values/list.rs", "fn f(x: crate::types::Record) {}"));
    assert!(uses("src/node/config.rs", "use crate::Node;"));
    assert!(uses("src/admin/check.rs", "use crate::tools::Tool;"));
    let names = |name: &str, text: &str| {
        !wrong_names(&Source::new(name, text), &mut BTreeSet::new()).is_empty()
    };
    assert!(names("src/store/lib.rs", "use std::time::{Duration, Instant};"));
    assert!(names("src/main.rs", "fn f() { eprintln!(); }"));
    assert!(names("src/admin/check.rs", "fn f() { std::println!(); }"));
    assert!(!names("src/admin/check.rs", "fn f() { println!(); }"));
    assert!(!names("src/store/lib.rs", "use std::time::Duration; use crate::clock::Instant;"));
    assert!(names("src/store/lib.rs", "use std::time::*;"));
    assert!(names("src/node/config/table.rs", "use std::net::{IpAddr, TcpStream};"));
    assert!(!names("src/node/config/table.rs", "use std::net::IpAddr;"));
    assert!(names("src/raft/wal/mod.rs", "fn f() { crossbeam_channel::unbounded::<u8>(); }"));
    assert!(names("src/raft/replica/mod.rs", "use std::collections::HashMap;"));
    assert!(names("src/service/shell/mod.rs", "use std::sync::{Arc, Mutex};"));
    assert!(!names("src/service/shell/mod.rs", "use std::sync::Arc;"));
    assert!(!names("src/node/state/core.rs", "use std::thread;"));
    let measures = "use nodesync_base::platform::own_process::resident_bytes;";
    assert!(names("src/node/workers/apply.rs", measures));
    assert!(!names("src/node/process/gauge.rs", measures));
    assert!(names("src/node/clients/eviction.rs", "fn f() { address_space::is_limited(); }"));
    assert!(names("src/nodes.rs", "use std::thread;"));
    assert!(names("src/raft/wal/disk.rs", "use rustix::fs::{access, fadvise};"));
    assert!(names("src/base/platform/linux/files.rs", "use rustix::fs::fsync;"));
    for text in ["#[cfg(target_os = \"linux\")] fn f() {}", "const P: &str = \"/proc/stat\";"] {
        assert_eq!(unportable(&Source::new("src/tools/top.rs", text)).len(), 1, "{text}");
        assert_eq!(unportable(&Source::new("src/base/platform/mod.rs", text)), [""; 0]);
    }
    let shape = |text: &str| shapeless(&Source::new("src/x.rs", text));
    assert_eq!(shape(&format!("//!\n// {}\n", "ä".repeat(COLUMNS_MAX - 3))), [""; 0]);
    assert_eq!(
        shape(&format!("//!\n// {}\n", "ä".repeat(COLUMNS_MAX - 2))),
        ["src/x.rs:2: 101 columns"]
    );
    assert_eq!(shape("\n"), ["src/x.rs:1: does not begin with what it is (//!)"]);
    for sign in LEFTOVERS {
        assert_eq!(shape(&format!("//!\n// {sign}(x)")), [format!("src/x.rs:2: {sign}")]);
    }
}

#[test]
fn each_module_on_a_circle_is_named_with_the_imports_that_close_it() {
    let wal = Source::new("src/raft/wal/mod.rs", "");
    let a = Source::new("src/raft/wal/a.rs", "use super::b::B;");
    let b = Source::new("src/raft/wal/b.rs", "\nuse crate::wal::a::A;");
    let (a_to_b, b_to_a) =
        ("src/raft/wal/a.rs:1: super::b::B", "src/raft/wal/b.rs:2: crate::wal::a::A");
    let expected = [
        format!("src/raft/wal/a needs itself:\n  {a_to_b}\n  {b_to_a}"),
        format!("src/raft/wal/b needs itself:\n  {b_to_a}\n  {a_to_b}"),
    ];
    assert_eq!(wrong_circles(&[&wal, &a, &b]), expected);
}

#[test]
fn tests_skip_in_one_way_and_ci_allows_only_listed_skips() {
    let has_own_way = |it: &Source| it.text.contains(concat!("\"SKIP", "PED: "));
    let wrong: Vec<_> = sources().into_iter().filter(has_own_way).map(|it| it.name).collect();
    assert_none("a test does not call `common::skip`", &wrong);

    for (ci, nightly, missing, passes) in [
        ("", "", "Chromium", true),
        ("true", "", "Chromium", false),
        ("true", "", "haproxy", true),
        ("true", "true", "haproxy", false),
        ("true", "true", "IPv6", true),
    ] {
        let mut skip = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.ci/skip"));
        skip.args(["a test", missing]).env("CI", ci).env("NIGHTLY", nightly);
        let output = skip.output().unwrap();
        assert_eq!(output.status.success(), passes, "{skip:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(&format!("needs {missing}")));
    }
}
