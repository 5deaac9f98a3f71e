//! An index equals the data, and a query answers from the data of its time.
//!
//! The history has the documents after each entry, read from the records without any index. An
//! answer must equal one state between its request and its reply. With several groups each key must
//! equal such a state of a group that held it. The same holds for a cursor, whose batches each have
//! their own time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, Record};
use nodesync_base::values::Kind;
use nodesync_commands::{Event, unless_expired};
use nodesync_search::index::Options;
use nodesync_search::query::{NumericRange, Pattern};
use nodesync_search::{Budget, Definition, IndexFailure, KeyScope, Query};
use nodesync_store::slot::slot_number;
use nodesync_store::{IndexVersion, Store, Writer};

use crate::features::Feature;
use crate::journal::Checked;
use crate::plan::Plan;
use crate::report::Coverage;
use crate::state::node::SimNode;
use crate::state::search::{
    Answer, Document, Filter, HeldKey, INDEXES, KEYS, QueryKind, Searchable, key,
};

/// The name of the promise that [`misfit`] checks for an answer.
pub fn promise(answer: &Answer) -> &'static str {
    match answer.query.kind {
        QueryKind::Search | QueryKind::Hybrid => "a query answers from the data of its time",
        QueryKind::Cursor { .. } => "a cursor returns each lasting document",
        QueryKind::Labels => "a query by labels answers from the series of its time",
        QueryKind::Drop => "a drop deletes each lasting document",
    }
}

/// The states of one group, each with the time at which the first node had it.
pub type History<'a> = &'a [(Now, Searchable)];

/// The documents of one group after each entry that has changed them.
///
/// Invariant: `history` and `entries` have the same length, and both are in the order of the log.
#[derive(Debug, Default)]
pub struct DocumentHistory {
    /// Each state, with the time at which the first node had it.
    history: Vec<(Now, Searchable)>,
    /// The entry that has brought each of these states.
    entries: Vec<u64>,
    /// The latest entry that a node has applied.
    applied: u64,
}

impl DocumentHistory {
    /// Begins the history with the state that the cluster was founded from, once a leader has it.
    /// With full disks, a leader serves reads before its first entry is committed.
    pub fn note_founding_state(&mut self, leader: &SimNode, index: Index, now: Now) {
        let Some(process) = &leader.process else { return };
        if self.history.is_empty() && process.writer.applied().index == index {
            let _observer = leader.disk.files.observe();
            self.history.push((now, searchable(&process.writer)));
            self.entries.push(index);
        }
    }

    /// A node has applied an entry. The first one adds the state to the history.
    pub fn note_applied(&mut self, node: &SimNode, index: Index, now: Now) {
        let Some(process) = &node.process else { return };
        if index <= self.applied {
            return;
        }
        self.applied = index;
        let state = searchable(&process.writer);
        let history = &mut self.history;
        if history.last().is_none_or(|(_, last)| *last != state) {
            history.push((now, state));
            self.entries.push(index);
        }
    }

    /// All states so far.
    pub fn history(&self) -> History<'_> {
        &self.history
    }

    /// The position of the state that this entry has brought, if it has changed anything.
    pub fn position(&self, entry: Index) -> Option<usize> {
        self.entries.binary_search(&entry).ok()
    }
}

/// The thread `index` of a node has nothing left to do.
pub fn check_indexes(node: &SimNode, coverage: &mut Coverage) -> Checked {
    let Some(process) = &node.process else { return Ok(()) };
    let store = process.writer.store();
    let _observer = node.disk.files.observe();
    if !store.indexes_may_grow() {
        let how = format!("{node}: its indexes stop at {} bytes", store.indexes().memory());
        return Err(("acknowledged documents can be searched", how));
    }
    // The scenario that has too many cold documents checks this failure itself. After deletions it
    // lasts until the next heartbeat.
    let is_too_large = |definition: &Arc<Definition>| {
        let failure = store.indexes().get(definition).and_then(|index| index.failure());
        failure == Some(IndexFailure::DocumentsDoNotFit)
            && store.stats().memory() > store.memory.max() / 2
    };
    let is_compared = |it: &Arc<Definition>| it.idle_time.is_none() && !is_too_large(it);
    let mut expected = BTreeMap::new();
    for definition in store.catalog().definitions().filter(|it| is_compared(it)) {
        let keys = (0..KEYS).map(|number| key(number).into_bytes());
        let keys = keys.filter(|key| {
            definition.covers(key) && document(&store, key).is_some_and(|it| !it.is_series)
        });
        let versions: BTreeMap<_, _> = keys.map(|key| (key.clone(), store.version(&key))).collect();
        expected.insert(definition.words(), versions);
    }
    let mut held = BTreeMap::new();
    for derived in store.indexes().all().iter().filter(|it| is_compared(it.definition())) {
        let IndexVersion { index, position, .. } = derived.unfinished();
        // A resting index stays at an earlier time, until the sweep or a query gives it a turn.
        let has_expired_since = |record: &Record| {
            record.is_live_at(position.time, position.time)
                && !record.is_live_at(store.time(), store.time())
        };
        let lasting = index.records().filter(|it| !has_expired_since(it));
        let versions = lasting.map(|it| (it.key().to_vec(), it.version())).collect();
        held.insert(derived.definition().words(), versions);
    }
    for derived in store.indexes().all().iter().filter(|it| !is_too_large(it.definition())) {
        assert_eq!(derived.failure(), None, "{node} has caught a panic");
    }
    coverage.indexes_compared += held.len() as u64;
    if held != expected {
        let shown = |it: BTreeMap<_, BTreeMap<Vec<u8>, _>>| {
            let named = |(key, version): (Vec<u8>, _)| (key.escape_ascii().to_string(), version);
            it.into_values().map(|it| Vec::from_iter(it.into_iter().map(named))).collect()
        };
        let [held, expected]: [Vec<_>; 2] = [held, expected].map(shown);
        return Err(("an index equals the data", format!("{node}: {held:?}, not {expected:?}")));
    }
    if let Some(key) = doubled_document(&store) {
        return Err(("an index shares its documents with the store", format!("{node}: {key}")));
    }
    if store.indexes().cache_stats().loads > 0 {
        for derived in store.indexes().all() {
            if let Some(how) = difference_to_a_build(&derived.unfinished(), &store) {
                return Err(("a loaded index equals a built one", format!("{node}: {how}")));
            }
        }
    }
    Ok(())
}

/// The key of a document that an index holds at another address than the store does.
fn doubled_document(store: &Store) -> Option<String> {
    // Tiering and its repairs exchange records without a word to the indexes.
    if store.has_cold() {
        return None;
    }
    let is_doubled =
        |own: &&Record| store.stored(own.key()).is_some_and(|it| it.address() != own.address());
    store.indexes().all().iter().find_map(|derived| {
        let index = derived.unfinished().index;
        index.records().find(is_doubled).map(|it| it.key().escape_ascii().to_string())
    })
}

/// Counts an answer with documents for its feature.
pub fn count_answer(answer: &Answer, plan: &Plan, coverage: &mut Coverage) {
    let feature = match answer.query.kind {
        QueryKind::Search => Feature::Search,
        QueryKind::Hybrid => Feature::HybridSearch,
        QueryKind::Cursor { .. } | QueryKind::Drop => Feature::SearchBatches,
        QueryKind::Labels => Feature::Labels,
    };
    if plan.has(feature) && answer.found.as_ref().is_some_and(|it| !it.is_empty()) {
        coverage.exercise(feature);
    }
}

/// Names a query that an index answers otherwise than a new index of its records does.
fn difference_to_a_build(version: &IndexVersion, store: &Store) -> Option<String> {
    let index = &*version.index;
    let definition = index.definition();
    let numbers = definition.field_id(b"n")?;
    let tags = definition.field_id(b"t")?;
    let mut built = nodesync_search::Index::new(definition.clone());
    let mut queries = vec![Query::All];
    queries.extend(["red", "blue"].map(|tag| Query::Tags(tags, vec![Pattern::Word(tag.into())])));
    for record in index.records() {
        built.put(record.clone(), version.position.time);
        let max = document(store, record.key()).and_then(|it| it.number).unwrap_or(0) as f64;
        let range = NumericRange { min: 0.0, max, excludes_min: false, excludes_max: true };
        queries.push(Query::Numeric(numbers, range));
    }
    queries.dedup();
    queries.iter().find_map(|query| {
        let [own, wanted] = [index, &built].map(|index| {
            let budget = &mut Budget::unlimited();
            let found =
                index.find(query, &Options::default(), &KeyScope::default(), budget).ok()?;
            let mut keys =
                Vec::from_iter(found.iter().map(|it| it.key().escape_ascii().to_string()));
            keys.sort();
            Some(keys)
        });
        (own != wanted).then(|| format!("{query:?} finds {own:?}, not {wanted:?}"))
    })
}

/// The document at a key, unless the key is missing or does not fit the indexes.
fn document(store: &Store, key: &[u8]) -> Option<Document> {
    let time = store.time();
    let record =
        store.overlays().newest(key).filter(|record| record.is_live_at(time, time))?.loaded();
    if let Some(series) = record.collection().and_then(|it| it.series()) {
        let tag = series.labels().find(|(name, _)| *name == b"t").map(|(_, value)| value.to_vec());
        return Some(Document { is_series: true, number: Some(series.last()?.timestamp), tag });
    }
    let hash = record.collection().filter(|hash| hash.kind() == Kind::Hash)?;
    let field = |name: &[u8]| {
        unless_expired(Some(&record), Some(name), time)?;
        hash.from(0).find(|entry| entry.first == name).map(|entry| entry.second.to_vec())
    };
    let number = field(b"n").map(|text| String::from_utf8_lossy(&text).parse()).transpose().ok()?;
    Some(Document { is_series: false, number, tag: field(b"t") })
}

fn searchable(writer: &Writer) -> Searchable {
    let store = writer.store();
    let layout = store.layout();
    let catalog = store.catalog();
    let held = |number| {
        let key = key(number).into_bytes();
        let prepared =
            store.groups.locks.read().prepared_for(|locked| locked == key).first().copied();
        let is_held = layout.as_ref().is_none_or(|layout| layout.holds(slot_number(&key)));
        let was_deleted =
            writer.changes().iter().any(|it| it.event == Event::Delete && it.key[..] == key[..]);
        is_held.then(|| HeldKey { document: document(&store, &key), prepared, was_deleted })
    };
    let keeps_metadata = layout.as_ref().is_none_or(|layout| layout.keeps_metadata());
    let indexes = INDEXES.map(|(name, _)| catalog.get(name.as_bytes()).is_some());
    Searchable { keys: (0..KEYS).map(held).collect(), indexes: keeps_metadata.then_some(indexes) }
}

/// The positions of the states during a query. The first is the one that its request has met.
pub fn window(answer: &Answer, history: History<'_>) -> Range<usize> {
    let [sent, answered] = answer.during.map(|time| history.partition_point(|(at, _)| *at <= time));
    sent.saturating_sub(1)..answered
}

/// Says how an answer contradicts the histories of all groups, if it does.
pub fn misfit(answer: &Answer, histories: &[History<'_>]) -> Option<String> {
    let sent = answer.during[0];
    let windows: Vec<_> = histories.iter().map(|it| it[window(answer, it)].to_vec()).collect();
    let states = || windows.iter().flatten().map(|(_, state)| state);
    let has_index = |state: &Searchable| {
        state.indexes.is_some_and(|exist| exist[answer.query.index] == answer.found.is_some())
    };
    if answer.query.kind != QueryKind::Labels && !states().any(has_index) {
        return Some(format!("{answer:?}: no state had the index so"));
    }
    answer.found.as_ref()?;
    if answer.query.kind == QueryKind::Drop {
        // One entry may delete a key and write it again, so any change counts as a deletion.
        let has_lasted = |number: usize| {
            let mut held = states().filter_map(|state| state.keys[number].as_ref());
            // A DEL across groups is answered while its participants still lock their keys.
            let mut last = windows.iter().filter_map(|it| it.last()?.1.keys[number].as_ref());
            let first = held.next().and_then(|held| held.document.as_ref());
            first.is_some_and(|it| !it.is_series)
                && last.all(|held| held.prepared.is_none())
                && held.all(|held| held.document.as_ref() == first && !held.was_deleted)
        };
        let number = (0..KEYS).find(|it| is_covered(answer, *it) && has_lasted(*it))?;
        return Some(format!("{answer:?}: key {number} has stayed"));
    }
    let fits_in = |window: &Vec<(Now, Searchable)>, number: usize| {
        // A transaction that was prepared before the request may have answered its client.
        let met =
            window.first().filter(|(at, _)| *at <= sent).and_then(|it| it.1.keys[number].as_ref());
        let awaited = met.and_then(|met| met.prepared).filter(|_| is_covered(answer, number));
        let held = window.iter().filter_map(|(_, state)| state.keys[number].as_ref());
        let mut settled = held.filter(|held| awaited.is_none() || held.prepared != awaited);
        settled.any(|held| agrees(answer, number, held))
    };
    if let Some(number) = (0..KEYS).find(|it| !windows.iter().any(|window| fits_in(window, *it))) {
        let held: Vec<_> = states().filter_map(|state| state.keys[number].as_ref()).collect();
        return Some(format!("{answer:?}: key {number} was {held:?}"));
    }
    let is_whole = |state: &Searchable| {
        let mut keys = state.keys.iter().enumerate();
        keys.all(|(number, held)| held.as_ref().is_some_and(|held| agrees(answer, number, held)))
    };
    let is_atomic = histories.len() == 1 && answer.query.kind.is_atomic();
    (is_atomic && !states().any(is_whole)).then(|| format!("{answer:?} mixes states"))
}

/// True if the index of the answer covers this key.
pub fn is_covered(answer: &Answer, number: usize) -> bool {
    key(number).starts_with(INDEXES[answer.query.index].1)
}

/// True if the answer has this key as the query would find it in this state.
pub fn agrees(answer: &Answer, number: usize, held: &HeldKey) -> bool {
    let matches = |document: &&Document| match answer.query.filter {
        _ if document.is_series != (answer.query.kind == QueryKind::Labels) => false,
        Filter::All => true,
        Filter::Tag(tag) => document.tag.as_deref() == Some(tag.as_bytes()),
        Filter::AtLeast(least) => document.number >= Some(least),
    };
    let document = held.document.as_ref().filter(|_| is_covered(answer, number)).filter(matches);
    answer.found.as_ref().and_then(|found| found.get(&number)) == document.map(|it| &it.number)
}
