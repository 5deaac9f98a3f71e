//! Applies the effects of scripts: validates their read set, and repeats their writes.

use std::mem;
use std::sync::Arc;

use nodesync_base::codec::Malformed;
use nodesync_base::codec::sharing::LONG_LEN;
use nodesync_base::types::{
    Consumer, KeyState, Metadata, Outcome, Publication, Value, WorkingMemory,
};
use nodesync_commands::{Command, Exec, Records, Scripted};

use super::batch::Batch;
use super::keep_ahead::keep_ahead;
use super::keyspace::BatchKeyspace;
use super::purpose::Origin;

/// Effects up to this length are decoded only once, and may be installed (`install.rs`). Their
/// admission depends on it, so a change needs a new feature level.
pub(crate) const SHORT_EFFECTS_BYTES: usize = 128 << 10;

/// About the length of a script's encoded command.
const EFFECT_BYTES: usize = 32;

/// The stage of a round of scripts preallocates up to this many keys.
pub(crate) const STAGE_KEYS: usize = 200;

impl BatchKeyspace<'_> {
    /// True if a key is as an optimistic transaction has found it.
    pub fn is_unchanged(&self, key: &[u8], state: KeyState) -> bool {
        let state = self.store.completions.resolved(state);
        let mut held = self.raw(key);
        if matches!(state, KeyState::Content(..)) {
            held = held.filter(|it| it.is_live(self.now())).map(|it| self.resident(it));
        }
        state.holds(held.as_ref(), self.now())
            && !self.store.deletions.was_deleted_since(key, state)
    }
}

impl Batch<'_> {
    /// Applies a command that a script has logged.
    pub fn scripted(&mut self, scripted: &Scripted<'_>) -> Result<Outcome, Malformed> {
        match scripted {
            Scripted::Effects { .. } if self.keys.stage.is_some() => {
                return Err(Malformed("effects of scripts within a transaction"));
            }
            Scripted::Effects { watched, commands, libraries } => {
                let store = self.store;
                if !watched.iter().all(|(key, state)| self.keys.is_unchanged(key, *state))
                    || libraries.as_ref().is_some_and(|it| it.found != store.libraries().digest())
                {
                    return Ok(Outcome::Nil);
                }
                self.keys.free_garbage_if_short();
                let short = decode_short(commands)?;
                let allows_oom = libraries.as_ref().is_some_and(|it| it.allows_oom);
                let admission = self.admission();
                let obviously_fits =
                    short.as_ref().is_some_and(|it| admission.obviously_fits(it, commands));
                if !obviously_fits && !admission.admits_effects(commands, allows_oom) {
                    return Ok(admission.effects_refusal(commands));
                }
                if let Some(quotas) = self.keys.quotas()
                    && let Err(refusal) = quotas.admit_effects(commands, allows_oom)
                {
                    return Ok(refusal.outcome_or(Outcome::AWAITS_EVICTION));
                }
                let write_keys = |batch: &mut Self| batch.run_effects(commands, short);
                match libraries.as_ref().filter(|it| !it.changes.is_empty()) {
                    // Locked until the keys have changed too: no function sees half of the entry.
                    Some(effects) => store.metadata.libraries.change(|libraries| {
                        effects.changes.iter().for_each(|change| libraries.change(change));
                        self.atomically(write_keys)
                    })?,
                    None => self.atomically(write_keys)?,
                }
            }
            Scripted::Claim { .. } | Scripted::LongClaim { .. } => {}
            Scripted::Replies(_) => {}
            Scripted::Returned => return Ok(Outcome::Nil),
            &Scripted::Publish { is_sharded, channel, message }
            | &Scripted::Relay { is_sharded, channel, message } => {
                let is_relayed = matches!(scripted, Scripted::Relay { .. });
                let is_wanted = self.keys.replies.are_wanted();
                if let Some(changes) = self.keys.purpose.changes_mut() {
                    let publication =
                        copy_message(self.store.working_memory(), message).map(|message| {
                            Publication { is_sharded, channel: channel.into(), message }
                        });
                    let listeners =
                        publication.map_or(0, |it| changes.publish(it, is_relayed, is_wanted));
                    return Ok(if is_relayed { Outcome::count(listeners) } else { Outcome::Done });
                }
            }
            Scripted::Unchanged { watched } => {
                // As for an EXEC, the keys must be served here and not be locked.
                let exec = Command::Exec(Exec { watched: watched.clone(), commands: &[] });
                if self.refusal(&exec).is_some() || self.are_as_watched(watched) != Some(true) {
                    return Ok(Outcome::Nil);
                }
            }
            Scripted::Load { sha, text, is_kept } => {
                Arc::make_mut(&mut self.store.scripts.write()).load(sha, text, *is_kept);
            }
            Scripted::Flush => self.store.scripts.flush(),
        }
        Ok(Outcome::Done)
    }

    /// Performs the admitted effects of scripts. `short` has them decoded, unless they are long.
    fn run_effects(
        &mut self,
        commands: &[u8],
        short: Option<Vec<Command<'_>>>,
    ) -> Result<(), Malformed> {
        if let (Some(stage), Some(decoded)) = (&mut self.keys.stage, &short) {
            stage.reserve(decoded.len().min(STAGE_KEYS));
        }
        let mut plan =
            short.as_ref().and_then(|it| self.keys.install_plan(self.commands, commands, it));
        // The scripts have had the outcomes. But only a node that wants them notes the use of keys.
        let needs_outcomes =
            self.keys.replies.are_wanted() && self.store.policies().any_tracks_access();
        let were_wanted = self.keys.replies.set_wanted(needs_outcomes);
        let outer = mem::replace(&mut self.origin, Origin::Effects);
        let mut write = |command: &mut Command<'_>| {
            if plan.as_mut().is_some_and(|plan| self.keys.install(plan, command)) {
                return Ok(());
            }
            keep_ahead(command, self.keys.now());
            self.run(command).map(drop)
        };
        let written = match short {
            Some(mut decoded) => decoded.iter_mut().try_for_each(write),
            None => Command::decode_all(commands).try_for_each(|command| write(&mut command?)),
        };
        self.keys.replies.set_wanted(were_wanted);
        self.origin = outer;
        if let Some(plan) = plan {
            self.keys.end_install(plan);
        }
        written
    }
}

/// Decodes the effects of scripts, unless they are long.
fn decode_short(commands: &[u8]) -> Result<Option<Vec<Command<'_>>>, Malformed> {
    if commands.len() > SHORT_EFFECTS_BYTES {
        return Ok(None);
    }
    let mut decoded = Vec::with_capacity(commands.len() / EFFECT_BYTES);
    for command in Command::decode_all(commands) {
        decoded.push(command?);
    }
    Ok(Some(decoded))
}

/// A copy of a logged Pub/Sub message. No admission has counted it, so a long one is lost at a node
/// that lacks the memory.
fn copy_message(memory: &Arc<WorkingMemory>, message: &[u8]) -> Option<Value> {
    if message.len() < LONG_LEN {
        return Some(message.into());
    }
    let _reserved = memory.try_overdraw(Consumer::Write, message.len())?;
    Value::try_copy(message)
}
