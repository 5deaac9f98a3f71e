//! Fields of a hash with deadlines, on real clusters: through the death of a leader, an export, a
//! copy of the changes, and an import from a running server.

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared, skip};
use crate::compatibility::real_redis::Program;
use nodesync::client::Client;

/// Deadlines count on from here, far ahead.
const LATER: u64 = 4_000_000_000_000;

fn numbers(numbers: &[i64]) -> Reply {
    Reply::Array(numbers.iter().map(|number| Reply::Integer(*number)).collect())
}

#[test]
fn fields_expire_without_an_access_after_the_leader_is_killed() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let (mut client, mut listener) = (cluster.nodes[0].resp(), cluster.nodes[1].resp());
    listener.stream().set_read_timeout(Some(SOON)).unwrap();
    assert!(ask(&mut listener, "CONFIG SET notify-keyspace-events Eh").is_ok());
    ask(&mut listener, "SUBSCRIBE __keyevent@0__:hexpired");
    ask(&mut client, "HSET user name Ann");
    ask(&mut client, &format!("HSETEX user PXAT {LATER} FIELDS 1 later 1"));
    ask(&mut client, "HSETEX user PX 1500 FIELDS 2 code 1 token 2");
    ask(&mut client, "HSETEX whole PX 1500 FIELDS 1 only 1");
    cluster.nodes[2].kill();

    let mut heard = [(); 2].map(|()| listener.receive().unwrap().items()[2].text());
    heard.sort();
    assert_eq!(heard, ["user", "whole"]);
    // The former leader has the fields on its disk, and learns the rest from the log.
    cluster.nodes[2].start();
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        let mut client = node.resp();
        let times = eventually("the node serves reads", SOON, || {
            let times = ask(&mut client, "HPEXPIRETIME user FIELDS 4 name later code token");
            times.error().is_none().then_some(times)
        });
        assert_eq!(times, numbers(&[-1, LATER as i64, -2, -2]));
        assert_eq!(ask(&mut client, "WITH eventual EXISTS whole"), Reply::Integer(0));
        assert_eq!(client.info("expired_subkeys"), "3");
    }
}

/// The hashes of [`fill`], with their numbers of fields. The long one travels in parts.
const HASHES: [(&str, u64); 2] = [("short", 6), ("long", 21_000)];

fn field(number: u64) -> String {
    format!("{number:060}")
}

/// Makes hashes in which two of three fields have a deadline.
fn fill(client: &mut Resp) {
    for (key, count) in HASHES {
        let pairs: Vec<_> = (0..count).map(|number| format!("{} v", field(number))).collect();
        assert_eq!(ask(client, &format!("HSET new {}", pairs.join(" "))).number(), Some(count));
        for rest in 1..3 {
            let fields: Vec<_> = (rest..count).step_by(3).map(field).collect();
            let (at, count, fields) = (LATER + rest, fields.len(), fields.join(" "));
            ask(client, &format!("HPEXPIREAT new {at} FIELDS {count} {fields}"));
        }
        assert!(ask(client, &format!("RENAME new {key}")).is_ok());
    }
}

fn assert_filled(client: &mut Resp) {
    for (key, count) in HASHES {
        assert_eq!(ask(client, &format!("HLEN {key}")).number(), Some(count));
        let fields: Vec<_> = (0..count).map(field).collect();
        let times = ask(client, &format!("HPEXPIRETIME {key} FIELDS {count} {}", fields.join(" ")));
        let time = |number| if number % 3 == 0 { -1 } else { (LATER + number % 3) as i64 };
        assert!(times == numbers(&(0..count).map(time).collect::<Vec<_>>()), "{key}");
    }
}

#[test]
fn deadlines_travel_through_changes_exports_and_imports() {
    let _shared = shared();
    let clusters = [(); 2].map(|()| Cluster::start(1, &["--feed-memory", "64mb"]));
    let [from, to] = clusters.each_ref().map(|it| format!("127.0.0.1:{}", it.nodes[0].port));
    let [mut source, mut copy] = clusters.each_ref().map(|it| it.nodes[0].resp());
    let follower = Client::connect(&*from).unwrap();
    let mut changes = follower.changes(None).unwrap().with_commands();
    fill(&mut source);
    ask(&mut source, "SET last 1");
    while changes.next().unwrap().unwrap().key != Some(b"last".into()) {
        changes.commands().iter().for_each(|it| assert!(copy.call(it).unwrap().error().is_none()));
    }
    assert_filled(&mut copy);

    let file = clusters[0].scratch.path().join("keys").display().to_string();
    assert_eq!(run(&format!("export --from {from} {file}")).0, Some(0));
    for origin in [file, format!("--from-redis {from}")] {
        assert!(ask(&mut copy, "FLUSHALL").is_ok());
        let (code, _, lines) = run(&format!("import --to {to} {origin}"));
        assert_eq!(code, Some(0), "{lines}");
        assert_filled(&mut copy);
    }
}

#[test]
fn an_import_from_a_redis_brings_the_deadlines() {
    let _shared = shared();
    let Some(program) = Program::all().into_iter().find(Program::has_field_expiries) else {
        return skip("redis-server 7.4 or valkey-server 9");
    };
    let redis = program.start(&[]);
    fill(&mut redis.resp());
    let cluster = Cluster::start(1, &[]);
    let (to, from) = (cluster.nodes[0].port, redis.port.number);
    let (code, _, lines) =
        run(&format!("import --to 127.0.0.1:{to} --from-redis 127.0.0.1:{from}"));
    assert_eq!(code, Some(0), "{lines}");
    assert_filled(&mut cluster.nodes[0].resp());
}
