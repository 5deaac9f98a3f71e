//! Clients that wait for elements of lists and sorted sets, through real nodes.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::Shutdown;
use std::sync::mpsc;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::Signal;

use crate::common::client::{Reply, Resp, ask, request};
use crate::common::cluster::{Cluster, Node};
use crate::common::{SOON, eventually, shared};

fn send(client: &mut Resp, line: &str) {
    client.send(&line.split(' ').collect::<Vec<_>>()).unwrap();
}

fn texts(words: &[&str]) -> Reply {
    Reply::Array(words.iter().map(|word| Reply::Bulk(word.as_bytes().to_vec())).collect())
}

#[track_caller]
fn has_blocked(client: &mut Resp, clients: usize) {
    eventually("clients wait", SOON, || {
        (client.info("blocked_clients") == clients.to_string()).then_some(())
    });
}

#[test]
fn clients_are_served_in_the_order_in_which_they_came() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(3, &["--io", io]);
        let mut own = cluster.nodes[0].resp();
        let mut waiting: Vec<Resp> = (0..5).map(|_| cluster.nodes[0].resp()).collect();
        for (number, client) in (1..).zip(&mut waiting) {
            send(client, "BLPOP other jobs 0");
            has_blocked(&mut own, number);
        }
        // The elements come through another node, first one, then several at once.
        let mut pusher = cluster.nodes[1].resp();
        assert_eq!(ask(&mut pusher, "RPUSH jobs a"), Reply::Integer(1));
        assert_eq!(waiting[0].receive().unwrap(), texts(&["jobs", "a"]));
        has_blocked(&mut own, 4);
        assert_eq!(ask(&mut pusher, "RPUSH jobs b c d e"), Reply::Integer(4));
        for (client, job) in waiting[1..].iter_mut().zip(["b", "c", "d", "e"]) {
            assert_eq!(client.receive().unwrap(), texts(&["jobs", job]), "{io}");
        }
        assert_eq!(ask(&mut own, "EXISTS jobs"), Reply::Integer(0));
        has_blocked(&mut own, 0);
    }
}

#[test]
fn a_client_that_leaves_while_its_loop_is_busy_takes_no_element() {
    let _shared = shared();
    let cluster = Cluster::start(3, &["--io", "poll", "--io-loops", "1"]);
    let (mut slow, mut pusher) = (cluster.nodes[0].resp(), cluster.nodes[2].resp());
    slow.set("text", &"x".repeat(2_000));
    assert!(ask(&mut slow, "CONSISTENCY eventual").is_ok());
    let mut worker = cluster.nodes[0].resp();
    send(&mut worker, "BLPOP jobs 0");
    has_blocked(&mut slow, 1);

    let requests = request(&["LCS", "text", "text", "LEN"]).repeat(5);
    slow.stream().write_all(&requests).unwrap();
    // A commit gives the loop time to begin.
    pusher.set("other", "key");
    worker.stream().shutdown(Shutdown::Both).unwrap();
    assert_eq!(ask(&mut pusher, "RPUSH jobs kept"), Reply::Integer(1));
    (0..5).for_each(|_| assert_eq!(slow.receive().unwrap(), Reply::Integer(2_000)));
    assert_eq!(ask(&mut pusher, "BLPOP jobs 0"), texts(&["jobs", "kept"]));
}

#[test]
fn a_pop_in_flight_loses_no_element_during_a_long_outage() {
    let _shared = shared();
    let cluster = Cluster::start(3, &["--request-timeout", "60000"]);
    let [mut admin, mut staying, mut leaving] = [(); 3].map(|()| cluster.nodes[0].resp());
    send(&mut staying, "BLPOP one 0");
    send(&mut leaving, "BLPOP other 0");
    has_blocked(&mut admin, 2);
    // The pause holds the pops back until the leader is frozen.
    assert!(ask(&mut admin, "CLIENT PAUSE 60000 WRITE").is_ok());
    for key in ["one", "other"] {
        assert_eq!(
            ask(&mut cluster.nodes[2].resp(), &format!("RPUSH {key} job")).number(),
            Some(1)
        );
    }
    assert_eq!(ask(&mut admin, "LLEN other").number(), Some(1));
    cluster.nodes[1..].iter().for_each(|node| node.signal(Signal::STOP));
    assert!(ask(&mut admin, "CLIENT UNPAUSE").is_ok());

    // This reply comes once the node has given up its other writes.
    assert!(ask(&mut admin, "SET probe 1").error().is_some());
    drop(leaving);
    has_blocked(&mut admin, 1);
    cluster.nodes[1..].iter().for_each(|node| node.signal(Signal::CONT));
    assert_eq!(staying.receive().unwrap(), texts(&["one", "job"]));
    assert_eq!(ask(&mut admin, "BLPOP other 20"), texts(&["other", "job"]));
}

#[test]
fn waits_end_with_their_time_by_unblock_and_with_their_client() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(1, &["--io", io]);
        let node = &cluster.nodes[0];
        let (mut own, mut waiting, mut other) = (node.resp(), node.resp(), node.resp());
        let begun = Instant::now();
        assert_eq!(ask(&mut waiting, "BLPOP jobs 0.05"), Reply::Nil);
        assert!(begun.elapsed() >= Duration::from_millis(50));
        let Reply::Integer(id) = ask(&mut waiting, "CLIENT ID") else { panic!("a number") };
        for (how, expected) in [
            ("", None),
            (" TIMEOUT", None),
            (" ERROR", Some("UNBLOCKED client unblocked via CLIENT UNBLOCK")),
        ] {
            assert!(ask(&mut own, "CONFIG RESETSTAT").is_ok());
            send(&mut waiting, "BRPOP jobs 0");
            has_blocked(&mut own, 1);
            assert_eq!(ask(&mut own, &format!("CLIENT UNBLOCK {id}{how}")), Reply::Integer(1));
            assert_eq!(waiting.receive().unwrap().error(), expected);
            let Reply::Bulk(counted) = ask(&mut own, "INFO commandstats") else { panic!("INFO") };
            let counted = String::from_utf8(counted).unwrap();
            let line = counted.lines().find(|line| line.starts_with("cmdstat_brpop:calls=1,"));
            let failed = format!(",failed_calls={}", usize::from(expected.is_some()));
            assert!(line.is_some_and(|line| line.ends_with(&failed)), "{counted}");
        }
        // The next one gets what a client that has left does not take.
        send(&mut waiting, "BLPOP jobs 0");
        has_blocked(&mut own, 1);
        drop(waiting);
        has_blocked(&mut own, 0);
        send(&mut other, "BLPOP jobs 0");
        has_blocked(&mut own, 1);
        assert_eq!(ask(&mut own, "RPUSH jobs a"), Reply::Integer(1));
        assert_eq!(other.receive().unwrap(), texts(&["jobs", "a"]));
    }
}

#[test]
fn each_form_pops_what_redis_pops_and_nothing_waits_in_a_transaction() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let mut own = cluster.nodes[0].resp();
    let mut waiting = cluster.nodes[0].resp();
    let nested = |key: &str, items: Reply| Reply::Array(vec![Reply::Bulk(key.into()), items]);
    for (wait, push, expected) in [
        ("BLPOP l 0", "RPUSH l a b", texts(&["l", "a"])),
        ("BRPOP l 0", "RPUSH l a b", texts(&["l", "b"])),
        ("BLMPOP 0 2 x l RIGHT COUNT 5", "RPUSH l a b", nested("l", texts(&["b", "a"]))),
        ("BLMOVE l m LEFT RIGHT 0", "RPUSH l a b", Reply::Bulk("a".into())),
        ("BRPOPLPUSH l m 0", "RPUSH l a b", Reply::Bulk("b".into())),
        ("BZPOPMIN z 0", "ZADD z 1 a 2.5 b", texts(&["z", "a", "1"])),
        ("BZPOPMAX z 0", "ZADD z 1 a 2.5 b", texts(&["z", "b", "2.5"])),
        ("BZMPOP 0 1 z MIN", "ZADD z 1 a 2 b", nested("z", Reply::Array(vec![texts(&["a", "1"])]))),
    ] {
        // An element that is there, and one that comes later.
        assert_eq!(ask(&mut own, push), Reply::Integer(2));
        assert_eq!(ask(&mut waiting, wait), expected, "{wait}");
        assert!(ask(&mut own, "FLUSHALL").is_ok());
        send(&mut waiting, wait);
        has_blocked(&mut own, 1);
        assert_eq!(ask(&mut own, push), Reply::Integer(2));
        assert_eq!(waiting.receive().unwrap(), expected, "{wait}");
        assert!(ask(&mut own, "FLUSHALL").is_ok());
        for line in ["MULTI", wait, "EXEC"] {
            send(&mut own, line);
        }
        let replies = [(); 3].map(|()| own.receive().unwrap());
        assert_eq!(replies[2], Reply::Array(vec![Reply::Nil]), "{wait}");
    }
    assert!(ask(&mut own, "SET s x").is_ok());
    let wrong = ask(&mut own, "BLPOP s 0");
    assert!(wrong.error().is_some_and(|text| text.starts_with("WRONGTYPE ")), "{wrong:?}");
    let negative = ask(&mut own, "BLPOP l -1");
    assert_eq!(negative.error(), Some("ERR timeout is negative"));
}

/// Workers at all nodes take numbered jobs while the leader is killed, again and again.
#[test]
fn no_job_is_done_twice_or_lost_while_leaders_are_killed() {
    const JOBS: usize = 600;
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let survivors = [cluster.nodes[0].port, cluster.nodes[1].port];
    let done = Mutex::new(Vec::new());
    scope(|scope| {
        for worker in 0..8 {
            let done = &done;
            scope.spawn(move || {
                let mut client = Resp::connect(survivors[worker % 2]).unwrap();
                loop {
                    match client.call(&["BLPOP", "jobs", "0"]).unwrap() {
                        Reply::Array(items) if items[1] == *"end" => return,
                        Reply::Array(items) => done.lock().push(items[1].number().unwrap()),
                        other => panic!("{other:?}"),
                    }
                }
            });
        }
        let mut maker = Resp::connect(survivors[1]).unwrap();
        for job in 0..JOBS {
            let pushed = maker.call(&["RPUSH", "jobs", &job.to_string()]).unwrap();
            assert!(pushed.number().is_some(), "{pushed:?}");
            if job % 300 == 150 {
                cluster.nodes[2].kill();
                sleep(Duration::from_millis(600));
                cluster.nodes[2].start();
            }
        }
        for _ in 0..8 {
            maker.call(&["RPUSH", "jobs", "end"]).unwrap();
        }
    });
    let done = done.into_inner();
    let distinct: BTreeSet<u64> = done.iter().copied().collect();
    assert_eq!((done.len(), distinct.len()), (JOBS, JOBS), "done, and distinct");
}

/// Gives `jobs` jobs, one by one, to workers at these nodes. Returns the number that each has got.
pub fn share_jobs(nodes: &[&Node], (put, wait): (&str, &str), jobs: usize) -> Vec<usize> {
    let (mut producer, (report, reports)) = (nodes[0].resp(), mpsc::channel());
    let (mut workers, mut shares) = (Vec::new(), vec![0; nodes.len()]);
    nodes.iter().for_each(|node| workers.push(node.resp()));
    let sockets: Vec<_> = workers.iter().map(|it| it.stream().try_clone().unwrap()).collect();
    scope(|scope| {
        for (number, mut worker) in workers.into_iter().enumerate() {
            let (report, words) = (report.clone(), wait.split(' ').collect::<Vec<_>>());
            worker.stream().set_read_timeout(Some(SOON * 4)).unwrap();
            scope.spawn(move || {
                while worker.call(&words).is_ok_and(|reply| reply.error().is_none()) {
                    report.send(number).unwrap();
                }
            });
        }
        let mut askers: Vec<Resp> = nodes.iter().map(|node| node.resp()).collect();
        for _ in 0..jobs {
            for (node, asker) in nodes.iter().zip(&mut askers) {
                has_blocked(asker, nodes.iter().filter(|other| other.port == node.port).count());
            }
            assert_eq!(ask(&mut producer, put).error(), None);
            shares[reports.recv_timeout(SOON).expect("a worker gets the job")] += 1;
        }
        sockets.iter().for_each(|socket| socket.shutdown(Shutdown::Both).unwrap());
    });
    nodes.iter().for_each(|node| has_blocked(&mut node.resp(), 0));
    shares
}

#[test]
fn workers_at_all_nodes_get_their_share_of_jobs_that_come_one_by_one() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let nodes: Vec<&Node> = cluster.nodes.iter().collect();
    assert!(ask(&mut nodes[0].resp(), "XGROUP CREATE stream workers $ MKSTREAM").is_ok());
    for commands in [
        ("RPUSH list job", "BLPOP other list 0"),
        ("RPUSH source job", "BLMOVE source work LEFT LEFT 0"),
        ("ZADD sorted 1 job", "BZPOPMIN sorted 0"),
        ("XADD stream * job 1", "XREADGROUP GROUP workers any BLOCK 0 STREAMS stream >"),
    ] {
        // Ten each, unless a busy machine lets a node miss its turn.
        let shares = share_jobs(&nodes, commands, 30);
        assert!(shares.iter().all(|jobs| *jobs >= 4), "{commands:?}: {shares:?}");
    }
}

#[test]
fn a_waiting_client_that_has_lost_a_right_is_refused_and_leaves_the_element_to_the_next() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (node, own) = (&cluster.nodes[0], &mut cluster.nodes[0].resp());
    assert!(ask(own, "XGROUP CREATE s g $ MKSTREAM").is_ok());
    let key_error = "NOPERM No permissions to access a key";
    for (wait, put, loss, error) in [
        ("BLPOP l 0", "RPUSH l job", "resetkeys ~other", key_error),
        ("BLMOVE l work LEFT LEFT 0", "RPUSH l job", "resetkeys ~l", key_error),
        ("BZPOPMIN z 0", "ZADD z 1 job", "resetkeys %R~z", key_error),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "XADD s * job 1", "resetkeys", key_error),
        ("XREAD BLOCK 0 STREAMS s $", "XADD s * job 2", "resetkeys", key_error),
        (
            "BRPOP l 0",
            "RPUSH l job",
            "-brpop",
            "NOPERM User worker has no permissions to run the 'brpop' command",
        ),
    ] {
        assert!(ask(own, "ACL SETUSER worker on >secret resetkeys ~* +@all").is_ok());
        let (worker, next) = (&mut node.resp(), &mut node.resp());
        assert!(ask(worker, "AUTH worker secret").is_ok());
        send(worker, wait);
        has_blocked(own, 1);
        send(next, wait);
        has_blocked(own, 2);
        assert!(ask(own, &format!("ACL SETUSER worker {loss}")).is_ok());
        assert_eq!(ask(own, put).error(), None);
        assert_eq!(worker.receive().unwrap().error(), Some(error), "{wait}");
        assert!(format!("{:?}", next.receive().unwrap()).contains("job"), "{wait}");
        has_blocked(own, 0);
    }
    assert!(format!("{:?}", ask(own, "ACL LOG 1")).contains("brpop"));
}
