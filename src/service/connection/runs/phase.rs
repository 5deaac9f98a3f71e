//! The life of a run, from its first request to its last reply.
//!
//! A run is *early* if it was launched while earlier runs were waiting. It may be sent, and even
//! answered, before it is the oldest run. It then keeps its answer until its turn.
//!
//! ```text
//!  Open ──────────────────────────────────▶ Launched ─▶ Rest ─▶ Rest …
//!    └─▶ Unsent ─▶ Sent ─▶ Answered ─ its turn ─┘
//!          ▲         │ sent back untouched
//!          └─────────┘
//! ```

use bytes::Bytes;
use nodesync_protocol::JobHandle;

use crate::batching::coalescer::RequestTag;
use crate::completion::ClientAnswer;

/// How far a run has come.
#[derive(Debug, Default)]
pub enum Phase {
    /// Requests may join.
    #[default]
    Open,
    /// The early run was never sent, or has come back untouched.
    Unsent,
    /// The early run has a request in flight.
    Sent(SentRequest),
    /// The early run keeps this answer until its turn.
    Answered(SentAs, ClientAnswer<'static>),
    /// The connection waits for all commands of the run.
    Launched,
    /// The connection waits for the commands that an earlier answer has left, or for some of them.
    Rest,
}

/// A request or a script job in flight.
#[derive(Debug)]
pub struct SentRequest {
    pub tag: RequestTag,
    pub way: SentAs,
}

/// The way by which a run was sent.
#[derive(Clone, Debug)]
pub enum SentAs {
    /// The run has asked for a ReadIndex, and reads once it is the oldest.
    ReadIndex,
    /// The run is a part of a proposal. An early run keeps its commands here for a retry.
    Log(Option<Bytes>),
    /// The node's thread for scripts has the run.
    Job(JobHandle),
    /// Any other request of the connection's wait. No run can follow it.
    Exclusive,
}

impl SentAs {
    /// True for a write or a job, which takes effect only if its predecessor has.
    pub fn is_in_chain(&self) -> bool {
        matches!(self, SentAs::Log(_) | SentAs::Job(_))
    }
}

impl Phase {
    #[inline]
    pub fn is_open(&self) -> bool {
        matches!(self, Phase::Open)
    }

    /// True if the run was launched behind other runs, and its turn has not come yet.
    #[inline]
    pub fn is_early(&self) -> bool {
        matches!(self, Phase::Unsent | Phase::Sent(_) | Phase::Answered(..))
    }

    /// The early run's request in flight.
    pub fn sent(&self) -> Option<&SentRequest> {
        if let Phase::Sent(sent) = self { Some(sent) } else { None }
    }

    /// The way by which the early run was sent, whether it has its answer or not.
    pub fn way(&self) -> Option<&SentAs> {
        match self {
            Phase::Sent(SentRequest { way, .. }) | Phase::Answered(way, _) => Some(way),
            _ => None,
        }
    }
}
