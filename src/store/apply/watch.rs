//! WATCH in the log: the states that it finds, and their check at EXEC.

use nodesync_base::types::{KeyState, Outcome, StopReason};
use nodesync_commands::{Command, Watch};

use super::batch::Batch;

impl Batch<'_> {
    /// The states of keys at this position of the entry.
    #[cold]
    pub fn watch(&mut self, watch: &Watch<'_>) -> Outcome {
        let latest = self.keys.accounting.version;
        let now = self.keys.accounting.time();
        let state = |key: &&[u8]| match self.keys.raw(key).filter(|record| record.is_live(now)) {
            Some(hash) if hash.has_expired_fields(now) => {
                KeyState::of(&self.keys.resident(hash), now)
            }
            Some(record) => KeyState::of(&record, now),
            None => KeyState::Absent(latest),
        };
        let states: Vec<KeyState> = watch.keys.iter().map(state).collect();
        if let (Some(proposal), Some(id)) = (self.proposal, watch.id) {
            self.store.completions.write().insert_watch(proposal, id, states.clone());
        }
        // EXEC must tell the entry's later writes from its earlier ones.
        self.keys.accounting.rise_above(latest);
        Outcome::States(states)
    }

    /// The outcome of a command that is not executed. If later requests have guessed that it is,
    /// the command is sent back, so that they are skipped.
    #[cold]
    pub fn unexecuted(&mut self, command: &Command<'_>, outcome: Outcome) -> Outcome {
        let Command::Exec(exec) = command else { return outcome };
        let is_guessed = exec.watched.iter().any(|(_, state)| *state == KeyState::GUESSED);
        if is_guessed { self.send_back(command, StopReason::Changed) } else { outcome }
    }

    /// True if no watched key has changed. `None` if that depends on a WATCH that the log has not
    /// had, or has forgotten.
    pub fn are_as_watched(&self, watched: &[(&[u8], KeyState)]) -> Option<bool> {
        for &(key, mut state) in watched.iter().filter(|it| it.1 != KeyState::GUESSED) {
            if let KeyState::Pending(watch, nth) = state {
                state = self.store.completions.read().watched(self.proposal?, watch, nth)?;
            }
            let state = self.store.groups.watched_state(key, state, self.keys.level, || {
                self.store.deletions.purged_elsewhere()
            });
            if !state.holds(self.keys.raw(key).as_ref(), self.keys.accounting.time())
                || self.store.deletions.may_be_deleted_since(key, state, &self.store.groups)
            {
                return Some(false);
            }
        }
        Some(true)
    }
}
