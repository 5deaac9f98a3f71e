//! The expiries that a script has read as points in time.
//!
//! A TTL counts from the time of its entry, so that a wrong clock at the script's node cannot
//! shorten or prolong it. But a script that calls PEXPIRETIME learns the end of its TTL before
//! that entry exists. The entry must then hold the very time that the script has seen.

use std::borrow::Cow;
use std::collections::BTreeSet;

use nodesync_base::types::{Expiry, Outcome, UnixTime};
use nodesync_commands::Command;

use super::{Abort, OptimisticTransaction};

/// A set of such expiries. They go by value, because RENAME and COPY pass them on to other keys.
#[derive(Debug, Default)]
pub struct ShownExpiries(BTreeSet<UnixTime>);

impl ShownExpiries {
    /// Adds the expiry of a key, or those of fields, from the outcome of a read.
    pub fn add(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::Lifetime(lifetime) => self.0.extend(lifetime.deadline),
            Outcome::All(fields) => fields.iter().for_each(|field| self.add(field)),
            _ => {}
        }
    }

    /// Encoded writes that have run at `time`, with each shown expiry in place of its TTL.
    #[inline]
    pub fn pin<'a>(&self, writes: &'a [u8], time: UnixTime) -> Cow<'a, [u8]> {
        if self.0.is_empty() || !self.are_set_by(writes, time) {
            return Cow::Borrowed(writes);
        }
        let mut pinned = Vec::with_capacity(writes.len());
        for command in Command::decode_all(writes) {
            // Another group may have encoded them. Malformed writes stay as they are.
            let Ok(mut command) = command else { return Cow::Borrowed(writes) };
            self.pin_command(&mut command, time);
            command.encode(&mut pinned);
        }
        Cow::Owned(pinned)
    }

    /// True if one of these writes has a TTL that ends at a shown expiry.
    fn are_set_by(&self, writes: &[u8], time: UnixTime) -> bool {
        let mut commands = Command::decode_all(writes).map_while(Result::ok);
        commands.any(|mut command| self.pin_command(&mut command, time))
    }

    /// Returns whether it has changed the command.
    fn pin_command(&self, command: &mut Command<'_>, time: UnixTime) -> bool {
        let mut is_changed = false;
        command.change_expiries(|expiry| {
            // A TTL of zero deletes its key. As a point in time it would be kept ahead.
            if matches!(expiry, Expiry::After(1..))
                && let Some(end) = expiry.deadline(time, None)
                && self.0.contains(&end)
            {
                *expiry = Expiry::At(end);
                is_changed = true;
            }
        });
        is_changed
    }
}

impl OptimisticTransaction {
    /// Notes that a script is about to see the expiries in this outcome as points in time.
    ///
    /// # Errors
    /// One of them comes from a TTL in a finished part of the entry, so only the log can tell it.
    pub fn show_expiries(&mut self, outcome: &Outcome) -> Result<(), Abort> {
        let mut new = ShownExpiries::default();
        new.add(outcome);
        new.0.retain(|expiry| !self.shown_expiries.0.contains(expiry));
        let sealed = &self.commands[..self.entry.sealed.commands];
        if !new.0.is_empty() && new.are_set_by(sealed, self.accounting.time()) {
            return Err(Abort::Unsettled);
        }
        self.shown_expiries.0.extend(new.0);
        Ok(())
    }
}
