//! State that outlives a request counts with its real size, or has a small fixed bound.
//!
//! A debug node checks that itself when it changes a table or drops a connection, and then ends. So
//! most tests here only build the state, drop it, and see that the node still answers.

use crate::common::client::{Reply, Resp, ask, request};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, shared};

/// Twice the resident bytes that Valkey 9.1 takes for a pattern, and for a blocked client.
const PATTERN_BYTES_MAX: u64 = 2 * 250;
const BLOCKED_BYTES_MAX: u64 = 2 * 1_300;

fn small_node() -> Cluster {
    Cluster::start(1, &["--process-memory", "256mb"])
}

/// Sends these lines, and reads one reply for each.
fn send_all(client: &mut Resp, lines: impl Iterator<Item = String>) {
    let words = |line: String| Vec::from_iter(line.split(' ').map(String::from));
    for part in Vec::from_iter(lines.map(words)).chunks(500) {
        client.pipeline(part).unwrap();
    }
}

fn await_figure(client: &mut Resp, field: &str, figure: usize) {
    eventually(field, SOON, || (client.info(field) == figure.to_string()).then_some(()));
}

/// The resident and the counted bytes of each of the `count` things that a call of `add` makes.
/// The first call fills the pages that the node has freed so far, and is not measured.
#[cfg(target_os = "linux")]
fn bytes_of_each(node: &Node, count: usize, mut add: impl FnMut(usize)) -> [u64; 2] {
    let resident = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
    };
    let sizes = || [resident(), node.info_number("mem_clients_normal")];
    add(0);
    let before = sizes();
    add(1);
    let after = sizes();
    [0, 1].map(|at| after[at].saturating_sub(before[at]) / count as u64)
}

#[test]
fn the_errors_of_scripts_take_no_lasting_memory() {
    let _shared = shared();
    let cluster = small_node();
    let client = &mut cluster.nodes[0].resp();
    for number in 0..16 {
        let script = "return {err = 'E' .. ARGV[1] .. string.rep('W', 5e4)}";
        let reply = client.call(&["EVAL", script, "0", &number.to_string()]).unwrap();
        assert!(reply.error().is_some_and(|text| text.len() > 50_000), "the client gets it all");
    }
    let statistics = ask(client, "INFO errorstats").text();
    assert!(statistics.len() < 4_000 && statistics.contains("errorstat_ERR:count=16"));
}

#[test]
#[cfg(target_os = "linux")]
fn a_pattern_takes_at_most_twice_as_much_as_in_valkey_and_counts_as_that() {
    const COUNT: usize = 20_000;
    let _shared = shared();
    let cluster = small_node();
    let node = &cluster.nodes[0];
    let client = &mut node.resp();
    let [resident, counted] = bytes_of_each(node, COUNT, |round| {
        send_all(
            client,
            (0..COUNT).map(|number| format!("PSUBSCRIBE room:{round}:{number:016}:*")),
        );
    });
    assert!(resident <= PATTERN_BYTES_MAX, "{resident}");
    assert!(resident.abs_diff(counted) <= resident / 4, "{resident} count as {counted}");
}

#[test]
#[cfg(target_os = "linux")]
fn a_blocked_client_takes_at_most_twice_as_much_as_in_valkey_and_counts_as_that() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    const COUNT: usize = 1_500;
    let _shared = shared();
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let cluster = small_node();
    let node = &cluster.nodes[0];
    let (mut workers, admin) = (Vec::new(), &mut node.resp());
    let [resident, counted] = bytes_of_each(node, COUNT, |_| {
        for _ in 0..COUNT / 20 {
            for mut worker in (0..20).map(|_| node.resp()) {
                worker.send(&["BLPOP", "jobs", "0"]).unwrap();
                workers.push(worker);
            }
            await_figure(admin, "blocked_clients", workers.len());
        }
    });
    // A page more or less is much among so few clients.
    assert!(resident <= BLOCKED_BYTES_MAX + BLOCKED_BYTES_MAX / 10, "{resident}");
    assert!(resident.abs_diff(counted) <= resident / 4, "{resident} count as {counted}");
}

#[test]
fn a_blocked_client_keeps_its_state_and_its_later_requests() {
    let _shared = shared();
    let cluster = small_node();
    let (worker, other) = (&mut cluster.nodes[0].resp(), &mut cluster.nodes[0].resp());
    send_all(worker, ["CLIENT SETNAME w", "SELECT 3", "WATCH key"].map(String::from).into_iter());
    let later = [request(&["CLIENT", "GETNAME"]), request(&["ECHO", "end"])].concat();
    let (early, late) = later.split_at(later.len() - 4);
    worker.send_bytes(&[&request(&["BLPOP", "jobs", "0"]), early].concat()).unwrap();
    await_figure(other, "blocked_clients", 1);
    worker.send_bytes(late).unwrap();
    send_all(other, ["SELECT 3", "SET key 1", "RPUSH jobs job"].map(String::from).into_iter());
    assert_eq!(worker.receive().unwrap().items()[1], *"job");
    assert_eq!([(); 2].map(|()| worker.receive().unwrap().text()), ["w", "end"]);
    assert!(ask(worker, "MULTI").is_ok() && ask(worker, "GET key") == *"QUEUED");
    assert_eq!(ask(worker, "EXEC"), Reply::Nil, "the watched key has changed");
    assert!(ask(other, "INFO commandstats").text().contains("cmdstat_blpop:calls=1,"));
}

#[test]
fn each_kind_of_state_of_a_connection_is_counted_and_freed() {
    const COUNT: usize = 3_000;
    let _shared = shared();
    let cluster = small_node();
    let (node, admin) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    let sets = "[]".repeat(20);
    let many_words = " a".repeat(100);
    for (first, each) in [
        ("PING", "SUBSCRIBE #"),
        ("PING", "SSUBSCRIBE #"),
        ("PING", "PSUBSCRIBE *#"),
        ("PING", &format!("PSUBSCRIBE #{sets}")),
        ("PING", "WATCH #"),
        ("CLIENT TRACKING ON", "GET #"),
        ("CONSISTENCY EVENTUAL", "SET # 1"),
        ("MULTI", "SET # 1"),
        ("MULTI", "SET # 1 EX never"),
        ("MULTI", "FT.SEARCH # *"),
        ("MULTI", &format!("PUBSUB NUMSUB #{many_words}")),
        ("MULTI", &format!("EVAL return 0{many_words}")),
        ("MULTI", &format!("SCRIPT EXISTS{many_words}")),
    ] {
        let mut client = node.resp();
        ask(&mut client, first);
        send_all(&mut client, (0..COUNT).map(|number| each.replace('#', &number.to_string())));
        drop(client);
        await_figure(admin, "connected_clients", 1);
    }
    let names = |each: &str| String::from_iter((0..COUNT).map(|number| format!("{each}{number}:")));
    let mut client = node.resp();
    assert!(ask(&mut client, &format!("CLIENT TRACKING ON BCAST{}", names(" PREFIX "))).is_ok());
    client.send(&Vec::from_iter(format!("BLPOP{} 0", names(" ")).split(' '))).unwrap();
    await_figure(admin, "blocked_clients", 1);
    drop(client);
    let is_freed = || (node.info_number("mem_clients_normal") < 100_000).then_some(());
    eventually("all is freed", SOON, is_freed);
}

#[test]
fn short_messages_for_a_client_that_does_not_read_count_with_their_memory() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--max-client-memory", "16mb"]);
    let (deaf, other) = (&mut cluster.nodes[0].resp(), &mut cluster.nodes[0].resp());
    ask(deaf, "SUBSCRIBE c");
    // The long messages fill the socket. The short ones have 2 MB, and take ten times as much.
    send_all(other, (0..100).map(|_| format!("PUBLISH c {}", "m".repeat(80_000))));
    send_all(other, (0..50_000).map(|_| "PUBLISH c m".to_owned()));
    await_figure(other, "evicted_clients", 1);
}

#[test]
fn the_log_of_refusals_has_a_small_bound() {
    let _shared = shared();
    let cluster = small_node();
    let (client, admin) = (&mut cluster.nodes[0].resp(), &mut cluster.nodes[0].resp());
    assert!(ask(admin, "ACL SETUSER app on nopass +@all ~own").is_ok());
    assert!(ask(client, &format!("CLIENT SETNAME {}", "n".repeat(1_000))).is_ok());
    assert!(ask(client, "AUTH app any").is_ok());
    send_all(client, (0..200).map(|number| format!("GET {number}{}", "k".repeat(10_000))));
    assert_eq!(ask(admin, "ACL LOG 1000").items().len(), 128);
    assert!(ask(admin, "ACL LOG RESET").is_ok());
}

#[test]
fn a_long_slow_log_has_a_bound_in_bytes() {
    let _shared = shared();
    let cluster = small_node();
    let client = &mut cluster.nodes[0].resp();
    assert!(ask(client, "CONFIG SET slowlog-max-len 1000000 slowlog-log-slower-than 0").is_ok());
    let line = format!("EXISTS{}", format!(" {}", "k".repeat(128)).repeat(30));
    (0..1_000).for_each(|_| _ = ask(client, &line));
    assert!((128..500).contains(&ask(client, "SLOWLOG LEN").number().unwrap()));
    assert!(ask(client, "SLOWLOG RESET").is_ok());
}
