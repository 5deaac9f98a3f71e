//! Redis as a source or as a replica, and its files.

use std::fs;
use std::path::PathBuf;

use super::Kind;
use super::raised::{Ended, Raised, cluster, restart, restart_with, say, started, write_kept};
use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, tool};
use crate::compatibility::real_redis::Redis;
use crate::compatibility::redis_conf::DUMP;
use crate::storage::damage::value;

/// An empty node that begins to follow a Redis with the kept keys.
fn following(prepare: fn(&Redis)) -> Option<(Cluster, Redis)> {
    let source = Redis::start(&["--repl-diskless-sync-delay", "0"])?;
    write_kept(&mut source.resp());
    prepare(&source);
    let cluster = Cluster::start(1, &[]);
    say(&cluster.nodes[0], "DEL ready");
    say(&cluster.nodes[0], &format!("REPLICAOF 127.0.0.1 {}", source.port.number));
    Some((cluster, source))
}

/// A node that has copied its source, and is refused by it since.
fn refused_by_its_source() -> Option<(Cluster, Redis)> {
    let (cluster, source) = following(|_| ())?;
    eventually("the copy", SOON, || {
        (ask(&mut cluster.nodes[0].resp(), "GET kept:0") == *"0").then_some(())
    });
    source.call("ACL SETUSER default -psync -sync");
    source.call("CLIENT KILL TYPE replica");
    Some((cluster, source))
}

pub fn mend_the_source(kind: Kind) -> Option<Ended> {
    let (cluster, source) = refused_by_its_source()?;
    let raised = Raised::at(&cluster.nodes[0], kind, "mend that");
    source.call("ACL SETUSER default +psync +sync");
    raised.ends(&cluster.nodes[0])
}

pub fn stop_following(kind: Kind) -> Option<Ended> {
    let (cluster, _source) = refused_by_its_source()?;
    let raised = Raised::at(&cluster.nodes[0], kind, "stop following");
    raised.send(&cluster.nodes[0], "REPLICAOF");
    raised.ends(&cluster.nodes[0])
}

pub fn wait_for_the_copy(kind: Kind) -> Option<Ended> {
    let (cluster, _source) = following(|source| {
        (0..200).for_each(|key| source.resp().set(&key.to_string(), &value(key, 0).repeat(25)));
        // The copy takes about ten seconds.
        source.call("CONFIG SET rdbcompression no rdb-key-save-delay 40000");
    })?;
    Raised::at(&cluster.nodes[0], kind, "wait").ends(&cluster.nodes[0])
}

/// A node, and a Redis that has copied it.
fn with_replica() -> Option<(Cluster, Redis)> {
    let replica = Redis::start(&[])?;
    let cluster = cluster(1, &["--feed-memory=8mb"]);
    replica.call(&format!("REPLICAOF 127.0.0.1 {}", cluster.nodes[0].port));
    replica.wait_for("INFO replication", "master_link_status:up");
    Some((cluster, replica))
}

pub fn lift_the_fence(kind: Kind) -> Option<Ended> {
    let (cluster, replica) = with_replica()?;
    let node = &cluster.nodes[0];
    say(node, &format!("REPLICAOF 127.0.0.1 {} FENCE", replica.port.number));
    let raised = Raised::at(node, kind, "Only if Redis takes no writes");
    raised.send(node, "REPLICAOF");
    raised.ends(node)
}

pub fn remove_what_the_replica_cannot_hold(kind: Kind) -> Option<Ended> {
    let (cluster, replica) = with_replica()?;
    let node = &cluster.nodes[0];
    say(node, "JSON.SET document $ 1");
    let raised = Raised::at(node, kind, "remove the cause");
    assert!(raised.cause.contains("the log names the key"), "{}", raised.cause);
    assert!(node.log().contains("'document' in database 0"));
    say(node, "DEL document");
    replica.wait_for("INFO replication", "master_link_status:up");
    raised.ends(node)
}

pub fn detach_the_replica(kind: Kind) -> Option<Ended> {
    let (cluster, replica) = with_replica()?;
    say(&cluster.nodes[0], "JSON.SET document $ 1");
    let raised = Raised::at(&cluster.nodes[0], kind, "the warning ends a minute later");
    replica.call(raised.quoted("REPLICAOF"));
    assert_eq!(replica.call("GET kept:1"), *"1");
    raised.ends_within(&cluster.nodes[0], 3 * SOON)
}

/// A node whose kept replica is a master again, as after its restart.
fn with_restarted_replica() -> Option<(Cluster, Redis)> {
    let (cluster, redis) = following(|_| ())?;
    let servers =
        format!("--node {} --from-redis 127.0.0.1:{}", cluster.nodes[0].port, redis.port.number);
    assert_eq!(tool::run(&format!("migrate {servers} --switch --keep-replica")).0, Some(0));
    for line in ["REPLICAOF NO ONE", "CONFIG SET min-replicas-to-write 0", "FLUSHALL"] {
        redis.call(line);
    }
    Some((cluster, redis))
}

pub fn copy_to_the_kept_replica(kind: Kind) -> Option<Ended> {
    let (cluster, redis) = with_restarted_replica()?;
    let node = &cluster.nodes[0];
    let raised = Raised::at(node, kind, "--new-copy");
    raised.run("nodesync migrate", &[("NODE", &node.port.to_string())]);
    assert_eq!(redis.call("GET kept:1"), *"1");
    raised.ends(node)
}

pub fn give_up_the_way_back(kind: Kind) -> Option<Ended> {
    let (cluster, _redis) = with_restarted_replica()?;
    let raised = Raised::at(&cluster.nodes[0], kind, "If you need no way back");
    raised.send(&cluster.nodes[0], "REPLICAOF");
    raised.ends(&cluster.nodes[0])
}

pub fn import_the_file(kind: Kind) -> Option<Ended> {
    let cluster = Cluster::new(1, &[]);
    let dir = cluster.nodes[0].dir.clone();
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("dump.rdb"), DUMP).unwrap();
    let cluster = started(cluster);
    let node = &cluster.nodes[0];
    // The file has an older value of this key.
    say(node, "SET counter 101");
    let raised = Raised::at(node, kind, "nodesync import");
    let (_, file) = raised.cause.rsplit_once(' ').unwrap();
    raised.run("nodesync import", &[("NODE", &node.port.to_string()), ("FILE", file)]);
    assert_eq!(say(node, "GET counter"), *"101");
    fs::remove_file(dir.join(raised.quoted("unloaded"))).unwrap();
    raised.ends(node)
}

/// A node whose dump file is still that of Redis.
fn with_dump_file() -> (Cluster, PathBuf) {
    let mut cluster = cluster(1, &[]);
    let file = cluster.scratch.path().join("saved.rdb");
    fs::write(&file, DUMP).unwrap();
    restart_with(&mut cluster.nodes[0], &format!("--dump-file={}", file.display()));
    (cluster, file)
}

pub fn save_first(kind: Kind) -> Option<Ended> {
    let (cluster, _) = with_dump_file();
    let raised = Raised::at(&cluster.nodes[0], kind, "send `SAVE` first");
    raised.send(&cluster.nodes[0], "SAVE");
    raised.ends(&cluster.nodes[0])
}

pub fn move_the_dump_file_away(kind: Kind) -> Option<Ended> {
    let (cluster, file) = with_dump_file();
    let raised = Raised::at(&cluster.nodes[0], kind, "move it away");
    fs::rename(&file, file.with_extension("old")).unwrap();
    raised.ends(&cluster.nodes[0])
}

pub fn repeat_the_save(kind: Kind) -> Option<Ended> {
    let (cluster, file) = with_dump_file();
    let node = &cluster.nodes[0];
    // Docker makes a directory of a file that it mounts, if the host lacks it.
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    ask(&mut node.resp(), "BGSAVE");
    let raised = Raised::at(node, kind, "mend that");
    fs::remove_dir(&file).unwrap();
    raised.send(node, "BGSAVE");
    raised.ends(node)
}

pub fn save_and_move_the_aof_away(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(1, &[]);
    let node = &mut cluster.nodes[0];
    let file = node.dir.join("appendonly.aof");
    fs::write(&file, "").unwrap();
    restart_with(node, "--appendonly=yes");
    let raised = Raised::at(node, kind, "move it away");
    raised.send(node, "SAVE");
    assert!(node.dir.join("dump.rdb").exists());
    fs::rename(&file, cluster.scratch.path().join("moved.aof")).unwrap();
    raised.ends(&cluster.nodes[0])
}

/// A node in the image that replaces Redis's, with the variable of Bitnami's image.
fn with_ignored_password() -> Cluster {
    let mut cluster = Cluster::new(1, &[]);
    let variables = [("NODESYNC_REDIS_IMAGE", "yes"), ("REDIS_PASSWORD", "secret")];
    cluster.nodes[0].env.extend(variables.map(|(name, value)| (name, value.into())));
    started(cluster)
}

pub fn pass_the_password_by_its_flag(kind: Kind) -> Option<Ended> {
    let mut cluster = with_ignored_password();
    let node = &mut cluster.nodes[0];
    let raised = Raised::at(node, kind, "add `--requirepass PASSWORD`");
    node.password = Some("secret".into());
    restart(node);
    raised.ends(node)
}

pub fn remove_the_variable(kind: Kind) -> Option<Ended> {
    let mut cluster = with_ignored_password();
    let node = &mut cluster.nodes[0];
    let raised = Raised::at(node, kind, "remove that variable");
    node.env.retain(|(name, _)| !raised.cause.ends_with(name));
    restart(node);
    raised.ends(node)
}
