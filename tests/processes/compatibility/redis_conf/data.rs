//! The RDB file or the AOF that a Redis has left in its directory.

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;

use super::{Daemon, by_file, outcome, start};
use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};

fn dir_of(redis: &Redis) -> String {
    format!("dir {:?}\n", redis.dir.path())
}

fn data_dir(redis: &Redis, cluster: &Cluster) -> PathBuf {
    redis.dir.path().join(format!("nodesync-data/{}", cluster.nodes[0].port))
}

#[test]
fn a_new_node_loads_the_file_that_redis_would_load_and_only_once() {
    let _shared = shared();
    for program in Program::all() {
        let options = ["--appendonly", "yes", "--appendfsync", "always", "--dbfilename", "my.rdb"];
        let redis = program.start(&options);
        for line in ["SET key rdb", "SAVE", "SET key aof"] {
            redis.call(line);
        }
        // Both hold their ports, which name their directories.
        let mut clusters = [Cluster::new(1, &[]), Cluster::new(1, &[])];
        let cases = [("dbfilename my.rdb", "rdb"), ("dbfilename my.rdb\nappendonly yes", "aof")];
        for (cluster, (lines, loaded)) in clusters.iter_mut().zip(cases) {
            for expected in [loaded, "newer"] {
                let mut client = start(cluster, &(dir_of(&redis) + lines));
                assert_eq!(client.get("key").as_deref(), Some(expected));
                client.set("key", "newer");
                cluster.nodes[0].stop();
            }
            assert_eq!(cluster.nodes[0].log().matches("is not loaded").count(), 1);
            assert!(cluster.nodes[0].log().contains("has data already, which may be newer"));
        }
        assert!(clusters[1].nodes[0].log().contains("the data of another port"));
    }
}

#[test]
fn a_daemon_has_all_keys_once_its_command_has_returned() {
    let _shared = shared();
    let Some(redis) = Redis::start(&["--enable-debug-command", "yes"]) else { return };
    redis.call("DEBUG POPULATE 50000");
    redis.call("SAVE");
    let cluster = Cluster::new(1, &[]);
    let (code, said) = outcome(by_file(&cluster, dir_of(&redis) + "daemonize yes\npidfile pid"));
    assert_eq!(code, Some(0), "{said}");
    let _daemon = Daemon::of(&redis.dir.path().join("pid"));
    assert_eq!(ask(&mut cluster.nodes[0].resp(), "DBSIZE").number(), Some(50_000));
}

#[test]
fn no_node_serves_a_part_of_the_data() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    redis.call(&format!("MSET short 1 long {}", "x".repeat(100)));
    redis.call("SAVE");
    let mut cluster = Cluster::new(1, &[]);
    let (code, said) = outcome(by_file(&cluster, dir_of(&redis) + "max-value-size 50"));
    assert!(code == Some(65) && said.contains("cannot load all of"), "{said}");

    fs::remove_file(redis.dir.path().join("dump.rdb")).unwrap();
    let (code, said) = outcome(by_file(&cluster, dir_of(&redis)));
    assert!(code == Some(78) && said.contains("only a part"), "{said}");

    // Redis has served again meanwhile, so nothing of the first attempt may stay.
    redis.call("DEL short");
    redis.call("SAVE");
    let keys = ask(&mut start(&mut cluster, &dir_of(&redis)), "KEYS *");
    assert_eq!(keys, redis.call("KEYS *"));
}

#[test]
fn only_a_single_node_loads_data_and_members_that_join_get_it() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    redis.call("SET key theirs");
    redis.call("SAVE");
    let mut cluster = Cluster::new(2, &[]);
    let peers = format!("peers 127.0.0.1:{}", cluster.nodes[1].port);
    let (code, said) = outcome(by_file(&cluster, dir_of(&redis) + &peers));
    assert!(code == Some(78) && said.contains("only a single node"), "{said}");

    start(&mut cluster, &dir_of(&redis));
    let first = cluster.nodes[0].port;
    cluster.nodes[1].join(first);
    cluster.nodes[1].start();
    cluster.wait_until_ready();
    assert_eq!(cluster.nodes[1].resp().get("key").as_deref(), Some("theirs"));
}

#[test]
fn kills_during_and_after_the_load_neither_lose_nor_repeat_it() {
    let _shared = shared();
    let Some(redis) = Redis::start(&["--enable-debug-command", "yes"]) else { return };
    for line in ["DEBUG POPULATE 30000", "RPUSH list a b", "SAVE"] {
        redis.call(line);
    }
    let text = dir_of(&redis) + "segment-size 64kb\nsnapshot-log 64kb";
    // The first file of each kind shows a step of the load. A late kill must do no harm either.
    for step in ["preloading", "identity", "wal-", "snapshot-"] {
        let mut cluster = Cluster::new(1, &[]);
        let (dir, command) = (data_dir(&redis, &cluster), by_file(&cluster, &text));
        cluster.nodes[0].start_by(command);
        eventually(step, 6 * SOON, || {
            let mut names = fs::read_dir(&dir).ok()?.flatten().map(|file| file.file_name());
            names.find(|name| {
                [step, "snapshot-"].iter().any(|it| name.to_string_lossy().starts_with(it))
            })
        });
        for len in [3, 4] {
            cluster.nodes[0].kill();
            let mut client = start(&mut cluster, &text);
            assert_eq!(ask(&mut client, "DBSIZE").number(), Some(30_001), "{step}");
            assert_eq!(ask(&mut client, "RPUSH list c").number(), Some(len), "{step}");
        }
        cluster.nodes[0].kill();
        fs::remove_dir_all(dir).unwrap();
    }
}

#[test]
fn the_writes_that_redis_takes_after_a_failed_start_are_loaded() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    let mut cluster = Cluster::new(1, &[]);
    fs::write(redis.dir.path().join("dump.rdb"), "").unwrap();
    let (code, said) = outcome(by_file(&cluster, dir_of(&redis)));
    assert!(code == Some(78) && said.contains("dump.rdb is empty"), "{said}");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    for mistake in ["unixsocket no/such".into(), format!("http {}", taken.local_addr().unwrap())] {
        redis.call("SAVE");
        let (code, said) = outcome(by_file(&cluster, dir_of(&redis) + &mistake));
        assert!(code != Some(0) && said.contains("imported"), "{said}");
        redis.call("INCR attempts");
    }
    redis.call("SAVE");
    assert_eq!(start(&mut cluster, &dir_of(&redis)).get("attempts").as_deref(), Some("2"));
}

#[test]
fn no_load_replaces_data_that_a_start_has_overlooked() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    redis.call("SAVE");
    let mut cluster = Cluster::new(1, &[]);
    start(&mut cluster, &dir_of(&redis)).set("key", "ours");
    cluster.nodes[0].stop();

    let mut in_outer_dir = by_file(&cluster, "");
    in_outer_dir.env("NODESYNC_DIR", redis.dir.path());
    let (code, said) = outcome(in_outer_dir);
    assert!(code == Some(78) && said.contains("has the data of a node"), "{said}");

    // As in a copy of the directory that is not complete yet.
    let (identity, aside) =
        (data_dir(&redis, &cluster).join("identity"), redis.dir.path().join("a"));
    fs::rename(&identity, &aside).unwrap();
    let (code, said) = outcome(by_file(&cluster, dir_of(&redis)));
    assert!(code == Some(65) && said.contains("without an identity"), "{said}");
    fs::rename(aside, identity).unwrap();
    assert_eq!(start(&mut cluster, &dir_of(&redis)).get("key").as_deref(), Some("ours"));
}
