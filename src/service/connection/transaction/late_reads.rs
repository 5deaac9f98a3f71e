//! A log entry may not read a search index or the feed of changes. So within a transaction, such a
//! read runs *late*: after the whole transaction, not at its position. This file refuses EXEC if a
//! later command of the transaction could change the result of a late read.
//!
//! Only the definition of an index tells which keys concern a query, and this node's copy of the
//! *catalog* of definitions may be stale. So EXEC first requests a *check* of each query that a
//! write follows (`service/search/position.rs`).
//!
//! The writes of a script are known only when the script runs. So the transaction's job gets a
//! [`JobStep::Protect`] at the query's position, with the key prefixes that the check has found.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::put_bytes;
use nodesync_base::types::{Database, tree_bytes};
use nodesync_commands::table::{Args, Reply};
use nodesync_commands::{
    Command, FlushDb, LabelQuery, Move, POSITION_ROW, SwapDb, When, search_row,
};
use nodesync_protocol::command::CommandSpec;
use nodesync_protocol::{ConnState, JobStep, NodeRequest, SearchCall};

/// The most changes of the catalog that a check replays.
const CHANGES_MAX: usize = 1_024;

/// The command groups whose commands all refuse a key of another type.
const TYPED_GROUPS: [&str; 9] =
    ["json", "stream", "hyperloglog", "timeseries", "bf", "cf", "cms", "topk", "tdigest"];

/// The late reads of a transaction, and the writes that concern them.
#[derive(Debug, Default)]
pub(crate) struct LateReads {
    /// Each query that is not checked yet, with its first position.
    queries: BTreeMap<QueuedQuery, QueryPosition>,
    /// The total length of the index names in `queries`.
    index_names_len: usize,
    /// The number of commands before the last script that may write.
    last_script: Option<usize>,
    /// For each checked query before that script, by its position: the prefixes of its index.
    protected: BTreeMap<usize, Vec<Bytes>>,
    /// The encoded changes of the catalog, and the flushes that clear the catalog.
    changes: Vec<u8>,
    change_count: usize,
    /// The encoded keys of database 0 that are written after the first query.
    keys: Vec<u8>,
    /// `changes` and `keys` from EXEC on, when the checks share them.
    shared: Option<(Bytes, Bytes)>,
    /// True after a write whose effects are not known before it runs.
    has_opaque_write: bool,
    /// True after `CHANGES SINCE $`. The position that it returns would skip the later writes.
    has_feed_position: bool,
    /// The name of a queued time series query by labels. Any key may become one of its series.
    label_query: Option<&'static str>,
    /// The name of the query whose check is in flight, and the number of commands before that
    /// query.
    checked: (&'static str, usize),
    refusal: Option<Reply>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct QueuedQuery {
    name: &'static str,
    index: Bytes,
    /// The length of the encoded catalog changes before the query.
    changes_len: usize,
}

/// The position of a query in its transaction.
#[derive(Debug)]
struct QueryPosition {
    /// The number of commands before the query.
    item: usize,
    /// The length of the encoded keys that are written before the query.
    keys_len: usize,
}

impl LateReads {
    /// The memory of the copied changes, keys and queries.
    pub fn bytes(&self) -> usize {
        let queries = tree_bytes::<(QueuedQuery, QueryPosition)>(self.queries.len());
        self.changes.len() + self.keys.len() + queries + self.index_names_len
    }

    /// The capacity of the lists that no copy has touched yet.
    pub fn untouched_bytes(&self) -> usize {
        [&self.changes, &self.keys].map(|list| list.capacity() - list.len()).iter().sum()
    }

    /// The length of the written keys so far.
    pub fn keys_len(&self) -> usize {
        self.keys.len()
    }

    /// The written keys, after the checks.
    pub fn into_keys(self) -> Bytes {
        self.shared.map(|(_, keys)| keys).unwrap_or_default()
    }

    /// Notes a queued command that the connection executes, after `item` other commands.
    pub fn note_connection_command(&mut self, item: usize, spec: &CommandSpec, args: Args<'_>) {
        let word = match spec.name {
            "changes" => return self.has_feed_position |= args.is(2, "$"),
            name if LabelQuery::has_name(name.as_bytes()) => return self.label_query = Some(name),
            // A large cursor runs its query again for each batch.
            "ft.cursor" if args.is(1, "read") => 2,
            name if name != "ft.cursor" && search_row(name.as_bytes()).is_ok() => 1,
            _ => return,
        };
        let index = Bytes::copy_from_slice(args.rest(word).next().unwrap_or_default());
        let query = QueuedQuery { name: spec.name, index, changes_len: self.changes.len() };
        self.queries.entry(query).or_insert_with_key(|query| {
            self.index_names_len += query.index.len();
            QueryPosition { item, keys_len: self.keys.len() }
        });
    }

    /// Notes a queued store command, which was parsed from `args` in this database.
    pub fn note_store(
        &mut self,
        command: &Command<'_>,
        spec: &CommandSpec,
        args: Args<'_>,
        database: Database,
    ) {
        if self.has_feed_position && command.is_write() {
            self.refusal = Some(refusal("changes"));
        }
        if let Some(name) = self.label_query
            && may_change(command, spec, &["timeseries"])
        {
            self.refusal = Some(refusal(name));
        }
        match command {
            Command::ChangeCatalog(_) => self.note_change(command),
            Command::FlushAll(_) | Command::FlushDb(FlushDb { database: Database::ZERO, .. }) => {
                self.refuse_any_query();
                self.note_change(command);
            }
            Command::SwapDb(SwapDb { databases }) if databases.contains(&Database::ZERO) => {
                self.has_opaque_write = true;
                self.refuse_any_query();
            }
            _ if self.queries.is_empty() || !may_change(command, spec, &["hash", "json"]) => {}
            // The two keys may be in different databases.
            Command::Move(Move { from, to, .. }) => {
                self.note_key(to);
                if spec.name != "copy" {
                    self.note_key(from);
                }
            }
            _ if database == Database::ZERO => {
                for (word, key) in spec.key_words(args, args.count()) {
                    if key.usage.right.writes {
                        self.note_key(args.at(word));
                    }
                }
            }
            _ => {}
        }
    }

    /// Notes a script that may write, after `item` other commands.
    pub fn note_script(&mut self, item: usize, state: &ConnState) {
        self.has_opaque_write = true;
        self.last_script = Some(item);
        // No key prefix limits the keys that concern a query by labels, or the feed.
        if let Some(name) = self.label_query.or(self.has_feed_position.then_some("changes")) {
            self.refusal = Some(refusal(name));
        }
        // The job may go to another group, which must be new enough to know `JobStep::Protect`.
        if state.node.has_groups && !state.node.level.rules().protects_documents {
            self.refuse_any_query();
        }
    }

    /// Takes the [`JobStep::Protect`] of the command at position `item`, if that is a query before
    /// a script.
    pub fn take_step(&mut self, item: usize) -> Option<JobStep> {
        self.protected.remove(&item).map(JobStep::Protect)
    }

    fn refuse_any_query(&mut self) {
        if let Some(name) = self.queries.keys().next().map(|it| it.name).or(self.label_query) {
            self.refusal = Some(refusal(name));
        }
    }

    fn note_change(&mut self, command: &Command<'_>) {
        command.encode(&mut self.changes);
        self.change_count += 1;
    }

    fn note_key(&mut self, stored: &[u8]) {
        if Database::of(stored) == Database::ZERO {
            put_bytes(&mut self.keys, stored);
        }
    }

    /// The next check that EXEC needs, or the error with which EXEC is refused.
    pub fn next_check(&mut self, state: &ConnState) -> Result<Option<NodeRequest>, Reply> {
        if let Some(refusal) = self.refusal.take() {
            return Err(refusal);
        }
        while let Some((query, QueryPosition { item, keys_len })) = self.queries.pop_first() {
            let QueuedQuery { name, index, changes_len } = query;
            let (changes, keys) = self.shared.get_or_insert_with(|| {
                (mem::take(&mut self.changes).into(), mem::take(&mut self.keys).into())
            });
            let keys = if reads_documents(name) { keys.slice(keys_len..) } else { Bytes::new() };
            let earlier = changes.slice(..changes_len);
            let later = changes.slice(changes_len..);
            let precedes_script = self.last_script > Some(item);
            if keys.is_empty() && later.is_empty() && !precedes_script {
                continue;
            }
            // A script may flush the catalog, and so decide which of its changes succeed.
            if self.change_count > if self.has_opaque_write { 0 } else { CHANGES_MAX } {
                return Err(refusal(name));
            }
            self.checked = (name, item);
            let words = vec![name.into(), index, earlier, later, keys];
            let user = state.profile.user.clone();
            let call = SearchCall { user, ..SearchCall::of_node(POSITION_ROW, words) };
            return Ok(Some(NodeRequest::Search(Arc::new(call))));
        }
        Ok(None)
    }

    /// Takes the answer to the latest check: the prefixes of the index, or null for a conflict.
    pub fn take_answer(&mut self, answer: Reply) {
        let (name, item) = self.checked;
        match answer {
            Reply::Array(prefixes) if self.last_script > Some(item) => {
                let prefixes = prefixes.iter().filter_map(|prefix| match prefix {
                    Reply::Bulk(prefix) if reads_documents(name) => {
                        Some(Bytes::copy_from_slice(prefix))
                    }
                    _ => None,
                });
                self.protected.insert(item, prefixes.collect());
            }
            Reply::Array(_) => {}
            Reply::Null => self.refusal = Some(refusal(name)),
            error => self.refusal = Some(error),
        }
    }
}

/// Gives a query the written keys from offset `start` on. Since the check, another client may have
/// given the name of the query's index to a different index.
pub(super) fn add_later_keys(request: &mut NodeRequest, keys: &Bytes, start: usize) {
    if let NodeRequest::Search(call) = request
        && start < keys.len()
        && reads_documents(call.row.name)
    {
        Arc::make_mut(call).later_keys = keys.slice(start..);
    }
}

/// True if a command may create, change or remove a value of one of these `types`. A type is named
/// by its command group.
fn may_change(command: &Command<'_>, spec: &CommandSpec, types: &[&str]) -> bool {
    use Command::{
        Append, BitField, EditCollection, GetDel, IncrBy, IncrByFloat, IncrEx, LMove, PopFirst,
        SMove, Set, SetBit, SetRange, SugAdd, SugDel,
    };
    // Other writes, such as SET, DEL and the STORE forms, take a key of any type.
    let keeps_other_types = match command {
        EditCollection(_) | LMove(_) | SMove(_) | PopFirst(_) | SugAdd(_) | SugDel(_) => true,
        IncrBy(_) | IncrByFloat(_) | IncrEx(_) | Append(_) | SetRange(_) | GetDel(_) => true,
        SetBit(_) | BitField(_) => true,
        Set(set) => matches!(set.when, When::Absent),
        _ => TYPED_GROUPS.contains(&spec.group),
    };
    command.is_write() && (!keeps_other_types || types.contains(&spec.group))
}

fn reads_documents(name: &str) -> bool {
    !matches!(name, "ft._list" | "ft.explain" | "ft.explaincli" | "ft.syndump" | "ft.dictdump")
}

fn refusal(name: &str) -> Reply {
    Reply::error(format!(
        "ERR '{name}' runs after the writes of its transaction, and a later command may change \
         its result: send it before MULTI, or after that command"
    ))
}
