//! A query in a transaction never shows the effects of a later command.

use crate::common::client::{Reply, Resp};
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::shared;
use crate::groups::{expect, transaction};
use crate::indexes::search::{CREATE, found};

const QUERY: &str = "FT.SEARCH alias * NOCONTENT";

fn exec(client: &mut Resp, lines: &str) -> Reply {
    transaction(client, &lines.split("; ").collect::<Vec<_>>())
}

#[track_caller]
fn assert_refused(client: &mut Resp, lines: &str) {
    let reply = exec(client, &format!("SET witness 1; {lines}"));
    let is_refusal = |text: &str| text.starts_with("EXECABORT") && text.contains("a later command");
    assert!(reply.error().is_some_and(is_refusal), "{lines}: {reply:?}");
    expect(client, "EXISTS witness", ":0");
}

#[track_caller]
fn assert_done(client: &mut Resp, lines: &str) {
    let reply = exec(client, lines);
    assert!(reply.error().is_none(), "{lines}: {reply:?}");
    assert!(reply.items().iter().all(|it| it.error().is_none()), "{lines}: {reply:?}");
}

/// `admin` changes the catalog, of which the node of `client` may have an old copy.
fn check_writes_after_queries(admin: &mut Resp, client: &mut Resp) {
    expect(admin, "HSET doc:1 n 1", ":1");
    expect(admin, "FT.CREATE others PREFIX 1 other: SCHEMA n NUMERIC", "+OK");
    expect(admin, CREATE, "+OK");
    for _ in 0..5 {
        expect(admin, "FT.ALIASUPDATE alias others", "+OK");
        assert_done(client, &format!("{QUERY}; DEL doc:2"));
        expect(admin, "FT.ALIASUPDATE alias docs", "+OK");
        assert_refused(client, &format!("{QUERY}; DEL doc:1"));
    }
    for later in [
        "HSET doc:2 n 2",
        "MSET plain 1 doc:1 1",
        "PEXPIRE doc:1 0",
        "RENAME doc:1 plain",
        "COPY plain doc:2",
        "SORT list STORE doc:1",
        "MOVE doc:1 1",
        "SELECT 1; MOVE doc:2 0",
        "EVAL redis.call('DEL','doc:1') 0",
        "FLUSHALL",
        "FLUSHDB",
        "SWAPDB 1 0",
        "FT.DROPINDEX docs",
        "FT.ALTER docs SCHEMA ADD more TAG",
        "FT.ALIASUPDATE alias others",
        "FT.ALIASDEL alias",
        "DEL doc:1; FT.SEARCH alias *",
        "FT.SEARCH others *; DEL other:1",
    ] {
        assert_refused(client, &format!("{QUERY}; {later}"));
    }
    for read in [
        "FT.AGGREGATE docs *",
        "FT.TAGVALS docs color",
        "FT.INFO docs",
        "FT.CURSOR READ docs 1",
        "CHANGES SINCE $",
    ] {
        assert_refused(client, &format!("{read}; DEL doc:1"));
    }
    for later in [
        "SET plain 1",
        "HGET doc:1 n",
        "COPY doc:1 copy",
        "SELECT 1; DEL doc:1; SELECT 0",
        "EVAL_RO return(1) 0",
        "DEL other:1; FT.SEARCH others *",
    ] {
        let reply = exec(client, &format!("{QUERY}; {later}"));
        assert!(format!("{reply:?}").starts_with(r#"[[:1, "doc:1"], "#), "{later}: {reply:?}");
    }
    assert_done(client, "FT._LIST; FT.EXPLAIN docs *; DEL doc:2");
    assert_eq!(found(client, "*"), ["doc:1"]);
}

#[test]
fn exec_is_refused_if_a_later_command_could_change_a_query() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let client = &mut cluster.nodes[0].resp();
    check_writes_after_queries(&mut cluster.nodes[2].resp(), client);

    let create = "FT.CREATE new PREFIX 1 new: SCHEMA n NUMERIC";
    assert_refused(client, &format!("FT._LIST; {create}"));
    assert_refused(client, &format!("FT.SEARCH new *; {create}"));
    assert_refused(client, &format!("{create}; FT.SEARCH new *; DEL new:1"));
    assert_refused(client, &format!("FT.ALIASUPDATE alias others; {QUERY}; DEL other:1"));
    assert_refused(client, "FLUSHALL; FT.CREATE docs SCHEMA n TAG; FT.SEARCH docs *; DEL plain");
    assert_done(client, &format!("{QUERY}; {create}; FT.SEARCH new *; SET plain 2"));
    assert_done(client, &format!("{QUERY}; SELECT 1; FLUSHDB; SWAPDB 1 2; SELECT 0"));
}

#[test]
fn another_group_judges_a_transaction_by_the_latest_catalog() {
    let _shared = shared();
    for flags in [&[][..], &["--feature-level=8"]] {
        let groups = Groups::halved([1, 1], flags);
        check_writes_after_queries(&mut groups.node(1).resp(), &mut groups.node(2).resp());
    }
}

/// The index has no prefix, so it covers both keys.
fn check_writes_beside_documents(client: &mut Resp, document: &str, plain: &str) {
    expect(client, &format!("HSET {document} n 1"), ":1");
    let script = |calls: &str| format!("EVAL {} 1 {plain}", calls.replace('!', "redis.call"));
    for later in [
        format!("INCR {plain}"),
        "RPUSH list a; XADD stream * f v; SET lock 1 NX; PFADD seen a; BF.ADD filter a".into(),
        script("return(1)"),
        script(&format!("!('DEL',KEYS[1])!('SET',KEYS[1],!('HGET','{document}','n'))")),
        script("!('INCR',KEYS[1])!('SELECT',1)!('HSET',KEYS[1],'n',1)"),
    ] {
        let reply = exec(client, &format!("FT.SEARCH all * NOCONTENT; {later}"));
        assert_eq!(reply.error(), None, "{later}");
        assert_eq!(reply.items()[0].items()[1], *document, "{later}");
        assert!(reply.items().iter().all(|it| it.error().is_none()), "{later}: {reply:?}");
    }
    for later in [
        format!("SET {document} 1"),
        format!("HEXPIRE {document} 0 FIELDS 1 n"),
        "JSON.SET new $ 1".into(),
        script(&format!("!('RENAME','{document}',KEYS[1])")),
        script(&format!("!('INCR',KEYS[1])redis.pcall('SET','{document}',1)")),
        script("!('DEL',KEYS[1])!('HSET',KEYS[1],'n',1)"),
        script("!('DEL',KEYS[1])!('JSON.SET',KEYS[1],'$',1)"),
    ] {
        assert_refused(client, &format!("FT.SEARCH all *; {later}"));
    }
    assert_eq!(client.get(plain).as_deref(), Some("2"));
    let delete = script(&format!("!('DEL','{document}')"));
    assert_done(client, &format!("{delete}; FT.SEARCH all *; {}", script("!('DEL',KEYS[1])")));
}

#[test]
fn commands_and_scripts_that_change_no_document_may_follow_a_query() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.nodes[0].resp();
    expect(client, "FT.CREATE all SCHEMA n NUMERIC", "+OK");
    check_writes_beside_documents(client, "doc", "plain");
    assert_refused(client, "FT._LIST; EVAL redis.call('FLUSHALL') 0");

    let groups = Groups::halved([1, 1], &[]);
    let client = &mut groups.node(1).resp();
    expect(client, "FT.CREATE all SCHEMA n NUMERIC", "+OK");
    for (one, other) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        let document = groups.key_of(one, "doc");
        check_writes_beside_documents(client, &document, &groups.key_of(other, "plain"));
    }
}

#[test]
fn an_alias_that_moves_during_exec_shows_no_later_write() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (admin, client) = (&mut cluster.nodes[0].resp(), &mut cluster.nodes[0].resp());
    expect(admin, "FT.CREATE others PREFIX 1 other: SCHEMA n NUMERIC", "+OK");
    expect(admin, CREATE, "+OK");
    expect(admin, "HSET other:1 n 1", ":1");
    for _ in 0..100 {
        expect(admin, "FT.ALIASUPDATE alias others", "+OK");
        admin.call(&["HSET", "doc:1", "n", "1"]).unwrap();
        expect(client, "MULTI", "+OK");
        expect(client, QUERY, "+QUEUED");
        expect(client, "DEL doc:1", "+QUEUED");
        let reply = std::thread::scope(|scope| {
            scope.spawn(|| expect(admin, "FT.ALIASUPDATE alias docs", "+OK"));
            client.call(&["EXEC"]).unwrap()
        });
        // Before the deletion, each index has one document.
        if reply.error().is_none() && reply.items()[0].error().is_none() {
            assert_eq!(reply.items()[0].items()[0].number(), Some(1), "{reply:?}");
        }
    }
}
