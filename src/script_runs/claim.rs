//! A script runs optimistically, so on a busy key it may lose every conflict. Its node then asks
//! for a [claim](nodesync_raft::replica::claims): the leader delays other writes to the claimed
//! keys until the script's entry arrives, or the claim's time is over. This file is the node's
//! record of a claim, and encodes the commands that begin and end it.
//!
//! A short claim serves one *round*: a batch of *jobs* (the scripts of a pipeline or a MULTI) that
//! share a log entry. A long claim serves one job that keeps losing.

use std::rc::Rc;
use std::time::Duration;

use nodesync_base::types::Key;
use nodesync_commands::{Command, Scripted};

/// Keys, and the time for which other writes to them wait. A node has one claim at a time.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    keys: Rc<[Key]>,
    duration: ClaimDuration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClaimDuration {
    /// The short time that the leader grants for one round.
    Short,
    /// The time that one slow job needs.
    Long(Duration),
    /// The long claim is of no use any more, but the leader may still hold it.
    Ended,
}

impl Claim {
    /// A claim of these sorted keys, for all jobs of the next round.
    pub fn shared(keys: Rc<[Key]>) -> Claim {
        debug_assert!(keys.is_sorted());
        Claim { keys, duration: ClaimDuration::Short }
    }

    /// A claim for the job at the front of the queue alone. An empty `keys` claims all keys.
    pub fn long(keys: Vec<Key>, duration: Duration) -> Claim {
        debug_assert!(!duration.is_zero(), "that would be the end of a claim");
        Claim { keys: keys.into(), duration: ClaimDuration::Long(duration) }
    }

    /// True if the claim has its own duration. No other job may use up that time.
    pub fn is_long(&self) -> bool {
        self.duration != ClaimDuration::Short
    }

    /// The keys whose jobs wait until the claim is granted. For a long claim all jobs wait anyway.
    pub fn awaited_keys(&self) -> Rc<[Key]> {
        if self.is_long() { Rc::default() } else { Rc::clone(&self.keys) }
    }

    /// The claimed keys in ascending order.
    pub fn sorted_keys(&self) -> Rc<[Key]> {
        let mut keys = self.keys.to_vec();
        keys.sort_unstable();
        keys.into()
    }

    /// The claim that ends this one: it has no keys, and no time.
    pub fn end(&self) -> Claim {
        let duration = if self.is_long() { ClaimDuration::Ended } else { ClaimDuration::Short };
        Claim { keys: Rc::default(), duration }
    }

    /// True for a long claim of which only the end remains to be sent.
    pub fn is_abandoned(&self) -> bool {
        self.duration == ClaimDuration::Ended
    }

    /// Encodes the claim as a command for the log.
    pub fn encoded(&self) -> Vec<u8> {
        let keys = self.keys.iter().map(|key| &key[..]).collect();
        let scripted = match self.duration {
            ClaimDuration::Short => Scripted::Claim { keys },
            ClaimDuration::Long(duration) => {
                let millis = duration.as_millis().try_into().unwrap_or(u32::MAX);
                Scripted::LongClaim { keys, millis }
            }
            ClaimDuration::Ended => Scripted::LongClaim { keys, millis: 0 },
        };
        Command::Scripted(scripted).to_vec()
    }
}
