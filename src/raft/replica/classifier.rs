//! The facts about a proposal that admission needs from the state machine.

use std::fmt::Debug;

/// Says whether a key is claimed.
pub type IsClaimed<'c> = &'c dyn Fn(&[u8]) -> bool;

/// Derives facts from the commands of a proposal, which are opaque to the replica.
///
/// No fact travels with a proposal: each node derives them from the bytes alone. That may decode
/// all commands, so the replica asks only while memory or disk space is short, its queue is full,
/// keys are claimed, or the feature level is an old one.
pub trait Classifier: Debug + Sync {
    /// True if the commands may add data, and so need memory.
    fn grows(&self, commands: &[u8]) -> bool;

    /// True if the commands are an eviction, for which other proposals may be waiting.
    fn is_eviction(&self, commands: &[u8]) -> bool;

    /// True if one of the commands deletes all keys of a database, or of all databases.
    fn flushes(&self, commands: &[u8]) -> bool;

    /// True if one of the commands is a FLUSHDB in the form for a log without databases.
    fn has_old_flushdb(&self, commands: &[u8]) -> bool;

    /// True if the commands must wait for a [claim](super::claims) of these keys.
    fn waits_for_claim(&self, commands: &[u8], is_claimed: IsClaimed<'_>) -> bool;

    /// True if the commands are the entry of a round of scripts.
    fn is_round(&self, commands: &[u8]) -> bool;
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The classifier of a state machine whose keys are the lowercase words of a proposal.
    #[derive(Debug)]
    pub struct WordClassifier;

    impl Classifier for WordClassifier {
        fn grows(&self, _: &[u8]) -> bool {
            true
        }

        fn flushes(&self, _: &[u8]) -> bool {
            false
        }

        fn has_old_flushdb(&self, _: &[u8]) -> bool {
            false
        }

        fn is_eviction(&self, _: &[u8]) -> bool {
            false
        }

        fn waits_for_claim(&self, commands: &[u8], is_claimed: IsClaimed<'_>) -> bool {
            commands.split(|byte| !byte.is_ascii_lowercase()).any(is_claimed)
        }

        fn is_round(&self, _: &[u8]) -> bool {
            false
        }
    }

    /// A command of that state machine that names this key.
    pub fn set(key: &[u8]) -> Vec<u8> {
        [key, b" "].concat()
    }
}
