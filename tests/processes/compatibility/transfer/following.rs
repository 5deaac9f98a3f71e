//! `import --follow` ends with equal data and exit code 0, or it fails and says why.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::sample::{
    LATER, LIBRARY, assert_ends, assert_equal, empty_cluster, expire_fields, fill, say,
};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::KillOnDrop;
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::tool::{command, wait};
use crate::common::{Port, SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};
use crate::security::tls::{Authority, flags};

const AT_ONCE: [&str; 4] = ["--repl-diskless-sync-delay", "0", "--enable-debug-command", "yes"];

/// A running `import --follow`.
struct Following {
    process: KillOnDrop,
    log: PathBuf,
    _dir: TempDir,
}

impl Following {
    /// Starts it, and waits until the copy is done.
    fn start(from: u16, to: u16, flags: &str) -> Following {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let line = format!("import --node {to} --from-redis 127.0.0.1:{from} --follow {flags}");
        let child = command(&line).stderr(File::create(&log).unwrap()).spawn().unwrap();
        let mut following = Following { process: KillOnDrop(child), log, _dir: dir };
        following.wait_for("lag: ");
        following
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    #[track_caller]
    fn wait_for(&mut self, text: &str) {
        eventually(text, SOON, || {
            assert_eq!(self.process.0.try_wait().unwrap(), None, "{}", self.log());
            self.log().contains(text).then_some(())
        });
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process.0), signal).unwrap();
    }

    #[track_caller]
    fn assert_ends(mut self, code: i32, text: &str) {
        let ended = wait(&mut self.process.0).code();
        assert!(ended == Some(code) && self.log().contains(text), "{ended:?}: {}", self.log());
    }

    /// Ends it as an operator does.
    #[track_caller]
    fn end(self) {
        self.signal(Signal::TERM);
        self.assert_ends(0, "all writes before the signal");
    }
}

#[test]
fn each_import_counts_the_keys_that_all_groups_evict_meanwhile() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (redis, groups) = (program.start(&AT_ONCE), Groups::halved([1, 1], &[]));
    // Only the group that the tool does not name gets keys.
    redis.call(&format!("DEBUG POPULATE 6000 {{{}}} 1000", key_in(UPPER, "tag")));
    redis.call("SAVE");
    let (from, to) = (redis.port.number, groups.node(1).port);
    let client = &mut groups.node(1).resp();
    say(client, "CONFIG SET maxmemory-quota 0:1mb maxmemory-policy 0:allkeys-lru");
    eventually("the second group has the quota", SOON, || {
        let quota = ask(&mut groups.node(2).resp(), "CONFIG GET maxmemory-quota");
        (quota.items()[1].text() != "0").then_some(())
    });
    let file = redis.dir.path().join("dump.rdb");
    for source in [file.display().to_string(), format!("--from-redis 127.0.0.1:{from}")] {
        let said = "imported 6000 of 6000 keys, but the cluster has evicted";
        assert_ends(&format!("import --node {to} {source}"), 0, &[said]);
    }
    let following = Following::start(from, to, "");
    following.signal(Signal::TERM);
    following.assert_ends(0, "before the signal, but the cluster has evicted");
}

/// Runs `meanwhile` while a client keeps sending writes that must not be lost or repeated. It gets
/// a function that waits for some more of them.
fn under_load(mut client: Resp, key: &str, meanwhile: impl FnOnce(&dyn Fn())) {
    /// Ends the load, also when the test fails.
    struct Ending<'a>(&'a AtomicBool);
    impl Drop for Ending<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (is_over, rounds) = (AtomicBool::new(false), AtomicU64::new(0));
    let writes =
        format!("MULTI, INCR {{{key}}}count, RPUSH {{{key}}}list x, EXEC, DEBUG SLEEP 0.002");
    thread::scope(|scope| {
        let _ending = Ending(&is_over);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                say(&mut client, &writes);
                rounds.fetch_add(1, Ordering::Relaxed);
            }
        });
        meanwhile(&|| {
            let goal = rounds.load(Ordering::Relaxed) + 30;
            eventually("writes go on", SOON, || {
                (rounds.load(Ordering::Relaxed) > goal).then_some(())
            });
        });
    });
}

#[test]
fn each_server_is_followed_through_a_lost_link_and_the_death_of_our_leader() {
    let _shared = shared();
    let mut cluster = empty_cluster(3, &[]);
    let port = cluster.nodes[0].port;
    for program in Program::all() {
        let redis = program.start(&AT_ONCE);
        let (source, mut following) = (&mut redis.resp(), None);
        say(&mut cluster.nodes[0].resp(), "FLUSHALL, FUNCTION FLUSH");
        say(source, "SET flushed 1");
        let mut loaded = redis.resp();
        say(&mut loaded, "SELECT 5");
        under_load(loaded, "load", |await_writes| {
            let following = following.insert(Following::start(redis.port.number, port, ""));
            say(source, "FLUSHDB, CLIENT KILL TYPE replica");
            following.wait_for("continuing at offset");
            await_writes();
            cluster.nodes[2].kill();
            fill(source);
            await_writes();
        });
        let following = following.unwrap();
        // The tool lags, and these keys have expired by its clock when their writes reach it.
        following.signal(Signal::STOP);
        say(source, "MULTI, SET saved a PX 50, APPEND saved b, PERSIST saved, EXEC");
        if program.has_field_expiries() {
            expire_fields(source);
            say(source, "MULTI, HSETEX hash PX 50 FIELDS 1 c 3, HPERSIST hash FIELDS 1 c, EXEC");
        }
        let dump = ask(source, "DUMP hash");
        let Reply::Bulk(dump) = dump else { panic!("{dump:?}") };
        assert!(source.call(&[&b"RESTORE"[..], b"restored", b"9000000", &dump]).unwrap().is_ok());
        say(source, "SET gone 1 PX 50");
        eventually("the time has passed", SOON, || source.get("gone").is_none().then_some(()));
        following.signal(Signal::CONT);
        following.end();
        assert_eq!(cluster.nodes[0].resp().get("saved").as_deref(), Some("ab"));
        assert_equal(port, redis.port.number);
        cluster.start_all();
        cluster.wait_until_ready();
    }
}

/// Two masters with half of the slots each, and a replica of the second.
fn redis_cluster(program: &Program) -> [Redis; 3] {
    let start = |()| program.start(&[&AT_ONCE[..], &["--cluster-enabled", "yes"]].concat());
    let [lower, upper, replica] = [(); 3].map(start);
    for (redis, epoch, slots) in [(&lower, 1, "0 8191"), (&upper, 2, "8192 16383")] {
        redis.call(&format!("CLUSTER SET-CONFIG-EPOCH {epoch}"));
        redis.call(&format!("CLUSTER ADDSLOTSRANGE {slots}"));
    }
    for (one, other) in [(&lower, &upper), (&replica, &upper), (&replica, &lower)] {
        one.call(&format!("CLUSTER MEET 127.0.0.1 {} {}", other.port.number, other.bus.number));
    }
    for redis in [&lower, &upper, &replica] {
        redis.wait_for("CLUSTER INFO", "cluster_state:ok");
    }
    replica.call(&format!("CLUSTER REPLICATE {}", upper.call("CLUSTER MYID").text()));
    replica.wait_for("INFO replication", "master_link_status:up");
    // A master gives its vote in a failover only to a node that it knows as a replica.
    for redis in [&lower, &upper] {
        redis.wait_for("CLUSTER NODES", " slave ");
    }
    [lower, upper, replica]
}

#[test]
fn a_redis_cluster_is_followed_into_two_groups_through_its_failover_but_not_a_resharding() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let port = groups.node(1).port;
    let (low, high) = (key_in(LOWER, "low"), key_in(UPPER, "high"));
    for program in Program::all() {
        let [lower, upper, replica] = redis_cluster(&program);
        say(&mut groups.node(1).resp(), "FLUSHALL, FUNCTION FLUSH");
        lower.call(&format!("SET {low} 1 PXAT {LATER}"));
        upper.call(&format!("RPUSH {high} copied"));
        let mut following = None;
        under_load(lower.resp(), &low, |await_writes| {
            let following = following.insert(Following::start(upper.port.number, port, ""));
            for redis in [&lower, &upper] {
                assert_eq!(redis.resp().call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"lib");
            }
            upper.call(&format!("RPUSH {high} before"));
            replica.wait_for("INFO memory", "number_of_libraries:1");
            replica.call("CLUSTER FAILOVER");
            upper.wait_for("INFO replication", "role:slave");
            following.wait_for("continuing at offset");
            // The former master passes the stream on while it lives.
            drop(upper);
            replica.call(&format!("RPUSH {high} after"));
            following.wait_for(&format!("{}: continuing at offset", replica.port.number));
            await_writes();
        });
        following.unwrap().end();
        assert_eq!(ask(&mut groups.node(2).resp(), &format!("LLEN {high}")), Reply::Integer(3));
        assert_equal(port, lower.port.number);
        lower.call(&format!("SET {{{low}}}more 1"));
        replica.call(&format!("LPOP {high}"));
        let compare = format!("compare --node {} --with {port}", replica.port.number);
        assert_ends(&compare, 1, &["}more: only at ", &format!("{high}: "), "different: 2 "]);

        let following = Following::start(lower.port.number, port, "");
        let slot = lower.call(&format!("CLUSTER KEYSLOT {low}")).number().unwrap();
        let [from, to] = [&lower, &replica].map(|redis| redis.call("CLUSTER MYID").text());
        // Valkey answers with an error, because its replica ends instead of confirming.
        let importing =
            ask(&mut replica.resp(), &format!("CLUSTER SETSLOT {slot} IMPORTING {from}"));
        if importing.is_ok() {
            lower.call(&format!("CLUSTER SETSLOT {slot} MIGRATING {to}"));
            lower.call(&format!("MIGRATE 127.0.0.1 {} {low} 0 60000", replica.port.number));
        }
        following.assert_ends(1, "slots are moving");
    }
}

#[test]
fn following_stops_at_a_gap_and_at_a_write_that_it_must_not_or_cannot_repeat() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(1, &["--max-value-size", "16kb"]);
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    say(node, "SET own 1");
    for (writes, why) in [
        ("DEBUG CHANGE-REPL-ID, CLIENT KILL TYPE replica", "cannot continue at offset"),
        ("SETRANGE long 20000 x, DEL long", "SETRANGE long: ERR"),
        ("FLUSHALL", "has sent FLUSHALL: it would also reach keys"),
    ] {
        redis.call(&format!("SET expiring 1 PXAT {LATER}"));
        let mut following = Following::start(redis.port.number, port, "");
        following.wait_for("lag: 0 bytes");
        say(&mut redis.resp(), writes);
        following.assert_ends(1, why);
        assert_eq!(ask(node, "PEXPIRETIME expiring").number(), Some(LATER), "{writes}");
    }
    assert_eq!(node.get("own").as_deref(), Some("1"));
}

#[test]
fn no_command_reaches_a_key_that_another_client_has_written_since_the_start() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(1, &[]);
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    for write in ["FLUSHDB", "FLUSHALL", "SWAPDB 1 0", "SUNIONSTORE union copied own"] {
        say(&mut redis.resp(), "FLUSHALL, SADD copied 1, SET own 1");
        say(node, "FLUSHALL");
        let following = Following::start(redis.port.number, port, "");
        // A name that the source has given up is free for other clients.
        redis.call("DEL own");
        eventually("the deletion", SOON, || node.get("own").is_none().then_some(()));
        say(node, "SADD own 2");
        redis.call(write);
        following.assert_ends(1, "do not come from this master, such as own in database 0");
        assert_eq!(ask(node, "SCARD own"), Reply::Integer(1), "{write}");
    }
}

#[test]
fn flushes_and_swaps_are_repeated_if_their_databases_have_only_keys_of_the_source() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(1, &[]);
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    redis.call("DEBUG POPULATE 5000");
    say(node, "FT.CREATE index SCHEMA name TEXT");
    let following = Following::start(redis.port.number, port, "");
    let writes = "MOVE key:1 1, COPY key:2 copy DB 2, RENAME key:3 renamed, SWAPDB 0 3, FLUSHALL, \
                  RPUSH list a, SWAPDB 0 1, RPUSH list b, SELECT 1, RPUSH list c, SWAPDB 1 1, \
                  SELECT 2, MULTI, SET gone 1, FLUSHDB, INCR count, EXEC";
    say(&mut redis.resp(), writes);
    following.end();
    assert_equal(port, redis.port.number);
    assert_eq!(ask(node, "FT._LIST").items().len(), 0);
}

#[test]
fn a_key_that_the_source_creates_replaces_the_key_of_the_cluster() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(1, &[]);
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    let own = "RPUSH jobs a b, SET n 100 EX 9000, SELECT 1, SET moved old, SET copy old, SELECT 0";
    say(node, own);
    let following = Following::start(redis.port.number, port, "");
    say(node, "SADD later old");
    let writes = "RPUSH jobs c, MULTI, INCR n, INCR n, EXEC, SADD later new, SET moved new, \
                  COPY moved copy DB 1, MOVE moved 1";
    say(&mut redis.resp(), writes);
    following.end();
    assert_equal(port, redis.port.number);
}

#[test]
fn following_changes_no_distant_expiry_of_the_source_or_of_the_cluster() {
    let _shared = shared();
    let Some(redis) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(1, &[]);
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    let expiries = [LATER, 36_000_000_000_000, 36_700_000_000_000, 40_000_000_000_000];
    for at in expiries {
        say(node, &format!("SET own:{at} 1 PXAT {at}"));
        redis.call(&format!("SET copied:{at} 1 PXAT {at}"));
    }
    let following = Following::start(redis.port.number, port, "");
    expiries.iter().for_each(|at| _ = redis.call(&format!("SET repeated:{at} 1 PXAT {at}")));
    following.end();
    for at in expiries {
        for key in ["own", "copied", "repeated"] {
            assert_eq!(ask(node, &format!("PEXPIRETIME {key}:{at}")).number(), Some(at), "{key}");
        }
    }
    // A killed import of 0.4.0 has held this one.
    say(node, &format!("FLUSHALL, SET held 1 PXAT {}", LATER + 35_000_000_000_000));
    assert_ends(&format!("import --node {port} --release-ttls"), 0, &["released 1 "]);
    assert_eq!(ask(node, "PEXPIRETIME held").number(), Some(LATER));
}

#[test]
fn a_source_may_have_a_user_and_tls_and_a_killed_import_can_be_cleaned_up() {
    let _shared = shared();
    let cluster = empty_cluster(1, &[]);
    let (dir, tls_port) = (cluster.scratch.path(), Port::take());
    let files = Authority::new(dir, "ca").issue(dir, "redis");
    let (mut options, number) = (flags(&files), tls_port.number.to_string());
    options.extend(["--tls-port", &number, "--tls-auth-clients", "no"].map(String::from));
    let options: Vec<&str> = options.iter().map(String::as_str).chain(AT_ONCE).collect();
    let Some(redis) = Redis::start(&options) else { return };
    let users = "ACL SETUSER ann on >secret +@all ~*, ACL SETUSER default >other";
    say(&mut redis.resp(), &format!("SET expiring 1 PXAT {LATER}, {users}"));
    let (password, authorities) = (dir.join("password"), files.authorities.unwrap());
    fs::write(&password, "secret").unwrap();
    let (password, authorities) = (password.display(), authorities.display());
    let login = |of: &str| {
        format!(
            "--{of}-user ann --{of}-password-file {password} --{of}-tls-ca-cert-file {authorities}"
        )
    };
    let port = cluster.nodes[0].port;
    drop(Following::start(tls_port.number, port, &login("from")));
    let compare = format!("compare --node {port} --with {number} {}", login("with"));
    assert_ends(&compare, 1, &["expiring: expires "]);
    assert_ends(&format!("export --node {port} -"), 0, &["`import --follow` holds the TTLs"]);
    for count in [1, 0] {
        let released = format!("released {count} TTLs");
        assert_ends(
            &format!("import --node {port} --release-ttls"),
            0,
            &[&released, "delete the imported keys"],
        );
    }
    assert_ends(&compare, 0, &["equal: 1 key "]);
}
