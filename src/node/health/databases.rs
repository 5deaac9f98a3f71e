//! The size and the quota of each database, as a node's INFO reports them, and the health rules for
//! quotas. The figures are those of the node's own Raft group.

use nodesync_base::types::{Quota, size};
use serde_json::{Value, json};

use super::condition::{Condition, ConditionKind as Kind};
use super::report::Report;

/// The share of its quota from which a database that cannot evict raises a warning. A long write is
/// refused before the database is full.
const WARNING_PERCENT: u64 = 90;

/// One database that has keys or a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatabaseReport {
    /// Its number.
    pub number: u8,
    /// The number of its keys.
    pub keys: u64,
    /// The size of its records, hot or cold.
    pub bytes: u64,
    /// Its quota in bytes; 0 for none.
    pub quota: u64,
    /// The number of keys that its policy allows to evict.
    pub evictable_keys: u64,
}

impl DatabaseReport {
    /// The name of a database's field in INFO begins with this, and ends with its number.
    pub const FIELD: &str = "memory_db";

    /// All databases in a node's INFO, ascending.
    pub fn all_of(report: &Report) -> Vec<DatabaseReport> {
        let of_field = |name: &str| {
            let parts = report.parts(name);
            Some(DatabaseReport {
                number: name.strip_prefix(DatabaseReport::FIELD)?.parse().ok()?,
                keys: *parts.get("keys")?,
                bytes: *parts.get("bytes")?,
                quota: *parts.get("quota")?,
                evictable_keys: *parts.get("evictable_keys")?,
            })
        };
        let mut all = Vec::from_iter(report.names(DatabaseReport::FIELD).filter_map(of_field));
        all.sort_by_key(|database| database.number);
        all
    }

    /// The form for `/api/status` and `nodesync status --output json`.
    pub fn json(&self) -> Value {
        let DatabaseReport { number, keys, bytes, quota, .. } = self;
        json!({ "number": number, "keys": keys, "bytes": bytes, "quota": quota })
    }
}

/// The conditions that a member reports of the databases of its group.
pub(super) fn conditions(id: u32, report: &Report) -> Vec<Condition> {
    let databases = DatabaseReport::all_of(report);
    let full = databases.iter().filter_map(near_quota);
    full.chain(excess_of_quotas(id, report, &databases)).collect()
}

fn near_quota(database: &DatabaseReport) -> Option<Condition> {
    let DatabaseReport { number, bytes, quota, evictable_keys, .. } = *database;
    // Being full is normal for a cache.
    (quota > 0 && bytes > quota / 100 * WARNING_PERCENT && evictable_keys == 0).then(|| {
        let state = if bytes >= quota { "refuses new data" } else { "is nearly full" };
        let (bytes, quota) = (size(bytes), size(quota));
        let cause = format!("database {number} {state}: it has {bytes}, and a quota of {quota}");
        let remedy = format!(
            "delete keys there, run `CONFIG SET maxmemory-quota {number}:SIZE`, or give it an \
             eviction policy"
        );
        Condition::new(Kind::DatabaseFull, cause, &remedy).about(&number.to_string())
    })
}

/// Reports quotas that do not keep one database from taking the memory of another.
fn excess_of_quotas(id: u32, report: &Report, databases: &[DatabaseReport]) -> Option<Condition> {
    // Quotas count cold values too, which only `maxdisk` bounds.
    let limit_of = |name| Some((name, report.number(name).filter(|bytes| *bytes > 0)?));
    let (name, limit) = limit_of("maxdisk").or_else(|| limit_of("maxmemory"))?;
    let sum = databases.iter().map(|it| it.quota).fold(0, u64::saturating_add);
    // Each database may pass its quota a little, and eviction begins a sixteenth below the limit.
    let needed = (Quota(sum).size_max() / 15).saturating_mul(16);
    // Loaded scripts count against `maxmemory` too.
    let scripts = report.number("maxmemory_scripts").filter(|_| name == "maxmemory");
    let needed = needed.saturating_add(scripts.unwrap_or(0));
    (sum > 0 && needed > limit).then(|| {
        let (limit, sum, needed) = (size(limit), size(sum), size(needed));
        let text = format!("has a {name} of {limit}, but quotas of {sum} in all need {needed}");
        let remedy = format!(
            "lower them with `CONFIG SET maxmemory-quota LIST`, or raise {name} at all members"
        );
        Condition::at(id, Kind::QuotasTooLarge, &text, &remedy)
    })
}
