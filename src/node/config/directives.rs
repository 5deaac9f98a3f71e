//! The directives of Redis 7.0 to 8.8 and of Valkey up to 9.1, and how a node treats each of them.
//!
//! A node can start from an existing redis.conf. Each directive must then be translated into a
//! flag, be skipped as unnecessary, or be refused with advice. None may be dropped silently.
//!
//! A directive that a node has as a flag, with the same name and meaning, needs no row. Neither
//! does a directive that the tables of CONFIG SET (`Parameters`) have. A directive that can
//! restrict access or load data must never be [`DirectiveRule::Unnecessary`].
//! `tests/processes/compatibility/redis_conf` asks the real servers for their directives.
//!
//! The same rules serve CONFIG SET, and the hints for a Redis name in a TOML file or a variable.

use nodesync_protocol::Parameters;

/// The treatment of a directive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectiveRule {
    /// The directive sets this flag.
    Flag(&'static str),
    /// The directive sets this flag to a size in Redis's units.
    Size(&'static str),
    /// The directive sets the flag of the same name to a path, which is relative to `dir`.
    Path,
    /// `redis/translation.rs` has code for the directive. The text says how a node does the same.
    Special(&'static str),
    /// The directive has no effect, and is reported with this reason.
    Unnecessary(&'static str),
    /// A node always behaves as with these values, which `|` separates. It refuses other values
    /// with this advice.
    Only(&'static str, &'static str),
    /// The directive is refused with this advice.
    Refused(&'static str),
}

use DirectiveRule::{Flag, Only, Path, Refused, Size, Special, Unnecessary};

const TUNING: &str = "a node has its own data structures, threads and diagnostics";

/// Each rule with the names of its directives.
#[rustfmt::skip]
static RULES: &[(DirectiveRule, &str)] = &[
    (Flag("io-loops"), "io-threads"),
    (Flag("masterauth"), "primaryauth"),
    (Flag("masteruser"), "primaryuser"),
    (Size("maxmemory"), "maxmemory"),
    (Size("max-value-size"), "proto-max-bulk-len"),
    (Flag("daemonize"), "daemonize"),
    (Path, "aclfile logfile pidfile tls-ca-cert-file tls-cert-file tls-key-file unixsocket"),

    (Special("`--preload FILE` loads the data of a Redis"),
     "appenddirname appendfilename dbfilename"),
    (Special("write `--advertise HOST:PORT`"),
     "cluster-announce-hostname cluster-announce-ip cluster-announce-port \
      cluster-announce-tls-port cluster-preferred-endpoint-type replica-announce-ip \
      replica-announce-port slave-announce-ip slave-announce-port"),
    (Special("TLS is on the same port: write `--tls-only yes` to refuse clear text"), "tls-port"),
    (Special("write `--tls-peers yes`"), "tls-cluster"),
    (Special("write `--aclfile FILE`"), "user"),
    (Special("JSON, search, time series and Bloom filters are built in"), "loadmodule"),
    (Special("a node reports to systemd by itself"), "supervised"),
    (Special("a script blocks no other command, but fails after `script-time-limit`"),
     "busy-reply-threshold lua-time-limit"),
    (Special("any voter may lead, and the highest id does; write `standby yes` for a member that \
              never leads"),
     "replica-priority slave-priority"),
    (Special("only a redis.conf can include other files"), "include"),

    (Unnecessary("every write is on disk before its reply, and outlasts a restart"),
     "aof-disable-auto-gc aof-rewrite-incremental-fsync aof-timestamp-enabled \
      aof-use-rdb-preamble appendfsync appendonly auto-aof-rewrite-min-size \
      auto-aof-rewrite-percentage no-appendfsync-on-rewrite rdb-del-sync-files \
      rdb-save-incremental-fsync rdbchecksum rdbcompression save shutdown-on-sigint \
      shutdown-on-sigterm shutdown-timeout stop-writes-on-bgsave-error"),
    (Unnecessary("nodes replicate and fail over by Raft, and each of them accepts writes"),
     "cluster-allow-pubsubshard-when-down cluster-allow-replica-migration \
      cluster-announce-bus-port cluster-announce-human-nodename cluster-blacklist-ttl \
      cluster-config-file cluster-config-save-behavior cluster-link-sendbuf-limit \
      cluster-manual-failover-timeout cluster-message-gossip-perc cluster-migration-barrier \
      cluster-node-timeout cluster-ping-interval cluster-port cluster-replica-validity-factor \
      cluster-require-full-coverage cluster-slave-validity-factor \
      cluster-slot-migration-handoff-max-lag-bytes cluster-slot-migration-log-max-len \
      cluster-slot-migration-max-archived-tasks cluster-slot-migration-sync-buffer-drain-timeout \
      cluster-slot-migration-write-pause-timeout dual-channel-replication-enabled \
      min-replicas-max-lag min-slaves-max-lag propagation-error-behavior repl-backlog-size \
      repl-backlog-ttl repl-disable-tcp-nodelay repl-diskless-load repl-diskless-sync \
      repl-diskless-sync-delay repl-diskless-sync-max-replicas repl-mptcp \
      repl-ping-replica-period repl-ping-slave-period repl-rdb-channel repl-timeout \
      replica-full-sync-buffer-limit replica-ignore-disk-write-errors replica-ignore-maxmemory \
      replica-lazy-flush replica-read-only replica-serve-stale-data \
      slave-ignore-maxmemory slave-lazy-flush slave-read-only \
      slave-serve-stale-data slot-migration-max-failover-repl-bytes"),
    (Unnecessary(TUNING),
     "acllog-max-len active-defrag-cycle-max active-defrag-cycle-min active-defrag-cycle-us \
      active-defrag-ignore-bytes active-defrag-max-scan-fields active-defrag-threshold-lower \
      active-defrag-threshold-upper always-show-logo aof-rewrite-cpulist aof_rewrite_cpulist \
      array-slice-size array-sparse-kmax array-sparse-kmin bgsave-cpulist bgsave_cpulist \
      bio-cpulist bio_cpulist cluster-compatibility-sample-ratio cluster-slot-stats-enabled \
      crash-log-enabled crash-memcheck-enabled debug-context disable-thp enable-debug-assert \
      events-per-io-thread extended-redis-compatibility hash-seed ignore-warnings \
      io-threads-always-active io-threads-do-reads key-load-delay key-memory-histograms \
      lazyexpire-nested-arbitrary-keys list-max-ziplist-entries list-max-ziplist-value \
      loading-process-events-interval-bytes log-timestamp-format lookahead \
      lua-replicate-commands max-new-connections-per-cycle max-new-tls-connections-per-cycle \
      min-io-threads-avoid-copy-reply min-string-size-avoid-copy-reply \
      min-string-size-avoid-copy-reply-threaded mptcp oom-score-adj-values \
      prefetch-batch-max-size proc-title-template rdb-key-save-delay rdma-bind \
      rdma-completion-vector rdma-rx-size server-cpulist server_cpulist set-proc-title \
      slowlog-entry-max-argc slowlog-entry-max-string-len syslog-facility syslog-ident \
      tcp-backlog tcp-keepalive use-exit-on-panic vset-force-single-threaded-execution \
      watchdog-period"),
    (Unnecessary("a node tunes TLS and reloads its certificates by itself"),
     "tls-auto-reload-interval tls-dh-params-file tls-prefer-server-ciphers \
      tls-session-cache-size tls-session-cache-timeout tls-session-caching"),
    (Unnecessary("`maxmemory-clients` limits the buffers of all clients"),
     "client-output-buffer-limit client-query-buffer-limit"),
    (Unnecessary("no client can load a module, change a path, or stop the node by DEBUG"),
     "enable-debug-command enable-module-command enable-protected-configs"),
    (Unnecessary("a node writes no crash report, but a warning can name a key or a user"),
     "hide-user-data-from-log"),
    (Unnecessary("`databases` also holds in cluster mode"), "cluster-databases"),

    (Only("no one|", "write `join HOST:PORT` to join a cluster of NodeSync; `nodesync migrate` \
                      follows a Redis"),
     "replicaof slaveof"),
    (Only("0", "each write waits for a majority of the members, so three nodes keep two copies"),
     "min-replicas-to-write min-slaves-to-write"),
    (Only("resetchannels", "give each user the rule `allchannels`"), "acl-pubsub-default"),
    (Only("0", "repair the AOF with `redis-check-aof --fix`"), "aof-load-corrupt-tail-max-size"),
    (Only("strict", "a node loads only versions of RDB that it knows"), "rdb-version-check"),
    (Only("no", "only eventual sessions read without a majority"), "cluster-allow-reads-when-down"),
    (Only("no", "write `standby yes` for a member that never leads"),
     "cluster-replica-no-failover cluster-slave-no-failover"),
    (Only("yes", "a node announces all members"), "replica-announced"),
    (Only("|0", "write `advertise HOST:PORT`"),
     "cluster-announce-client-ipv4 cluster-announce-client-ipv6 cluster-announce-client-port \
      cluster-announce-client-tls-port"),
    (Only("|0", "the system's routes decide how a node reaches its peers"),
     "bind-source-addr socket-mark-id"),
    (Only("0", "a node has no RDMA"), "rdma-port"),
    (Only("", "put the socket into a directory of that group with the setgid bit"),
     "unixsocketgroup"),
    (Only("no", "`nodesync import --follow` holds expiries back by itself"), "import-mode"),
    (Only("|C|POSIX", "a node compares strings by their bytes"), "locale-collate"),
    (Only("no", "the sandbox of scripts cannot be opened"),
     "lua-enable-deprecated-api lua-enable-insecure-api"),
    (Only("no", "set `OOMScoreAdjust` in the unit of systemd"), "oom-score-adj"),
    (Only("no", "write `logfile FILE`, or let the service manager collect standard error"),
     "syslog-enabled"),
    (Only("100", "`XCFGSET` sets this for a stream"), "stream-idmp-duration stream-idmp-maxsize"),
    (Only("", "a node always offers AES-GCM and ChaCha20, with forward secrecy"),
     "tls-ciphers tls-ciphersuites"),
    (Only("", "put all authorities into the file of `tls-ca-cert-file`"), "tls-ca-cert-dir"),
    (Only("", "a node also shows `tls-cert-file` to the servers that it calls"),
     "tls-client-cert-file tls-client-key-file"),
    (Only("", "decrypt the key with `openssl pkey`"), "tls-client-key-file-pass tls-key-file-pass"),

    (Refused("every node is a Sentinel: write `--sentinel-master-name NAME`, and \
              `--sentinel-port 26379` for a port of its own"),
     "sentinel"),
];

/// The names of the directives that have a row.
pub fn names<'a>() -> impl Iterator<Item = &'a str> {
    RULES.iter().flat_map(|(_, names)| names.split(' '))
}

/// The rule for the directive with this name in lower case.
pub fn rule(name: &str) -> Option<DirectiveRule> {
    let row = RULES.iter().find(|(_, names)| names.split(' ').any(|known| known == name));
    row.map(|(rule, _)| *rule)
        .or_else(|| Parameters::alias(name).map(Flag))
        .or_else(|| Parameters::has_no_effect(name).then_some(Unnecessary(TUNING)))
        .or_else(|| Parameters::fixed(name).map(|value| Only(value, "this value is fixed")))
}

impl DirectiveRule {
    /// What to write in TOML or in a variable, which take no directives of Redis.
    pub fn advice(self) -> Option<String> {
        match self {
            Flag(flag) | Size(flag) => Some(format!("write `--{flag}`")),
            Path => None,
            Unnecessary(text) | Only(_, text) => Some(format!("leave it out: {text}")),
            Special(advice) | Refused(advice) => Some(advice.into()),
        }
    }
}
