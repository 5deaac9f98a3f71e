//! The third limit of an entry: the bytes that its writes load or build.
//!
//! With tiering the other two limits exceed the memory. A thousand APPENDs to cold values add
//! little data, and would still fill the memory of every replica, and again at each start. So:
//!
//! - A command, a transaction or the effects of scripts are refused if they alone pass the limit.
//! - Once an entry has used a share of the limit, its further writes that load are sent back. Their
//!   node proposes them again, and the apply thread can wait for a snapshot in between.
//!
//! Residency differs between replicas, so every value counts as cold. These figures decide the
//! results of entries, so each change of them needs a new feature level.

use nodesync_base::types::{KeyType, Record};
use nodesync_base::values::{Kind, ObjectType};
use nodesync_commands::{Command, Need, Scope, SetOperator, may_have_links};

use super::keyspace::BatchKeyspace;
use crate::records::map::Map;

/// A heavier collection is never a stub.
const WHOLE_WEIGHT_MAX: u64 = 512 << 10;

/// The exact bound for a time series, because one TS.MADD may append to thousands.
const WHOLE_SERIES_MAX: u64 = 32 << 10;

/// True if a value may have to be loaded whole.
pub(crate) fn loads_whole(record: &Record) -> bool {
    let Some(KeyType::Object(ObjectType::Collection(kind))) = record.key_type() else {
        return true;
    };
    let weight_max = if kind == Kind::TimeSeries { WHOLE_SERIES_MAX } else { WHOLE_WEIGHT_MAX };
    record.value_weight() as u64 <= weight_max
}

/// The loads of some writes, in bytes.
#[derive(Clone, Copy, Default)]
pub(crate) struct LoadBytes {
    pub all: u64,
    /// The part that earlier writes of the entry have not loaded.
    pub new: u64,
}

impl LoadBytes {
    /// The loads of one write.
    pub fn of(keys: &BatchKeyspace<'_>, command: &Command<'_>) -> LoadBytes {
        let mut sum = LoadBytes::default();
        add_loads(keys, command, None, &mut sum);
        sum
    }

    /// The loads of the writes among these encoded commands.
    pub fn of_all(keys: &BatchKeyspace<'_>, commands: &[u8]) -> LoadBytes {
        let mut sum = LoadBytes::default();
        let mut seen = Map::default();
        for command in Command::decode_all(commands).map_while(Result::ok) {
            add_loads(keys, &command, Some(&mut seen), &mut sum);
        }
        // Many writes to one collection meet the same pages again.
        let whole = seen.iter().map(|record| record.value_weight() as u64).sum();
        LoadBytes { all: sum.all.min(whole), new: sum.new.min(whole) }
    }
}

/// The most elements of each source that a write visits, if its result does not bound them.
/// Their pages stay in memory until it ends.
fn visited_elements(keys: &BatchKeyspace<'_>, command: &Command<'_>) -> usize {
    let (how, sources) = match command {
        Command::SetAlgebra(it) => (it.how, &it.keys),
        Command::SortedSetAlgebra(it) => (it.how, &it.keys),
        Command::Sort(_) => return usize::MAX,
        _ => return 0,
    };
    let mut counts = sources.iter().map(|key| keys.live(key).map_or(0, |it| it.element_count()));
    match how {
        SetOperator::Union => usize::MAX,
        SetOperator::Intersection => counts.min().unwrap_or(0),
        SetOperator::Difference => counts.next().unwrap_or(0),
    }
}

/// `seen` has the records that earlier commands of the transaction have needed.
fn add_loads(
    keys: &BatchKeyspace<'_>,
    command: &Command<'_>,
    mut seen: Option<&mut Map>,
    sum: &mut LoadBytes,
) {
    // Only one replica runs a read, and nothing may refuse expiry or eviction.
    if !command.is_write() || !matches!(command.scope(), Scope::NamedKeys) {
        return;
    }
    let mut visited = None;
    let mut add = |key: &[u8], need: Need<'_>| {
        let Some(record) = keys.live(key) else { return };
        let is_seen = seen.as_mut().is_some_and(|seen| seen.put(record.clone()).is_some());
        let is_whole = loads_whole(&record);
        let is_written = record.version() == keys.accounting.version;
        let bytes = match need {
            _ if is_whole => record.value_weight() as u64,
            Need::Edit(edit) if edit.growing_end().is_some() => 0,
            Need::Edit(edit) => {
                record.loaded().collection().map_or(0, |it| edit.loaded_bytes_max(it))
            }
            Need::Value => {
                let visited = *visited.get_or_insert_with(|| visited_elements(keys, command));
                let each = record.clone().loaded().collection().map_or(0, |it| it.bytes_per_load());
                visited.saturating_mul(each).min(record.value_weight()) as u64
            }
            Need::Root | Need::Query(..) => 0,
        };
        // All writes to a key share the load of its whole value.
        sum.all += if is_whole && is_seen { 0 } else { bytes };
        sum.new += if is_whole && (is_seen || is_written) { 0 } else { bytes };
    };
    command.needs(&mut add);
    if command.follows_links() {
        let is_series = |key: &&Vec<u8>| keys.live(key).is_some_and(|it| may_have_links(&it));
        keys.linked_keys(command).iter().filter(is_series).for_each(|it| add(it, Need::Root));
    }
}
