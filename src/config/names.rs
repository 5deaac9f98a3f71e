//! Names of settings in Redis and other systems, and what to write instead.

/// Names that do not exist here, with an explanation that says what to write.
const FOREIGN: [(&[&str], &str); 22] = [
    (
        &["daemonize", "supervised", "pidfile"],
        "a node runs in the foreground: leave it out, and start the node by a service manager or \
         with `&` after the command",
    ),
    (
        &["appendonly", "appendfsync", "appendfilename", "appenddirname", "aof-use-rdb-preamble"],
        "leave it out: every write is in the log on the disks of a majority before its reply",
    ),
    (
        &["save", "dbfilename", "stop-writes-on-bgsave-error", "rdbcompression", "rdbchecksum"],
        "leave it out: a node takes snapshots by itself; for backups write `--backup-every 1h \
         --backup-dir DIR`",
    ),
    (
        &["replicaof", "slaveof"],
        "a node joins a cluster by `--join HOST:PORT`, the address of any member; a cluster \
         follows a Redis after the command `REPLICAOF`",
    ),
    (&["password", "password-file", "auth"], "write `--requirepass-file FILE`"),
    (&["host", "hostname", "address", "listen"], "write `--bind ADDRESS`"),
    (&["data", "data-dir", "datadir"], "write `--dir DIR`"),
    (&["name", "node-id"], "write `--id NUMBER`"),
    (&["initial-cluster", "nodes", "members", "seeds"], "write `--peers HOST:PORT,HOST:PORT`"),
    (&["loglevel", "verbose"], "write `--log-level debug`"),
    (&["logfile"], "the log goes to standard error: write `2>>FILE` after the command"),
    (
        &["cluster-config-file"],
        "leave it out: every node is a member of a cluster, and elects a leader with the others",
    ),
    (
        &["sentinel"],
        "every node is a sentinel: write `--sentinel-master-name NAME`, and `--sentinel-port \
         26379` for a port of its own",
    ),
    (&["cluster-node-timeout", "repl-timeout"], "write `--election-timeout MILLISECONDS`"),
    (
        &[
            "cluster-announce-ip",
            "cluster-announce-port",
            "cluster-announce-hostname",
            "replica-announce-ip",
            "replica-announce-port",
        ],
        "write `--advertise HOST:PORT`",
    ),
    (&["maxmemory-clients"], "write `--max-client-memory BYTES`"),
    (&["proto-max-bulk-len"], "write `--max-value-size BYTES`"),
    (&["tls-port"], "TLS is on the same port: write `--tls-only yes` to refuse clear text"),
    (&["tls-cluster"], "write `--tls-peers yes`"),
    (&["aclfile", "user"], "users are made by the command `ACL SETUSER`, once for all nodes"),
    (&["io-threads"], "write `--io-loops NUMBER`"),
    (
        &["timeout", "slowlog-log-slower-than", "slowlog-max-len", "notify-keyspace-events"],
        "it is set at run time: `nodesync cli config set NAME VALUE`",
    ),
];

/// The explanation for a setting that only other systems have.
pub fn foreign(name: &str) -> Option<&'static str> {
    FOREIGN.iter().find(|(names, _)| names.contains(&name)).map(|(_, instead)| *instead)
}

/// The most similar name, for "did you mean".
pub fn nearest<'a>(wanted: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    const SIMILAR: f64 = 0.8;
    let similar = names.map(|name| (strsim::jaro(wanted, name), name));
    let best = similar.max_by(|(one, _), (other, _)| one.total_cmp(other));
    best.filter(|(similarity, _)| *similarity > SIMILAR).map(|(_, name)| name)
}
