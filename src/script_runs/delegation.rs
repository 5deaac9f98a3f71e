//! Nodes that run scripts on the same key conflict, and claiming the key costs a follower one more
//! commit. So a follower *delegates* its scripts on busy keys to the leader. This file has the
//! messages between the two.
//!
//! The leader runs each *round* (a batch of *units*: scripts, plain commands or MULTIs) on the
//! staged writes of the previous rounds, whichever node they come from. So a delegated script takes
//! one commit, like a plain write.
//!
//! ```text
//! follower ── calls ──▶ leader ── Replies │ After … │ Effects │ … ──▶ log ──▶ follower
//! ```
//!
//! The entry has the id of the follower's proposal (`replica/requests/delegation.rs`), and is
//! validated like any other. The leader runs all units of a round or none. The follower runs a unit
//! itself if the leader declines it, so slow scripts and scripts that exceed a limit stay at the
//! client's node.
//!
//! **Fatal scripts.** A follower delegates only scripts that it has run to their end itself, with
//! arguments of about the same size. A script may still crash the leader, and no follower can tell
//! that from any other crash. So a call is *suspect* from its delegation until the leader reports
//! on it. A suspect call reaches no second leader, and runs only in a child process
//! (`round/invocation.rs`).

mod follower;
mod leader;

pub(super) use follower::Delegator;
pub(super) use leader::DelegatedRound;

use nodesync_base::codec::byte_form;
use nodesync_base::types::{Outcome, Predecessor};
use nodesync_protocol::{DelegatedJob, Reply};

/// The content of a delegated proposal.
#[derive(Debug, Default)]
pub struct DelegatedCalls {
    /// The highest feature level (the version of commands and formats that all members understand)
    /// that the follower's clients have seen.
    level: u8,
    /// The follower's rounds in flight that hold earlier units of the same clients.
    follows: Vec<PrecedingRound>,
    units: Vec<EncodedUnit>,
}

/// An earlier proposal of the follower that must be complete for this round to count.
#[derive(Debug)]
struct PrecedingRound {
    seq: u64,
    is_delegated: bool,
}

#[derive(Debug)]
enum EncodedUnit {
    /// The following units count only if this earlier plain write of their client has taken effect.
    Check(Predecessor),
    Job(DelegatedJob),
}

/// The leader's answer at the head of the entry.
#[derive(Debug)]
pub enum LeaderReport {
    /// The leader has run all units.
    Ran {
        /// For each unit: the position of its deciding outcome after the report, and its result.
        results: Vec<(u32, UnitResult)>,
        /// True if the round has written, and would probably have had a conflict at the follower.
        is_contended: bool,
        /// True if the round had to wait for the commit of another round.
        has_waited: bool,
        /// The time from the round's arrival at the leader to the end of its run.
        took_micros: u64,
    },
    /// Nothing is done because of one unit.
    Declined {
        /// The position of that unit.
        unit: u32,
        /// True if the unit needs its client's node, for example to count subscribers.
        needs_node: bool,
    },
}

/// The result of one delegated unit.
#[derive(Debug)]
pub enum UnitResult {
    /// The unit was the check of a preceding write.
    Checked,
    /// A plain command that has its own outcome in the entry.
    Logged,
    /// A plain command that has run on the round's private copy of the keys, with its outcome.
    Outcome(Outcome),
    /// The replies of a script or a MULTI.
    Replies(Vec<Reply>),
}

byte_form!(struct DelegatedCalls { level, follows, units });
byte_form!(struct PrecedingRound { seq, is_delegated });
byte_form!(enum EncodedUnit { 0 Check(predecessor), 1 Job(job) });
byte_form!(enum LeaderReport {
    0 Ran { results, is_contended, has_waited, took_micros },
    1 Declined { unit, needs_node },
});
byte_form!(enum UnitResult { 0 Checked, 1 Logged, 2 Outcome(outcome), 3 Replies(replies) });
