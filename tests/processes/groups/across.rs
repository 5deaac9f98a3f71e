//! Transactions across groups, as applications use them and operators disturb them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use super::{Side, ask, assert_error, expect};
use crate::common::client::{Reply, Resp};
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::{SOON, busy, eventually, shared};
use crate::connections::caches::Cache;

/// Moves 1 from the key in its first argument to that in its second. It names neither as a key.
const TRANSFER: &str = "if redis.call('DECR', ARGV[1]) < 0 then redis.call('INCR', ARGV[1]) \
    return 0 end return redis.call('INCR', ARGV[2])";

/// The function finds the name of its second key in the value of its first.
const LIBRARY: &str = "#!lua name=links\nredis.register_function('follow', function(keys) \
    return redis.call('INCR', redis.call('GET', keys[1])) end)";

#[test]
fn transactions_across_groups_keep_the_rules_of_one_group() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    assert_eq!(groups.node(2).resp().call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"links");
    for side in Side::both(&groups) {
        a_change_of_any_watched_key_discards_all_writes(&side);
        an_error_fails_only_its_command(&side);
        scripts_and_functions_use_keys_that_they_do_not_name(&side);
        key_patterns_hold_in_both_groups(&side);
        databases_stay_apart(&side);
        caches_hear_of_a_transaction(&side);
        a_full_group_refuses_the_whole_transaction(&side);
    }
}

/// Sends lines as a transaction, and returns the reply to EXEC.
#[track_caller]
fn exec(client: &mut Resp, lines: &[&str]) -> Reply {
    expect(client, "MULTI", "+OK");
    lines.iter().for_each(|line| expect(client, line, "+QUEUED"));
    ask(client, "EXEC")
}

fn a_change_of_any_watched_key_discards_all_writes(side: &Side<'_>) {
    let (client, rival) = (&mut side.node.resp(), &mut side.other.resp());
    let (near, far) = (side.own("watched"), side.foreign("watched"));
    let (watch, both) = (format!("WATCH {near} {far}"), format!("MGET {near} {far}"));
    let transfer: [&str; 2] = [&format!("DECRBY {near} 3"), &format!("INCRBY {far} 3")];
    expect(client, &format!("MSET {near} 10 {far} 0"), "+OK");
    expect(client, &watch, "+OK");
    assert_eq!(format!("{:?}", exec(client, &transfer)), "[:7, :3]");
    for change in
        [format!("SET {near} 7"), format!("SET {far} 3"), format!("MSET {near} 7 {far} 3")]
    {
        expect(client, &watch, "+OK");
        expect(rival, &change, "+OK");
        assert_eq!(exec(client, &transfer), Reply::Nil, "{change}");
        expect(rival, &both, r#"["7", "3"]"#);
    }
    // A rival that only reads, or whose own transaction is discarded, has changed nothing.
    expect(rival, &watch, "+OK");
    client.set(&near, "7");
    expect(client, &watch, "+OK");
    assert_eq!(exec(rival, &transfer), Reply::Nil);
    expect(rival, &both, r#"["7", "3"]"#);
    assert_eq!(format!("{:?}", exec(client, &transfer)), "[:4, :6]");
}

fn an_error_fails_only_its_command(side: &Side<'_>) {
    let (client, near, far) = (&mut side.node.resp(), side.own("typed"), side.foreign("typed"));
    let lines: [&str; 3] =
        [&format!("SET {far} text"), &format!("LPUSH {far} x"), &format!("SET {near} after")];
    let replies = exec(client, &lines);
    assert_error(&replies.items()[1], &["WRONGTYPE"]);
    expect(client, &format!("MGET {near} {far}"), r#"["after", "text"]"#);
    // As in Redis, a script's writes before its error stay.
    let script = "redis.call('SET', KEYS[1], 'before') redis.call('LPUSH', KEYS[2], 'x')";
    assert_error(&client.call(&["EVAL", script, "2", &near, &far]).unwrap(), &["WRONGTYPE"]);
    expect(client, &format!("MGET {near} {far}"), r#"["before", "text"]"#);
}

fn scripts_and_functions_use_keys_that_they_do_not_name(side: &Side<'_>) {
    let (client, near, far) = (&mut side.node.resp(), side.own("purse"), side.foreign("purse"));
    for (from, to) in [(&near, &far), (&far, &near)] {
        expect(client, &format!("MSET {from} 1 {to} 40"), "+OK");
        for expected in [41, 0] {
            let reply = client.call(&["EVAL", TRANSFER, "0", from, to]).unwrap();
            assert_eq!(reply, Reply::Integer(expected));
        }
        expect(client, &format!("MGET {from} {to}"), r#"["0", "41"]"#);
        client.set(from, to);
        expect(client, &format!("FCALL follow 1 {from}"), ":42");
        let replies = exec(client, &[&format!("FCALL follow 1 {from}"), &format!("GET {to}")]);
        assert_eq!(format!("{replies:?}"), r#"[:43, "43"]"#);
    }
}

fn key_patterns_hold_in_both_groups(side: &Side<'_>) {
    let (admin, client) = (&mut side.node.resp(), &mut side.node.resp());
    let name = format!("user{}", side.node.port);
    expect(admin, &format!("ACL SETUSER {name} on >secret ~open* %R~shown* +@all"), "+OK");
    let log_in = format!("AUTH {name} secret");
    eventually("the user is known", SOON, || ask(client, &log_in).is_ok().then_some(()));
    let (near, far) = (side.own("open"), side.foreign("open"));
    for (open, shown) in [(&near, side.foreign("shown")), (&far, side.own("shown"))] {
        expect(client, &format!("MSET {near} 5 {far} 5"), "+OK");
        admin.set(&shown, "9");
        assert_error(&ask(client, &format!("MSET {open} 0 {shown} 0")), &["NOPERM"]);
        // The script has used both groups when it meets the key that it may only read.
        let script = "redis.call('MGET', KEYS[1], KEYS[2]) return redis.call('DEL', ARGV[1])";
        let reply = client.call(&["EVAL", script, "2", &near, &far, &shown]).unwrap();
        assert_error(&reply, &["permission"]);
        expect(client, &format!("MGET {open} {shown}"), r#"["5", "9"]"#);
        expect(client, &format!("COPY {shown} {open} REPLACE"), ":1");
        expect(client, &format!("GET {open}"), r#""9""#);
    }
}

fn databases_stay_apart(side: &Side<'_>) {
    let (client, reader) = (&mut side.node.resp(), &mut side.other.resp());
    let (near, far) = (side.own("database"), side.foreign("database"));
    expect(client, "SELECT 3", "+OK");
    expect(client, &format!("MSET {near} 3 {far} 30"), "+OK");
    assert_eq!(client.call(&["EVAL", TRANSFER, "0", &near, &far]).unwrap(), Reply::Integer(31));
    expect(client, &format!("COPY {near} {far} DB 4"), ":1");
    let lines: [&str; 3] = [&format!("INCR {far}"), "SELECT 4", &format!("RENAME {far} {near}")];
    assert_eq!(format!("{:?}", exec(client, &lines)), "[:32, +OK, +OK]");
    for (database, values) in [(0, "[nil, nil]"), (3, r#"["2", "32"]"#), (4, r#"["2", nil]"#)] {
        expect(reader, &format!("SELECT {database}"), "+OK");
        expect(reader, &format!("MGET {near} {far}"), values);
    }
}

fn caches_hear_of_a_transaction(side: &Side<'_>) {
    let (near, far) = (side.own("cached"), side.foreign("cached"));
    let script = "EVAL_RO return{redis.call('GET',KEYS[1]),redis.call('GET',KEYS[2])} 2";
    let write = format!("MSET {near} 1 {far} 1");
    // The group of the cache's node decides the first writer's transaction, and prepares the other.
    for writer in &mut [side.node.resp(), side.other.resp()] {
        expect(writer, &write, "+OK");
        for (read, key) in [("MGET", &near), ("MGET", &far), (script, &near), (script, &far)] {
            let mut cache = Cache::new(side.node, &[]);
            expect(&mut cache.reader, &format!("{read} {near} {far}"), r#"["1", "1"]"#);
            expect(writer, &write, "+OK");
            cache.hear_of_key_or_all(key);
        }
    }
}

fn a_full_group_refuses_the_whole_transaction(side: &Side<'_>) {
    let (client, near, far) = (&mut side.node.resp(), side.own("full"), side.foreign("full"));
    for full in &mut [side.other.resp(), side.node.resp()] {
        expect(client, &format!("MSET {near} 1 {far} 1"), "+OK");
        expect(full, "CONFIG SET maxmemory 1", "+OK");
        let is_refused = || ask(full, &format!("MSET {near} 1 {far} 1")).error().map(drop);
        eventually("the group is full", SOON, is_refused);
        assert_error(&ask(client, &format!("MSET {near} 2 {far} 2")), &["OOM"]);
        let script = "redis.call('SET', KEYS[1], 2) redis.call('SET', KEYS[2], 2)";
        assert_error(&client.call(&["EVAL", script, "2", &far, &near]).unwrap(), &["OOM"]);
        // Reads and deletions still work, and the refusals have left no lock.
        expect(client, &format!("MGET {near} {far}"), r#"["1", "1"]"#);
        expect(client, &format!("DEL {near} {far}"), ":2");
        expect(full, "CONFIG SET maxmemory 0", "+OK");
        let has_memory = || ask(client, &format!("MSET {near} 1 {far} 1")).is_ok().then_some(());
        eventually("the group has memory", SOON, has_memory);
    }
}

/// Two accounts in two groups, between which one client moves money.
struct Accounts {
    from: String,
    to: String,
    acknowledged: AtomicU64,
}

impl Accounts {
    const SUM: u64 = 1_000_000;

    /// Transfers by MULTI and by script in turn, until the connection ends.
    fn transfer(&self, mut client: Resp) {
        let (from, to) = (self.from.as_str(), self.to.as_str());
        let multi = [vec!["MULTI"], vec!["DECR", from], vec!["INCR", to], vec!["EXEC"]];
        let script = [vec!["EVAL", TRANSFER, "0", from, to]];
        for requests in [&multi[..], &script].iter().cycle() {
            let Ok(replies) = client.pipeline(requests) else { return };
            assert!(replies.iter().all(|reply| reply.error().is_none()), "{replies:?}");
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Checks the sum, and returns the money that has arrived.
    fn arrived(&self, client: &mut Resp) -> u64 {
        let reply = ask(client, &format!("MGET {} {}", self.from, self.to));
        let [from, to] = [0, 1].map(|at| reply.items()[at].number().unwrap());
        assert_eq!(from + to, Accounts::SUM, "{reply:?}");
        to
    }
}

#[test]
fn the_death_of_the_asked_node_leaves_no_half_of_a_transfer_and_no_lock() {
    let _busy = busy();
    let mut groups = Groups::halved([3, 1], &[]);
    let accounts = |number| Accounts {
        from: key_in(LOWER, &format!("from:{number}")),
        to: key_in(UPPER, &format!("to:{number}")),
        acknowledged: AtomicU64::new(0),
    };
    // Enough clients that some transfers are prepared, and others decided, when the node dies.
    let all: Vec<Accounts> = (0..16).map(accounts).collect();
    let mut survivors = [groups.node(2).resp(), groups.node(1).resp()];
    all.iter().for_each(|it| survivors[1].set(&it.from, &Accounts::SUM.to_string()));

    // The node also leads the group that decides. The scope owns it, so that a failure ends it too.
    let asked = groups.first.nodes.pop().unwrap();
    thread::scope(|scope| {
        let mut asked = asked;
        for accounts in &all {
            let client = asked.resp();
            scope.spawn(|| accounts.transfer(client));
        }
        for accounts in &all {
            let has_begun = || (accounts.arrived(&mut survivors[0]) >= 4).then_some(());
            eventually("money moves", SOON, has_begun);
        }
        asked.kill();
    });

    for Accounts { from, to, .. } in &all {
        // A command on a key that stayed locked would time out.
        assert_eq!(ask(&mut survivors[0], &format!("INCRBY {to} 0")).error(), None);
        assert_eq!(ask(&mut survivors[1], &format!("INCRBY {from} 0")).error(), None);
    }
    for accounts in &all {
        // The client has no reply to its last transfer, which may be done.
        let acknowledged = accounts.acknowledged.load(Ordering::Relaxed);
        let arrived = accounts.arrived(&mut survivors[0]);
        assert!((acknowledged..=acknowledged + 1).contains(&arrived), "{arrived} {acknowledged}");
        assert_eq!(accounts.arrived(&mut survivors[1]), arrived);
    }
}
