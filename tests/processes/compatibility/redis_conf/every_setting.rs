//! Walks the table of settings: each one is edited in each kind of file, and must then hold.
//!
//! A switch is flipped and a number is raised by one, so most new settings need no line here.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use clap::CommandFactory;
use nodesync::config::{NodeArgs, setting_name, settings};

use super::{DUMP, Daemon, health, outcome};
use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, KillOnDrop};
use crate::common::tool::command;
use crate::common::{SOON, eventually, shared};
use crate::security::tls::Authority;

/// The sign that an edit has not gone unnoticed.
#[derive(Clone, Copy)]
enum Proof {
    /// CONFIG GET has the value, or a health condition names the setting.
    Value,
    /// The reply to this command has this text.
    Reply(&'static str, &'static str),
    /// The log has this text.
    Log(&'static str),
    /// The start fails with this text.
    Refusal(&'static str),
}

use Proof::{Log, Refusal, Reply, Value};

const TLS: &str = "tls-cert-file tls-key-file tls-ca-cert-file";

/// A setting, its new value, the settings that it needs, and the proof. `FREE` is a free port.
#[rustfmt::skip]
const EDITS: &[(&str, &str, &str, Proof)] = &[
    ("port", "FREE", "", Value),
    ("peers", "127.0.0.1:FREE", "", Value),
    // A running node that has its data shows none of these four, so each must fail a check.
    ("join", "127.0.0.1:FREE", "peers", Refusal("cannot be used with")),
    ("extend", "127.0.0.1:FREE", "tcp", Refusal("only a single node")),
    ("masterauth", "secret", "masterauth-file", Refusal("cannot be used with")),
    ("protected-mode", "maybe", "", Refusal("protected-mode")),
    ("standby", "yes", "join", Value),
    ("availability-zone", "east", "", Value),
    ("id", "2", "", Refusal("node 1")),
    ("cluster", "other", "", Refusal("the same --cluster")),
    ("dir", "other", "", Reply("CONFIG GET dir", "other")),
    ("bind", "127.0.0.2", "", Value),
    ("bind-also", "127.0.0.2", "", Reply("CONFIG GET bind", "127.0.0.2")),
    ("unixsocket", "second.socket", "", Value),
    ("unixsocketperm", "700", "", Value),
    ("advertise", "localhost", "", Value),
    ("advertise-internal", "1=localhost:FREE", "", Value),
    ("advertise-external", "1=localhost:FREE", "", Value),
    ("redis-version", "7.2.0", "", Value),
    ("sentinel-master-name", "other", "", Value),
    ("sentinel-port", "FREE", "", Value),
    ("sentinel-advertise-port", "7", "sentinel-port", Value),
    ("requirepass", "secret", "", Reply("AUTH secret", "OK")),
    ("requirepass-file", "secret", "", Log("--requirepass-file begins")),
    ("peer-secret-file", "none", "", Refusal("cannot read")),
    ("masterauth-file", "secret", "", Log("--masterauth-file begins")),
    ("masteruser", "other", "masterauth", Value),
    ("aclfile", "users", "", Reply("ACL USERS", "listed")),
    ("acl-user", "named on", "", Reply("ACL USERS", "named")),
    ("rename-command", "keys", "", Value),
    ("tls-cert-file", "node.crt", TLS, Value),
    ("tls-key-file", "node.key", TLS, Value),
    ("tls-ca-cert-file", "ca.pem", TLS, Value),
    ("tls-auth-clients-user", "CN", TLS, Value),
    ("tls-only", "yes", TLS, Value),
    ("tls-peers", "yes", TLS, Value),
    ("tls-replication", "yes", TLS, Value),
    ("tls-protocols", "TLSv1.3", "", Value),
    ("feature-level", "9", "", Value),
    ("http", "off", "", Value),
    ("dump-file", "saved.rdb", "", Value),
    ("preload", "old.rdb", "", Log("old.rdb is not loaded")),
    ("max-retained-log", "9000000", "", Value),
    ("max-key-size", "1000", "", Value),
    ("process-memory", "2000000000", "", Value),
    ("maxdisk", "900000000", "", Value),
    ("maxmemory-policy", "allkeys-lru", "", Value),
    ("maxmemory-quota", "0,5:900000", "", Value),
    ("consistency", "eventual", "", Value),
    ("backup-every", "1h", "backup-dir", Reply("CONFIG GET backup-every", "3600")),
    ("backup-keep", "3", "backup-dir backup-every", Value),
    ("backup-dir", "backups", "backup-every", Value),
    ("archive", "backups", "", Value),
    ("archive-keep", "2w", "archive", Reply("CONFIG GET archive-keep", "1209600")),
    ("archive-snapshot-every", "2h", "archive", Reply("CONFIG GET archive-snapshot-every", "7200")),
    ("encrypt-to", "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p", "", Value),
    ("io", "threads", "", Value),
    ("latency-tracking-info-percentiles", "75", "", Value),
    ("loglevel", "warning", "", Value),
    ("notify-keyspace-events", "K", "", Value),
    ("log-level", "warn", "", Reply("CONFIG GET loglevel", "warning")),
    ("logfile", "other.log", "", Value),
    ("pidfile", "pid", "", Value),
    ("daemonize", "yes", "pidfile", Value),
    ("log-format", "json", "", Log("{\"")),
    ("audit-log", "audit", "", Value),
    ("log-date", "yes", "", Log("\n20")),
];

type Lines<'a> = BTreeMap<&'a str, String>;

/// The last text of a reply: the value for CONFIG GET, and the last user for ACL USERS.
fn last_text(socket: &Path, line: &str) -> Option<String> {
    match ask(&mut Resp::connect_unix(socket).ok()?, line) {
        reply if reply.error().is_some() => None,
        reply if reply.is_ok() => Some("OK".into()),
        reply => {
            Some(reply.items().last().unwrap_or_else(|| panic!("{line}: add it to EDITS")).text())
        }
    }
}

/// The edit for a setting that [`EDITS`] lacks.
fn changed(name: &str, value: &str) -> String {
    match value {
        "yes" => "no".into(),
        "no" => "yes".into(),
        number => (number.parse::<i64>().expect(name) + 1).to_string(),
    }
}

fn walk(node_with: fn(&Path, &Lines<'_>) -> Command) {
    let _shared = shared();
    let (cluster, parser) = (Cluster::new(2, &[]), NodeArgs::command());
    let (dir, [port, free]) =
        (cluster.scratch.path(), [0, 1].map(|it| cluster.nodes[it].port.to_string()));
    Authority::new(dir, "ca").issue(dir, "node");
    ["other", "backups"].iter().for_each(|name| fs::create_dir(dir.join(name)).unwrap());
    for (name, bytes) in
        [("secret", &b"secret "[..]), ("users", b"user listed on"), ("old.rdb", DUMP)]
    {
        fs::write(dir.join(name), bytes).unwrap();
    }
    let socket = dir.join("socket");
    let base = [
        ("port", &*port),
        ("id", "1"),
        ("bind", "127.0.0.1"),
        ("log-date", "no"),
        ("unixsocket", socket.to_str().unwrap()),
    ];
    let base = Lines::from(base.map(|(name, value)| (name, value.to_owned())));
    let start = |lines: &Lines<'_>| {
        let log = fs::File::create(dir.join("log")).unwrap();
        KillOnDrop(node_with(dir, lines).stderr(log).spawn().unwrap())
    };
    let row = |name: &str| EDITS.iter().find(|row| row.0 == name);
    let first = start(&base);
    eventually("the first start", SOON, || last_text(&socket, "SET a 1"));
    let value_of = |name| match row(name) {
        Some(row) => (name, row.1.replace("FREE", &free)),
        None => (name, changed(name, &last_text(&socket, &format!("CONFIG GET {name}")).unwrap())),
    };
    let edits: Lines<'_> = settings(&parser).map(setting_name).map(value_of).collect();
    drop(first);

    for (name, value) in &edits {
        let (needed, proof) = row(name).map_or(("", Value), |row| (row.2, row.3));
        let mut lines = base.clone();
        lines.extend(needed.split_whitespace().chain([*name]).map(|it| (it, edits[it].clone())));
        let mut node = match proof {
            Refusal(text) => {
                let (code, said) = outcome(node_with(dir, &lines));
                assert!(code != Some(0) && said.contains(text), "{name}: {said}");
                continue;
            }
            _ => start(&lines),
        };
        let (socket, log) =
            (dir.join(&lines["unixsocket"]), || fs::read_to_string(dir.join("log")).unwrap());
        eventually(name, SOON, || {
            assert!(node.0.try_wait().unwrap().is_none_or(|it| it.success()), "{name}: {}", log());
            let holds = match proof {
                Reply(line, text) => last_text(&socket, line)?.contains(text),
                Log(text) => log().contains(text),
                _ => has_value(&mut Resp::connect_unix(&socket).ok()?, name, value),
            };
            holds.then_some(())
        });
        if *name == "daemonize" {
            drop(Daemon::of(&dir.join("pid")));
            eventually("the daemon stops", SOON, || (!dir.join("pid").exists()).then_some(()));
        }
    }
}

fn has_value(client: &mut Resp, name: &str, value: &str) -> bool {
    let reply = ask(client, &format!("CONFIG GET {name}"));
    reply.error().is_none()
        && (reply.items().last().is_some_and(|it| it.text() == value)
            || health(client).contains(&format!(" for {name},")))
}

/// Writes the file `name`, and returns the command that starts a node with it.
fn by(dir: &Path, flag: &str, name: &str, lines: impl Iterator<Item = String>) -> Command {
    fs::write(dir.join(name), lines.collect::<String>()).unwrap();
    let mut command = command(&format!("{flag} {name}"));
    command.current_dir(dir).env_remove("NODESYNC_IO");
    command
}

#[test]
fn in_a_redis_conf() {
    walk(|dir, all| {
        by(dir, "", "redis.conf", all.iter().map(|(name, it)| format!("{name} {it:?}\n")))
    });
}

#[test]
fn in_a_toml_file() {
    walk(|dir, all| {
        by(dir, "--config", "node.toml", all.iter().map(|(name, it)| format!("{name} = {it:?}\n")))
    });
}
