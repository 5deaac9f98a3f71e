//! The reads of a transaction that run after its entry, and not at their position: no entry may
//! read an index or the feed of changes. EXEC is refused if a later command could change the result
//! of such a read.
//!
//! Only the definition of an index tells which keys concern a query. This node's copy may be old,
//! so EXEC first has each query checked that a write follows (`service/search/position.rs`).

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::put_bytes;
use nodesync_base::types::Database;
use nodesync_commands::table::{Args, Reply};
use nodesync_commands::{Command, FlushDb, LabelQuery, Move, POSITION_ROW, SwapDb, search_row};

use crate::command::{CommandSpec, Question, SearchCall};
use crate::connection::state::ConnState;

/// The most changes of the catalog that a check repeats.
const CHANGES_MAX: usize = 1_024;

/// The late reads of a transaction, and the writes that concern them.
#[derive(Debug, Default)]
pub(super) struct LateReads {
    /// Each query that is not checked yet, with the length of `keys` at its first position.
    queries: BTreeMap<QueuedQuery, usize>,
    /// The encoded changes of the catalog, and the flushes that clear it.
    changes: Vec<u8>,
    change_count: usize,
    /// The encoded keys of database 0 that are written after the first query.
    keys: Vec<u8>,
    /// `changes` and `keys` from EXEC on, when the checks share them.
    shared: Option<(Bytes, Bytes)>,
    /// True after a write whose effects are not known before it runs.
    has_opaque_write: bool,
    /// True after `CHANGES SINCE $`. Its position would skip the later writes.
    has_feed_position: bool,
    /// The name of a query by labels. Any key may become one of its series.
    label_query: Option<&'static str>,
    /// The name of the query whose check is under way.
    checked: &'static str,
    refusal: Option<Reply>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct QueuedQuery {
    name: &'static str,
    index: Bytes,
    /// The length of the changes before it.
    changes_len: usize,
}

impl LateReads {
    /// The length of its copies.
    pub fn bytes(&self) -> usize {
        self.changes.len() + self.keys.len() + self.queries.len() * size_of::<QueuedQuery>()
    }

    /// The length of the written keys so far.
    pub fn keys_len(&self) -> usize {
        self.keys.len()
    }

    /// The written keys, after the checks.
    pub fn into_keys(self) -> Bytes {
        self.shared.map(|(_, keys)| keys).unwrap_or_default()
    }

    /// Notes a queued command that the session executes.
    pub fn note_session(&mut self, spec: &CommandSpec, args: Args<'_>) {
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
        self.queries.entry(query).or_insert(self.keys.len());
    }

    /// Notes a queued store command, which was read from `args` in this database.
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
            && may_change_series(command, spec)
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
                self.note_opaque_write();
            }
            _ if self.queries.is_empty() || !command.is_write() => {}
            // Its keys may be in two databases.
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

    /// Notes a command that may write any key, such as a script.
    pub fn note_opaque_write(&mut self) {
        self.has_opaque_write = true;
        if self.has_feed_position {
            self.refusal = Some(refusal("changes"));
        }
        self.refuse_any_query();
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

    /// The next check that EXEC needs. An error is the reason for which it is refused.
    pub fn next_check(&mut self, conn: &ConnState) -> Result<Option<Question>, Reply> {
        if let Some(refusal) = self.refusal.take() {
            return Err(refusal);
        }
        while let Some((query, keys_len)) = self.queries.pop_first() {
            let QueuedQuery { name, index, changes_len } = query;
            let (changes, keys) = self.shared.get_or_insert_with(|| {
                (mem::take(&mut self.changes).into(), mem::take(&mut self.keys).into())
            });
            let keys = if reads_documents(name) { keys.slice(keys_len..) } else { Bytes::new() };
            let (earlier, later) = (changes.slice(..changes_len), changes.slice(changes_len..));
            if keys.is_empty() && later.is_empty() {
                continue;
            }
            // A script may flush the catalog, and so decide which of its changes succeed.
            if self.change_count > if self.has_opaque_write { 0 } else { CHANGES_MAX } {
                return Err(refusal(name));
            }
            self.checked = name;
            let words = vec![name.into(), index, earlier, later, keys];
            let user = conn.profile.user.clone();
            let call = SearchCall { user, ..SearchCall::of_node(POSITION_ROW, words) };
            return Ok(Some(Question::Search(Arc::new(call))));
        }
        Ok(None)
    }

    /// Takes the answer to that check.
    pub fn take_answer(&mut self, answer: Reply) {
        self.refusal = match answer {
            Reply::Boolean(is_safe) => (!is_safe).then(|| refusal(self.checked)),
            error => Some(error),
        };
    }
}

/// Gives a query the written keys from `start` on. Another client may have given the name of its
/// index to another one since the check.
pub(super) fn add_later_keys(question: &mut Question, keys: &Bytes, start: usize) {
    if let Question::Search(call) = question
        && start < keys.len()
        && reads_documents(call.row.name)
    {
        Arc::make_mut(call).later_keys = keys.slice(start..);
    }
}

/// False for reads, and for the writes that leave a key of another type alone.
fn may_change_series(command: &Command<'_>, spec: &CommandSpec) -> bool {
    let is_typed = match command {
        Command::EditCollection(_) => spec.group != "timeseries",
        Command::IncrBy(_) | Command::IncrByFloat(_) | Command::Append(_) => true,
        _ => spec.group == "json",
    };
    command.is_write() && !is_typed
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
