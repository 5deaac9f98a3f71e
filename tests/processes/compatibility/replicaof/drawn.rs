//! Drawn migrations: a seed chooses the server, its settings and data, and a fault for each switch.
//! Each ends with equal data and one master, or with a refusal that has changed nothing.
//!
//! `NODESYNC_MIGRATION_SEED` repeats one seed, but not its timing.

use std::io::{BufRead, BufReader};
use std::process::Child;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use nodesync::rng::Rng;
use rustix::process::{Pid, Signal, kill_process};

use super::migrate::address;
use super::preconditions::assert_unchanged;
use super::{AT_ONCE, assert_equal, assert_refused, empty_cluster};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::Cluster;
use crate::common::tool::{command, output_of, result_of};
use crate::common::{SOON, eventually, long, shared};
use crate::compatibility::real_redis::{Program, Redis};
use crate::compatibility::transfer::sample::say;

/// Settings of Redis that leave it a way back, …
const HARMLESS: [&str; 7] = [
    "--masterauth own",
    "--maxmemory 200mb --maxmemory-policy allkeys-lru",
    "--min-replicas-max-lag 0",
    "--appendonly yes",
    "--repl-diskless-sync no",
    "--rename-command KEYS other",
    "--timeout 2",
];

/// … and those that do not.
const HOSTILE: [&str; 4] = [
    "--rename-command FLUSHDB other",
    "--replica-read-only no",
    "--databases 8",
    "--maxmemory 1gb --maxmemory-policy allkeys-lfu --replica-ignore-maxmemory no",
];

const DATA: [&str; 7] = [
    "SET text 1 EX 9000, SETBIT bits 900000 1",
    "SELECT 7, RPUSH list a b c, SADD set 1 x",
    "ZADD ranks 1 a 2 b, HSET hash f v, PEXPIRE hash 9000000",
    "XADD log 1-1 f v, XGROUP CREATE log g 0, XREADGROUP GROUP g busy STREAMS log >",
    "PFADD visitors a b, GEOADD places 13 38 p",
    "EVAL for\ti=1,3000\tdo\tredis.call('SET',i,i)\tend 0",
    "FUNCTION LOAD #!lua\tname=lib\nredis.register_function('f',function()\treturn\t1\tend)",
];

/// Workers that wait for jobs which never come.
const WAITS: [&str; 4] = [
    "BLPOP jobs 0",
    "BLMOVE jobs taken LEFT LEFT 0",
    "BZPOPMIN timers 0",
    "XREADGROUP GROUP workers idle BLOCK 0 STREAMS events >",
];

/// A fault strikes after the first line of the tool that has one of these parts.
const MOMENTS: [&str; 4] = ["follows", "comparing", "fenced", "switched"];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Tool(Signal),
    KillNode(usize),
    FreezeNode(usize),
    BreakLinks,
}

struct Migration {
    rng: Rng,
    redis: Redis,
    cluster: Cluster,
}

#[test]
fn a_drawn_migration_ends_with_equal_data_and_one_master_or_changes_nothing() {
    let _shared = shared();
    let programs = Vec::from_iter(Program::all().into_iter().chain(Program::before_7()));
    let chosen = std::env::var("NODESYNC_MIGRATION_SEED").ok().map(|it| it.parse().unwrap());
    let seeds = chosen.map_or(0..if long() { 60 } else { 6 }, |seed| seed..seed + 1);
    for seed in seeds.filter(|_| !programs.is_empty()) {
        let mut rng = Rng::new(seed).fork();
        // The oldest server is refused at once, so it gets few of the seeds.
        let at = rng.below(3 * programs.len() as u64 - 2) as usize / 3;
        println!("seed {seed}: {:?}", programs[at]);
        migrate_drawn(rng, &programs[at]);
    }
}

fn migrate_drawn(mut rng: Rng, program: &Program) {
    let mut options = Vec::from_iter(HARMLESS.into_iter().filter(|_| rng.chance(1, 3)));
    let hostile = HOSTILE.get(rng.below(6 * HOSTILE.len() as u64) as usize);
    options.extend(hostile);
    println!("{options:?}");
    let options = options.iter().flat_map(|it| it.split(' ')).chain(AT_ONCE);
    let redis = program.start(&Vec::from_iter(options));
    let is_old = !program.is_at_least(7, 0);
    for lines in DATA[..DATA.len() - usize::from(is_old)].iter().filter(|_| rng.chance(2, 3)) {
        let client = &mut redis.resp();
        for line in lines.split(", ") {
            let words = Vec::from_iter(line.split(' ').map(|word| word.replace('\t', " ")));
            assert_eq!(client.call(&words).unwrap().error(), None, "{line}");
        }
    }
    redis.call("XGROUP CREATE events workers $ MKSTREAM");
    let cluster = empty_cluster(3, if rng.chance(1, 2) { &["--feed-memory=8mb"] } else { &[] });
    let mut migration = Migration { rng, redis, cluster };
    if hostile.is_none() && !is_old {
        return migration.move_there_and_back();
    }
    let (code, _, said) = result_of(output_of(migration.tool(0, "--switch --keep-replica")));
    assert!(code == Some(1) && said.contains("nothing changed"), "{said}");
    assert_unchanged(&mut migration.redis.resp(), &mut migration.cluster.nodes[0].resp());
}

/// Writes new keys until `ends` is set, whatever the replies are. Returns the acknowledged ones.
fn write(port: u16, prefix: &str, ends: &AtomicBool) -> Vec<String> {
    let (mut acknowledged, mut client) = (Vec::new(), None);
    for key in
        (0..).map(|it| format!("{prefix}:{it}")).take_while(|_| !ends.load(Ordering::Relaxed))
    {
        client = client.or_else(|| Resp::connect(port).ok());
        match client.as_mut().map(|client| client.call(&["SET", &key, "1"])) {
            Some(Ok(reply)) if reply.is_ok() => acknowledged.push(key),
            Some(Err(_)) => client = None,
            _ => {}
        }
        thread::sleep(Duration::from_millis(10));
    }
    acknowledged
}

/// Ends the writers with these flags, also after a panic.
struct EndOnDrop<'a>(&'a [AtomicBool]);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(|flag| flag.store(true, Ordering::Relaxed));
    }
}

fn block_workers(connect: impl Fn() -> Resp) -> [Resp; 4] {
    WAITS.map(|line| {
        let mut worker = connect();
        worker.send(&Vec::from_iter(line.split(' '))).unwrap();
        worker
    })
}

impl Migration {
    fn tool(&self, node: usize, flags: &str) -> Child {
        let (port, redis) = (self.cluster.nodes[node].port, address(&self.redis));
        command(&format!("migrate --node {port} --from-redis {redis} --timeout 5 {flags}"))
            .spawn()
            .unwrap()
    }

    fn settings(&self) -> [String; 4] {
        ["masteruser", "masterauth", "min-replicas-to-write", "min-replicas-max-lag"]
            .map(|it| self.redis.call(&format!("CONFIG GET {it}")).items()[1].text())
    }

    fn move_there_and_back(&mut self) {
        let (settings, ends) = (self.settings(), <[AtomicBool; 2]>::default());
        eventually("the cluster follows", 4 * SOON, || {
            (self.run(0, "").0 == Some(0)).then_some(())
        });
        // No fault strikes the last node, so its clients keep their connections.
        let ports = [self.redis.port.number, self.cluster.nodes[2].port];
        let written = thread::scope(|scope| {
            let _guard = EndOnDrop(&ends);
            // Each writer stays at its side. With two masters, its writes would be lost.
            let at_redis = scope.spawn(|| write(ports[0], "redis", &ends[0]));
            let at_cluster = scope.spawn(|| write(ports[1], "cluster", &ends[1]));
            let _workers = block_workers(|| self.redis.resp());
            self.switch("--switch --keep-replica");
            let workers = block_workers(|| self.cluster.nodes[2].resp());
            eventually("Redis gets a write of the cluster", SOON, || {
                ask(&mut self.cluster.nodes[2].resp(), "SET switched 1");
                (ask(&mut self.redis.resp(), "GET switched") == *"1").then_some(())
            });
            ends[0].store(true, Ordering::Relaxed);
            let before = at_redis.join().unwrap();
            self.switch("--switch-back");
            for mut worker in workers {
                assert!(worker.receive().unwrap().error().is_some(), "a worker is set free");
            }
            ends[1].store(true, Ordering::Relaxed);
            [before, at_cluster.join().unwrap()].concat()
        });
        let client = &mut self.redis.resp();
        let lost = Vec::from_iter(written.iter().filter(|key| client.get(key).is_none()));
        assert!(lost.is_empty(), "of {} writes: {lost:?}", written.len());
        assert_equal(&self.cluster.nodes[2], &self.redis);
        assert_eq!(self.settings(), settings);
        assert_refused(&mut self.cluster.nodes[2].resp(), "SET last 1", "READONLY");
        say(&mut self.redis.resp(), "SET last 1");
    }

    /// Runs a switch into a fault, and repeats it at another node. The fault ends after that.
    fn switch(&mut self, flags: &str) {
        let (node, struck) = (self.rng.below(2) as usize, self.rng.below(2) as usize);
        let faults = [
            Fault::Tool(Signal::KILL),
            Fault::Tool(Signal::TERM),
            Fault::KillNode(struck),
            Fault::FreezeNode(node),
            Fault::BreakLinks,
        ];
        let fault = faults[self.rng.below(faults.len() as u64) as usize];
        let moment = MOMENTS[self.rng.below(MOMENTS.len() as u64) as usize];
        println!("{flags} at node {node}: {fault:?} after {moment:?}");
        let mut tool = self.tool(node, flags);
        let mut lines = BufReader::new(tool.stderr.take().unwrap()).lines().map(Result::unwrap);
        lines.by_ref().inspect(|line| println!("  {line}")).find(|line| line.contains(moment));
        match fault {
            Fault::Tool(signal) => kill_process(Pid::from_child(&tool), signal).unwrap(),
            Fault::KillNode(at) => self.cluster.nodes[at].kill(),
            Fault::FreezeNode(at) => self.cluster.nodes[at].signal(Signal::STOP),
            Fault::BreakLinks => ["replica", "master"].iter().for_each(|kind| {
                assert!(matches!(
                    self.redis.call(&format!("CLIENT KILL TYPE {kind}")),
                    Reply::Integer(_)
                ));
            }),
        }
        lines.for_each(|line| println!("  {line}"));
        output_of(tool);
        eventually("a repeated run ends the switch", 10 * SOON, || {
            let (code, said) = self.run(2, flags);
            (code == Some(0) || said.contains("as after a switch back")).then_some(())
        });
        match fault {
            Fault::KillNode(at) => self.cluster.nodes[at].start(),
            Fault::FreezeNode(at) => self.cluster.nodes[at].signal(Signal::CONT),
            Fault::Tool(_) | Fault::BreakLinks => {}
        }
        // By then a woken node has read the commands that it was holding.
        for node in &self.cluster.nodes {
            eventually("each node serves", SOON, || {
                Resp::connect(node.port).ok()?.call(&["DBSIZE"]).ok()?.number()
            });
        }
    }

    /// Runs the tool, and returns its exit code and its messages.
    fn run(&self, node: usize, flags: &str) -> (Option<i32>, String) {
        let (code, out, said) = result_of(output_of(self.tool(node, flags)));
        println!("{flags}: {code:?}\n{out}{said}");
        assert!(!said.contains("different"), "a replica is equal to its master");
        (code, said)
    }
}
