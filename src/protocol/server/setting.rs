//! Declares each setting that has an effect, in one table. A row has the setting's purpose, the
//! Rust type in which it is [read](crate::Parameters::read), its name, its valid values and its
//! default. The macro makes a typed constant of each row, such as [`MAXMEMORY`].
//!
//! Most code reads a setting each time that it needs the value. For the remaining settings, the
//! node's start and CONFIG SET both call `src/node/server_commands/config_set.rs:apply`.

use std::marker::PhantomData;
use std::time::Duration;

use nodesync_base::types::units::TimeUnit::{Micros, Millis, Seconds};

use super::event_classes::EventClasses;
use super::setting_kind::COUNT;
use super::setting_kind::SettingType::{
    self, Bytes, BytesOrPercent, Events, Number, OneOf, PerUser, Percentiles, Text, Time, YesNo,
    Zone,
};

/// A handle for a setting whose value has the type `T`.
pub struct Setting<T> {
    /// The setting's index in the table.
    pub(super) row: usize,
    value: PhantomData<T>,
}

/// The name of a setting, its valid values, and its default.
pub(super) type Declaration = (&'static str, SettingType, &'static str);

/// The ways in which a setting gets its value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SettingSource {
    /// CONFIG SET, and a flag that is made from the row (`src/node/config/parameters.rs`).
    RowFlag,
    /// CONFIG SET, and a flag with a public field in the node's `Config`. That flag takes its
    /// default from the row, and keeps its released spellings: there `1g` is 1024 MiB.
    OwnFlag,
    /// Only a flag of the node. The row's default serves connections that have no node.
    StartOnly,
}

macro_rules! settings {
    ($($origin:ident {$(
        $(#[$doc:meta])+
        $constant:ident: $type:ty = ($name:literal, $kind:expr, $default:literal);
    )+})+) => {
        #[expect(non_camel_case_types, reason = "it numbers the constants")]
        #[allow(clippy::upper_case_acronyms)]
        enum Row {
            $($($constant,)+)+
        }

        pub(super) const TABLE: &[Declaration] = &[$($(($name, $kind, $default),)+)+];

        const ORIGINS: &[SettingSource] = &[$($((SettingSource::$origin, $name).0,)+)+];

        $($(
            $(#[$doc])+
            pub const $constant: Setting<$type> =
                Setting { row: Row::$constant as usize, value: PhantomData };
        )+)+
    };
}

settings! {
    RowFlag {
        /// True if the node defragments its memory by itself.
        ACTIVEDEFRAG: bool = ("activedefrag", YesNo, "yes");
        /// The most entries in COMMANDLOG's log of large replies.
        COMMANDLOG_LARGE_REPLY_MAX_LEN: u64 =
            ("commandlog-large-reply-max-len", Number(0, 1_000_000), "128");
        /// The most entries in COMMANDLOG's log of large requests.
        COMMANDLOG_LARGE_REQUEST_MAX_LEN: u64 =
            ("commandlog-large-request-max-len", Number(0, 1_000_000), "128");
        /// The bytes from which a reply is large. Valkey's default is 1 MB, but here a connection
        /// measures its commands only if this is set.
        COMMANDLOG_REPLY_LARGER_THAN: Option<u64> =
            ("commandlog-reply-larger-than", Number(-1, i64::MAX), "-1");
        /// The bytes from which a request is large.
        COMMANDLOG_REQUEST_LARGER_THAN: Option<u64> =
            ("commandlog-request-larger-than", Number(-1, i64::MAX), "-1");
        /// The length beyond which a HyperLogLog becomes dense.
        HLL_SPARSE_MAX_BYTES: u64 = ("hll-sparse-max-bytes", Bytes, "3000");
        /// The time from which LATENCY records a command; 0 for never.
        LATENCY_MONITOR_THRESHOLD: Duration =
            ("latency-monitor-threshold", Time(Millis, 0, i64::MAX), "0");
        /// True if the node keeps a histogram of each command's latencies.
        LATENCY_TRACKING: bool = ("latency-tracking", YesNo, "yes");
        /// The latency percentiles that INFO shows.
        LATENCY_TRACKING_INFO_PERCENTILES: String =
            ("latency-tracking-info-percentiles", Percentiles, "50 99 99.9");
        /// The level of the log, by Redis's name. A node begins with that of `--log-level`.
        LOGLEVEL: String =
            ("loglevel", OneOf(&["debug", "verbose", "notice", "warning", "nothing"]), "notice");
        /// The most clients of each user on this node, such as `200,worker:1000`; 0 for no limit.
        MAXCLIENTS_PER_USER: String = ("maxclients-per-user", PerUser, "0");
        /// The limit on the memory of all clients. A node begins with `--max-client-memory`.
        MAXMEMORY_CLIENTS: ClientLimit = ("maxmemory-clients", BytesOrPercent, "0");
        /// The limit on the texts of scripts and functions; 0 for none.
        MAXMEMORY_SCRIPTS: u64 = ("maxmemory-scripts", Bytes, "0");
        /// The keyspace notifications that the node publishes.
        NOTIFY_KEYSPACE_EVENTS: EventClasses = ("notify-keyspace-events", Events, "");
        /// The time after which a script ends without an effect.
        SCRIPT_TIME_LIMIT: Duration =
            ("script-time-limit", Time(Millis, 1, i32::MAX as i64), "5000");
        /// The dialect of a query without `DIALECT`.
        SEARCH_DEFAULT_DIALECT: u64 = ("search-default-dialect", Number(1, 4), "1");
        /// The time-out of a query without `TIMEOUT`. A node begins with `--request-timeout`.
        SEARCH_TIMEOUT: Duration = ("search-timeout", Time(Millis, 0, i64::MAX), "10000");
        /// The time from which SLOWLOG records a command. It is ten times Redis's default, because
        /// a write waits for disks and other nodes.
        SLOWLOG_LOG_SLOWER_THAN: Option<Duration> =
            ("slowlog-log-slower-than", Time(Micros, -1, i64::MAX), "100000");
        /// The most entries in SLOWLOG.
        SLOWLOG_MAX_LEN: u64 = ("slowlog-max-len", Number(0, 1_000_000), "128");
        /// The step in which a trim with `~` removes entries.
        STREAM_NODE_MAX_ENTRIES: u64 = ("stream-node-max-entries", COUNT, "100");
        /// The time after which an idle client is closed; 0 for never.
        TIMEOUT: Duration = ("timeout", Time(Seconds, 0, i32::MAX as i64), "0");
        /// The most keys that are tracked for the caches of clients; 0 for no limit.
        TRACKING_TABLE_MAX_KEYS: u64 = ("tracking-table-max-keys", COUNT, "1000000");
    }

    OwnFlag {
        /// The zone that the node announces to clients and peers; empty for none.
        AVAILABILITY_ZONE: String = ("availability-zone", Zone, "");
        /// The memory for the feed of recent writes that the command CHANGES reads; 0 for no feed.
        FEED_MEMORY: u64 = ("feed-memory", Bytes, "0");
        /// The time for which the state before a flush is kept. 0 purges the kept states.
        KEEP_FLUSHED: Duration = ("keep-flushed", Time(Seconds, 0, i64::MAX), "3600");
        /// The password at the source of REPLICAOF; empty for none.
        MASTERAUTH: String = ("masterauth", Text, "");
        /// The user at the source of REPLICAOF; empty for `default`.
        MASTERUSER: String = ("masteruser", Text, "");
        /// The most clients at a time. A start lowers it to the limit on open files.
        MAXCLIENTS: u64 = ("maxclients", Number(1, u32::MAX as i64), "10000");
        /// The limit on all data, in memory and on disk; 0 to keep all values in memory.
        MAXDISK: u64 = ("maxdisk", Bytes, "0");
        /// The limit on the data in memory; 0 for none. A node begins with half of its memory.
        MAXMEMORY: u64 = ("maxmemory", Bytes, "0");
        /// The memory of the process, if that is less than the system allows; 0 for no such limit.
        PROCESS_MEMORY: u64 = ("process-memory", Bytes, "0");
        /// True if the link to the source of REPLICAOF uses TLS.
        TLS_REPLICATION: bool = ("tls-replication", YesNo, "no");
    }

    StartOnly {
        /// True if the node has a file for ACL LOAD and ACL SAVE.
        ACLFILE: bool = ("aclfile", Text, "");
        /// True if the node has a file for SAVE and BGSAVE.
        DUMP_FILE: bool = ("dump-file", Text, "");
        /// True if reads stay strong after READONLY.
        IGNORE_READONLY: bool = ("ignore-readonly", YesNo, "no");
        /// The wait after which a request fails.
        REQUEST_TIMEOUT: Option<Duration> = ("request-timeout", Time(Millis, -1, i64::MAX), "-1");
    }
}

/// The rows with one of these sources.
pub(super) fn declared(origins: &[SettingSource]) -> impl Iterator<Item = &'static Declaration> {
    let rows = TABLE.iter().zip(ORIGINS);
    rows.filter(|(_, origin)| origins.contains(origin)).map(|(row, _)| row)
}

impl<T> Setting<T> {
    /// The setting's name in CONFIG GET.
    pub const fn name(&self) -> &'static str {
        TABLE[self.row].0
    }

    /// The setting's default, as CONFIG GET shows it.
    pub const fn default_text(&self) -> &'static str {
        TABLE[self.row].2
    }

    /// True if `changes` set this setting.
    pub fn is_in(&self, changes: &[(&str, String)]) -> bool {
        changes.iter().any(|(name, _)| *name == self.name())
    }
}

impl<T: SettingValue> Setting<T> {
    /// The value that `changes` give this setting, if any.
    pub fn changed(&self, changes: &[(&str, String)]) -> Option<T> {
        let (_, text) = changes.iter().rfind(|(name, _)| *name == self.name())?;
        Some(T::of(self.row, TABLE[self.row].1.number(text), || text.clone()))
    }
}

/// The value of `maxmemory-clients`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientLimit {
    /// 0 means no limit.
    Bytes(u64),
    /// A part of `maxmemory`.
    Percent(u64),
}

/// A type in which settings are read.
pub trait SettingValue {
    /// Converts the setting in `row` from its number or its text. Calling `text` takes a lock.
    fn of(row: usize, number: i64, text: impl FnOnce() -> String) -> Self;
}

impl SettingValue for String {
    fn of(_: usize, _: i64, text: impl FnOnce() -> String) -> String {
        text()
    }
}

impl SettingValue for bool {
    fn of(_: usize, number: i64, _: impl FnOnce() -> String) -> bool {
        number != 0
    }
}

impl SettingValue for u64 {
    fn of(_: usize, number: i64, _: impl FnOnce() -> String) -> u64 {
        number.cast_unsigned()
    }
}

impl SettingValue for Duration {
    #[inline]
    fn of(row: usize, number: i64, _: impl FnOnce() -> String) -> Duration {
        match TABLE[row].1 {
            Time(Micros, ..) => Duration::from_micros(number.cast_unsigned()),
            Time(Millis, ..) => Duration::from_millis(number.cast_unsigned()),
            Time(Seconds, ..) => Duration::from_secs(number.cast_unsigned()),
            _ => unreachable!("only a time is declared as a duration"),
        }
    }
}

impl SettingValue for EventClasses {
    fn of(_: usize, number: i64, _: impl FnOnce() -> String) -> EventClasses {
        EventClasses::from_bits(number as u32)
    }
}

impl SettingValue for ClientLimit {
    fn of(_: usize, number: i64, _: impl FnOnce() -> String) -> ClientLimit {
        let size = number.unsigned_abs();
        if number < 0 { ClientLimit::Percent(size) } else { ClientLimit::Bytes(size) }
    }
}

/// As in Redis, -1 turns an optional setting off.
impl<T: SettingValue> SettingValue for Option<T> {
    #[inline]
    fn of(row: usize, number: i64, text: impl FnOnce() -> String) -> Option<T> {
        (number >= 0).then(|| T::of(row, number, text))
    }
}
