//! A migration without the tool: from a Redis under write load to a cluster, through a
//! kill -9 of its leader, and back.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::{AT_ONCE, assert_equal, catch_up, empty_cluster, field, follow};
use crate::common::client::{Reply, Resp, ask};
use crate::common::tool::run;
use crate::common::{SOON, busy, eventually, long};
use crate::compatibility::real_redis::Program;

/// Each has a writer.
const DATABASES: [&str; 3] = ["0", "1", "9"];

/// One transaction of a writer, with all types. No write may be lost or repeated unnoticed.
fn transaction(number: u64) -> Vec<Vec<String>> {
    let lines = [
        "MULTI".into(),
        "INCR count".into(),
        "APPEND text x".into(),
        format!("RPUSH list {number}"),
        format!("HINCRBY hash {} 1", number % 7),
        format!("SADD set {number}"),
        format!("ZINCRBY zset 1 {}", number % 7),
        format!("XADD stream * number {number}"),
        "XREADGROUP GROUP workers ann COUNT 1 STREAMS stream >".into(),
        format!("PFADD visitors {number}"),
        format!("SET session:{} {number} EX 900", number % 50),
        "EXEC".to_owned(),
    ];
    lines.iter().map(|line| line.split(' ').map(String::from).collect()).collect()
}

/// Checks that a server holds exactly the first `count` transactions of a writer.
#[track_caller]
fn assert_holds(mut client: Resp, database: &str, count: u64) {
    assert!(ask(&mut client, &format!("SELECT {database}")).is_ok());
    for line in ["GET count", "STRLEN text", "LLEN list", "SCARD set", "XLEN stream"] {
        assert_eq!(ask(&mut client, line).number(), Some(count), "{line} in {database}");
    }
    let numbers = |reply: Reply| reply.items().iter().filter_map(Reply::number).collect::<Vec<_>>();
    assert_eq!(numbers(ask(&mut client, "LRANGE list 0 -1")), (0..count).collect::<Vec<_>>());
    assert_eq!(numbers(ask(&mut client, "HVALS hash")).iter().sum::<u64>(), count);
    assert_eq!(ask(&mut client, "XPENDING stream workers").items()[0].number(), Some(count));
}

/// An application that writes to the source until that refuses, and then to the cluster.
#[derive(Default)]
struct Writer {
    /// The number of its acknowledged transactions.
    written: AtomicU64,
    /// It rests after this many, so that an unoptimized cluster on a busy machine catches up.
    allowed: AtomicU64,
    must_stop: AtomicBool,
}

impl Writer {
    /// Returns the time between its last write to the source and its first one to the cluster.
    fn run(&self, database: &str, source: u16, node: u16) -> Duration {
        let connect = |port| {
            let mut client = Resp::connect(port).unwrap();
            assert!(client.call(&["SELECT", database]).unwrap().is_ok());
            client
        };
        let (mut client, mut last_write, mut pause) = (connect(source), Instant::now(), None);
        let mut has_moved = false;
        assert!(ask(&mut client, "XGROUP CREATE stream workers 0 MKSTREAM").is_ok());
        while !self.must_stop.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(10));
            let number = self.written.load(Ordering::Relaxed);
            if number >= self.allowed.load(Ordering::Relaxed) {
                continue;
            }
            let replies = client.pipeline(&transaction(number));
            match replies.unwrap().pop().unwrap() {
                Reply::Array(replies) => {
                    assert!(replies.iter().all(|reply| reply.error().is_none()), "{replies:?}");
                    pause = pause.or(has_moved.then(|| last_write.elapsed()));
                    last_write = Instant::now();
                    self.written.fetch_add(1, Ordering::Relaxed);
                }
                Reply::Error(text) if text.starts_with("EXECABORT") && !has_moved => {
                    (client, has_moved) = (connect(node), true);
                }
                Reply::Error(text) if text.starts_with("READONLY") && pause.is_none() => {}
                reply => panic!("{reply:?}"),
            }
        }
        pause.unwrap_or(Duration::MAX)
    }
}

/// The writers of all databases.
struct Writers([Writer; 3]);

impl Writers {
    /// Waits until each has made some more transactions. They go on during the next step.
    fn let_write(&self) {
        let wanted = self.0.each_ref().map(|Writer { written, allowed, .. }| {
            let written = written.load(Ordering::Relaxed);
            allowed.fetch_max(written + 80, Ordering::Relaxed);
            written + 10
        });
        for (Writer { written, .. }, wanted) in self.0.iter().zip(wanted) {
            eventually("writes", SOON, || {
                (written.load(Ordering::Relaxed) >= wanted).then_some(())
            });
        }
    }
}

/// Stops the writers, also if the test fails.
struct StopOnDrop<'a>(&'a Writers);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.0.iter().for_each(|writer| writer.must_stop.store(true, Ordering::Relaxed));
    }
}

#[test]
fn a_redis_under_load_moves_to_a_cluster_through_a_kill_of_its_leader_and_back() {
    let _busy = busy();
    Program::all().iter().for_each(switch_and_return);
}

fn switch_and_return(program: &Program) {
    let (source, mut cluster) = (program.start(&AT_ONCE), empty_cluster(3, &[]));
    let (ports, writers) =
        ((source.port.number, cluster.nodes[0].port), Writers(Default::default()));
    let pause = thread::scope(|scope| {
        let stop = StopOnDrop(&writers);
        let threads: Vec<_> = (writers.0.iter().zip(DATABASES))
            .map(|(writer, database)| scope.spawn(move || writer.run(database, ports.0, ports.1)))
            .collect();
        writers.let_write();
        source.call("CONFIG SET repl-backlog-size 256mb");
        follow(&cluster.nodes[1], source.port.number);
        catch_up(&cluster.nodes[0], &source);
        writers.let_write();

        cluster.nodes[2].kill();
        writers.let_write();
        catch_up(&cluster.nodes[0], &source);
        // Its return moves the leadership, and the link, once more.
        cluster.nodes[2].start();
        cluster.wait_until_led_by(cluster.nodes[2].port);
        writers.let_write();
        catch_up(&cluster.nodes[0], &source);
        assert_eq!(field(&mut cluster.nodes[0].resp(), "source_full_syncs"), "1");

        writers.let_write();
        source.call("CONFIG SET min-replicas-to-write 99");
        catch_up(&cluster.nodes[1], &source);
        assert!(ask(&mut cluster.nodes[1].resp(), "REPLICAOF NO ONE").is_ok());
        writers.let_write();
        drop(stop);
        threads.into_iter().map(|thread| thread.join().unwrap()).max().unwrap()
    });
    println!("{} {}: the writers have paused for {pause:?}", program.path, program.version);
    // Only the long version may count on a machine that is not overloaded.
    assert!(pause < if long() { Duration::from_secs(1) } else { SOON }, "{pause:?}");

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("dump.rdb");
    let (code, _, error) = run(&format!("export --node {} --form rdb {}", ports.1, file.display()));
    assert_eq!(code, Some(0), "{error}");
    let returned = program.start_in(dir, &[]);
    for (writer, database) in writers.0.iter().zip(DATABASES) {
        let count = writer.written.load(Ordering::Relaxed);
        assert_holds(cluster.nodes[2].resp(), database, count);
        assert_holds(returned.resp(), database, count);
    }
    assert_equal(&cluster.nodes[0], &returned);
}
