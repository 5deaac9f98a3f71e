//! The entry of an optimistic transaction: its effects, and the plain commands between them.
//!
//! ```text
//! After … │ Effects │ GET a │ SET b │ Effects │ …
//! ```
//!
//! A plain command *passes through*: the log gives its outcome, and it adds nothing to the read
//! set. It ends a *segment*, which is one [`Scripted::Effects`]. The entry is one part, so a prefix
//! of it takes effect. A segment therefore validates only the keys that no earlier one has touched.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use nodesync_base::types::groups::{GroupStep, Receipt};
use nodesync_base::types::libraries::LibraryEffects;
use nodesync_base::types::{Database, Key, KeyState, Metadata, Predecessor, RequestId, Version};
use nodesync_commands::{After, Command, GroupStepExt, Merge, Scope, Scripted, may_have_links};

use super::staged::DIVERGENCE_MAX;
use super::{OptimisticTransaction, Savepoint};
use crate::apply::effects::SHORT_EFFECTS_BYTES;
use crate::apply::install::StagedResults;
use crate::records::stage::{StageRow, StagedRecord};

/// About the length of an encoded key with its state.
const STATE_BYTES: usize = 40;

/// The entry up to the open segment.
#[derive(Default)]
pub(super) struct EntryDraft {
    pub bytes: Vec<u8>,
    /// The number of outcomes that these bytes will have.
    outcomes: usize,
    /// The start of the open segment.
    pub sealed: Savepoint,
    /// True if a result depends on the open segment.
    is_awaited: bool,
    /// The ends of the other nodes' jobs in the open segment.
    receipts: Vec<Receipt>,
    /// True if only the log can decide the transaction, even if it has not written.
    is_required: bool,
    /// The highest version of the eventual writes in the bytes.
    newest: Option<Version>,
    /// The keys that commands have written without the stage.
    unstaged: BTreeSet<Key>,
    /// True if such a command may have written any key.
    pub has_unstaged_all: bool,
}

impl EntryDraft {
    /// True if the entry changes a key in a way that the stage does not show.
    pub fn has_unstaged(&self, key: &[u8]) -> bool {
        self.has_unstaged_all || !self.unstaged.is_empty() && self.unstaged.contains(key)
    }

    /// True if it changes any key in such a way.
    pub fn has_any_unstaged(&self) -> bool {
        self.has_unstaged_all || !self.unstaged.is_empty()
    }

    fn note_unstaged(&mut self, command: &Command<'_>) {
        match command {
            Command::Exec(exec) => {
                for command in Command::decode_all(exec.commands).flatten() {
                    self.note_unstaged(&command);
                }
            }
            _ if !command.is_write() || command.scope() == Scope::Control => {}
            _ if command.scope() == Scope::NamedKeys => {
                command.for_each_key(&mut |key| _ = self.unstaged.insert(key.into()));
            }
            _ => self.has_unstaged_all = true,
        }
    }
}

/// The result of an [`OptimisticTransaction`].
#[derive(Debug)]
pub struct ReadWriteSet {
    /// The keys that it has touched, with their states.
    pub read_set: Vec<(Key, KeyState)>,
    /// The records that later transactions may inherit, sorted by hash.
    pub staged: Vec<StagedRecord>,
    /// Keep it until the entry is applied, so that the writer can install it.
    pub results: Option<Arc<StagedResults>>,
    /// The other keys that it has written, sorted.
    pub write_set: Vec<Key>,
    /// True if it changes more than those keys: a whole database, the scripts or the libraries.
    pub is_barrier: bool,
    /// The proposals whose records it has inherited.
    pub sources: Vec<RequestId>,
    /// The encoded commands of its entry. Empty if it needs none, …
    pub effects: Vec<u8>,
    /// … and then these are for [`crate::Store::outcomes_without_entry`].
    pub reads: Vec<u8>,
    /// The highest version of the eventual writes in its entry.
    pub newest: Option<Version>,
    /// The digest of the libraries that it has found, if it has used them.
    pub libraries: Option<u64>,
    /// True if it may have listed an overdue key. No state describes that.
    pub has_listed_overdue: bool,
}

impl OptimisticTransaction {
    /// Gives it an entry even if it only reads.
    pub fn require_entry(&mut self) {
        self.entry.is_required = true;
    }

    /// Lets the open segment and all that follows depend on an earlier proposal.
    pub fn follow(&mut self, predecessor: Predecessor) {
        Command::After(After { predecessor }).encode(&mut self.entry.bytes);
        self.require_entry();
    }

    /// Logs the end of a job that another node may send again.
    pub fn add_receipt(&mut self, receipt: Receipt) {
        self.entry.receipts.push(receipt);
        self.require_entry();
    }

    /// The position of the open segment among the entry's outcomes. The results so far count if
    /// that outcome is `Done`.
    pub fn await_segment(&mut self) -> usize {
        self.entry.is_awaited = true;
        self.entry.outcomes
    }

    /// Ends the open segment. Earlier savepoints are of no further use.
    pub fn seal(&mut self) {
        self.seal_at(self.savepoint());
    }

    fn seal_at(&mut self, end: Savepoint) {
        let entry = &mut self.entry;
        let start = mem::replace(&mut entry.sealed, end);
        if !mem::take(&mut entry.is_awaited) && start == end {
            return;
        }
        let offset = entry.bytes.len();
        for write in &self.merged[start.merged..end.merged] {
            entry.newest = entry.newest.max(Some(write.version()));
            Command::Merge(Merge { write: write.clone() }).encode(&mut entry.bytes);
        }
        let libraries = self.libraries.as_mut().map(|(libraries, effects)| {
            Box::new(LibraryEffects {
                // The next segment finds the changes of this one.
                found: mem::replace(&mut effects.found, libraries.digest()),
                changes: effects.changes[start.library_changes..end.library_changes].to_vec(),
                allows_oom: effects.allows_oom,
            })
        });
        let read_set = &self.read_set[start.read_set..end.read_set];
        let watched = read_set.iter().map(|(key, state)| (&key[..], *state)).collect();
        let commands = &self.commands[start.commands..end.commands];
        let commands = &*self.shown_expiries.pin(commands, self.accounting.time());
        let len = commands.len() + read_set.len() * STATE_BYTES;
        entry.bytes.reserve(len.min(SHORT_EFFECTS_BYTES));
        Command::Scripted(Scripted::Effects { watched, commands, libraries })
            .encode(&mut entry.bytes);
        if !entry.receipts.is_empty() {
            let effects = entry.bytes.split_off(offset).into();
            let step = GroupStep::Scripts { receipts: mem::take(&mut entry.receipts), effects };
            entry.bytes.extend_from_slice(&step.command());
        }
        entry.outcomes += 1;
    }

    /// Logs a command without running it. Returns its position among the entry's outcomes.
    pub fn pass_through(&mut self, command: &Command<'_>, encoded: &[u8]) -> usize {
        self.seal();
        let has_merged = self.is_newest && self.merge_undrained(encoded);
        let raises_version = has_merged || matches!(command, Command::Watch(_));
        if raises_version {
            // As in the log. Only the records of the entry's last version can be inherited.
            self.accounting.version = self.accounting.version.next_of_log();
        }
        if !self.entry.is_required {
            self.entry.is_required = raises_version || !self.is_simple_read(command, encoded);
        }
        self.entry.note_unstaged(command);
        // No later segment would notice that a link has led the write to a staged series.
        self.entry.has_unstaged_all |= command.any_linking(|it| it.is_write())
            && self.stage.as_ref().is_some_and(|stage| stage.records().any(may_have_links));
        self.entry.bytes.extend_from_slice(encoded);
        self.entry.outcomes += 1;
        self.entry.outcomes - 1
    }

    /// True if a ReadIndex and a look at the store are all that a command needs.
    fn is_simple_read(&self, command: &Command<'_>, encoded: &[u8]) -> bool {
        !command.is_write()
            && command.scope() == Scope::NamedKeys
            && !command.may_take_long()
            && !command.follows_links()
            && !self.store.overdue().is_read_by(encoded, self.accounting.time())
    }

    /// Logs the eventual writes that an encoded command must see. True if there are any.
    fn merge_undrained(&mut self, encoded: &[u8]) -> bool {
        let before = self.entry.bytes.len();
        for write in self.store.overlays().undrained(encoded).0 {
            // A key on the stage has had its merge, and no later segment would notice another one.
            if !self.has_touched(write.key()) {
                self.entry.newest = self.entry.newest.max(Some(write.version()));
                Command::Merge(Merge { write }).encode(&mut self.entry.bytes);
            }
        }
        self.entry.bytes.len() > before
    }

    /// Ends the transaction as if it had ended at `savepoint`.
    pub fn finish_at(mut self, savepoint: Savepoint) -> ReadWriteSet {
        let libraries = self.libraries.as_ref().map(|(_, effects)| effects.found);
        let has_written = savepoint.commands > 0 || savepoint.library_changes > 0;
        // What a script has seen of eventual writes must come true, also if it has not written.
        let has_entry = has_written || savepoint.merged > 0 || self.entry.is_required;
        if has_entry {
            self.seal_at(savepoint);
        }
        let (staged, write_set) = self.sort_writes(savepoint);
        let results = self.offer(&staged, savepoint.commands);
        let has_cleared =
            self.stage.as_ref().is_some_and(|it| it.is_cleared || !it.cleared_databases.is_empty());
        let changes_scripts = self.has_flushed || savepoint.library_changes > 0;
        self.read_set.truncate(savepoint.read_set);
        let bytes = self.entry.bytes;
        let (effects, reads) = if has_entry { (bytes, Vec::new()) } else { (Vec::new(), bytes) };
        ReadWriteSet {
            read_set: self.read_set,
            staged,
            results,
            write_set,
            is_barrier: has_cleared || changes_scripts || self.entry.has_unstaged_all,
            sources: self.sources,
            effects,
            reads,
            newest: self.entry.newest,
            libraries,
            has_listed_overdue: self.has_listed_overdue,
        }
    }

    /// Offers the collections among its records to the writer.
    fn offer(
        &mut self,
        staged: &[StagedRecord],
        commands_len: usize,
    ) -> Option<Arc<StagedResults>> {
        let is_collection = |it: &StagedRecord| it.record.collection().is_some();
        // A sweep of expired fields changes a hash, but not its version.
        if !self.timed.is_empty()
            || self.entry.bytes.len() > SHORT_EFFECTS_BYTES
            || !staged.iter().any(is_collection)
        {
            return None;
        }
        let mut records = staged.to_vec();
        records.retain(|it| !it.record.has_value() || is_collection(it));
        Some(self.store.offers.add(StagedResults {
            entry: self.entry.bytes.clone(),
            commands_len,
            records,
            inherited: mem::take(&mut self.inherited),
        }))
    }

    /// Divides the writes up to `savepoint` into records that can be inherited, and other keys.
    fn sort_writes(&mut self, savepoint: Savepoint) -> (Vec<StagedRecord>, Vec<Key>) {
        let Some(stage) = &mut self.stage else { return Default::default() };
        let rows = stage.take_rows();
        let mut keys: Vec<Key> = self.entry.unstaged.iter().cloned().collect();
        keys.extend(stage.flushed_keys.iter().map(|it| Key::from(&it.key[..])));
        let mut staged = Vec::with_capacity(rows.len().min(savepoint.writes as usize));
        for StageRow { record, hash, first_write, last_write } in rows {
            let is_written = (1..=savepoint.writes).contains(&first_write);
            let Some(record) = record.filter(|_| is_written) else { continue };
            let key = record.key();
            // The stage also has the writes of an interrupted script, which the entry lacks.
            let is_shown = last_write <= savepoint.writes
                && !self.entry.has_unstaged(key)
                && !self.has_cleared(Database::of(key));
            // A write has only named it, as a source for example.
            if is_shown && record.version() < self.first_version {
                continue;
            }
            let mut divergence = 0;
            if record.is_large_object() || record.is_chunked() {
                let before = self.in_flight(hash, key).map_or(0, |(_, it)| it.divergence);
                divergence = before + savepoint.commands;
            }
            // No state could say which fields the log still has: their expiries differ there.
            let is_inheritable = is_shown
                && !record.is_stub()
                && record.version() == self.accounting.version
                && record.timed_hash().is_none()
                && divergence <= DIVERGENCE_MAX;
            if !is_inheritable {
                keys.push(key.into());
                continue;
            }
            let has_exact_expiry = record.deadline().is_none_or(|expiry| {
                !self.own_expiries.contains(&expiry) && !self.inherited_expiries.contains(&expiry)
            });
            staged.push(StagedRecord { record, hash, has_exact_expiry, divergence });
        }
        staged.sort_unstable_by_key(|it| it.hash);
        keys.sort_unstable();
        keys.dedup();
        (staged, keys)
    }
}
