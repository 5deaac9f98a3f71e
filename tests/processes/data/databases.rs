//! Databases other than 0 on real clusters: they outlive a leader and a restart, and everything
//! that names a key names the client's key.

use crate::common::client::{Reply, Resp};
use crate::common::cluster::{Cluster, Node};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::compatibility::redis_twin::start_redis;
use nodesync::client::{Client, ClientError};

/// The words of a reply, separated by blanks.
fn text(reply: Reply) -> String {
    match reply {
        Reply::Array(items) => items.into_iter().map(text).collect::<Vec<_>>().join(" "),
        Reply::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Reply::Simple(text) | Reply::Error(text) => text,
        Reply::Integer(number) => number.to_string(),
        _ => "-".into(),
    }
}

/// Sends commands that are separated by commas; their replies in the same form.
fn say(client: &mut Resp, commands: &str) -> String {
    let requests: Vec<Vec<&str>> = commands.split(", ").map(|it| it.split(' ').collect()).collect();
    client.pipeline(&requests).unwrap().into_iter().map(text).collect::<Vec<_>>().join(", ")
}

fn hear(client: &mut Resp) -> String {
    text(client.receive().unwrap())
}

#[test]
fn databases_outlive_their_leader_and_a_restart() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &["--databases", "4"]);
    cluster.wait_until_ready();
    let urls = |database| {
        cluster.addresses().into_iter().rev().map(move |node| format!("redis://{node}/{database}"))
    };
    assert!(matches!(Client::connect(urls(4)), Err(ClientError::Refused(_))));
    let client = Client::connect(urls(1)).unwrap();
    client.set("k", "one").unwrap();
    let mut resp = cluster.nodes[0].resp();
    let writes = "SET k zero, SELECT 2, SET k two, FLUSHDB, SET l two EX 900, SWAPDB 2 3";
    assert_eq!(say(&mut resp, writes), "OK, OK, OK, OK, OK, OK");

    // The client selects its database again at the next node.
    cluster.nodes[2].kill();
    assert_eq!(client.get::<String>("k").unwrap().as_deref(), Some("one"));
    client.idempotent().set("later", "one").unwrap();
    cluster.nodes[..2].iter_mut().for_each(|node| node.kill());
    cluster.start_all();
    cluster.wait_until_ready();
    let mut resp = cluster.nodes[2].resp();
    let reads = "GET k, SELECT 1, MGET k later, SELECT 2, DBSIZE, SELECT 3, KEYS *";
    assert_eq!(say(&mut resp, reads), "zero, OK, one one, OK, 0, OK, l");
    assert!(resp.info("db3").starts_with("keys=1,expires=1,"));
    assert!(say(&mut resp, "CLIENT INFO").contains(" db=3 "));
    let cli = |rest: &str| run(&format!("cli {rest}")).1;
    assert_eq!(cli(&format!("-p {} -n 1 get k", cluster.nodes[0].port)), "one\n");
    assert_eq!(cli(&format!("-u redis://{}/3 get l", cluster.addresses()[0])), "two\n");
}

#[test]
fn listeners_followers_and_those_who_wait_get_the_keys_of_their_database() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--feed-memory", "1mb"]);
    cluster.wait_until_ready();
    let [mut writer, mut listener, mut monitor, mut waiter, mut cache] =
        [(); 5].map(|()| cluster.nodes[0].resp());
    let since = say(&mut writer, "CHANGES SINCE $");
    say(&mut writer, "CONFIG SET notify-keyspace-events KEg, SELECT 1, RPUSH q a");
    say(&mut listener, "PSUBSCRIBE __key*");
    let id = say(&mut cache, "CLIENT ID");
    say(&mut cache, "SUBSCRIBE __redis__:invalidate");
    say(&mut waiter, &format!("SELECT 3, CLIENT TRACKING on REDIRECT {id}, LLEN q"));
    waiter.send(&["BLPOP", "q", "0"]).unwrap();
    eventually("it waits", SOON, || (writer.info("blocked_clients") == "1").then_some(()));
    say(&mut monitor, "MONITOR");

    assert_eq!(say(&mut writer, "MOVE q 2"), "1");
    for message in [
        "__keyspace@1__:q move_from",
        "__keyevent@1__:move_from q",
        "__keyspace@2__:q move_to",
        "__keyevent@2__:move_to q",
    ] {
        assert_eq!(hear(&mut listener), format!("pmessage __key* {message}"));
    }
    // As in Redis, a key is tracked by its name.
    assert_eq!(hear(&mut cache), "message __redis__:invalidate q");
    let moved = std::iter::repeat_with(|| hear(&mut monitor)).find(|line| line.contains("MOVE"));
    assert!(moved.unwrap().contains(" [1 127.0.0.1:"));
    assert_eq!(say(&mut writer, "SWAPDB 2 3"), "OK");
    assert_eq!(hear(&mut waiter), "q a");

    say(&mut writer, "SET other x, SELECT 2, FLUSHDB");
    let changes = say(&mut writer, &format!("CHANGES SINCE {} COMMANDS", since.trim()));
    let words: Vec<_> = changes.split(' ').filter(|word| word.parse::<u64>().is_err()).collect();
    assert_eq!(words.join(" "), "move_to q DEL q RPUSH q a del q DEL q flushall - FLUSHDB");
}

#[test]
fn import_and_export_keep_the_databases() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    cluster.wait_until_ready();
    let (mut node, to) = (cluster.nodes[0].resp(), cluster.addresses().remove(0));
    let fill = "SET k zero, SELECT 1, RPUSH k a b, SELECT 15, SET k last, SELECT 0";
    let check = |node: &mut Resp| {
        let reads = "GET k, SELECT 1, LRANGE k 0 -1, SELECT 15, GET k, SELECT 0";
        assert_eq!(say(node, reads), "zero, OK, a b, OK, last, OK");
    };
    let done = |line: String| assert_eq!(run(&line).0, Some(0), "{line}");
    match start_redis(&[]) {
        Some((_redis, port)) => {
            say(&mut Resp::connect(port.number).unwrap(), fill);
            done(format!("import --to {to} --from-redis 127.0.0.1:{}", port.number));
        }
        None => _ = say(&mut node, fill),
    }
    check(&mut node);
    for form in ["json", "resp"] {
        let file = cluster.nodes[0].dir.with_extension(form);
        done(format!("export --from {to} --form {form} {}", file.display()));
        say(&mut node, "FLUSHALL");
        done(format!("import --to {to} {}", file.display()));
        check(&mut node);
    }
}

#[test]
fn flushdb_below_the_level_of_databases_spares_those_of_a_backup() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let (source, backup) = (Cluster::start(1, &[]), scratch.path().join("backup"));
    source.wait_until_ready();
    assert_eq!(say(&mut source.nodes[0].resp(), "SELECT 1, SET k one"), "OK, OK");
    let mut restored = Cluster::new(1, &["--feature-level=5"]);
    let (backup, node) = (backup.display(), &restored.nodes[0]);
    for line in [
        format!("backup {backup} --node {}", source.addresses()[0]),
        format!("restore {backup} {} --dir {}", node.port, node.dir.display()),
    ] {
        let (code, _, errors) = run(&line);
        assert_eq!(code, Some(0), "{errors}");
    }
    restored.start_all();
    restored.wait_until_ready();
    let mut client = restored.nodes[0].resp();
    assert!(say(&mut client, "FLUSHDB").contains("until all nodes are upgraded"));
    assert!(client.info("db1").starts_with("keys=1,"));
    assert_eq!(say(&mut client, "FLUSHALL"), "OK");
    assert_eq!(say(&mut client, "SET k zero, FLUSHDB, GET k"), "OK, OK, -");
}

#[test]
fn a_flushdb_that_was_queued_before_the_level_rose_spares_other_databases() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    let start = |node: &mut Node, level: &str| {
        let mut command = node.command();
        command.args(["--feature-level", level]);
        node.start_by(command);
    };
    cluster.nodes.iter_mut().zip(["5", "8", "8"]).for_each(|(node, level)| start(node, level));
    cluster.wait_until_ready();
    let mut flusher = cluster.nodes[1].resp();
    assert_eq!(say(&mut flusher, "MULTI, FLUSHDB"), "OK, QUEUED");
    cluster.nodes[0].stop();
    start(&mut cluster.nodes[0], "8");
    let has_risen = || cluster.nodes[1].info_number("feature_level") == 8;
    eventually("the level rises", SOON, || has_risen().then_some(()));

    let mut writer = cluster.nodes[1].resp();
    assert_eq!(say(&mut writer, "SELECT 1, SET k one"), "OK, OK");
    let reply = say(&mut flusher, "EXEC");
    assert_eq!(say(&mut writer, "GET k"), "one");
    assert!(reply.starts_with("TRYAGAIN") || reply.starts_with("UNKNOWN"), "{reply}");
    assert_eq!(say(&mut flusher, "FLUSHDB"), "OK");
    assert_eq!(say(&mut writer, "GET k"), "one");
}
