//! Users that are kept to databases. The texts are those of Valkey 9.1 and Redis 8.8.

use super::{allowed, denied, tenant};
use crate::cluster::users::log_in;
use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};
use crate::groups::{assert_error, expect, transaction};

#[test]
fn a_user_reaches_only_its_databases() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--feed-memory", "1mb"]);
    let (node, admin) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    let user = &mut tenant(node, "~* &* +@all db=1,2");
    expect(user, "GET a", "-NOPERM No permissions to access database");
    assert_eq!(admin.info("acl_access_denied_db"), "1");
    assert!(format!("{:?}", ask(admin, "ACL LOG")).contains(r#""reason", "database""#));
    let dry_run = ask(admin, "ACL DRYRUN app SELECT 3");
    assert_eq!(dry_run, *"User app has no permissions to access database 3");
    denied(
        user,
        "DBSIZE; SCAN 0; FLUSHDB; WATCH a; EVAL return(1) 0; WITH EVENTUAL GET a; BLPOP a 1; \
         MOVE a 1; COPY a b DB 1; CHANGES SINCE 0; KEYRANGE - +; SELECT 0",
    );
    allowed(user, "PING; PUBLISH c m; SPUBLISH c m; SWAPDB 1 2");

    // A queued SELECT counts for the rest of its transaction, and no longer.
    for end in ["DISCARD", "RESET; AUTH app any", "NONSENSE; EXEC", "EXEC wrong"] {
        allowed(user, "MULTI; SELECT 1; SET a 1");
        end.split("; ").for_each(|line| drop(ask(user, line)));
        denied(user, "GET a");
    }
    assert_eq!(format!("{:?}", transaction(user, &["SELECT 1", "INCR a"])), "[+OK, :1]");
    allowed(
        user,
        "COPY a b; COPY a b DB 2; MOVE a 2; WITH EVENTUAL GET a; CHANGES SINCE $; FLUSHDB",
    );
    denied(
        user,
        "SELECT 3; MOVE a 0; COPY a b DB 2 DB 0; COPY a b REPLACE DB 0; SWAPDB 0 1; SWAPDB 1 3; \
         FLUSHALL; BACKUP; SYNC; MONITOR; HOTKEYS GET; REPLICAOF NO ONE; FT._LIST; FT.SEARCH i *",
    );
    assert_error(&ask(user, "EVAL redis.call('SELECT',0) 0"), &["ACL failure", "database"]);
    expect(user, "EVAL return(redis.acl_check_cmd('GET','a')) 0", ":1");

    // The keys of a selector count only in its databases.
    allowed(admin, "FT.CREATE i SCHEMA t TAG; HSET own t x; HSET other t x");
    let user = &mut tenant(node, "~* +@all db=1 (~own +@all db=0)");
    denied(user, "HGETALL other");
    assert_error(&ask(user, "SORT own GET *"), &["ACL permissions"]);
    allowed(user, "SELECT 1; GET other");
    expect(user, "FT.SEARCH i * NOCONTENT", r#"[:1, "own"]"#);
    denied(user, "FT.DROPINDEX i");

    let user = &mut tenant(node, "~* +@all -select +select|1");
    expect(user, "SELECT 2", "-NOPERM User app has no permissions to run the 'select' command");
    denied(user, "SELECT 0; SELECT 11; SELECT 01");
    allowed(user, "GET a; SELECT 1");
    allowed(admin, "ACL SETUSER app -@connection");
    denied(user, "SELECT 1");
}

#[test]
fn rules_about_databases_are_listed_and_survive_in_a_snapshot() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let admin = &mut cluster.nodes[0].resp();
    for rule in ["db=", "db=1,", "db=,1", "db=a", "db=-1", "-select|1", "+select|", "+select|1|2"] {
        assert_error(&ask(admin, &format!("ACL SETUSER app {rule}")), &["modifier", rule]);
    }
    for (rules, listed) in [
        ("db=1 alldbs", "-@all"),
        ("db=2 DB=3,01,1", "db=1,3 -@all"),
        ("+select|1 +SELECT|2 +select|1", "-@all +select|2 +select|1"),
        ("resetdbs (db=300)", "resetdbs -@all (resetchannels db=300 -@all)"),
    ] {
        allowed(admin, &format!("ACL SETUSER app reset {rules}"));
        let line = ask(admin, "ACL LIST").items()[0].text();
        assert_eq!(line, format!("user app off resetchannels {listed}"));
    }
    let before = ask(admin, "ACL GETUSER app");
    assert!(format!("{before:?}").contains(r#""databases", "db=300""#), "{before:?}");
    allowed(admin, "SAVE");
    cluster.nodes[0].kill();
    cluster.start_all();
    cluster.wait_until_ready();
    let admin = &mut cluster.nodes[0].resp();
    eventually("the user is back", SOON, || {
        (ask(admin, "ACL GETUSER app") == before).then_some(())
    });
}

#[test]
fn an_older_group_gets_no_rule_about_databases_and_allows_no_more() {
    const HELD: &str = "--feature-level=8";
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &[]);
    groups.first.start_all();
    groups.first.wait_until_ready();
    tenant(groups.node(1), "~* +@all db=1 (+ping)");
    groups.second.nodes[0].flags.push(HELD.into());
    groups.start_all();
    groups.wait_until_ready();
    // A new library takes the users along, on another path than gossip.
    let library = "#!lua name=library\nredis.register_function('one', function() return 1 end)";
    eventually("the first group has heard the second", SOON, || {
        let reply = groups.node(1).resp().call(&["FUNCTION", "LOAD", "REPLACE", library]).unwrap();
        (reply == *"library").then_some(())
    });

    let (node, admin) = (groups.node(2), &mut groups.node(2).resp());
    assert!(!format!("{:?}", ask(admin, "ACL LIST")).contains("db="));
    for rule in ["db=1", "alldbs", "(+get resetdbs)", "+select|1"] {
        assert_error(&ask(admin, &format!("ACL SETUSER new {rule}")), &["upgraded"]);
    }
    let user = &mut log_in(node, "app", "any");
    allowed(user, "PING");
    denied(user, "GET a; SELECT 1");

    let node = &mut groups.second.nodes[0];
    node.stop();
    node.flags.retain(|flag| flag != HELD);
    node.start();
    node.wait_until_ready();
    let user = &mut log_in(node, "app", "any");
    eventually("the rule comes", SOON, || ask(user, "SELECT 1").is_ok().then_some(()));
    allowed(user, "SET a 1; EVAL redis.call('GET','a') 1 a");
    denied(user, "SELECT 0");
}
