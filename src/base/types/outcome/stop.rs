//! Why an executor has stopped before the end of a request. The service has the table that
//! gives each reason its wait and its final error.

use std::ops::Deref;

use super::{Failure, Outcome};
use crate::codec::byte_form;
use crate::types::{Database, Unserved, Value};

/// Why a command, or an attempt of a transaction, is not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// A group does not serve one of its keys: the slot has moved, or is moving.
    Elsewhere,
    /// It needs keys of several groups.
    CrossesGroups,
    /// A transaction holds one of its keys.
    KeyLocked,
    /// A key that the attempt has read has changed since, or was locked.
    Changed,
    /// The attempt has waited for a lock, and another transaction has taken that first.
    Overtaken,
    /// A transaction holds one of the attempt's keys for long, as while a decider is down.
    Stuck,
    /// It fits only after the leader has evicted keys.
    AwaitsEviction,
    /// It fits into the quota of this database only after the leader has evicted keys there.
    AwaitsQuota(Database),
    /// Other requests hold the working memory of a node. From level 9 on.
    NoMemory,
    /// The earlier commands of its entry have used up the work that one entry may do.
    BudgetSpent,
    /// It must not overtake an earlier request, which is not known to be done.
    PredecessorIncomplete,
    /// A group has refused it, or has not answered.
    Failed(Failure),
    /// The executor has given no reason, as no group does below level 10.
    Unstated,
}

// The tags from 6 on need level 10, and 12 needs level 11.
byte_form!(enum StopReason {
    0 Changed, 1 Overtaken, 2 Stuck, 3 Elsewhere, 4 Failed(failure), 5 NoMemory,
    6 CrossesGroups, 7 KeyLocked, 8 AwaitsEviction, 9 BudgetSpent, 10 PredecessorIncomplete,
    11 Unstated, 12 AwaitsQuota(database),
});

impl StopReason {
    /// The reason for a request that was not served.
    pub fn of(unserved: Unserved) -> StopReason {
        StopReason::Failed(Failure::Unserved(unserved))
    }
}

/// A command that is certainly not done, and that its node sends again. The byte form of an outcome
/// has neither field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentBack {
    /// The encoded command. It may be empty for a caller that has kept its own copy.
    pub command: Value,
    /// It chooses the next attempt, and changes no replicated state.
    pub reason: StopReason,
}

impl<T: Into<Value>> From<T> for SentBack {
    fn from(command: T) -> SentBack {
        SentBack { command: command.into(), reason: StopReason::Unstated }
    }
}

impl Deref for SentBack {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.command
    }
}

impl Outcome {
    /// The outcome of an encoded command that its node must send again.
    pub fn sent_back(command: impl Into<Value>, reason: StopReason) -> Outcome {
        Outcome::Elsewhere(SentBack { command: command.into(), reason })
    }

    /// Why its command was sent back, if it was.
    pub fn stop_reason(&self) -> Option<StopReason> {
        if let Outcome::Elsewhere(sent_back) = self { Some(sent_back.reason) } else { None }
    }
}
