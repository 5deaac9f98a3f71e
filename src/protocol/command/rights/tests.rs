//! Calls every command of the table without the right to it.

use nodesync_base::types::{Users, split_rules};
use nodesync_commands::table::Span;

use super::*;
use crate::command::{Handler, TABLE, catalog};

fn user(rules: &str) -> User {
    let mut users = Users::default();
    users.change("u", split_rules(rules.as_bytes())).expect("these rules fit");
    User::clone(&users.get("u").expect("it was made"))
}

/// Calls `see` with a request of `spec` whose words are `own`, but for word `other`.
fn with_request<T>(spec: &CommandSpec, other: usize, see: impl FnOnce(Args<'_>) -> T) -> T {
    let count = usize::from(spec.arity.unsigned_abs()) + 2 * usize::from(spec.arity < 0);
    let (mut request, mut spans) = (Vec::new(), Vec::new());
    for place in 0..count {
        let word: &[u8] = if place == other { b"other" } else { b"own" };
        spans.push(Span::new(request.len(), request.len() + word.len()));
        request.extend_from_slice(word);
    }
    see(Args::new(&request, &spans))
}

#[test]
fn no_command_reaches_a_key_or_a_channel_of_others() {
    let (limited, mut keys, mut channels) = (user("on +@all ~own &own"), 0, 0);
    for spec in catalog::all(TABLE) {
        let is_refused = |place, reason| {
            with_request(spec, place, |args| {
                let expected = Denied { reason, object: b"other" };
                assert_eq!(
                    check(&limited, spec, args, Database::ZERO),
                    Err(expected),
                    "{} at {place}",
                    spec.name
                );
            });
        };
        let words = |args: Args<'_>| {
            let keys: Vec<usize> =
                spec.key_words(args, args.count()).map(|(word, _)| word).collect();
            (keys, spec.channels.map_or(0..0, |channels| channel_words(channels, args.count())))
        };
        let (key_words, channel_words) = with_request(spec, 0, words);
        // The keys of SPUBLISH are channels.
        for place in key_words.into_iter().filter(|_| spec.channels.is_none()) {
            is_refused(place, DenialReason::Key);
            keys += 1;
        }
        for place in channel_words {
            is_refused(place, DenialReason::Channel);
            channels += 1;
        }
    }
    assert!(keys > 70 && channels > 8, "{keys} keys and {channels} channels");
}

/// A store command without keys in the table concerns the whole store. If you add one, decide here
/// whether it shows more than names and counts.
#[test]
fn commands_without_keys_are_known() {
    let is_whole =
        |spec: &&CommandSpec| matches!(spec.handler, Handler::Store(_)) && spec.keys.is_empty();
    let names: Vec<_> = catalog::all(TABLE).filter(is_whole).map(|spec| spec.name).collect();
    let known = "dbsize flushall flushdb ft.aliasadd ft.aliasdel ft.aliasupdate ft.alter ft.create \
                 ft.dictadd ft.dictdel ft.drop ft.dropindex ft.synupdate keyrange keys randomkey \
                 scan swapdb";
    assert_eq!(names.join(" "), known);
}

#[test]
fn no_command_is_allowed_that_no_rule_allows() {
    let nobody = user("on allkeys allchannels");
    let free: Vec<_> = catalog::all(TABLE)
        .filter(|spec| {
            with_request(spec, 0, |args| check(&nobody, spec, args, Database::ZERO).is_ok())
        })
        .map(|spec| spec.name)
        .collect();
    assert_eq!(free, ["auth", "hello", "quit", "reset"]);
}

#[test]
fn whoever_shows_everything_needs_the_right_to_read_everything() {
    for name in ["backup", "changes", "monitor", "sync"] {
        let spec = catalog::all(TABLE).find(|spec| spec.name == name).expect("it is in the table");
        let is_allowed = |rules| {
            with_request(spec, 0, |args| check(&user(rules), spec, args, Database::ZERO).is_ok())
        };
        assert!(!is_allowed("on +@all ~own"), "{name}");
        assert!(!is_allowed("on +@all %W~*"), "{name}");
        assert!(is_allowed("on +@all %R~*"), "{name}");
    }
}

#[test]
fn operators_are_those_of_the_category_admin() {
    let user = user("on allkeys allchannels +@all -@admin -@dangerous");
    for name in [
        "acl|setuser",
        "acl|list",
        "acl|log",
        "backup",
        "client|kill",
        "client|list",
        "client|pause",
        "config|get",
        "config|set",
        "debug",
        "flushall",
        "info",
        "keys",
        "member|join",
        "member|move",
        "member|remove",
        "monitor",
        "shutdown",
        "slowlog|get",
    ] {
        let spec = catalog::all(TABLE).find(|spec| spec.name == name).expect("it is in the table");
        let checked =
            with_request(spec, 0, |args| check(&user, spec, args, Database::ZERO).is_ok());
        assert!(!checked, "{name}");
    }
}
