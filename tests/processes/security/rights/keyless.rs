//! Walks the table of commands. No command without key arguments lets one tenant read or change the
//! state of another, unless `keyless.txt` lists it with a reason.

use std::collections::BTreeSet;

use super::{allowed, tenant};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::shared;

/// The names of the commands without keys that `-@dangerous` leaves, among these rows of COMMAND.
fn keyless(rows: &Reply, names: &mut BTreeSet<String>) {
    for row in rows.items() {
        let [name, arity, .., categories, _tips, keys, subcommands] = row.items() else {
            panic!("{row:?}")
        };
        keyless(subcommands, names);
        let is_called = subcommands.items().is_empty() || *arity == Reply::Integer(-1);
        let is_dangerous = categories.items().iter().any(|it| *it == *"@dangerous");
        if is_called && !is_dangerous && keys.items().is_empty() && !name.text().ends_with("|help")
        {
            names.insert(name.text());
        }
    }
}

/// The calls in `keyless.txt`, each with whether it has a reason to reach another tenant.
fn calls() -> impl Iterator<Item = (&'static str, bool)> {
    let lines = include_str!("keyless.txt").lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).flat_map(|line| {
        let (calls, reason) = line.split_once(" # ").unwrap_or((line, ""));
        calls.split("; ").map(move |call| (call, !reason.is_empty()))
    })
}

/// All that the other tenant has.
fn state(victim: &mut Resp, script: &str) -> Vec<Reply> {
    let lines = format!(
        "HGETALL other:hidden; DBSIZE; FT.SEARCH theirs *; FT.SEARCH live *; FT.SEARCH new *; \
         FT.TAGVALS theirs added; FUNCTION LIST WITHCODE; SCRIPT EXISTS {script}; PUBSUB CHANNELS; \
         CLIENT GETNAME; CONSISTENCY"
    );
    lines.split("; ").map(|line| ask(victim, line)).collect()
}

#[test]
fn no_command_without_keys_reaches_another_tenant_without_a_reason() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--feed-memory", "1mb"]);
    let node = &cluster.nodes[0];
    let (victim, listener) = (&mut node.resp(), &mut node.resp());
    let mut names = BTreeSet::new();
    keyless(&ask(victim, "COMMAND"), &mut names);
    let listed = calls().filter_map(|(call, _)| call.split(' ').next()).map(String::from).collect();
    let differing: Vec<_> = names.symmetric_difference(&listed).collect();
    assert!(differing.is_empty(), "keyless.txt and the table differ in {differing:?}");

    allowed(listener, "SUBSCRIBE other:news other:hidden");
    listener.receive().unwrap();
    allowed(victim, "TS.CREATE other:hidden4 LABELS t x u hidden");
    allowed(
        victim,
        "CLIENT SETNAME hidden; HSET other:hidden t hidden; HSET other:hidden2 t hidden v 1; \
         HSET other:hidden3 n hidden; FT.CREATE theirs PREFIX 1 other: SCHEMA t TAG n NUMERIC \
         v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2; \
         FT.ALIASADD live theirs; FT.CREATE own PREFIX 1 app: SCHEMA t TAG",
    );
    let library = "#!lua name=hidden\nredis.register_function('one', function() return 1 end)";
    assert_eq!(victim.call(&["FUNCTION", "LOAD", library]).unwrap(), *"hidden");
    let script = ask(victim, "SCRIPT LOAD return'hidden'").text();
    let page = ask(victim, "FT.AGGREGATE theirs * LOAD 1 @t WITHCURSOR COUNT 1");
    let cursor = page.items()[1].number().unwrap().to_string();
    let before = state(victim, &script);

    for (rules, first) in [("~app:*", "PING"), ("~* db=1", "PING"), ("~* db=1", "SELECT 1")] {
        for (call, _) in calls().filter(|(_, has_reason)| !has_reason) {
            let user = &mut tenant(node, &format!("{rules} &app:* +@all -@dangerous"));
            allowed(user, first);
            let reply = ask(user, &call.replace('|', " ").replace("$cursor", &cursor));
            assert!(!shows(&reply, "wrong number") && !shows(&reply, "syntax error"), "{call}");
            assert!(!shows(&reply, "hidden"), "{rules}: {call}: {reply:?}");
            assert_eq!(state(victim, &script), before, "{rules}: {call}");
        }
    }
    allowed(victim, &format!("FT.CURSOR READ theirs {cursor}"));
    assert_eq!(ask(listener, "PING").items()[0], *"pong", "a message has come first");
}

#[test]
fn the_recipe_for_tenants_forbids_each_command_that_reaches_another_tenant() {
    let _shared = shared();
    let manual = include_str!("../../../../docs/reference/acl.md");
    let recipe = manual.split("\n## ").find(|it| it.starts_with("Isolating tenants")).unwrap();
    let rows = recipe.lines().filter(|line| line.starts_with('|'));
    let rules = Vec::from_iter(rows.filter_map(|row| row.split('`').nth(1))).join(" ");
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let user = &mut tenant(node, &format!("~app:* &app:* +@all {}", rules.replace('\\', "")));
    for (name, _) in calls().filter(|(_, has_reason)| *has_reason) {
        // The number of arguments is checked before the rights.
        let is_denied = (0..3).any(|count| {
            let call = name.replace('|', " ") + &" x".repeat(count);
            shows(&ask(user, &call), "NOPERM")
        });
        assert!(is_denied, "the recipe allows {name}");
    }
}

fn shows(reply: &Reply, part: &str) -> bool {
    match reply {
        Reply::Array(items) => items.iter().any(|item| shows(item, part)),
        Reply::Error(text) => text.contains(part),
        Reply::Simple(_) | Reply::Bulk(_) => reply.text().contains(part),
        Reply::Integer(_) | Reply::Nil => false,
    }
}
