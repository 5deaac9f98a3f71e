//! The settings that CONFIG GET returns and CONFIG SET changes.
//!
//! Most settings stay the same while a node runs. Some can change, and the node applies them.
//! Others exist only in Redis and describe features that a node does not have, such as the
//! encodings of lists. Tools set them routinely, so they can be set and have no effect.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use nodesync_base::types::units::TimeUnit::{self, Micros, Millis, Seconds};
use nodesync_base::types::units::{Kilo, parse_size, parse_time, split_unit};
use nodesync_base::types::{Database, EvictionPolicy, SharedPolicies, parse_integer};
use nodesync_commands::StreamTrim;
use parking_lot::Mutex;

use crate::server::event_classes::EventClasses;

/// The name of the eviction policy. CONFIG SET changes it through the log.
pub(crate) const POLICY: &str = "maxmemory-policy";

/// The longest name of a zone, in bytes: that of a label's value in Kubernetes.
const ZONE_BYTES_MAX: usize = 63;

/// The values that a setting takes.
enum Kind {
    YesNo,
    /// An integer between these two.
    Number(i64, i64),
    /// Such an integer in this unit, or a time with another unit.
    Time(TimeUnit, i64, i64),
    /// Bytes, with a unit such as `10mb`.
    Bytes,
    /// Bytes, or a part of `maxmemory` such as `5%`.
    BytesOrPercent,
    OneOf(&'static [&'static str]),
    /// Numbers from 0 to 100.
    Percentiles,
    /// Letters of `notify-keyspace-events`.
    Events,
    /// The name of an availability zone, or nothing.
    Zone,
    Text,
}

use Kind::{Bytes, BytesOrPercent, Events, Number, OneOf, Percentiles, Text, Time, YesNo, Zone};

const COUNT: Kind = Number(0, i64::MAX);

/// The settings that the node or its sessions apply, with their initial values. Each is also a flag
/// (`config/parameters.rs`). For `maxclients`, `maxmemory`, `maxmemory-clients` and `loglevel`, the
/// node has its own initial values.
#[rustfmt::skip]
static APPLIED: &[(&str, Kind, &str)] = &[
    ("availability-zone", Zone, ""),
    ("commandlog-large-reply-max-len", Number(0, 1_000_000), "128"),
    ("commandlog-large-request-max-len", Number(0, 1_000_000), "128"),
    // Valkey has 1 MB. Here a session measures its commands only on request.
    ("commandlog-reply-larger-than", Number(-1, i64::MAX), "-1"),
    ("commandlog-request-larger-than", Number(-1, i64::MAX), "-1"),
    ("hll-sparse-max-bytes", Bytes, "3000"),
    ("keep-flushed", Time(Seconds, 0, i64::MAX), "3600"),
    ("latency-monitor-threshold", Time(Millis, 0, i64::MAX), "0"),
    ("latency-tracking", YesNo, "yes"),
    ("latency-tracking-info-percentiles", Percentiles, "50 99 99.9"),
    ("loglevel", OneOf(&["debug", "verbose", "notice", "warning", "nothing"]), "notice"),
    ("masterauth", Text, ""),
    ("masteruser", Text, ""),
    ("maxclients", Number(1, u32::MAX as i64), "10000"),
    ("maxdisk", Bytes, "0"),
    ("maxmemory", Bytes, "0"),
    ("maxmemory-clients", BytesOrPercent, "0"),
    ("notify-keyspace-events", Events, ""),
    ("script-time-limit", Time(Millis, 1, i32::MAX as i64), "5000"),
    ("search-default-dialect", Number(1, 4), "1"),
    ("search-timeout", Time(Millis, 0, i64::MAX), "10000"),
    // Ten times Redis's default: a write waits for disks and other nodes.
    ("slowlog-log-slower-than", Time(Micros, -1, i64::MAX), "100000"),
    ("slowlog-max-len", Number(0, 1_000_000), "128"),
    ("stream-node-max-entries", COUNT, "100"),
    ("timeout", Time(Seconds, 0, i32::MAX as i64), "0"),
    ("tls-replication", YesNo, "no"),
    ("tracking-table-max-keys", COUNT, "1000000"),
];

/// The settings that CONFIG SET accepts, and that have no effect.
#[rustfmt::skip]
static WITHOUT_EFFECT: &[(&str, Kind, &str)] = &[
    ("active-expire-effort", Number(1, 10), "1"),
    ("activedefrag", OneOf(&["no"]), "no"),
    ("activerehashing", YesNo, "yes"),
    ("aof-rewrite-incremental-fsync", YesNo, "yes"),
    ("aof-use-rdb-preamble", YesNo, "yes"),
    ("auto-aof-rewrite-min-size", Bytes, "67108864"),
    ("auto-aof-rewrite-percentage", COUNT, "100"),
    ("busy-reply-threshold", COUNT, "5000"),
    ("dynamic-hz", YesNo, "yes"),
    ("hash-max-listpack-entries", COUNT, "512"),
    ("hash-max-listpack-value", COUNT, "64"),
    ("hash-max-ziplist-entries", COUNT, "512"),
    ("hash-max-ziplist-value", COUNT, "64"),
    ("hz", Number(1, 500), "10"),
    ("jemalloc-bg-thread", YesNo, "yes"),
    ("lazyfree-lazy-eviction", YesNo, "no"),
    ("lazyfree-lazy-expire", YesNo, "no"),
    ("lazyfree-lazy-server-del", YesNo, "no"),
    ("lazyfree-lazy-user-del", YesNo, "no"),
    ("lazyfree-lazy-user-flush", YesNo, "no"),
    ("lfu-decay-time", COUNT, "1"),
    ("lfu-log-factor", COUNT, "10"),
    ("list-compress-depth", COUNT, "0"),
    ("list-max-listpack-size", Number(i32::MIN as i64, i32::MAX as i64), "-2"),
    ("list-max-ziplist-size", Number(i32::MIN as i64, i32::MAX as i64), "-2"),
    ("lua-time-limit", COUNT, "5000"),
    ("maxmemory-eviction-tenacity", Number(0, 100), "10"),
    ("maxmemory-samples", Number(1, 64), "5"),
    ("no-appendfsync-on-rewrite", YesNo, "no"),
    ("rdb-save-incremental-fsync", YesNo, "yes"),
    ("rdbcompression", YesNo, "yes"),
    ("repl-backlog-size", Bytes, "1048576"),
    // RESTORE always checks its payload.
    ("sanitize-dump-payload", OneOf(&["no", "yes", "clients"]), "yes"),
    ("save", Text, ""),
    ("search-fork-gc-clean-threshold", COUNT, "100"),
    ("search-fork-gc-retry-interval", COUNT, "5"),
    ("search-fork-gc-run-interval", COUNT, "30"),
    ("search-gc-scan-size", COUNT, "100"),
    ("search-min-operation-workers", COUNT, "4"),
    ("search-union-iterator-heap", COUNT, "20"),
    ("search-vss-max-resize", COUNT, "0"),
    ("search-workers", COUNT, "0"),
    ("set-max-intset-entries", COUNT, "512"),
    ("set-max-listpack-entries", COUNT, "128"),
    ("set-max-listpack-value", COUNT, "64"),
    ("stop-writes-on-bgsave-error", YesNo, "yes"),
    ("stream-node-max-bytes", Bytes, "4096"),
    ("zset-max-listpack-entries", COUNT, "128"),
    ("zset-max-listpack-value", COUNT, "64"),
    ("zset-max-ziplist-entries", COUNT, "128"),
    ("zset-max-ziplist-value", COUNT, "64"),
];

fn changeable() -> impl Iterator<Item = &'static (&'static str, Kind, &'static str)> {
    APPLIED.iter().chain(WITHOUT_EFFECT)
}

/// Settings of Redis that are fixed here. CONFIG SET accepts only the value that they have.
const FIXED: &[(&str, &str)] = &[
    ("daemonize", "no"),
    ("logfile", ""),
    ("pidfile", ""),
    ("replicaof", ""),
    ("slaveof", ""),
    ("bf-error-rate", "0.01"),
    ("bf-expansion-factor", "2"),
    ("bf-initial-size", "100"),
    ("cf-bucket-size", "2"),
    ("cf-initial-size", "1024"),
    ("search-cursor-max-idle", "300000"),
    ("search-max-aggregate-results", "-1"),
    ("search-max-prefix-expansions", "-1"),
    ("search-max-search-results", "1000000"),
    ("search-min-prefix", "1"),
    ("search-min-stem-len", "4"),
    ("search-on-timeout", "fail"),
    ("ts-duplicate-policy", "block"),
    ("ts-retention-policy", "0"),
];

/// Valkey's names for settings, each with Redis's.
const ALIASES: [(&str, &str); 2] = [
    ("commandlog-execution-slower-than", "slowlog-log-slower-than"),
    ("commandlog-slow-execution-max-len", "slowlog-max-len"),
];

/// The thresholds of COMMANDLOG, for requests and for replies.
const LARGER_THAN: [&str; 2] = ["commandlog-request-larger-than", "commandlog-reply-larger-than"];

/// The settings of a node, which all its sessions share.
#[derive(Clone, Default)]
pub struct Parameters(Arc<Shared>);

impl std::fmt::Debug for Parameters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.list(|_| true)).finish()
    }
}

struct Shared {
    values: Mutex<BTreeMap<&'static str, String>>,
    /// `slowlog-log-slower-than` and `slowlog-max-len`, cached because each run reads them.
    slow: (AtomicI64, AtomicUsize),
    /// The values of [`LARGER_THAN`], with `usize::MAX` for none.
    larger_than: [AtomicUsize; 2],
    /// `hll-sparse-max-bytes`, cached because each PFADD reads it.
    sparse_len_max: AtomicU32,
    /// `stream-node-max-entries`, cached because many an XADD reads it.
    trim_step: AtomicU64,
    /// True unless `notify-keyspace-events` is empty, cached because each PUBLISH reads it.
    notifies_keyspace: AtomicBool,
    /// `maxmemory-policy`, which belongs to the cluster.
    policies: OnceLock<SharedPolicies>,
}

impl Default for Shared {
    fn default() -> Shared {
        let slow = (AtomicI64::new(-1), AtomicUsize::new(0));
        Shared {
            values: Mutex::default(),
            slow,
            larger_than: [usize::MAX; 2].map(AtomicUsize::new),
            sparse_len_max: AtomicU32::new(3000),
            trim_step: StreamTrim::DEFAULT_STEP.into(),
            notifies_keyspace: AtomicBool::new(false),
            policies: OnceLock::new(),
        }
    }
}

/// Changes by CONFIG SET: known names with values in their canonical form.
pub type Changes = Vec<(&'static str, String)>;

/// The changes of a CONFIG SET beside `maxmemory-policy`, which takes a round trip through the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BesidePolicy {
    /// The node makes these before it proposes the policy.
    pub before: Changes,
    /// These take `before` back if the policy is refused.
    pub undo: Changes,
    /// The node makes these once the log has the policy.
    pub after: Changes,
}

impl Parameters {
    /// The settings with which the node was `started`, with names in lower case, and those of
    /// Redis.
    pub fn new(started: Vec<(&'static str, String)>) -> Parameters {
        let parameters = Parameters::default();
        parameters.change(FIXED.iter().map(|(name, value)| (*name, String::from(*value))));
        parameters.change(changeable().map(|(name, _, value)| (*name, String::from(*value))));
        parameters.change(started);
        parameters
    }

    /// The names of the settings that CONFIG SET changes with an effect on this node.
    pub fn applied() -> impl Iterator<Item = &'static str> {
        APPLIED.iter().map(|(name, ..)| *name)
    }

    /// The canonical form of a value for one of the [applied](Parameters::applied) settings.
    pub fn canonical(name: &str, value: &str) -> Result<String, String> {
        let (_, kind, _) = APPLIED.iter().find(|row| row.0 == name).ok_or("unknown setting")?;
        kind.parse(value)
    }

    /// True if CONFIG SET accepts this setting of Redis, and ignores it.
    pub fn has_no_effect(name: &str) -> bool {
        WITHOUT_EFFECT.iter().any(|row| row.0 == name)
    }

    /// The value of a setting of Redis that is fixed here.
    pub fn fixed(name: &str) -> Option<&'static str> {
        FIXED.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
    }

    /// Redis's name for a setting of Valkey.
    pub fn alias(name: &str) -> Option<&'static str> {
        ALIASES.iter().find(|(alias, _)| *alias == name).map(|(_, own)| *own)
    }

    /// The same settings, with the eviction policies of a store.
    pub fn with_policies(self, policies: &SharedPolicies) -> Parameters {
        self.0.policies.get_or_init(|| policies.clone());
        self
    }

    /// The `maxmemory-policy` of a database.
    pub(crate) fn policy(&self, database: Database) -> EvictionPolicy {
        self.0.policies.get().map(|policies| policies.of(database)).unwrap_or_default()
    }

    /// Replaces values.
    pub fn change(&self, changes: impl IntoIterator<Item = (&'static str, String)>) {
        let mut values = self.0.values.lock();
        values.extend(changes);
        for (alias, name) in ALIASES {
            if let Some(value) = values.get(name).cloned() {
                values.insert(alias, value);
            }
        }
        let number = |name: &str| values.get(name).and_then(|value| value.parse::<i64>().ok());
        let (slower_than, len) = (number("slowlog-log-slower-than"), number("slowlog-max-len"));
        self.0.slow.0.store(slower_than.unwrap_or(-1), Ordering::Relaxed);
        let len = len.and_then(|len| usize::try_from(len).ok());
        self.0.slow.1.store(len.unwrap_or(0), Ordering::Relaxed);
        for (cached, name) in self.0.larger_than.iter().zip(LARGER_THAN) {
            let bytes = number(name).and_then(|bytes| usize::try_from(bytes).ok());
            cached.store(bytes.unwrap_or(usize::MAX), Ordering::Relaxed);
        }
        if let Some(len) = number("hll-sparse-max-bytes") {
            self.0.sparse_len_max.store(len.try_into().unwrap_or(u32::MAX), Ordering::Relaxed);
        }
        let step = number("stream-node-max-entries").filter(|step| *step > 0);
        let step = step.map_or(StreamTrim::DEFAULT_STEP, i64::cast_unsigned);
        self.0.trim_step.store(step, Ordering::Relaxed);
        let notifies = values.get("notify-keyspace-events").is_some_and(|it| !it.is_empty());
        self.0.notifies_keyspace.store(notifies, Ordering::Relaxed);
    }

    /// The lengths from which a request and a reply belong into COMMANDLOG; `usize::MAX` for none.
    pub fn large_bytes_min(&self) -> [usize; 2] {
        self.0.larger_than.each_ref().map(|bytes| bytes.load(Ordering::Relaxed))
    }

    /// True if writes may cause keyspace notifications on this node.
    pub fn notifies_keyspace(&self) -> bool {
        self.0.notifies_keyspace.load(Ordering::Relaxed)
    }

    /// With `~`, XTRIM and XADD remove entries only in multiples of this number.
    pub fn trim_step(&self) -> u64 {
        self.0.trim_step.load(Ordering::Relaxed)
    }

    /// The length beyond which a HyperLogLog becomes dense.
    pub(crate) fn sparse_len_max(&self) -> u32 {
        self.0.sparse_len_max.load(Ordering::Relaxed)
    }

    /// The settings whose name fulfils the condition. A password is shown as empty.
    pub fn list(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<(&'static str, String)> {
        let values = self.0.values.lock();
        let wanted = values.iter().filter(|(name, _)| is_wanted(name));
        let shown =
            |name, value: &String| if name == "masterauth" { String::new() } else { value.clone() };
        wanted.map(|(name, value)| (*name, shown(*name, value))).collect()
    }

    /// The value of a setting; empty if there is none.
    pub fn get(&self, name: &str) -> String {
        self.0.values.lock().get(name).cloned().unwrap_or_default()
    }

    /// Orders the `changes` beside a new policy, so that no key is evicted between the two steps
    /// that the old settings and the new ones would both keep.
    pub(crate) fn beside_policy(&self, changes: Changes) -> BesidePolicy {
        let bound = |value: &str| value.parse().ok().filter(|bytes| *bytes > 0).unwrap_or(u64::MAX);
        let former = self.get("maxmemory");
        // The new policy must not meet a lower old bound, nor the old policy a lower new bound.
        let raises =
            |(name, value): &(&str, String)| *name == "maxmemory" && bound(value) > bound(&former);
        let (before, after): (Changes, Changes) = changes.into_iter().partition(raises);
        let undo = before.iter().map(|(name, _)| (*name, former.clone())).collect();
        BesidePolicy { before, undo, after }
    }

    /// If a command that `took` this long belongs into SLOWLOG: the number of commands that SLOWLOG
    /// keeps.
    pub fn keeps_slow(&self, took: Duration) -> Option<usize> {
        let slower_than = u64::try_from(self.0.slow.0.load(Ordering::Relaxed)).ok()?;
        let is_slow = took.as_micros() >= u128::from(slower_than);
        is_slow.then(|| self.0.slow.1.load(Ordering::Relaxed))
    }

    /// The change that `CONFIG SET name value` asks for.
    ///
    /// # Errors
    /// Redis's text without its `ERR`.
    pub fn parse(&self, name: &[u8], value: &[u8]) -> Result<(&'static str, String), String> {
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        let value = String::from_utf8_lossy(value);
        let failed = |why: String| {
            format!("CONFIG SET failed (possibly related to argument '{name}') - {why}")
        };
        let own = Parameters::alias(&name).unwrap_or(&name);
        if let Some((name, kind, _)) = changeable().find(|(known, ..)| *known == own) {
            let value = kind.parse(&value).map_err(failed)?;
            if *name == "maxmemory" {
                let [data, feed] =
                    [&value, &self.get("feed-memory")].map(|it| it.parse().unwrap_or(0));
                check_maxmemory(data, feed).map_err(failed)?;
            }
            return Ok((*name, value));
        }
        let values = self.0.values.lock();
        match values.get_key_value(&*name) {
            // Accept a value that holds anyway, such as appendonly yes, because tools set it.
            Some((name, own)) if *own == value => Ok((name, own.clone())),
            Some((name, own))
                if FIXED.contains(&(*name, own.as_str())) && own.eq_ignore_ascii_case(&value) =>
            {
                Ok((name, own.clone()))
            }
            Some(_) if name == "port" => Err(failed(
                "Unable to listen on this port: a node keeps the one that it was started with"
                    .into(),
            )),
            None => Err(format!("Unknown option or number of arguments for CONFIG SET - '{name}'")),
            _ => Err(failed("can't set immutable config".into())),
        }
    }
}

impl Kind {
    /// The canonical form of `value`. An error is the reason in Redis's words.
    fn parse(&self, value: &str) -> Result<String, String> {
        match *self {
            YesNo if ["yes", "no"].iter().any(|word| value.eq_ignore_ascii_case(word)) => {
                Ok(value.to_ascii_lowercase())
            }
            YesNo => Err("argument must be 'yes' or 'no'".into()),
            Number(min, max) => {
                let number = parse_integer(value.as_bytes())
                    .ok_or("argument couldn't be parsed into an integer")?;
                let is_within = (min..=max).contains(&number);
                let range = || format!("argument must be between {min} and {max} inclusive");
                is_within.then(|| number.to_string()).ok_or_else(range)
            }
            Time(unit, min, max) => {
                let count =
                    parse_time(value, unit).ok().filter(|_| !split_unit(value).1.is_empty());
                Number(min, max).parse(&count.map_or(value.into(), |count| count.to_string()))
            }
            Bytes => {
                let bytes = parse_bytes(value).ok_or("argument must be a memory value")?;
                Ok(bytes.to_string())
            }
            BytesOrPercent => match value.strip_suffix('%').map(str::parse) {
                Some(Ok(0..=100)) => Ok(value.into()),
                Some(Ok(101u64..)) => {
                    Err("percentage argument must be less or equal to 100".into())
                }
                Some(Err(_)) => Err("argument must be a memory or percent value".into()),
                None => parse_bytes(value)
                    .map(|bytes| bytes.to_string())
                    .ok_or_else(|| "argument must be a memory or percent value".into()),
            },
            OneOf(words) => {
                let found = words.iter().find(|word| value.eq_ignore_ascii_case(word));
                let others = || {
                    let words = words.join(", ");
                    format!("argument(s) must be one of the following: {words}")
                };
                found.map(|word| String::from(*word)).ok_or_else(others)
            }
            Percentiles => {
                let name = "latency-tracking-info-percentiles parameters";
                let numbers = value.split_whitespace().map(str::parse::<f64>);
                let numbers: Vec<f64> =
                    numbers.collect::<Result<_, _>>().map_err(|_| format!("Invalid {name}"))?;
                if !numbers.iter().all(|number| (0.0..=100.0).contains(number)) {
                    return Err(format!("{name} should sit between [0.0,100.0]"));
                }
                Ok(numbers.iter().map(f64::to_string).collect::<Vec<_>>().join(" "))
            }
            Events => {
                EventClasses::parse(value).map(|classes| classes.to_string()).ok_or_else(|| {
                    "Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.".into()
                })
            }
            Zone => zone_name(value),
            Text => Ok(value.to_owned()),
        }
    }
}

/// Checks a `maxmemory` against `feed-memory`, for a start and for CONFIG SET.
///
/// # Errors
/// The latest changes alone would fill the memory for data: in the end the node would refuse all
/// writes, whatever its clients delete.
pub fn check_maxmemory(data: u64, feed: u64) -> Result<(), String> {
    if (1..=feed).contains(&data) {
        return Err(format!("--feed-memory {feed} leaves no memory within --maxmemory {data}"));
    }
    Ok(())
}

/// Checks the name of a zone. It becomes a part of lines of INFO, which clients split at `,`,
/// `=` and `:`.
pub fn zone_name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if text.len() > ZONE_BYTES_MAX || !text.chars().all(is_plain) {
        return Err(format!("expected at most {ZONE_BYTES_MAX} letters, digits, `-`, `_` and `.`"));
    }
    Ok(text.to_owned())
}

/// A number of bytes, with Redis's units: `k` is 1000 and `kb` 1024.
pub fn parse_bytes(value: &str) -> Option<u64> {
    parse_size(value, Kilo::Decimal).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str, value: &str) -> Result<String, String> {
        let parameters = Parameters::new(vec![("appendonly", "yes".into())]);
        parameters.parse(name.as_bytes(), value.as_bytes()).map(|(_, value)| value)
    }

    #[test]
    fn values_are_checked_and_refused_in_redis_words() {
        for (name, value, expected) in [
            ("latency-tracking", "NO", "no"),
            ("MaxMemory", "10kb", "10240"),
            ("maxmemory", "5g", "5000000000"),
            ("slowlog-log-slower-than", "-1", "-1"),
            ("list-max-listpack-size", "-6", "-6"),
            ("latency-tracking-info-percentiles", "0.0 50.0 99.9", "0 50 99.9"),
            ("loglevel", "Debug", "debug"),
            ("save", "3600 1", "3600 1"),
            ("maxmemory-clients", "5%", "5%"),
            ("notify-keyspace-events", "KEA", "AKE"),
            ("masterauth", "", ""),
            ("appendonly", "yes", "yes"),
        ] {
            assert_eq!(parse(name, value).as_deref(), Ok(expected), "{name}");
        }
        for (name, value, reason) in [
            ("latency-tracking", "maybe", "argument must be 'yes' or 'no'"),
            ("maxmemory", "5x", "argument must be a memory value"),
            ("maxmemory", "99999999999gb", "argument must be a memory value"),
            ("maxmemory-clients", "101%", "percentage argument must be less or equal to 100"),
            ("maxmemory-clients", "x", "argument must be a memory or percent value"),
            ("hz", "x", "argument couldn't be parsed into an integer"),
            ("hz", "501", "argument must be between 1 and 500 inclusive"),
            ("activedefrag", "yes", "argument(s) must be one of the following: no"),
            ("appendonly", "no", "can't set immutable config"),
            ("daemonize", "yes", "can't set immutable config"),
        ] {
            let head = format!("CONFIG SET failed (possibly related to argument '{name}') - ");
            assert_eq!(parse(name, value), Err(head + reason), "{name} {value}");
        }
        let unknown = "Unknown option or number of arguments for CONFIG SET - 'nosuch'";
        assert_eq!(parse("nosuch", "1"), Err(unknown.into()));
    }

    #[test]
    fn the_log_of_slow_commands_follows_its_settings() {
        let parameters = Parameters::new(Vec::new());
        assert_eq!(parameters.keeps_slow(Duration::from_micros(99_999)), None);
        assert_eq!(parameters.keeps_slow(Duration::from_micros(100_000)), Some(128));
        parameters.change([("slowlog-log-slower-than", "-1".into())]);
        assert_eq!(parameters.keeps_slow(Duration::MAX), None);
        parameters
            .change([("slowlog-log-slower-than", "0".into()), ("slowlog-max-len", "5".into())]);
        assert_eq!(parameters.keeps_slow(Duration::ZERO), Some(5));
    }
}
