//! `nodesync migrate`: the sources that it refuses, and its fences when something fails.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Child;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::{AT_ONCE, assert_refused, empty_cluster, field, follow, wait_for};
use crate::common::client::{Reply, ask};
use crate::common::cluster::Node;
use crate::common::tool::{command, output_of, result_of, run};
use crate::common::{Port, SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};
use crate::security::tls::{self, Authority};

pub fn address(server: &Redis) -> String {
    format!("127.0.0.1:{}", server.port.number)
}

/// Starts the tool.
pub fn migrate(node: &Node, source: &Redis, flags: &str) -> Child {
    let line = format!("migrate --node {} --from-redis {} {flags}", node.port, address(source));
    command(&line).spawn().unwrap()
}

/// Waits for the tool, and checks its exit code and a part of its messages.
#[track_caller]
pub fn assert_ends(tool: Child, expected: i32, part: &str) {
    let (code, _, said) = result_of(output_of(tool));
    assert!(code == Some(expected) && said.contains(part), "{code:?}: {said}");
}

/// Starts a replica, and waits until it has its copy.
pub fn replica_of(master: &Redis, program: &Program, options: &[&str]) -> Redis {
    let replica = program.start(&[&AT_ONCE[..], options].concat());
    replica.call(&format!("REPLICAOF 127.0.0.1 {}", master.port.number));
    replica.wait_for("INFO replication", "master_link_status:up");
    replica
}

/// Switches while a writer counts at the source, and checks that the cluster has the last count.
pub fn switch_under_load(node: &Node, source: &Redis, flags: &str) {
    let mut writer = source.resp();
    let counting = thread::spawn(move || {
        while let Reply::Integer(_) = ask(&mut writer, "INCR count") {
            thread::sleep(Duration::from_millis(5));
        }
    });
    assert_ends(migrate(node, source, &format!("--switch {flags}")), 0, "switched in");
    assert_refused(&mut source.resp(), "INCR count", "NOREPLICAS");
    counting.join().unwrap();
    let count = source.call("GET count").number().unwrap_or(0);
    assert_eq!(ask(&mut node.resp(), "INCR count").number(), Some(count + 1));
}

fn min_replicas(server: &Redis) -> String {
    server.call("CONFIG GET min-replicas-to-write").items()[1].text()
}

#[test]
fn one_command_moves_data_and_users_and_a_second_run_brings_nothing_back() {
    let _shared = shared();
    for program in Program::all() {
        let (source, cluster) = (program.start(&AT_ONCE), empty_cluster(3, &[]));
        let node = &cluster.nodes[0];
        // With this value, Redis ignores min-replicas-to-write.
        source.call("CONFIG SET min-replicas-max-lag 0");
        source.call("ACL SETUSER ann on >secret ~* +get");
        source.call("RPUSH jobs one");
        switch_under_load(node, &source, "--users --indexes");
        eventually("the user is known", SOON, || {
            ask(&mut node.resp(), "AUTH ann secret").is_ok().then_some(())
        });

        assert_eq!(ask(&mut node.resp(), "DEL jobs count"), Reply::Integer(2));
        assert_ends(migrate(node, &source, "--switch"), 3, "nothing done");
        assert_eq!(ask(&mut node.resp(), "DEL jobs"), Reply::Integer(0));
    }
}

#[test]
fn one_shard_of_a_redis_cluster_is_refused_unless_it_is_the_only_one() {
    let _shared = shared();
    for program in Program::all() {
        let start = |()| program.start(&[&AT_ONCE[..], &["--cluster-enabled", "yes"]].concat());
        let ([one, other, whole], cluster) = ([(); 3].map(start), empty_cluster(1, &[]));
        let node = &cluster.nodes[0];
        for (server, slots) in [(&one, "0 99"), (&other, "100 16383"), (&whole, "0 16383")] {
            server.call(&format!("CLUSTER ADDSLOTSRANGE {slots}"));
        }
        one.call(&format!("CLUSTER MEET 127.0.0.1 {} {}", other.port.number, other.bus.number));
        for server in [&one, &other, &whole] {
            server.wait_for("CLUSTER INFO", "cluster_state:ok");
        }

        follow(node, one.port.number);
        wait_for(node, "source_error", "one shard of a Redis Cluster");
        assert_eq!(run(&format!("status --node {}", node.port)).0, Some(3));
        assert_refused(&mut node.resp(), "DBSIZE", "LOADING");
        assert_ends(migrate(node, &other, "--switch"), 1, "--from-redis HOST:PORT --follow");
        switch_under_load(node, &whole, "");
    }
}

#[test]
fn a_switch_to_an_empty_cluster_gets_a_warning() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (source, cluster) = (program.start(&AT_ONCE), empty_cluster(1, &[]));
    assert_ends(migrate(&cluster.nodes[0], &source, "--switch"), 0, "taken over without any key");
}

#[test]
fn a_connection_that_a_starting_node_closes_is_replaced() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (source, cluster) = (program.start(&AT_ONCE), empty_cluster(1, &[]));
    let (listener, node) = (TcpListener::bind("127.0.0.1:0").unwrap(), cluster.nodes[0].port);
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        // The first connection is dropped.
        for client in listener.incoming().map_while(Result::ok).skip(1) {
            let server = TcpStream::connect(("127.0.0.1", node)).unwrap();
            let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, server), back] {
                thread::spawn(move || io::copy(&mut from, &mut to));
            }
        }
    });
    let line = format!("migrate --node {port} --from-redis {} --check", address(&source));
    assert_ends(command(&line).spawn().unwrap(), 0, "all checked preconditions hold");
}

#[test]
fn a_source_without_psync_is_pointed_to_import() {
    let _shared = shared();
    let Some(source) = Redis::start(&["--rename-command", "PSYNC", "other"]) else { return };
    let cluster = empty_cluster(1, &[]);
    let (node, remedy) = (&cluster.nodes[0], "nodesync import --from-redis, without --follow");
    source.call("SET k 1");
    follow(node, source.port.number);
    wait_for(node, "source_error", remedy);
    assert!(ask(&mut node.resp(), "REPLICAOF NO ONE").is_ok());
    assert_ends(migrate(node, &source, ""), 1, remedy);

    let import = format!("import --node {} --from-redis {}", node.port, address(&source));
    assert_ends(command(&format!("{import} --follow")).spawn().unwrap(), 1, remedy);
    assert_eq!(run(&import).0, Some(0));
    assert_eq!(ask(&mut node.resp(), "GET k").text(), "1");
}

#[test]
fn a_source_without_config_is_switched_only_without_a_fence() {
    let _shared = shared();
    let options = [&AT_ONCE[..], &["--rename-command", "CONFIG", "other"]].concat();
    let Some(source) = Redis::start(&options) else { return };
    let cluster = empty_cluster(1, &[]);
    let node = &cluster.nodes[0];
    assert_ends(migrate(node, &source, ""), 0, "--fence none");
    assert_ends(migrate(node, &source, "--switch"), 1, "--fence none");
    source.call("SET last 1");
    assert_ends(migrate(node, &source, "--switch --fence none"), 0, "switched in");
    assert_eq!(ask(&mut node.resp(), "DEL last"), Reply::Integer(1));
    assert_ends(migrate(node, &source, "--switch --fence none"), 3, "nothing done");
}

#[test]
fn the_tools_log_in_at_a_source_that_demands_a_certificate_and_a_password() {
    let _shared = shared();
    let (scratch, tls_port) = (tempfile::tempdir().unwrap(), Port::take());
    let flags = tls::flags(&Authority::new(scratch.path(), "ca").issue(scratch.path(), "own"));
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let port = tls_port.number.to_string();
    let options = [&flags[..], &AT_ONCE[..], &["--tls-port", port.as_str()]].concat();
    let Some(source) = Redis::start(&options) else { return };
    source.call("SET k 1");
    source.call("CONFIG SET requirepass secret");
    let file = scratch.path().join("password");
    std::fs::write(&file, "secret").unwrap();
    let cluster = empty_cluster(1, &[&flags[..], &["--masterauth", "secret"]].concat());
    let node = &cluster.nodes[0];
    let start = |tool: &str, side: &str| {
        let files = flags.join(" ").replace("--tls", &format!("--{side}-tls"));
        let login = format!("{files} --{side}-password-file {}", file.display());
        command(&format!("{tool} 127.0.0.1:{port} --node {} {login}", node.port)).spawn().unwrap()
    };

    assert_ends(start("migrate --timeout 1 --from-redis", "from"), 1, "--tls-replication yes");
    assert!(ask(&mut node.resp(), "CONFIG SET tls-replication yes").is_ok());
    assert_ends(start("migrate --switch --from-redis", "from"), 0, "switched in");
    assert_eq!(ask(&mut node.resp(), "DEL k"), Reply::Integer(1));
    assert_ends(start("import --from-redis", "from"), 0, "imported 1 of 1");
    assert_ends(start("compare --with", "with"), 0, "");
}

#[test]
fn a_cluster_that_keeps_the_old_results_of_writes_gets_a_warning() {
    let _shared = shared();
    let Some(source) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(1, &["--feature-level", "8"]);
    assert_ends(migrate(&cluster.nodes[0], &source, ""), 0, "warning: at feature level 8");
}

#[test]
fn a_wrong_address_changes_no_server() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (source, unrelated) = (program.start(&AT_ONCE), program.start(&AT_ONCE));
    let announced = unrelated.port.number.to_string();
    let replica = replica_of(&source, &program, &["--replica-announce-port", &announced]);
    let cluster = empty_cluster(1, &[]);
    let node = &cluster.nodes[0];
    assert_ends(migrate(node, &replica, "--switch"), 1, &address(&source));
    let line = format!("migrate --node {announced} --from-redis {}", address(&source));
    assert_ends(command(&line).spawn().unwrap(), 1, "does not name a NodeSync node");

    assert_ends(migrate(node, &source, "--switch"), 1, "not in sync");
    assert_ends(migrate(node, &unrelated, "--switch"), 1, "another history");
    assert!(!unrelated.call("INFO commandstats").text().contains("config|set"));
    assert_eq!(field(&mut unrelated.resp(), "role"), "master");
    switch_under_load(node, &source, "--fence source");
}

#[test]
fn a_failed_switch_lifts_its_fences_and_a_killed_one_can_be_repeated() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (source, cluster) = (program.start(&AT_ONCE), empty_cluster(1, &[]));
    let replica = replica_of(&source, &program, &["--min-replicas-to-write", "1"]);
    let node = &cluster.nodes[0];
    // The test plays a Sentinel, for whose hello the tool waits after it has fenced the replica.
    let mut sentinel = source.resp();
    ask(&mut sentinel, "SUBSCRIBE __sentinel__:hello");
    let wait_for_listeners = |count| {
        eventually("the number of listeners", SOON, || {
            let reply = source.call("PUBSUB NUMSUB __sentinel__:hello");
            (reply.items()[1] == Reply::Integer(count)).then_some(())
        });
    };
    let switch = |signal: Option<Signal>, master: &Redis| {
        wait_for_listeners(1);
        let tool = migrate(node, &source, "--switch");
        wait_for_listeners(2);
        assert_eq!(min_replicas(&replica), "100");
        if let Some(signal) = signal {
            kill_process(Pid::from_child(&tool), signal).unwrap();
        }
        let hello = format!("127.0.0.1,0,id,1,main,127.0.0.1,{},1", master.port.number);
        source.call(&format!("PUBLISH __sentinel__:hello {hello}"));
        tool
    };

    assert_ends(switch(None, &replica), 1, &format!("use --from-redis {}", address(&replica)));
    assert_eq!([min_replicas(&source), min_replicas(&replica)], ["0", "1"]);
    assert_ends(switch(Some(Signal::TERM), &source), 1, "not switched: interrupted");
    assert_eq!([min_replicas(&source), min_replicas(&replica)], ["0", "1"]);
    output_of(switch(Some(Signal::KILL), &source));
    assert_refused(&mut node.resp(), "SET k 1", "READONLY");

    drop(sentinel);
    wait_for_listeners(0);
    // A run that is killed a little later leaves this fence too.
    source.call("CONFIG SET min-replicas-to-write 99");
    switch_under_load(node, &source, "");
    assert_eq!([min_replicas(&source), min_replicas(&replica)], ["99", "100"]);
}

/// The end of the request that fences a source.
pub const FENCE: &[u8] = b"to-write\r\n$2\r\n99\r\n";

/// Starts a proxy of a server, and returns its port. It reports each request that has this part
/// with a sender, and holds the request back until that sender is dropped.
pub fn proxy_that_holds(
    part: &'static [u8],
    server: u16,
    held: mpsc::Sender<mpsc::Sender<()>>,
) -> u16 {
    let relay = move |mut client: TcpStream| -> io::Result<()> {
        let mut server = TcpStream::connect(("127.0.0.1", server))?;
        let (mut replies, mut reader) = (server.try_clone()?, client.try_clone()?);
        thread::spawn(move || {
            _ = io::copy(&mut replies, &mut reader);
            reader.shutdown(Shutdown::Both)
        });
        let mut bytes = [0; 4096];
        while let Ok(len @ 1..) = client.read(&mut bytes) {
            if bytes[..len].windows(part.len()).any(|window| window == part) {
                let (hold, released) = mpsc::channel();
                // A test that no longer listens holds nothing.
                drop(held.send(hold));
                released.recv().unwrap_err();
            }
            server.write_all(&bytes[..len])?;
        }
        server.shutdown(Shutdown::Both)
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let relay = relay.clone();
            thread::spawn(move || relay(client));
        }
    });
    port
}

#[test]
fn a_switch_waits_for_the_last_write_through_an_election_or_gives_up() {
    let _shared = shared();
    let Some(source) = Redis::start(&AT_ONCE) else { return };
    let mut cluster = empty_cluster(3, &["--max-value-size=1kb"]);
    let (held, fences) = mpsc::channel();
    let proxy = proxy_that_holds(FENCE, source.port.number, held);
    let nodes = format!("{},{}", cluster.nodes[2].port, cluster.nodes[0].port);
    let line =
        format!("migrate --node {nodes} --from-redis 127.0.0.1:{proxy} --switch --timeout 60");
    let run_to_fence = || (command(&line).spawn().unwrap(), fences.recv_timeout(SOON).unwrap());

    let (tool, hold) = run_to_fence();
    source.resp().set("long", &"x".repeat(2_000));
    drop(hold);
    assert_ends(tool, 1, "not switched: the link has stopped");
    assert_refused(&mut cluster.nodes[0].resp(), "SET k 1", "READONLY");
    assert_eq!(source.call("DEL long"), Reply::Integer(1), "the fence is lifted");

    let (tool, hold) = run_to_fence();
    cluster.nodes[2].kill();
    source.call("SET last 1");
    drop(hold);
    assert_ends(tool, 0, "switched in");
    assert_eq!(ask(&mut cluster.nodes[0].resp(), "INCR last"), Reply::Integer(2));
}

#[test]
fn writers_get_their_source_back_after_the_timeout() {
    let _shared = shared();
    let Some(source) = Redis::start(&AT_ONCE) else { return };
    let cluster = empty_cluster(1, &[]);
    let (node, (held, fences)) = (&cluster.nodes[0], mpsc::channel());
    let proxy = proxy_that_holds(FENCE, source.port.number, held);
    let line = format!("migrate --node {} --from-redis 127.0.0.1:{proxy}", node.port);
    assert_eq!(run(&line).0, Some(0));
    let tool = command(&format!("{line} --switch --timeout 5")).spawn().unwrap();
    let hold = fences.recv_timeout(SOON).unwrap();
    source.call("ACL SETUSER default -psync");
    source.call("CLIENT KILL TYPE replica");
    source.call("SET last 1");
    drop(hold);
    assert_ends(tool, 1, "not switched: --timeout has passed");
    assert_eq!(source.call("INCR last"), Reply::Integer(2));
    assert_refused(&mut node.resp(), "SET k 1", "READONLY");
}
