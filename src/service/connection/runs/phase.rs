//! The life of a run (a batch of pipelined commands), from its first request to its last reply.
//!
//! A run is *launched* when no further request may join it. It is *early* if earlier runs were
//! still waiting then. An early run may be sent, and even answered, before it is the oldest run.
//! Replies must keep their order, so the run keeps such an answer until its turn.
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
    /// The early run was never sent, or has come back without any effect. It keeps its batch here
    /// between the attempts to send it.
    Unsent(Option<Bytes>),
    /// The early run has a request in flight.
    Sent(SentRequest),
    /// The early run keeps this answer until its turn.
    Answered(SentAs, ClientAnswer<'static>),
    /// The connection waits for all commands of the run.
    Launched,
    /// The run is partly answered. The connection waits for all or some of the other commands.
    Rest,
}

/// A request or a script job in flight.
#[derive(Debug)]
pub struct SentRequest {
    pub tag: RequestTag,
    pub way: SentAs,
}

/// The kind of request as which a run was sent.
#[derive(Clone, Debug)]
pub enum SentAs {
    /// The run has asked for a ReadIndex, and reads once it is the oldest.
    ReadIndex,
    /// The run is a part of a proposal. An early run keeps its commands here for a retry.
    Log(Option<Bytes>),
    /// The run is a job at the node's thread for scripts.
    Job(JobHandle),
    /// Any other request of the connection's wait. No later run is sent while it is in flight.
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

    /// True if the run was launched after other waiting runs, and its turn has not come yet.
    #[inline]
    pub fn is_early(&self) -> bool {
        matches!(self, Phase::Unsent(_) | Phase::Sent(_) | Phase::Answered(..))
    }

    /// The early run's request in flight.
    pub fn sent(&self) -> Option<&SentRequest> {
        if let Phase::Sent(sent) = self { Some(sent) } else { None }
    }

    /// How the early run was sent, whether it has its answer or not.
    pub fn way(&self) -> Option<&SentAs> {
        match self {
            Phase::Sent(SentRequest { way, .. }) | Phase::Answered(way, _) => Some(way),
            _ => None,
        }
    }
}
