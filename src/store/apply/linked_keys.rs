//! Commands that follow the links of their keys to keys that they do not name.
//! `commands/compactions` has the idea; this file runs them in the writer.

use std::collections::BTreeMap;

use nodesync_base::types::Outcome;
use nodesync_base::types::groups::{Layout, SlotSet};
use nodesync_commands::{
    Appends, Command, Edit, Keyspace, Need, Records, SMALL_LEN_MAX, may_have_links,
};

use super::entry_limits::EntryLimits;
use super::keyspace::BatchKeyspace;
use crate::records::slot::slot_number;

/// This many samples stay within the budget of a transaction, even if each rewrites a full chunk.
const SAFE_SAMPLES_MAX: usize = 32 << 10;

/// True if the samples of a transaction may spend its budget of work, which only a dry run can
/// tell. Most transactions only append, and need none.
pub(super) fn may_recompute_long(keys: &BatchKeyspace<'_>, commands: &[u8]) -> bool {
    let mut appends = BTreeMap::<Vec<u8>, Appends>::new();
    let mut samples = 0;
    Command::decode_all(commands).map_while(Result::ok).any(|command| {
        // After these, a key may have other rules than it has now.
        let mut is_unbounded = command.imports_links(true)
            || matches!(command, Command::TsCreateRule(_) | Command::Move(_) | Command::SwapDb(_));
        command.needs(&mut |key, need| {
            let Need::Edit(Edit::SeriesEdit(edit)) = need else { return };
            let record = keys.live(key).filter(may_have_links).map(|it| keys.resident(it));
            let held = record.as_ref().and_then(|it| it.collection());
            let rules = held.and_then(|it| it.series()).map_or(0, |it| it.rules().len());
            // Each rule may pass a sample on to its destination.
            samples += edit.change.samples().count() * (1 + rules);
            if let Some(held) = held.filter(|_| rules > 0) {
                let earlier = appends.entry(key.to_vec()).or_default();
                match edit.appends(held, keys.now(), *earlier) {
                    Some(all) => *earlier = all,
                    None => is_unbounded = true,
                }
            }
        });
        is_unbounded || samples > SAFE_SAMPLES_MAX
    })
}

impl BatchKeyspace<'_> {
    /// The keys that a command may reach by links. It loads the stubs of the named series.
    pub(crate) fn linked_keys(&self, command: &Command<'_>) -> Vec<Vec<u8>> {
        command.linked_keys(self.now(), &mut |key| {
            self.live(key).filter(may_have_links).map(|record| self.resident(record))
        })
    }

    /// Performs a write and its steps on linked keys, atomically for every reader.
    #[inline(never)]
    pub(super) fn write_linked(
        &mut self,
        command: &Command<'_>,
        limits: &mut EntryLimits,
    ) -> Outcome {
        if let Command::Move(it) = command
            && !self.live(it.from).is_some_and(|record| may_have_links(&record))
        {
            return command.write(self);
        }
        // Most appends stay in their bucket, and change their series in place.
        if self.stage.is_none() && command.may_be_one_step() && self.linked_keys(command).is_empty()
        {
            return command.follow_links(&mut |step| self.run_step(step));
        }
        let before = self.work.get();
        let outcome = match command {
            _ if self.stage.is_some() => command.follow_links(&mut |step| self.run_step(step)),
            Command::TsMAdd(madd) if let Some(outcome) = self.append_in_place(madd) => outcome,
            _ => self.atomically(|keys| command.follow_links(&mut |it| keys.run_step(it))),
        };
        limits.count_compaction(self.work.get() - before);
        outcome
    }

    fn run_step(&mut self, step: &Command<'_>) -> Outcome {
        if !step.is_write() {
            return step.read(self);
        }
        // A dry run counts the copies of the named keys by itself.
        if !self.purpose.is_apply() && !step.follows_links() {
            step.for_each_key(&mut |key| {
                if self.stage.as_ref().is_some_and(|stage| stage.get(key).is_none()) {
                    self.accounting.unnamed_bytes += self.value_size(key).weight.min(SMALL_LEN_MAX);
                }
            });
        }
        step.write(self)
    }

    /// True if a command, or one in an EXEC, may follow a link to a key that is elsewhere or
    /// locked. Only a transaction across groups can do it then.
    #[inline]
    pub(crate) fn lacks_linked_key(&self, layout: &Layout, command: &Command<'_>) -> bool {
        (command.follows_links() || matches!(command, Command::Exec(_)))
            && self.finds_unusable_link(layout, command)
    }

    #[inline(never)]
    fn finds_unusable_link(&self, layout: &Layout, command: &Command<'_>) -> bool {
        let lacks = |key: &Vec<u8>| {
            !layout.serves(slot_number(key)) || self.store.groups.locks.is_locked(key)
        };
        let Command::Exec(exec) = command else {
            return self.linked_keys(command).iter().any(lacks);
        };
        // The records before the transaction show every key that it can reach, unless it brings
        // links from elsewhere. RENAME and new rules only connect keys that it names.
        let mut has_series = false;
        let mut has_unknown_links = false;
        Command::decode_all(exec.commands).flatten().any(|inner| {
            if inner.follows_links() {
                let has_all_keys = || {
                    layout.held() == SlotSet::new(true)
                        && layout.frozen().is_none()
                        && self.store.groups.locks.locked_keys() == 0
                };
                if has_unknown_links && !has_all_keys() {
                    return true;
                }
                inner.for_each_key(&mut |key| {
                    has_series = has_series || self.live(key).is_some_and(|it| may_have_links(&it));
                });
            }
            has_unknown_links |= inner.imports_links(has_series);
            self.linked_keys(&inner).iter().any(lacks)
        })
    }
}
