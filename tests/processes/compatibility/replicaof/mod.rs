//! REPLICAOF with real servers of Redis and Valkey as the source. `switch` moves an application by
//! hand, `migrate` with the tool of docs/guides/coming-from-redis.md, and `failovers` beside
//! Sentinels. In `psync`, `effects`, `replica_status` and `way_back` those servers follow the
//! cluster instead. `preconditions`, `late_commands`, `blocked_clients` and `drawn` leave the
//! straight path in both directions.

mod blocked_clients;
mod drawn;
mod effects;
mod failovers;
mod late_commands;
mod migrate;
mod preconditions;
mod psync;
mod replica_status;
mod switch;
mod way_back;

use std::fs;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::tool::run;
use crate::common::{Port, SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};
use crate::security::tls::Authority;
use crate::storage::tiering::helpers::{assert_no_blocking_reads, await_cold, cold_cluster};

/// By default a source waits five seconds for further replicas.
const AT_ONCE: [&str; 2] = ["--repl-diskless-sync-delay", "0"];

fn empty_cluster(size: usize, flags: &[&str]) -> Cluster {
    let cluster = Cluster::start(size, flags);
    assert_eq!(ask(&mut cluster.nodes[0].resp(), "DEL ready"), Reply::Integer(1));
    cluster
}

#[track_caller]
fn follow(node: &Node, port: u16) {
    let reply = ask(&mut node.resp(), &format!("REPLICAOF 127.0.0.1 {port}"));
    assert!(reply.is_ok(), "{reply:?}");
}

/// A field of INFO replication; empty if there is none.
fn field(client: &mut Resp, name: &str) -> String {
    let text = ask(client, "INFO replication").text();
    let mut values = text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    values.next().unwrap_or_default().to_owned()
}

#[track_caller]
fn wait_for(node: &Node, name: &str, part: &str) {
    let mut client = node.resp();
    eventually(&format!("{name} has {part}"), SOON, || {
        field(&mut client, name).contains(part).then_some(())
    });
}

/// Waits until a node has all that the source has now.
#[track_caller]
fn catch_up(node: &Node, source: &Redis) {
    let (mut client, mut source) = (node.resp(), source.resp());
    // Only a source with a replica counts its offset.
    wait_for(node, "source_link_status", "up");
    let last: i64 = field(&mut source, "master_repl_offset").parse().unwrap();
    eventually("the cluster has the source's offset", SOON, || {
        let error = field(&mut client, "source_error");
        assert_ne!(field(&mut client, "source_link_status"), "stopped", "{error}");
        let has_id = field(&mut client, "source_replid") == field(&mut source, "master_replid");
        let offset = field(&mut client, "source_repl_offset").parse::<i64>().unwrap();
        (has_id && offset >= last).then_some(())
    });
}

#[track_caller]
fn assert_equal(node: &Node, source: &Redis) {
    let (node, source) = (node.port, source.port.number);
    let (code, out, err) =
        run(&format!("compare --node {node} --with 127.0.0.1:{source} --ttl-tolerance 0"));
    assert_eq!(code, Some(0), "{out}{err}");
}

#[track_caller]
fn assert_refused(client: &mut Resp, line: &str, part: &str) {
    let reply = ask(client, line);
    assert!(reply.error().is_some_and(|text| text.contains(part)), "{line}: {reply:?}");
}

/// Commands that a source passes on in another form, or that only some sources have.
const REWRITTEN: &str = "SET a 1 EX 900|SET a 2 GET|SET a 3 IFEQ 2|SET a 4 IFNE 2 PX 900000|\
    DELEX a IFEQ 4|SET a 5|DELIFEQ a 5|SETEX a 900 v|GETEX a PX 800000|GETEX a PERSIST|GETSET a 1|\
    INCRBYFLOAT a 1.5|INCREX n BYINT 2 EX 900|MSETEX 2 m1 a m2 b EX 900|EXPIRE a 900 NX|\
    EXPIRE a 990 GT|HSET h a 1 b 2 c 3 d 4|HEXPIRE h 900 NX FIELDS 2 a b|HINCRBYFLOAT h a 1.5|\
    HINCRBY h b 1|HPERSIST h FIELDS 1 a|HGETEX h EX 900 FIELDS 1 c|\
    HSETEX h FNX EX 900 FIELDS 1 e 1|\
    HSETEX h KEEPTTL FIELDS 1 e 2|HSETEX h XX EX 900 FIELDS 1 e 3|HGETDEL h FIELDS 1 d|\
    SADD s 1 2 3 4 5 6|SPOP s|SPOP s 2|SUNIONSTORE s2 s|RPUSH l 1 2 3 4 5 6|BLPOP l 0|\
    LMPOP 1 l LEFT COUNT 2|BLMOVE l l2 LEFT RIGHT 0|SORT l DESC STORE l3|ZADD z 1 a 2 b 3 c 4 d|\
    ZADD z GT INCR 2 a|BZPOPMIN z 0|ZMPOP 1 z MIN|ZUNIONSTORE z2 1 z WEIGHTS 0.1|GEOADD g 13 38 p|\
    GEORADIUS g 13 38 10 km STORE g2|PFADD hll a b|PFCOUNT hll|PFMERGE hll2 hll|XADD x * a 1|\
    XADD x MAXLEN ~ 100 * a 2|XADD x MINID ~ 0 LIMIT 10 * a 3|XADD x IDMP p i * a 4|\
    XADD x IDMPAUTO p * a 5|XADD x ACKED MAXLEN 10 * a 6|XGROUP CREATE x g 0|XGROUP CREATE x g2 $|\
    XREADGROUP GROUP g c COUNT 1 STREAMS x >|XREADGROUP GROUP g c2 COUNT 1 NOACK STREAMS x >|\
    XAUTOCLAIM x g c3 0 0 COUNT 1|XADD y 1-1 a 1|XADD y 2-1 a 1|XADD y 3-1 a 1|XADD y 4-1 a 1|\
    XGROUP CREATE y g 0|XREADGROUP GROUP g c STREAMS y >|XNACK y g FAIL IDS 1 1-1|\
    XACKDEL y g DELREF IDS 1 2-1|XDEL y 3-1|XCLAIM y g c 0 3-1 4-1|XSETID y 9-9|XADD t 1-1 a 1|\
    XTRIM t MAXLEN ~ 0 LIMIT 500|COPY a a2 DB 2|MOVE l3 3|SWAPDB 2 3|BITFIELD bits INCRBY u8 0 1|\
    BITOP DIFF b1 a m1|BITOP DIFF1 b2 a m1|BITOP ANDOR b3 a m1|BITOP ONE b4 a m1 m2|\
    ZUNIONSTORE z3 2 z z2 AGGREGATE COUNT|GEOSEARCHSTORE g3 g BYPOLYGON 3 10 35 17 36 13 43|\
    RPUSH ties c a b h g f e d|SORT ties BY w* ALPHA STORE t1|\
    SORT ties BY w* ALPHA LIMIT 0 3 STORE t2|\
    BITOP XOR xor a bits|EVAL redis.call('set','e',1);redis.call('incr','e') 0|SELECT 4|SET gone 1|\
    FLUSHDB|SET short 1 PX 1|SELECT 0";

fn library(name: &str) -> String {
    format!(
        "#!lua name={name}\nredis.register_function{{function_name='{name}', \
             callback=function() return 7 end, flags={{'no-writes'}}}}"
    )
}

#[test]
fn a_cluster_repeats_all_that_a_source_sends() {
    let _shared = shared();
    for (program, diskless) in Program::all().into_iter().zip(["no", "yes"].into_iter().cycle()) {
        let source = program.start(&[&AT_ONCE[..], &["--repl-diskless-sync", diskless]].concat());
        let (mut redis, cluster) = (source.resp(), empty_cluster(1, &[]));
        let node = &cluster.nodes[0];
        for name in ["copied", "deleted"] {
            assert_eq!(redis.call(&["FUNCTION", "LOAD", &library(name)]).unwrap().text(), name);
        }
        follow(node, source.port.number);
        catch_up(node, &source);
        let mut listener = node.resp();
        ask(&mut listener, "SUBSCRIBE news");

        for line in REWRITTEN.split('|') {
            let error = ask(&mut redis, line).error().map(str::to_owned).unwrap_or_default();
            let is_unknown = ["unknown", "syntax error", "Invalid stream ID", "Unknown"];
            assert!(
                error.is_empty() || is_unknown.iter().any(|it| error.contains(it)),
                "{line}: {error}"
            );
        }
        let Reply::Bulk(payload) = ask(&mut redis, "DUMP y") else { panic!("DUMP") };
        assert!(redis.call(&[&b"RESTORE"[..], b"restored", b"900000", &payload]).unwrap().is_ok());
        let Reply::Bulk(libraries) = ask(&mut redis, "FUNCTION DUMP") else { panic!("DUMP") };
        source.call("FUNCTION FLUSH");
        assert!(redis.call(&[&b"FUNCTION"[..], b"RESTORE", &libraries]).unwrap().is_ok());
        source.call("FUNCTION DELETE deleted");
        redis.call(&["FUNCTION", "LOAD", &library("streamed")]).unwrap();
        source.wait_for("INFO stats", "expired_keys:1");
        ask(&mut redis, "PUBLISH news hello");
        assert_eq!(ask(&mut redis, "WAIT 1 20000"), Reply::Integer(1), "the cluster acknowledges");

        assert_eq!(listener.receive().unwrap().items()[2].text(), "hello");
        assert_eq!(ask(&mut node.resp(), "FCALL streamed 0"), Reply::Integer(7));
        assert_equal(node, &source);
        assert!(ask(&mut node.resp(), "REPLICAOF NO ONE").is_ok());
        if let id @ Reply::Bulk(_) = ask(&mut redis, "XADD x IDMP p i * a 4") {
            assert_eq!(ask(&mut node.resp(), "XADD x IDMP p i * a 4"), id, "it is known here too");
        }
    }
}

#[test]
fn collections_of_many_parts_are_copied_whole() {
    let _shared = shared();
    let fill = "local long = string.rep('x', 20000) for n = 1, 500 do \
        redis.call('RPUSH', 'list', n .. long) redis.call('HSET', 'hash', n, long) \
        redis.call('SADD', 'set', n .. long) redis.call('ZADD', 'zset', n / 3, n .. long) \
        redis.call('XADD', 'stream', n .. '-1', 'field', long) end";
    for program in Program::all() {
        let (source, cluster) = (program.start(&AT_ONCE), empty_cluster(1, &[]));
        assert_eq!(source.resp().call(&["EVAL", fill, "0"]).unwrap(), Reply::Nil);
        source.call("XGROUP CREATE stream g 0");
        source.call("XREADGROUP GROUP g c COUNT 3 STREAMS stream >");
        source.call("XDEL stream 2-1");
        source.call("EXPIRE list 900");
        if program.has_field_expiries() {
            source.call("HEXPIRE hash 900 FIELDS 4 1 200 400 500");
        }
        follow(&cluster.nodes[0], source.port.number);
        catch_up(&cluster.nodes[0], &source);
        assert_equal(&cluster.nodes[0], &source);
    }
}

#[test]
fn a_source_may_restore_a_collection_above_max_value_size() {
    let _shared = shared();
    let Some(source) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(1, &["--max-value-size", "1kb"]);
    let node = &cluster.nodes[0];
    follow(node, source.port.number);
    catch_up(node, &source);
    let members: Vec<String> = (0..1000).map(|number| format!("m{number}")).collect();
    source.call(&format!("SADD set {}", members.join(" ")));
    source.call("EVAL return(redis.call('RESTORE','copy',0,redis.call('DUMP','set'))) 0");
    catch_up(node, &source);
    assert_equal(node, &source);
}

#[test]
fn the_writes_of_a_source_change_cold_values() {
    let _shared = shared();
    let Some(source) = Redis::start(&AT_ONCE) else { return };
    let fill = "local long = string.rep('x', 300) for n = 1, 300 do \
        redis.call('RPUSH', 'list', n .. long) redis.call('HSET', 'hash', n, long) \
        redis.call('SADD', 'set', n .. long) redis.call('XADD', 'log', n, 'f', long) \
        redis.call('ZADD', 'zset', n, n .. long) redis.call('SET', n % 3, long) end";
    assert_eq!(source.resp().call(&["EVAL", fill, "0"]).unwrap(), Reply::Nil);
    let cluster = cold_cluster(1, &[]);
    let node = &cluster.nodes[0];
    follow(node, source.port.number);
    catch_up(node, &source);
    await_cold(node, 8);
    let lines = "APPEND 0 x|RENAME 1 a|LSET list 150 x|HDEL hash 7|ZUNIONSTORE z 1 zset|\
        SPOP set 3|XDEL log 150-0";
    for line in lines.split('|') {
        source.call(line);
    }
    catch_up(node, &source);
    assert_equal(node, &source);
    assert_no_blocking_reads(node);
}

#[test]
fn a_small_memory_takes_a_larger_copy_and_names_a_write_that_cannot_fit() {
    let _shared = shared();
    let Some(source) = Redis::start(&AT_ONCE) else { return };
    // The keys of database 0 come first. Their long names take 7 MB that cannot leave the memory.
    let fill = "local long = string.rep('x', 1000) \
        for n = 1, 7000 do redis.call('SET', n .. long, n) end redis.call('SELECT', 1) \
        for n = 1, 1000 do redis.call('RPUSH', 'list', n .. long:rep(20)) end";
    assert_eq!(source.resp().call(&["EVAL", fill, "0"]).unwrap(), Reply::Nil);
    let cluster = empty_cluster(1, &["--maxmemory=16mb", "--maxdisk=1gb"]);
    let node = &cluster.nodes[0];
    follow(node, source.port.number);
    catch_up(node, &source);

    source.resp().set("long", &"x".repeat(8 << 20));
    wait_for(node, "source_error", "twice its length: raise maxmemory");
    assert!(ask(&mut node.resp(), "CONFIG SET maxmemory 64mb").is_ok());
    catch_up(node, &source);
    assert_equal(node, &source);
}

#[test]
fn clients_of_any_node_read_whole_copies_and_write_only_afterwards() {
    let _shared = shared();
    // The source holds the copy back until the test lets it go.
    let Some(source) = Redis::start(&["--repl-diskless-sync-delay", "1000"]) else { return };
    source.call("MSET k 1 other 2");
    let mut cluster = empty_cluster(3, &[]);
    let mut client = cluster.nodes[0].resp();
    follow(&cluster.nodes[0], source.port.number);
    let script = "EVAL return(redis.call('GET','k')) 0";
    for read in ["GET k", "WITH eventual GET k", "KEYS *", "DBSIZE", "XREAD BLOCK 0 STREAMS x $"] {
        assert_refused(&mut client, read, "LOADING the full copy");
    }
    assert_refused(&mut client, script, "LOADING the full copy");
    assert_refused(&mut client, "BACKUP", "the full copy");
    let status = format!("status --node {}", cluster.nodes[1].port);
    assert!(run(&status).1.contains("no whole copy"));

    source.call("CONFIG SET repl-diskless-sync-delay 0");
    catch_up(&cluster.nodes[0], &source);
    assert_eq!([ask(&mut client, "GET k").text(), ask(&mut client, script).text()], ["1", "1"]);
    let writes = ["SET k 2", "WITH eventual DEL k", "FLUSHALL", "BLPOP none 0", "FUNCTION FLUSH"];
    let migrate = format!("MIGRATE 127.0.0.1 {} k 1 1000", source.port.number);
    for write in writes.into_iter().chain(["EVAL return(redis.call('DEL','k')) 0", &migrate]) {
        assert_refused(&mut client, write, "READONLY You can't write against a read only replica.");
    }
    let lines = ["MULTI", "GET k", "EXEC", "MULTI", "GET k", "DEL k", "EXEC"];
    let replies = lines.map(|line| ask(&mut client, line));
    assert_eq!(replies[2].items()[0].text(), "1");
    assert!(replies[6].error().unwrap().starts_with("READONLY"));
    assert!(ask(&mut client, "ACL SETUSER ann").is_ok());
    assert_eq!(ask(&mut cluster.nodes[2].resp(), "ROLE").items()[0].text(), "master");
    let (code, page, _) = run(&status);
    assert!(code == Some(0) && page.contains(": link up, offset "), "{page}");
    assert!(run(&format!("{status} -o json")).1.contains("\"link\":\"up\""));

    // The link is in the snapshots, and survives all nodes.
    let backup = cluster.scratch.path().join("backup");
    assert_eq!(
        run(&format!("backup --node {} {}", cluster.nodes[2].port, backup.display())).0,
        Some(0)
    );
    cluster.nodes.iter_mut().for_each(Node::kill);
    source.call("INCR k");
    cluster.start_all();
    cluster.wait_until_led_by(cluster.nodes[2].port);
    cluster.nodes.iter().for_each(Node::wait_until_ready);
    catch_up(&cluster.nodes[1], &source);
    assert_eq!(field(&mut cluster.nodes[1].resp(), "source_full_syncs"), "1");

    let mut other = cluster.nodes[0].resp();
    assert!(ask(&mut cluster.nodes[2].resp(), "REPLICAOF NO ONE").is_ok());
    assert!(ask(&mut other, "WITH eventual SET own 1").is_ok());
    assert_eq!(ask(&mut other, "INCR k"), Reply::Integer(3));
    source.wait_for("INFO replication", "connected_slaves:0");
    assert_refused(&mut other, "SLAVEOF 127.0.0.1 1", "FLUSHALL and FUNCTION FLUSH");
}

#[test]
fn a_promoted_replica_continues_the_stream_and_a_lost_backlog_is_copied_anew() {
    let _shared = shared();
    for program in Program::all() {
        let options = [&AT_ONCE[..], &["--repl-backlog-size", "16384"]].concat();
        let (master, replica) = (program.start(&options), program.start(&options));
        replica.call(&format!("REPLICAOF 127.0.0.1 {}", master.port.number));
        replica.wait_for("INFO replication", "master_link_status:up");
        let mut writer = master.resp();
        let mut count = || ["SELECT 5", "INCR n", "WAIT 1 20000"].map(|it| ask(&mut writer, it));
        assert_eq!(count()[2], Reply::Integer(1));
        // A replica passes on no further SELECT.
        let mut cluster = empty_cluster(1, &[]);
        follow(&cluster.nodes[0], replica.port.number);
        catch_up(&cluster.nodes[0], &replica);
        assert_eq!(count()[2], Reply::Integer(1));
        catch_up(&cluster.nodes[0], &replica);
        follow(&cluster.nodes[0], master.port.number);
        catch_up(&cluster.nodes[0], &master);

        drop(master);
        wait_for(&cluster.nodes[0], "source_link_status", "down");
        replica.call("REPLICAOF NO ONE");
        replica.call("SET stale 1");
        follow(&cluster.nodes[0], replica.port.number);
        catch_up(&cluster.nodes[0], &replica);
        assert_eq!(field(&mut cluster.nodes[0].resp(), "source_full_syncs"), "1");
        assert_equal(&cluster.nodes[0], &replica);

        cluster.nodes[0].kill();
        replica.call("DEL stale");
        replica.wait_for("INFO replication", "connected_slaves:0");
        (0..20).for_each(|_| replica.resp().set("long", &"x".repeat(20_000)));
        cluster.nodes[0].start();
        cluster.nodes[0].wait_until_ready();
        wait_for(&cluster.nodes[0], "source_full_syncs", "2");
        catch_up(&cluster.nodes[0], &replica);
        assert_equal(&cluster.nodes[0], &replica);
        assert!(cluster.nodes[0].log().contains("copying anew"));
    }
}

#[test]
fn what_the_cluster_cannot_hold_stops_the_link_and_full_memory_holds_it_up() {
    let _shared = shared();
    let Some(source) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(1, &["--max-value-size=1kb", "--maxmemory-policy=allkeys-lru"]);
    let (node, long) = (&cluster.nodes[0], "x".repeat(2_000));
    let mut client = node.resp();
    source.resp().set("long", &long);
    follow(node, source.port.number);
    wait_for(node, "source_error", "cannot copy '...' in database 0: 2000 bytes");
    assert_refused(&mut client, "GET other", "LOADING");
    assert_refused(&mut client, "REPLICAOF NO ONE", "has stopped");

    source.call("DEL long");
    source.call("SET first 1");
    follow(node, source.port.number);
    catch_up(node, &source);
    assert!(ask(&mut client, "CONFIG SET maxmemory 1").is_ok());
    eventually("memory is full", SOON, || {
        (client.info("maxmemory_reached") == "yes").then_some(())
    });
    source.call("INCR n");
    wait_for(node, "source_error", "memory");
    assert!(ask(&mut client, "CONFIG SET maxmemory 0").is_ok());
    catch_up(node, &source);
    assert_eq!(ask(&mut client, "GET first").text(), "1", "only the source evicts");

    source.resp().set("long", &long);
    wait_for(node, "source_link_status", "stopped");
    let (code, page, _) = run(&format!("status --node {}", node.port));
    assert!(code == Some(3) && page.contains("stopped: cannot do '...'"), "{page}");
    let is_logged = || node.log().contains("stopped: cannot do 'SET long'").then_some(());
    eventually("the log names the key", SOON, is_logged);
    assert!(ask(&mut client, "REPLICAOF NO ONE FORCE").is_ok());
    assert_eq!(ask(&mut client, "INCR n"), Reply::Integer(2));
}

#[test]
fn a_node_logs_in_by_tls_and_shows_the_password_nowhere() {
    let _shared = shared();
    const PASSWORD: &str = "secret-of-the-source";
    for program in Program::all() {
        let (scratch, tls_port) = (tempfile::tempdir().unwrap(), Port::take());
        let files = Authority::new(scratch.path(), "ca").issue(scratch.path(), "own");
        let mut flags = crate::security::tls::flags(&files);
        let mut options = vec!["--tls-port".to_owned(), tls_port.number.to_string()];
        options.extend(flags.iter().cloned().chain(AT_ONCE.map(String::from)));
        let source = program.start(&options.iter().map(String::as_str).collect::<Vec<_>>());
        source.call(&format!("ACL SETUSER copier on >{PASSWORD} +psync +replconf"));
        source.call("SET k 1");

        let file = scratch.path().join("password");
        fs::write(&file, "wrong").unwrap();
        flags.extend(["--tls-replication", "yes", "--masteruser", "copier"].map(String::from));
        flags.extend(["--masterauth-file".into(), file.display().to_string()]);
        let cluster = empty_cluster(1, &flags.iter().map(String::as_str).collect::<Vec<_>>());
        let (node, mut client) = (&cluster.nodes[0], cluster.nodes[0].resp());
        follow(node, tls_port.number);
        wait_for(node, "source_error", "WRONGPASS");
        assert!(ask(&mut client, &format!("CONFIG SET masterauth {PASSWORD}")).is_ok());
        catch_up(node, &source);
        source.resp().set("long", &"x".repeat(300_000));
        catch_up(node, &source);
        assert_equal(node, &source);

        let shown = ["CONFIG GET *", "INFO everything"].map(|line| ask(&mut client, line));
        let shown = shown[0].items().iter().chain([&shown[1]]).map(Reply::text);
        let stored = crate::common::cluster::contents(&node.dir).into_iter();
        let stored = stored.map(|(_, bytes)| String::from_utf8_lossy(&bytes).into_owned());
        assert!(!shown.chain(stored).chain([node.log()]).any(|text| text.contains(PASSWORD)));
    }
}

#[test]
fn the_last_group_of_a_cluster_follows_a_source() {
    let _shared = shared();
    let Some(source) = Redis::start(&AT_ONCE) else { return };
    let groups = Groups::halved([1, 1], &[]);
    let (removed, last) = (groups.node(1), groups.node(2));
    for step in ["drain", "remove"] {
        let (code, out, said) = run(&format!("slots {step} 1 --node {}", last.port));
        assert_eq!(code, Some(0), "{out}{said}");
    }
    assert!(ask(&mut last.resp(), "FLUSHALL").is_ok());
    source.call("SET a copied");
    follow(last, source.port.number);
    catch_up(last, &source);
    source.call("SET b streamed");
    catch_up(last, &source);
    assert_equal(last, &source);
    for node in [last, removed] {
        let client = &mut node.resp();
        let sha = ask(client, "SCRIPT LOAD return(redis.call('GET','b'))").text();
        assert_eq!(ask(client, &format!("EVALSHA {sha} 0")).text(), "streamed");
        for write in ["SET a 1", "FLUSHALL", "EVAL redis.call('DEL','a') 0"] {
            assert_refused(client, write, "READONLY");
        }
    }
    assert!(ask(&mut last.resp(), "REPLICAOF NO ONE").is_ok());
    assert_eq!(ask(&mut last.resp(), "GETDEL a").text(), "copied");
}

#[test]
fn replicaof_is_refused_with_groups_below_its_level_and_with_wrong_arguments() {
    let (_shared, nobody) = (shared(), Port::take());
    let line = format!("REPLICAOF 127.0.0.1 {}", nobody.number);
    let groups = Groups::start([1, 1], &[]);
    for node in groups.nodes() {
        assert_refused(&mut node.resp(), &line, "several groups: use nodesync import --follow");
    }
    let older = empty_cluster(1, &["--feature-level", "7"]);
    let mut client = older.nodes[0].resp();
    assert_refused(&mut client, &line, "until all nodes are upgraded");
    assert_refused(&mut client, "REPLICAOF 127.0.0.1 65536", "Invalid master port");
    assert_refused(&mut client, "REPLICAOF ann:secret@127.0.0.1 1", "Invalid master host");
    assert_refused(&mut client, "REPLICAOF NO ONE NOW", "syntax error");
}
