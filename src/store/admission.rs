//! Refuses the writes of an entry that would pass its [`MemoryLimit`].
//!
//! The decision depends on the entry and on the replicated state alone, so all replicas refuse the
//! same commands, and again at each start. A command, a transaction or the effects of a script are
//! judged whole, before the first write:
//!
//! 1. At the soft limit, commands that add data are refused. As in Redis, a command that begins
//!    below it may end above it.
//! 2. If the estimate of their memory (`cost`) stays within the hard limit, the commands run.
//! 3. The estimate is an upper bound, and a union of equal sets is far below it. So the commands
//!    get a dry run on a stage that is thrown away. They run if the dry run has stayed within the
//!    hard limit.
//!
//! A short command below the soft limit pays one comparison for this. These rules are frozen for
//! feature level 8, like the figures that they use.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use super::Store;
use super::apply::Batch;
use super::changes::Changes;
use super::cost::{self, Estimate, Size, Sizes};
use super::stage::Stage;
use super::trial::keep_ahead;
use crate::types::{Across, Command, Failure, Outcome, Scripted, Span};
use crate::values::Kind;

/// The most growth for each byte of a command that does not amplify. An HSET of 20 bytes may make a
/// small hash of 64 kB a large one.
const GROWTH_PER_BYTE: u64 = 2 << 10;

/// The memory that a command may still take for its result. A write that is applied has no bound of
/// its own, because it was admitted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Headroom(u64);

impl Headroom {
    pub const UNLIMITED: Headroom = Headroom(u64::MAX);

    /// Takes this many bytes, before they are allocated.
    pub fn take(&mut self, bytes: u64) -> Result<(), Failure> {
        self.0 = self.0.checked_sub(bytes).ok_or(Failure::OUT_OF_MEMORY)?;
        Ok(())
    }

    /// Takes the memory for one element of a new collection.
    pub fn take_element(&mut self, kind: Kind, element: &[u8]) -> Result<(), Failure> {
        self.take(cost::element_bytes(kind, element.len()))
    }
}

impl Store {
    /// Lets the result of a read, or of a script's command, take this much memory. Beyond it the
    /// command gets OOM. No replicated state depends on it, so each node has its own bound.
    pub fn let_results_take(&self, bytes: u64) {
        self.result_bytes_max.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn headroom(&self) -> Headroom {
        Headroom(self.result_bytes_max.load(Ordering::Relaxed))
    }
}

impl Sizes for &Batch<'_> {
    fn size(&self, key: &[u8]) -> Size {
        Size::of(self.find(key).as_ref())
    }

    fn count_within(&self, key: &[u8], span: &Span<'_>) -> u64 {
        cost::count_within(self.find(key).as_ref(), span)
    }

    fn keys(&self) -> u64 {
        self.ledger.totals.stats.keys
    }
}

impl Batch<'_> {
    /// The size that the limit bounds.
    fn size(&self) -> u64 {
        self.ledger.totals.stats.memory()
    }

    /// True if a single write may run.
    #[inline]
    pub fn admits(&self, command: &Command<'_>) -> bool {
        if !self.limit.is_set() {
            return true;
        }
        let (flags, is_full) = (command.cost_flags(), self.size() >= self.limit.soft);
        if !is_full && !flags.amplifies {
            return true;
        }
        !(is_full && flags.grows) && self.has_memory_for(command)
    }

    fn has_memory_for(&self, command: &Command<'_>) -> bool {
        self.fits(Estimate::new(self).next(command).memory())
            || self.passes_dry_run([command.clone()].into_iter())
    }

    /// True if the encoded commands of a transaction may run.
    pub fn admits_transaction(&self, commands: &[u8]) -> bool {
        self.admits_all(commands, false, Command::decode_all(commands).map_while(Result::ok))
    }

    /// True if the encoded effects of scripts may run. With `allows_oom` only the hard limit holds.
    pub fn admits_effects(&self, commands: &[u8], allows_oom: bool) -> bool {
        let applied = Command::decode_all(commands).map_while(Result::ok).map(|mut command| {
            keep_ahead(&mut command, self.ledger.time());
            command
        });
        self.admits_all(commands, allows_oom, applied)
    }

    /// `decoded` are the `commands` as they would be applied.
    fn admits_all<'c>(
        &self,
        commands: &[u8],
        allows_oom: bool,
        decoded: impl Iterator<Item = Command<'c>>,
    ) -> bool {
        if !self.limit.is_set() {
            return true;
        }
        let flags = Command::cost_flags_of_all(commands);
        if flags.grows && !allows_oom && self.size() >= self.limit.soft {
            return false;
        }
        !flags.amplifies && self.fits(commands.len() as u64 * GROWTH_PER_BYTE)
            || self.fits(Estimate::new(self).all(commands).memory())
            || self.passes_dry_run(decoded)
    }

    /// True if this many more bytes stay within the hard limit. No bytes always do.
    fn fits(&self, bytes: u64) -> bool {
        bytes <= self.limit.hard.saturating_sub(self.size())
    }

    /// Runs the writes among `commands` on a stage and an account of their own. True if none of
    /// them has passed the hard limit.
    fn passes_dry_run<'c>(&self, commands: impl Iterator<Item = Command<'c>>) -> bool {
        let (mut ledger, mut changes) = (self.ledger.for_dry_run(), Changes::default());
        let mut batch = Batch::new(self.store, &mut ledger, &mut changes, false);
        (batch.stage, batch.trial_writes) = (Some(Stage::default()), Some(0));
        // Above the limit, a script that deletes a job may still add less than it has freed.
        let mut limit = self.limit.hard.max(self.size());
        let mut results = Results::default();
        for command in commands {
            let before = batch.size();
            // The values that a transaction replaces stay in memory until its end.
            let taken = before.max(self.size() + results.weight);
            batch.headroom = Headroom(limit.saturating_sub(taken));
            match &command {
                Command::Scripted(Scripted::Load { text, .. }) => {
                    if batch.headroom.take(text.len() as u64).is_err() {
                        return false;
                    }
                    limit -= text.len() as u64;
                }
                // A dry run must change nothing beside its stage.
                Command::Scripted(_) | Command::User { .. } | Command::Merge { .. } => {}
                // The real run reports these as malformed.
                Command::Transaction { .. } | Command::Foreign { .. } | Command::Group(_) => {}
                command if !command.is_write() => {}
                command => {
                    let may_grow = Estimate::new(&batch).next(command).growth > 0;
                    let is_refused = batch.write(command) == Outcome::OUT_OF_MEMORY;
                    if is_refused || may_grow && batch.size() > limit.max(before) {
                        return false;
                    }
                    results.follow(command, &batch);
                }
            }
        }
        true
    }
}

/// The values that the commands of a dry run have computed, and that its stage still holds.
#[derive(Default)]
struct Results<'c> {
    by_key: BTreeMap<&'c [u8], u64>,
    /// The sum of their weights.
    weight: u64,
}

impl<'c> Results<'c> {
    /// Notes what a command that has run has stored or deleted.
    fn follow(&mut self, command: &Command<'c>, sizes: impl Sizes) {
        let to = match command {
            Command::Across(Across::JoinSets { to, .. } | Across::JoinSorted { to, .. }) => *to,
            Command::Across(Across::StoreSpan { to, .. }) | Command::CombineBits { to, .. } => {
                Some(*to)
            }
            Command::Computed(computed) => computed.to,
            Command::Delete { keys } => return keys.iter().for_each(|key| self.put(key, 0)),
            _ => None,
        };
        if let Some(to) = to {
            self.put(to, sizes.size(to).weight);
        }
    }

    fn put(&mut self, key: &'c [u8], weight: u64) {
        self.weight = self.weight + weight - self.by_key.insert(key, weight).unwrap_or(0);
    }
}
