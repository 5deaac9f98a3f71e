//! The values of a node's settings, for CONFIG GET and CONFIG SET.
//!
//! Tools written for Redis read and set many settings, so there are three kinds:
//!
//! - Settings with an effect, declared in `setting.rs`. The node applies their changes.
//! - Settings for features that only Redis has, such as the encodings of lists. CONFIG SET accepts
//!   them, and nothing happens.
//! - Settings that are fixed while a node runs. CONFIG SET accepts only their present value.
//!
//! Values are kept as text behind a lock. Those with an effect are mirrored in atomics, so that
//! commands read them without the lock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use nodesync_base::types::{Database, EvictionPolicy, SharedPolicies, SharedQuotas};
use nodesync_commands::StreamTrim;
use parking_lot::Mutex;

use super::event_classes::EventClasses;
use super::setting::{
    self, ClientLimit, Declaration, Setting, SettingSource, SettingValue, TABLE, declared,
};
use super::setting_kind::COUNT;
use super::setting_kind::SettingType::{Bytes, Number, OneOf, Text, YesNo};

/// The name of the eviction policy. It holds for the whole cluster, so CONFIG SET changes it
/// through the Raft log.
pub(crate) const POLICY: &str = "maxmemory-policy";

/// The name of the memory quotas, which hold for the whole cluster too.
pub(crate) const QUOTA: &str = "maxmemory-quota";

/// The settings that CONFIG SET accepts, and that have no effect.
#[rustfmt::skip]
static WITHOUT_EFFECT: &[Declaration] = &[
    ("active-expire-effort", Number(1, 10), "1"),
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

/// The sources of the settings that CONFIG SET changes with an effect.
const APPLIED: &[SettingSource] = &[SettingSource::RowFlag, SettingSource::OwnFlag];

fn changeable() -> impl Iterator<Item = &'static Declaration> {
    declared(APPLIED).chain(WITHOUT_EFFECT)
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

/// A flag and the setting that it stands for. CONFIG GET shows both names; CONFIG SET takes only
/// the second.
const CLIENTS_FLAG: (&str, &str) = ("max-client-memory", "maxmemory-clients");

/// The settings of a node, which all its connections share.
#[derive(Clone, Default)]
pub struct Parameters(Arc<ParameterValues>);

impl std::fmt::Debug for Parameters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.list(|_| true)).finish()
    }
}

struct ParameterValues {
    values: Mutex<BTreeMap<&'static str, String>>,
    /// The numeric value of each row of `TABLE`, so that commands read it without a lock.
    numbers: [AtomicI64; TABLE.len()],
    /// `maxmemory-policy`, which belongs to the cluster.
    policies: OnceLock<SharedPolicies>,
    /// `maxmemory-quota`, which belongs to the cluster.
    quotas: OnceLock<SharedQuotas>,
    /// Parses the other directives of a redis.conf, which only the node crate knows.
    directives: OnceLock<DirectiveParser>,
}

impl Default for ParameterValues {
    fn default() -> ParameterValues {
        let mut numbers = std::array::from_fn(|row| {
            let (_, kind, default) = &TABLE[row];
            kind.number(default)
        });
        // Only a node keeps a slow log.
        numbers[setting::SLOWLOG_LOG_SLOWER_THAN.row] = -1;
        ParameterValues {
            values: Mutex::default(),
            numbers: numbers.map(AtomicI64::new),
            policies: OnceLock::new(),
            quotas: OnceLock::new(),
            directives: OnceLock::new(),
        }
    }
}

/// Changes by CONFIG SET: known names with values in their canonical form.
pub type Changes = Vec<(&'static str, String)>;

/// Parses the name and the value of a redis.conf directive that has no row here.
///
/// Returns the setting that the directive stands for, or the directive's own name if it has no
/// effect. `None` means an unknown directive, and an error is the reason for a refusal.
pub type DirectiveParser = fn(&str, &str) -> Option<Result<(&'static str, String), String>>;

/// The other changes of a CONFIG SET that also sets `maxmemory-policy` or `maxmemory-quota`.
///
/// The policy takes a round trip through the log, so the other changes happen before or after it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangesAroundPolicy {
    /// The changes that the node makes before it proposes the policy.
    pub before: Changes,
    /// The changes that revert `before` if the policy is refused.
    pub undo: Changes,
    /// The changes that the node makes once the log has the policy.
    pub after: Changes,
}

impl Parameters {
    /// Redis's error for a setting that only a restart can change.
    pub const IMMUTABLE: &str = "can't set immutable config";

    /// The defaults, overridden by the settings with which the node was `started`. Names are in
    /// lower case.
    pub fn new(started: Vec<(&'static str, String)>) -> Parameters {
        let parameters = Parameters::default();
        parameters.change(FIXED.iter().map(|(name, value)| (*name, String::from(*value))));
        parameters.change(changeable().map(|(name, _, value)| (*name, String::from(*value))));
        parameters.change(started);
        parameters
    }

    /// The names of the settings that CONFIG SET changes with an effect on this node.
    pub fn applied() -> impl Iterator<Item = &'static str> {
        declared(APPLIED).map(|(name, ..)| *name)
    }

    /// The applied settings that have no field in the node's `Config`, and so no hand-written flag.
    pub fn without_own_flag() -> impl Iterator<Item = &'static str> {
        declared(&[SettingSource::RowFlag]).map(|(name, ..)| *name)
    }

    /// The canonical form of a value for one of the [applied](Parameters::applied) settings.
    pub fn canonical(name: &str, value: &str) -> Result<String, String> {
        let (_, kind, _) = declared(APPLIED).find(|row| row.0 == name).ok_or("unknown setting")?;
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

    /// The name of the setting that a flag of the node sets.
    pub fn of_flag(flag: &str) -> &str {
        if flag == CLIENTS_FLAG.0 { CLIENTS_FLAG.1 } else { flag }
    }

    /// Connects these settings to the eviction policies of a store.
    pub fn with_policies(self, policies: &SharedPolicies) -> Parameters {
        self.0.policies.get_or_init(|| policies.clone());
        self
    }

    /// Connects these settings to the quotas of a store.
    pub fn with_quotas(self, quotas: &SharedQuotas) -> Parameters {
        self.0.quotas.get_or_init(|| quotas.clone());
        self
    }

    /// The quotas and the sizes of the databases, if the settings are connected to a store.
    #[inline]
    pub fn quotas(&self) -> Option<&SharedQuotas> {
        self.0.quotas.get()
    }

    /// Lets CONFIG SET also accept the directives that `parser` knows.
    pub fn with_directives(self, parser: DirectiveParser) -> Parameters {
        self.0.directives.get_or_init(|| parser);
        self
    }

    /// True if a setting or a directive has this name, in upper or lower case.
    pub(crate) fn knows(&self, name: &[u8]) -> bool {
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        self.0.values.lock().contains_key(&*name) || self.directive(&name, "").is_some()
    }

    fn directive(&self, name: &str, value: &str) -> Option<Result<(&'static str, String), String>> {
        self.0.directives.get()?(name, value)
    }

    /// The `maxmemory-policy` of a database.
    pub(crate) fn policy(&self, database: Database) -> EvictionPolicy {
        self.0.policies.get().map(|policies| policies.of(database)).unwrap_or_default()
    }

    /// Stores new values, without checking them.
    pub fn change(&self, changes: impl IntoIterator<Item = (&'static str, String)>) {
        let mut values = self.0.values.lock();
        values.extend(changes);
        let flag = Some(CLIENTS_FLAG).filter(|(flag, _)| values.contains_key(flag));
        for (alias, name) in ALIASES.into_iter().chain(flag) {
            if let Some(value) = values.get(name).cloned() {
                values.insert(alias, value);
            }
        }
        for ((name, kind, _), number) in TABLE.iter().zip(&self.0.numbers) {
            if let Some(value) = values.get(name) {
                number.store(kind.number(value), Ordering::Relaxed);
            }
        }
    }

    /// The present value of a setting.
    #[inline]
    pub fn read<T: SettingValue>(&self, setting: Setting<T>) -> T {
        let number = self.0.numbers[setting.row].load(Ordering::Relaxed);
        T::of(setting.row, number, || self.get(setting.name()))
    }

    /// The lengths from which COMMANDLOG records a request and a reply; `usize::MAX` for never.
    pub fn large_bytes_min(&self) -> [usize; 2] {
        [setting::COMMANDLOG_REQUEST_LARGER_THAN, setting::COMMANDLOG_REPLY_LARGER_THAN]
            .map(|threshold| self.read(threshold).map_or(usize::MAX, |bytes| bytes as usize))
    }

    /// True if writes may cause keyspace notifications on this node.
    pub fn notifies_keyspace(&self) -> bool {
        self.read(setting::NOTIFY_KEYSPACE_EVENTS) != EventClasses::default()
    }

    /// The limit on the memory of all clients, in bytes; `usize::MAX` for none.
    pub fn client_bytes_max(&self) -> usize {
        let bytes = match self.read(setting::MAXMEMORY_CLIENTS) {
            ClientLimit::Bytes(bytes) => bytes,
            ClientLimit::Percent(percent) => self.read(setting::MAXMEMORY) / 100 * percent,
        };
        if bytes == 0 { usize::MAX } else { bytes as usize }
    }

    /// With `~`, XTRIM and XADD remove entries only in multiples of this number.
    pub fn trim_step(&self) -> u64 {
        match self.read(setting::STREAM_NODE_MAX_ENTRIES) {
            0 => StreamTrim::DEFAULT_STEP,
            step => step,
        }
    }

    /// The length beyond which a HyperLogLog becomes dense.
    pub(crate) fn sparse_len_max(&self) -> u32 {
        self.read(setting::HLL_SPARSE_MAX_BYTES).try_into().unwrap_or(u32::MAX)
    }

    /// The settings whose names `is_wanted` accepts. A password is shown as empty.
    pub fn list(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<(&'static str, String)> {
        let values = self.0.values.lock();
        let wanted = values.iter().filter(|(name, _)| is_wanted(name));
        let shown =
            |name, value: &String| if name == "masterauth" { String::new() } else { value.clone() };
        wanted.map(|(name, value)| (*name, shown(*name, value))).collect()
    }

    /// The text of any setting, as CONFIG GET shows it; empty if there is none.
    pub fn get(&self, name: &str) -> String {
        self.0.values.lock().get(name).cloned().unwrap_or_default()
    }

    /// Splits `changes` into those before and those after a new eviction policy.
    ///
    /// Between the steps, no key may be evicted that both the old and the new settings would keep.
    pub(crate) fn beside_policy(&self, changes: Changes) -> ChangesAroundPolicy {
        let bound = |bytes| if bytes == 0 { u64::MAX } else { bytes };
        let former = self.read(setting::MAXMEMORY);
        // Raise `maxmemory` before the policy changes, and lower it afterwards. So neither policy
        // runs with a limit lower than its own.
        let raises =
            setting::MAXMEMORY.changed(&changes).is_some_and(|new| bound(new) > bound(former));
        let (before, after): (Changes, Changes) =
            changes.into_iter().partition(|(name, _)| raises && *name == setting::MAXMEMORY.name());
        let undo = before.iter().map(|(name, _)| (*name, former.to_string())).collect();
        ChangesAroundPolicy { before, undo, after }
    }

    /// The capacity of SLOWLOG if a command that `took` this long is slow, otherwise `None`.
    pub fn keeps_slow(&self, took: Duration) -> Option<usize> {
        let is_slow = took >= self.read(setting::SLOWLOG_LOG_SLOWER_THAN)?;
        is_slow.then(|| self.read(setting::SLOWLOG_MAX_LEN) as usize)
    }

    /// The change that `CONFIG SET name value` asks for.
    ///
    /// # Errors
    /// Redis's error text, without the `ERR`.
    pub fn parse(&self, name: &[u8], value: &[u8]) -> Result<(&'static str, String), String> {
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        let value = String::from_utf8_lossy(value);
        let failed = |why: String| {
            format!("CONFIG SET failed (possibly related to argument '{name}') - {why}")
        };
        let own = Parameters::alias(&name).unwrap_or(&name);
        if let Some((name, kind, _)) = changeable().find(|(known, ..)| *known == own) {
            return kind.parse(&value).map(|value| (*name, value)).map_err(failed);
        }
        let present = self.0.values.lock().get_key_value(&*name).map(|(k, v)| (*k, v.clone()));
        match (present, self.directive(&name, &value)) {
            // Tools set fixed settings such as the port. Accept the value that holds anyway.
            (Some((name, own)), _) if own == value => Ok((name, own)),
            (Some((name, own)), _)
                if FIXED.contains(&(name, own.as_str())) && own.eq_ignore_ascii_case(&value) =>
            {
                Ok((name, own))
            }
            (_, Some(Ok((own, value)))) if own != name => {
                self.parse(own.as_bytes(), value.as_bytes())
            }
            (_, Some(without_effect)) => without_effect.map_err(failed),
            (Some(_), None) if name == "port" => Err(failed(
                "Unable to listen on this port: a node keeps the one that it was started with"
                    .into(),
            )),
            (Some(_), None) => Err(failed(Parameters::IMMUTABLE.into())),
            (None, None) => {
                Err(format!("Unknown option or number of arguments for CONFIG SET - '{name}'"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_gets_the_value_in_its_type() {
        let parameters = Parameters::new(Vec::new());
        assert_eq!(
            parameters.read(setting::SLOWLOG_LOG_SLOWER_THAN),
            Some(Duration::from_millis(100))
        );
        assert!(parameters.read(setting::LATENCY_TRACKING));
        let given = [
            ("slowlog-log-slower-than", "-1"),
            ("latency-tracking", "NO"),
            ("timeout", "120"),
            ("maxmemory", "2kb"),
            ("masteruser", "ann"),
        ];
        parameters.change(given.map(|(name, value)| (name, parse(name, value).unwrap())));
        assert_eq!(parameters.read(setting::SLOWLOG_LOG_SLOWER_THAN), None);
        assert!(!parameters.read(setting::LATENCY_TRACKING));
        assert_eq!(parameters.read(setting::TIMEOUT), Duration::from_secs(120));
        assert_eq!(parameters.read(setting::MAXMEMORY), 2_048);
        assert_eq!(parameters.read(setting::MASTERUSER), "ann");
    }

    #[test]
    fn each_default_is_valid_and_canonical() {
        for (name, kind, default) in TABLE.iter().chain(WITHOUT_EFFECT) {
            assert_eq!(kind.parse(default).as_deref(), Ok(*default), "{name}");
        }
    }

    #[test]
    fn the_limit_of_clients_is_bytes_or_a_part_of_maxmemory() {
        for (clients, data, expected) in [
            ("0", "1000", usize::MAX),
            ("2kb", "1000", 2_048),
            ("5%", "1000", 50),
            ("5%", "0", usize::MAX),
        ] {
            let given = [("maxmemory-clients", clients), ("maxmemory", data)];
            let given = given.map(|(name, value)| (name, parse(name, value).unwrap()));
            assert_eq!(Parameters::new(given.into()).client_bytes_max(), expected, "{clients}");
        }
    }

    #[test]
    fn a_setting_of_the_start_is_read_but_not_changed() {
        let parameters = Parameters::new(vec![("ignore-readonly", "yes".into())]);
        assert!(parameters.read(setting::IGNORE_READONLY));
        let refusal = parameters.parse(b"ignore-readonly", b"no").unwrap_err();
        assert!(refusal.ends_with("immutable config"));
    }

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
            (
                "sanitize-dump-payload",
                "1",
                "argument(s) must be one of the following: no, yes, clients",
            ),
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
