//! Compares each command's keys and access flags with the answers of Redis 8.8 (for DELIFEQ, of
//! Valkey 9.1).

use nodesync_base::types::{Database, Level};
use nodesync_commands::table::{Span, counted, key, keys_from, range};

use super::*;
use crate::admission::databases::RequestContext;
use crate::admission::read_in;
use crate::command::TABLE;
use crate::command::spec::Handler;
use crate::server::info::Limits;

/// Calls, and the answers to COMMAND GETKEYSANDFLAGS.
fn answers() -> impl Iterator<Item = (&'static str, &'static str)> {
    let text = include_str!("key_access.txt");
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split_once(" => ").expect("a call and its answer"))
}

fn with_words<T>(request: &str, see: impl FnOnce(Args<'_>) -> T) -> T {
    let mut spans = Vec::new();
    for word in request.split(' ') {
        let start = spans.last().map_or(0, |last: &Span| last.end() + 1);
        spans.push(Span::new(start, start + word.len()));
    }
    see(Args::new(request.as_bytes(), &spans))
}

/// The answer to COMMAND GETKEYSANDFLAGS.
fn answer(call: &str) -> CatalogResult {
    let request = format!("command getkeysandflags {call}");
    with_words(&request, |args| command_getkeysandflags(args, TABLE))
}

/// The answer as `key: flags`, the keys separated by commas.
fn access(call: &str) -> String {
    let answer = answer(call);
    let Ok(Reply::Array(keys)) = answer else { panic!("{call}: {answer:?}") };
    let describe = |key: Reply| {
        let Reply::Array(pair) = key else { panic!("{call}: {key:?}") };
        let [Reply::Bulk(key), Reply::Set(flags)] = &pair[..] else { panic!("{call}: {pair:?}") };
        let flag = |flag: &Reply| match flag {
            Reply::Simple(flag) => *flag,
            _ => panic!("{call}: {flag:?}"),
        };
        let flags: Vec<_> = flags.iter().map(flag).collect();
        format!("{}: {}", String::from_utf8_lossy(key), flags.join(" "))
    };
    keys.into_iter().map(describe).collect::<Vec<_>>().join(", ")
}

#[test]
fn calls_have_the_same_access_to_their_keys_as_in_redis() {
    for (call, expected) in answers() {
        assert_eq!(access(call), expected, "{call}");
    }
}

#[test]
fn a_request_without_keys_gets_an_error() {
    for (call, expected) in [
        ("GETS k", "ERR Invalid command specified"),
        ("PING k", "ERR The command has no key arguments"),
        ("SPUBLISH c m", "ERR The command has no key arguments"),
        ("GET k l", "ERR Invalid number of arguments specified for command"),
        ("SINTERCARD 3 a b", "ERR Invalid arguments specified for command"),
        ("ZUNIONSTORE d 3 a b", "ERR Invalid arguments specified for command"),
    ] {
        assert_eq!(answer(call), Err(Reply::error(expected)), "{call}");
    }
    // A script may do without keys.
    assert_eq!(answer("EVAL s 2 k"), Ok(Reply::Array(Vec::new())));
}

#[test]
fn one_range_covers_the_keys_of_all_groups_as_in_redis() {
    for (keys, expected) in [
        (&[][..], (0, 0, 0)),
        (&[range(1, 1, 1, "RO")], (1, 2, 1)),
        (&[range(1, -1, 2, "OW")], (1, -1, 2)),
        (&[range(1, -2, 1, "RW")], (1, -2, 1)),
        (&[key(1, "RW"), key(2, "OW")], (1, 2, 1)),
        (&[key(2, "OW"), keys_from(3, "RO")], (2, -1, 1)),
        (&[key(1, "OW"), counted(2, "RO")], (1, 1, 1)),
        (&[counted(1, "RO")], (0, 0, 0)),
    ] {
        assert_eq!(key_range(keys), expected);
    }
}

#[test]
fn the_flags_write_and_readonly_follow_the_command() {
    let others = ["DBSIZE", "FLUSHALL", "FLUSHDB", "KEYS *", "RANDOMKEY", "SCAN 0", "SWAPDB 0 1"];
    let of_indexes = [
        "FT.CREATE i SCHEMA f TAG",
        "FT.ALTER i SCHEMA ADD f TAG",
        "FT.DROPINDEX i",
        "FT.DROP i KEEPDOCS",
        "FT.ALIASADD a i",
        "FT.ALIASUPDATE a i",
        "FT.ALIASDEL a",
        "FT.SYNUPDATE i g a",
        "FT.DICTADD d a",
        "FT.DICTDEL d a",
    ];
    let others = || others.into_iter().chain(["KEYRANGE - +"]).chain(of_indexes);
    let calls = answers().map(|(call, _)| call).chain(others());
    // Returns the name of the command, and whether it parses as a write.
    let parse = |args: Args<'_>| {
        let spec = lookup(TABLE, args.at(0))?.named(args);
        let Handler::Store(parse) = spec.handler else { return None };
        Some((spec.name, parse(args).expect("the call is valid").command.is_write()))
    };
    let parsed: Vec<_> = calls.filter_map(|call| with_words(call, parse)).collect();
    let differs = |spec: &&'static CommandSpec| {
        let own = parsed.iter().filter(|(name, _)| *name == spec.name);
        let writes: Vec<bool> = own.map(|(_, is_write)| *is_write).collect();
        assert_eq!(writes.is_empty(), !matches!(spec.handler, Handler::Store(_)), "{}", spec.name);
        !writes.is_empty()
            && (spec.has_flag("write"), spec.has_flag("readonly"))
                != (writes.contains(&true), !writes.contains(&true))
    };
    let names: Vec<_> = all(TABLE).filter(differs).map(|spec| spec.name).collect();
    // The sample calls of RESTORE have no valid payload, so they do not parse as writes.
    assert_eq!(names, ["restore", "restore-asking"]);
}

#[test]
fn every_command_with_keys_is_compared() {
    let is_compared = |spec: &CommandSpec| {
        let name = spec.name.replace('|', " ").to_ascii_uppercase();
        answers().any(|(call, _)| call.starts_with(&format!("{name} ")))
    };
    for spec in all(TABLE).filter(|spec| !spec.keys.is_empty() && spec.channels.is_none()) {
        assert!(is_compared(spec), "{}", spec.name);
    }
}

#[test]
fn all_keys_of_every_command_get_their_database() {
    let limits = Limits::default();
    // MOVE has a second database.
    for (call, _) in answers().filter(|(call, _)| !call.starts_with("MOVE")) {
        let keys_in = |database| {
            with_words(call, |args| {
                let spec = lookup(TABLE, args.at(0))?.named(args);
                let (context, mut names) = (
                    RequestContext {
                        database,
                        limits: &limits,
                        log: Level::NEWEST,
                        may_wait: true,
                    },
                    Vec::new(),
                );
                let mut keys = Vec::new();
                let parsed = read_in(spec, args, context, &mut names).ok()?;
                parsed.command.for_each_key(&mut |key| keys.push(key.to_vec()));
                Some(keys)
            })
        };
        let qualified =
            |keys: Vec<Vec<u8>>| keys.iter().map(|key| Database(3).qualify(key)).collect();
        assert_eq!(keys_in(Database(3)), keys_in(Database::ZERO).map(qualified), "{call}");
    }
}
