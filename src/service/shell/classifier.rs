//! To Raft, a proposal is opaque bytes. But the leader needs a few facts to admit one: whether it
//! grows the data while memory is full, whether it flushes, whether it writes a key that a script
//! has *claimed* (reserved at the leader, so that other writes wait). This file finds those facts
//! by decoding the commands.
//!
//! A *round* is an entry with the writes of scripts. An *old* FLUSHDB is in the form for a log
//! without databases. `Foreign` wraps commands that another Raft group has forwarded.

use nodesync_base::types::groups::GroupStep;
use nodesync_commands::{Command, EnvelopeKind, Scope};
use nodesync_raft::replica::{Classifier, IsClaimed};

/// The [`Classifier`] for proposals of encoded [`Command`]s.
#[derive(Debug)]
pub struct CommandClassifier;

impl Classifier for CommandClassifier {
    fn grows(&self, commands: &[u8]) -> bool {
        Command::any_grows(commands)
    }

    fn is_eviction(&self, commands: &[u8]) -> bool {
        Command::is_eviction(commands)
    }

    fn flushes(&self, commands: &[u8]) -> bool {
        Command::decode_all(commands).flatten().any(|command| match command {
            Command::Foreign(forwarded) => self.flushes(forwarded.commands),
            Command::Group(group) => matches!(*group.step, GroupStep::Clear(_)),
            _ => command.is_flush(),
        })
    }

    fn has_old_flushdb(&self, commands: &[u8]) -> bool {
        Command::decode_all(commands).flatten().any(|command| match command.scope() {
            Scope::Envelope(EnvelopeKind::Transaction(inner)) => self.has_old_flushdb(inner),
            _ => matches!(command, Command::FlushAll(flush) if flush.is_flushdb),
        })
    }

    fn is_round(&self, commands: &[u8]) -> bool {
        Command::decode_all(commands)
            .flatten()
            .any(|command| matches!(command, Command::Scripted(_)))
    }

    fn waits_for_claim(&self, commands: &[u8], is_claimed: IsClaimed<'_>) -> bool {
        Command::decode_all(commands).flatten().any(|command| {
            // Active expiry never waits: it removes only expired keys, and holding it would delay
            // the expiry of all other keys.
            let is_cleanup = matches!(command.scope(), Scope::Cleanup);
            command.is_write()
                && !is_cleanup
                && (command.concerns_all_keys() || names_claimed_key(&command, is_claimed))
        })
    }
}

fn names_claimed_key(command: &Command<'_>, is_claimed: IsClaimed<'_>) -> bool {
    let mut names_one = false;
    command.for_each_key(&mut |key| names_one = names_one || is_claimed(key));
    names_one
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::Version;
    use nodesync_commands::{DbSize, DeleteExpired, Evict, FlushAll, Scripted};

    use super::*;

    #[test]
    fn a_claim_holds_back_flushes_too_but_no_sweeps() {
        let (hot, version) = (&b"hot"[..], Version::default());
        let cases = [
            (Command::set(hot, b""), true),
            (Command::set(b"cold", hot), false),
            (Scripted::Claim { keys: vec![hot, b"cold"] }.into(), true),
            (FlushAll::default().into(), true),
            (DbSize.into(), false),
            (DeleteExpired { keys: vec![hot] }.into(), false),
            (Evict { victims: vec![(hot, version)], floor: version }.into(), false),
        ];
        for (command, expected) in cases {
            let commands = [Command::set(b"first", b"").to_vec(), command.to_vec()].concat();
            let waits = CommandClassifier.waits_for_claim(&commands, &|key| key == hot);
            assert_eq!(waits, expected, "{command:?}");
        }
    }
}
