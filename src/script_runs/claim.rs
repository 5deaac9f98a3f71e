//! A node's [claim](nodesync_raft::replica::claims): the leader delays other writes to its keys.

use std::rc::Rc;
use std::time::Duration;

use nodesync_base::types::Key;
use nodesync_commands::{Command, Scripted};

/// Keys, and the time for which other writes to them wait. A node has one claim at a time.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    keys: Rc<[Key]>,
    /// `None`: the short time that the leader grants for one round. Zero: the claim is of no use
    /// any more, but the leader may still hold it.
    duration: Option<Duration>,
}

impl Claim {
    /// A claim of these sorted keys, for all jobs of the next round.
    pub fn shared(keys: Rc<[Key]>) -> Claim {
        debug_assert!(keys.is_sorted());
        Claim { keys, duration: None }
    }

    /// A claim for the job at the front of the queue alone. Without keys it claims everything.
    pub fn long(keys: Vec<Key>, duration: Duration) -> Claim {
        debug_assert!(!duration.is_zero(), "that would be the end of a claim");
        Claim { keys: keys.into(), duration: Some(duration) }
    }

    /// True if it has a duration of its own. No other job may use up that time.
    pub fn is_long(&self) -> bool {
        self.duration.is_some()
    }

    /// The keys whose jobs wait until it is granted. For a long claim all jobs wait anyway.
    pub fn awaited_keys(&self) -> Rc<[Key]> {
        if self.is_long() { Rc::default() } else { Rc::clone(&self.keys) }
    }

    /// The claim that ends this one: it has no keys, and no time.
    pub fn end(&self) -> Claim {
        Claim { keys: Rc::default(), duration: self.duration.map(|_| Duration::ZERO) }
    }

    /// True for a long claim of which only the end remains to be sent.
    pub fn is_abandoned(&self) -> bool {
        self.duration == Some(Duration::ZERO)
    }

    /// Its command for the log.
    pub fn encoded(&self) -> Vec<u8> {
        let keys = self.keys.iter().map(|key| &key[..]).collect();
        let scripted = match self.duration {
            None => Scripted::Claim { keys },
            Some(duration) => {
                let millis = duration.as_millis().try_into().unwrap_or(u32::MAX);
                Scripted::LongClaim { keys, millis }
            }
        };
        Command::Scripted(scripted).to_vec()
    }
}
