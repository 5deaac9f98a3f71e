//! The settings that CONFIG SET changes with an effect. Each is declared once: with the type in
//! which it is [read](crate::Parameters::read), its name, its valid values and its default.
//!
//! Each is also a flag (`src/node/config/parameters.rs`). For `maxclients`, `maxmemory`,
//! `maxmemory-clients` and `loglevel`, the node has its own initial values.

use std::marker::PhantomData;
use std::time::Duration;

use nodesync_base::types::units::TimeUnit::{Micros, Millis, Seconds};

use super::setting_kind::COUNT;
use super::setting_kind::Kind::{
    self, Bytes, BytesOrPercent, Events, Number, OneOf, Percentiles, Text, Time, YesNo, Zone,
};

/// Names a setting whose value is a `T`.
pub struct Setting<T> {
    /// Its position in the table.
    pub(super) row: usize,
    value: PhantomData<T>,
}

macro_rules! settings {
    ($($constant:ident: $type:ty = ($name:literal, $kind:expr, $default:literal);)+) => {
        #[expect(non_camel_case_types, reason = "it numbers the constants")]
        #[allow(clippy::upper_case_acronyms)]
        enum Row {
            $($constant,)+
        }

        pub(super) const APPLIED: &[(&str, Kind, &str)] = &[$(($name, $kind, $default),)+];

        $(
            #[doc = concat!("`", $name, "`")]
            pub const $constant: Setting<$type> =
                Setting { row: Row::$constant as usize, value: PhantomData };
        )+
    };
}

settings! {
    AVAILABILITY_ZONE: String = ("availability-zone", Zone, "");
    COMMANDLOG_LARGE_REPLY_MAX_LEN: u64 =
        ("commandlog-large-reply-max-len", Number(0, 1_000_000), "128");
    COMMANDLOG_LARGE_REQUEST_MAX_LEN: u64 =
        ("commandlog-large-request-max-len", Number(0, 1_000_000), "128");
    // Valkey has 1 MB. Here a session measures its commands only on request.
    COMMANDLOG_REPLY_LARGER_THAN: Option<u64> =
        ("commandlog-reply-larger-than", Number(-1, i64::MAX), "-1");
    COMMANDLOG_REQUEST_LARGER_THAN: Option<u64> =
        ("commandlog-request-larger-than", Number(-1, i64::MAX), "-1");
    HLL_SPARSE_MAX_BYTES: u64 = ("hll-sparse-max-bytes", Bytes, "3000");
    KEEP_FLUSHED: Duration = ("keep-flushed", Time(Seconds, 0, i64::MAX), "3600");
    LATENCY_MONITOR_THRESHOLD: Duration =
        ("latency-monitor-threshold", Time(Millis, 0, i64::MAX), "0");
    LATENCY_TRACKING: bool = ("latency-tracking", YesNo, "yes");
    LATENCY_TRACKING_INFO_PERCENTILES: String =
        ("latency-tracking-info-percentiles", Percentiles, "50 99 99.9");
    LOGLEVEL: String =
        ("loglevel", OneOf(&["debug", "verbose", "notice", "warning", "nothing"]), "notice");
    MASTERAUTH: String = ("masterauth", Text, "");
    MASTERUSER: String = ("masteruser", Text, "");
    MAXCLIENTS: u64 = ("maxclients", Number(1, u32::MAX as i64), "10000");
    MAXDISK: u64 = ("maxdisk", Bytes, "0");
    MAXMEMORY: u64 = ("maxmemory", Bytes, "0");
    MAXMEMORY_CLIENTS: String = ("maxmemory-clients", BytesOrPercent, "0");
    // True unless it is empty.
    NOTIFY_KEYSPACE_EVENTS: bool = ("notify-keyspace-events", Events, "");
    SCRIPT_TIME_LIMIT: Duration = ("script-time-limit", Time(Millis, 1, i32::MAX as i64), "5000");
    SEARCH_DEFAULT_DIALECT: u64 = ("search-default-dialect", Number(1, 4), "1");
    SEARCH_TIMEOUT: Duration = ("search-timeout", Time(Millis, 0, i64::MAX), "10000");
    // Ten times Redis's default: a write waits for disks and other nodes.
    SLOWLOG_LOG_SLOWER_THAN: Option<Duration> =
        ("slowlog-log-slower-than", Time(Micros, -1, i64::MAX), "100000");
    SLOWLOG_MAX_LEN: u64 = ("slowlog-max-len", Number(0, 1_000_000), "128");
    STREAM_NODE_MAX_ENTRIES: u64 = ("stream-node-max-entries", COUNT, "100");
    TIMEOUT: Duration = ("timeout", Time(Seconds, 0, i32::MAX as i64), "0");
    TLS_REPLICATION: bool = ("tls-replication", YesNo, "no");
    TRACKING_TABLE_MAX_KEYS: u64 = ("tracking-table-max-keys", COUNT, "1000000");
}

impl<T> Setting<T> {
    /// Its name in CONFIG GET.
    pub const fn name(&self) -> &'static str {
        APPLIED[self.row].0
    }

    /// True if it is among these changes.
    pub fn is_in(&self, changes: &[(&str, String)]) -> bool {
        changes.iter().any(|(name, _)| *name == self.name())
    }
}

impl<T: SettingValue> Setting<T> {
    /// Its value among these changes.
    pub fn changed(&self, changes: &[(&str, String)]) -> Option<T> {
        let (_, text) = changes.iter().rfind(|(name, _)| *name == self.name())?;
        Some(T::of(self.row, APPLIED[self.row].1.number(text), || text.clone()))
    }
}

/// A type in which settings are read.
pub trait SettingValue {
    /// The value of the setting in this row, from its number or its text. The text costs a lock.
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
        match APPLIED[row].1 {
            Time(Micros, ..) => Duration::from_micros(number.cast_unsigned()),
            Time(Millis, ..) => Duration::from_millis(number.cast_unsigned()),
            Time(Seconds, ..) => Duration::from_secs(number.cast_unsigned()),
            _ => unreachable!("only a time is declared as a duration"),
        }
    }
}

/// As in Redis, -1 turns such a setting off.
impl<T: SettingValue> SettingValue for Option<T> {
    #[inline]
    fn of(row: usize, number: i64, text: impl FnOnce() -> String) -> Option<T> {
        (number >= 0).then(|| T::of(row, number, text))
    }
}
