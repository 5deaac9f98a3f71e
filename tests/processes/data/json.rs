//! JSON documents on real nodes, with all that surrounds a key. `sketches.rs` sends them through
//! snapshots, restarts, CHANGES and moves, and `compatibility/transfer/documents.rs` to Redis and
//! back.

use crate::backups::backup::for_node;
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::data::changes::changes;
use crate::groups::{assert_error, expect};

/// The rows of a flat document, and of one that is a tree.
const SIZES: [usize; 2] = [2, 2_000];

/// A document whose rows take about a hundred bytes each.
fn document(rows: usize) -> String {
    let row = |id| format!(r#"{{"id":{id},"hits":0,"note":"{id:-<72}"}}"#);
    format!(r#"{{"n":1,"rows":[{}]}}"#, (0..rows).map(row).collect::<Vec<_>>().join(","))
}

#[track_caller]
fn create(client: &mut Resp, key: &str, rows: usize) {
    expect(client, &format!("JSON.SET {key} $ {}", document(rows)), "+OK");
}

/// Fails unless a key still has the document that [`create`] gave it.
#[track_caller]
fn assert_unchanged(client: &mut Resp, key: &str, rows: usize) {
    assert!(ask(client, &format!("JSON.GET {key}")).text() == document(rows), "{key} has changed");
}

/// The keys of a document of each size, for `sketches.rs`.
pub const DOCUMENTS: [&str; 2] = ["json:flat", "json:tree"];

pub fn create_documents(client: &mut Resp) {
    DOCUMENTS.into_iter().zip(SIZES).for_each(|(key, rows)| create(client, key, rows));
}

/// Changes these documents by each command that writes.
pub fn change_documents(client: &mut Resp) {
    for key in DOCUMENTS {
        for line in [
            r#"JSON.MERGE KEY $ {"gone":null,"flag":true,"list":[1,2,3,4],"old":{"a":1}}"#,
            "JSON.NUMINCRBY KEY $..hits 0.1",
            "JSON.NUMMULTBY KEY .n 3",
            "JSON.NUMPOWBY KEY $..hits 0.7",
            r#"JSON.STRAPPEND KEY $.rows[?(@.id==1)].note "\u00e9\n""#,
            "JSON.TOGGLE KEY $.flag",
            r#"JSON.ARRAPPEND KEY $.rows {"hits":18446744073709551615}"#,
            "JSON.ARRINSERT KEY $.rows 1 null [] -0.0",
            "JSON.ARRPOP KEY $.rows 2",
            "JSON.ARRTRIM KEY $.list 1 -2",
            "JSON.CLEAR KEY $.old",
            "JSON.MSET KEY $.gone 1 KEY $.list[0] {}",
            "JSON.SET KEY $.rows[-1].hits 1e-7 XX",
            "JSON.DEL KEY $.rows[1]",
        ] {
            assert_eq!(ask(client, &line.replace("KEY", key)).error(), None, "{line}");
        }
    }
}

/// The reply to a transaction of these lines.
#[track_caller]
fn transact(client: &mut Resp, lines: &[&str]) -> String {
    expect(client, "MULTI", "+OK");
    lines.iter().for_each(|line| expect(client, line, "+QUEUED"));
    format!("{:?}", ask(client, "EXEC"))
}

#[test]
fn commands_on_any_key_work_on_documents_at_a_follower() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let [client, other] = &mut [0, 1].map(|at| cluster.nodes[at].resp());
    for rows in SIZES {
        create(client, "first", rows);
        expect(other, "TYPE first", "+ReJSON-RL");
        assert_error(&ask(other, "GET first"), &["WRONGTYPE"]);
        expect(client, "PEXPIREAT first 4000000000000", ":1");
        // A copy shares the pages of a tree, but none of its changes.
        expect(client, "COPY first copy", ":1");
        expect(client, "JSON.NUMINCRBY copy $.rows[-1].hits 5", r#""[5]""#);
        expect(client, "JSON.DEL copy $.rows[0]", ":1");
        expect(client, "RENAME first second", "+OK");
        expect(other, "JSON.GET first", "nil");
        assert_unchanged(other, "second", rows);
        // A new root keeps the expiry, as a change below it does.
        create(client, "second", rows + 1);
        for key in ["second", "copy"] {
            expect(other, &format!("PEXPIRETIME {key}"), ":4000000000000");
        }
        expect(client, "PEXPIRE second 1", ":1");
        let is_gone = || (ask(other, "JSON.GET second $.n") == Reply::Nil).then_some(());
        eventually("the document expires", SOON, is_gone);
        assert_error(&ask(client, "JSON.SET second $.n 2"), &["must be created at the root"]);
        expect(client, "JSON.DEL copy", ":1");
        expect(other, "EXISTS second copy", ":0");
    }
}

#[test]
fn transactions_and_scripts_see_their_own_changes_and_those_of_others() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let [client, other] = &mut [0, 1].map(|at| cluster.nodes[at].resp());
    let lines = ["JSON.NUMINCRBY doc $.n 1", "JSON.GET doc $.n"];
    for rows in SIZES {
        create(client, "doc", rows);
        // A write that changes nothing is no conflict.
        expect(client, "WATCH doc", "+OK");
        expect(other, "JSON.NUMINCRBY doc $.missing 1", r#""[]""#);
        assert_eq!(transact(client, &lines), r#"["[2]", "[2]"]"#);
        expect(client, "WATCH doc", "+OK");
        expect(other, "JSON.SET doc $.rows[*].hits 7", "+OK");
        assert_eq!(transact(client, &lines), "nil");

        let script = "local row = redis.call('JSON.ARRPOP', KEYS[1], '$.rows', 0)[1] \
                      redis.call('JSON.SET', KEYS[1], '$.n', cjson.decode(row).hits) \
                      return redis.call('JSON.ARRLEN', KEYS[1], '.rows')";
        let reply = client.call(&["EVAL", script, "1", "doc"]).unwrap();
        assert_eq!(reply.number(), Some(rows as u64 - 1), "{reply:?}");
        assert_error(&client.call(&["EVAL_RO", script, "1", "doc"]).unwrap(), &["not allowed"]);
        expect(other, "JSON.GET doc $.n", r#""[7]""#);
        expect(other, "JSON.GET doc $.rows[0].id", r#""[1]""#);
    }
}

#[test]
fn each_change_has_the_event_of_redis_and_reaches_caches() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let (client, listener) = (&mut cluster.nodes[0].resp(), &mut cluster.nodes[0].resp());
    let id = ask(listener, "CLIENT ID").number().unwrap();
    expect(client, "CONFIG SET notify-keyspace-events Kd", "+OK");
    ask(listener, "SUBSCRIBE __keyspace@0__:doc");
    for line in [
        r#"JSON.SET doc $ {"n":1,"text":"a","flag":true,"list":[1,2]}"#,
        "JSON.NUMINCRBY doc $.n 1",
        "JSON.NUMMULTBY doc $.n 2",
        "JSON.NUMPOWBY doc $.n 2",
        r#"JSON.STRAPPEND doc $.text "b""#,
        "JSON.TOGGLE doc $.flag",
        "JSON.ARRAPPEND doc $.list 3",
        "JSON.ARRINSERT doc $.list 0 0",
        "JSON.ARRPOP doc $.list",
        "JSON.ARRTRIM doc $.list 0 1",
        "JSON.CLEAR doc $.list",
        r#"JSON.MERGE doc $ {"new":1}"#,
        "JSON.MSET doc $.new 2",
        "JSON.DEL doc $.new",
        "JSON.DEL doc",
    ] {
        // These change nothing, so an event of theirs would come in the place of the next one.
        ask(client, "JSON.SET doc $.n 2 NX");
        ask(client, "JSON.NUMINCRBY doc $.missing 1");
        assert_eq!(ask(client, line).error(), None, "{line}");
        let event = line.split(' ').next().unwrap().to_lowercase();
        assert_eq!(listener.receive().unwrap().items()[2].text(), event);
    }

    ask(listener, "UNSUBSCRIBE");
    ask(listener, "SUBSCRIBE __redis__:invalidate");
    for rows in SIZES {
        create(client, "doc", rows);
        expect(client, &format!("CLIENT TRACKING ON REDIRECT {id}"), "+OK");
        expect(client, "JSON.GET doc $.n", r#""[1]""#);
        expect(&mut cluster.nodes[1].resp(), "JSON.NUMINCRBY doc $.n 1", r#""[2]""#);
        assert_eq!(format!("{:?}", listener.receive().unwrap().items()[2]), r#"["doc"]"#);
    }
}

#[test]
fn the_category_json_and_patterns_of_keys_bound_a_user() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (client, user) = (&mut cluster.nodes[0].resp(), &mut cluster.nodes[0].resp());
    expect(client, "ACL SETUSER ann on nopass ~own:* %R~shown +@json", "+OK");
    create(client, "shown", 2);
    expect(user, "AUTH ann any", "+OK");
    create(user, "own:doc", 2);
    expect(user, "JSON.MGET own:doc shown $.n", r#"["[1]", "[1]"]"#);
    for line in ["SET own:text 1", "JSON.MGET own:doc ready $", "JSON.MSET own:a $ 1 shown $ 1"] {
        assert_error(&ask(user, line), &["NOPERM"]);
    }
    expect(client, "ACL SETUSER ann -@write", "+OK");
    assert_error(&ask(user, "JSON.NUMINCRBY own:doc $.n 1"), &["NOPERM"]);
    assert_unchanged(user, "own:doc", 2);
    assert_unchanged(user, "shown", 2);
}

/// The data that counts against `maxmemory`. If the node is forced cold, its cold values do too.
fn used(client: &mut Resp) -> usize {
    eventually("no value goes cold meanwhile", SOON, || {
        let [cold, resident, cold_after] = ["cold_bytes", "used_memory_dataset", "cold_bytes"]
            .map(|field| client.info(field).parse::<usize>().unwrap());
        (cold == cold_after).then_some(resident + cold)
    })
}

#[test]
fn documents_count_against_maxmemory_and_are_evicted() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--maxmemory", "4mb"]);
    let client = &mut cluster.nodes[0].resp();
    let before = used(client);
    create(client, "doc", 2_000);
    assert!(used(client) > before + 2_000 * 72);
    // A short command whose many matches would take 60 MB.
    let amplifying = format!(r#"JSON.SET doc $.rows[0:300].note "{}""#, "x".repeat(200_000));
    assert_error(&ask(client, &amplifying), &["OOM"]);
    assert_unchanged(client, "doc", 2_000);

    // A full node refuses what adds, and does what frees.
    expect(client, "CONFIG SET maxmemory 100kb", "+OK");
    for line in ["JSON.SET new $ 1", "JSON.ARRAPPEND doc $.rows 1", "JSON.MERGE doc $.n 2"] {
        assert_error(&ask(client, line), &["OOM"]);
    }
    expect(client, "JSON.ARRTRIM doc $.rows 0 2", "[:3]");
    expect(client, "JSON.DEL doc $.rows[2]", ":1");
    assert_unchanged(client, "doc", 2);
    assert!(used(client) < before + 2_000, "the memory of the rows is free again");

    expect(client, "CONFIG SET maxmemory 4mb maxmemory-policy allkeys-lru", "+OK");
    (0..40).for_each(|number| create(client, &format!("cached-{number}"), 2_000));
    assert!(client.info("evicted_keys").parse::<u64>().unwrap() > 15 && used(client) < 4 << 20);
    assert_unchanged(client, "cached-39", 2_000);
}

#[test]
fn a_small_change_of_a_large_document_is_a_small_command_in_changes() {
    let _shared = shared();
    // The feed could not hold the document.
    let cluster = Cluster::start(1, &["--feed-memory", "64kb"]);
    let client = &mut cluster.nodes[0].resp();
    create(client, "doc", 10_000);
    let (position, _) = changes(client, "$", &[]);
    let lines = ["JSON.NUMINCRBY doc $.rows[7000].hits 2", "JSON.ARRAPPEND doc $.rows null"];
    lines.iter().for_each(|line| assert_eq!(ask(client, line).error(), None));
    let found = ask(client, &format!("CHANGES SINCE {position} COMMANDS"));
    let commands = found.items()[1].items().iter().flat_map(|change| change.items()[3].items());
    let line = |command: &Reply| Vec::from_iter(command.items().iter().map(Reply::text)).join(" ");
    assert_eq!(commands.map(line).collect::<Vec<_>>(), lines);
}

#[test]
fn commands_on_documents_of_two_groups_are_atomic_and_a_backup_has_both() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let (client, near, far) =
        (&mut groups.node(1).resp(), &groups.key_of(1, "near"), &groups.key_of(2, "far"));
    let both = &format!("JSON.MGET {near} {far} missing $.n");
    let [small, large] = SIZES.map(document);
    expect(client, &format!("JSON.MSET {near} $ {small} {far} $ {large}"), "+OK");
    expect(client, &format!("PEXPIREAT {far} 4000000000000"), ":1");
    expect(client, &format!("JSON.MSET {near} $.n 2 {far} $.n 3"), "+OK");
    // The third part fails, so the first two are not done.
    let failing = format!("JSON.MSET {near} $.n 0 {far} $.n 0 missing $.n 0");
    assert_error(&ask(client, &failing), &["must be created at the root"]);
    expect(client, both, r#"["[2]", "[3]", nil]"#);

    let add = [near, far].map(|key| format!("JSON.NUMINCRBY {key} $.n 10"));
    assert_eq!(transact(client, &[&add[0], &add[1]]), r#"["[12]", "[13]"]"#);
    expect(client, &format!("WATCH {far}"), "+OK");
    expect(&mut groups.node(2).resp(), &add[1], r#""[23]""#);
    assert_eq!(transact(client, &[&add[0]]), "nil");
    let script = "redis.call('JSON.SET', KEYS[1], '$.n', redis.call('JSON.GET', KEYS[2], '.n')) \
                  return redis.call('JSON.SET', KEYS[2], '$.n', 1)";
    assert!(client.call(&["EVAL", script, "2", near, far]).unwrap().is_ok());
    let copy = &groups.key_of(1, "copy");
    expect(client, &format!("COPY {far} {copy}"), ":1");

    let file = &groups.first.scratch.path().join("backup").display().to_string();
    let (code, _, said) = run(&format!("backup --node {} {file}", groups.node(1).port));
    assert_eq!(code, Some(0), "{said}");
    let mut restored = Cluster::new(1, &[]);
    let (code, _, said) =
        for_node(&["restore", file, "--groups", "1", "--group", "1"], &restored.nodes[0]);
    assert_eq!(code, Some(0), "{said}");
    restored.start_all();
    restored.wait_until_ready();
    for client in [client, &mut restored.nodes[0].resp()] {
        expect(client, both, r#"["[23]", "[1]", nil]"#);
        expect(client, &format!("PEXPIRETIME {far}"), ":4000000000000");
        [far, copy].iter().for_each(|key| assert_unchanged(client, key, SIZES[1]));
    }
}

#[test]
fn no_document_enters_the_log_below_its_feature_level() {
    let _shared = shared();
    let (new, old) = (Cluster::start(1, &[]), Cluster::start(1, &["--feature-level", "7"]));
    let (source, client) = (&mut new.nodes[0].resp(), &mut old.nodes[0].resp());
    create(source, "doc", 2);
    let Reply::Bulk(payload) = ask(source, "DUMP doc") else { panic!("no payload") };
    let script = "return redis.call('JSON.SET', KEYS[1], '$', 1)";
    for reply in [
        ask(client, "JSON.SET doc $ 1"),
        ask(client, "JSON.MSET doc $ 1"),
        ask(client, "JSON.GET doc"),
        client.call(&["EVAL", script, "1", "doc"]).unwrap(),
        client.call(&[&b"RESTORE"[..], b"doc", b"0", &payload]).unwrap(),
    ] {
        assert_error(&reply, &["upgraded"]);
    }
    expect(client, "EXISTS doc", ":0");
}
