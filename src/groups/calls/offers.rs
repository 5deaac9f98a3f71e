//! A long response to another node's request (*call*) would block their link, and the caller may
//! have no memory for it. So the called node keeps the response and sends only an *offer* with its
//! length. The caller then fetches it in pieces (`routing/fetches.rs`), between the link's short
//! responses.
//!
//! A waiting response shares its values with the store, so it costs little. It is encoded only when
//! its caller asks for the first piece.
//!
//! The file also measures responses, and shortens one that is too long even to fetch: the longest
//! command results (*outcomes*) become errors.

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::{
    Consumer, Failure, Outcome, Reserved, StopReason, Unknown, WorkingMemory,
};
use nodesync_service::Share;

use super::streams::{NoWindow, PullStreams, Window};
use crate::node::{GroupNode, GroupSettings, LinkId};
use crate::wire::message::{Body, Response};

/// The longest response between groups. Its caller holds it twice: as bytes, and decoded.
pub(crate) fn response_bytes_max(memory: &WorkingMemory) -> usize {
    memory.max_with_spare() / 2
}

/// The most pieces of a response. Each costs a round trip.
const PIECES_MAX: usize = 16;

/// The offered responses, by link and by the caller's number for the call.
#[derive(Debug, Default)]
pub(crate) struct Offers(PullStreams<(LinkId, u64), Offer>);

#[derive(Debug)]
struct Offer {
    content: OfferContent,
    _reserved: Reserved,
}

#[derive(Debug)]
enum OfferContent {
    /// The response is not encoded yet. The number is its approximate encoded length.
    Waiting(Box<Response>, usize),
    Encoded(Bytes),
}

impl Offer {
    /// Encodes the response, once. `is_sending` is true if this node holds another encoded
    /// response.
    fn encoded(
        &mut self,
        node: &dyn GroupNode,
        settings: &GroupSettings,
        is_sending: bool,
    ) -> Result<Bytes, NoWindow> {
        let (response, len) = match &self.content {
            OfferContent::Encoded(encoded) => return Ok(encoded.clone()),
            OfferContent::Waiting(response, len) => (response, *len),
        };
        let memory = node.store().working_memory();
        // One response may always leave: two nodes that have reserved their memory for each
        // other's responses must not wait for each other.
        let reserved = if is_sending {
            memory.try_reserve(Consumer::Call, len)
        } else {
            Ok(memory.force(Consumer::Call, len))
        };
        let mut reserved = reserved.map_err(|_| NoWindow::Answered(Body::Done(false)))?;
        let mut encoded = Vec::new();
        // Under `ulimit` a large allocation may fail, although it fits the budget.
        if encoded.try_reserve_exact(len + settings.piece_bytes).is_err() {
            return Err(NoWindow::Answered(Body::Unserved(Unknown::Dropped.into())));
        }
        response.put(&mut encoded);
        reserved.set_unallocated(0);
        let encoded = Bytes::from(encoded);
        *self = Offer { content: OfferContent::Encoded(encoded.clone()), _reserved: reserved };
        Ok(encoded)
    }
}

impl Offers {
    /// Keeps a long response, and returns the offer that the caller gets instead. If `may_wait`, a
    /// response without memory for its copied values is dropped, and the caller asks again.
    pub fn add(
        &mut self,
        node: &dyn GroupNode,
        settings: &GroupSettings,
        call: (LinkId, u64),
        mut response: Response,
        may_wait: bool,
    ) -> Response {
        let memory = node.store().working_memory();
        response.body.shorten_to(response_bytes_max(memory), Failure::TooLongToForward);
        let len = response.body.weight();
        if len <= settings.piece_bytes {
            return response;
        }
        let copied = response.body.uncounted_bytes().min(len);
        let Ok(reserved) = memory.admit_or_force(Consumer::Call, copied, may_wait) else {
            return Response { body: Body::Unserved(Unknown::Dropped.into()), owners: None };
        };
        let fallback = response.body.short_outcomes(settings.piece_bytes);
        let content = OfferContent::Waiting(Box::new(response), len);
        let until = node.now() + settings.request_timeout;
        self.0.open(call, Offer { content, _reserved: reserved }, until);
        Response { body: Body::Offered { len: len as u64, fallback }, owners: None }
    }

    /// The piece of a response from this offset on.
    pub fn piece(
        &mut self,
        node: &dyn GroupNode,
        settings: &GroupSettings,
        call: (LinkId, u64),
        offset: u64,
    ) -> Option<Body> {
        // The caller fetches in order, so renew the leases of its later responses too.
        self.0.renew(call..=(call.0, u64::MAX), node.now() + settings.request_timeout);
        let is_sending =
            self.0.sources().any(|offer| matches!(offer.content, OfferContent::Encoded(_)));
        let read = self.0.read(call, offset, |offer| {
            let encoded = offer.encoded(node, settings, is_sending)?;
            let total = encoded.len();
            debug_assert!(offset <= total as u64, "the offset is the sum of the earlier pieces");
            let len_max = settings.piece_bytes.max(total.div_ceil(PIECES_MAX));
            let bytes = encoded.slice(offset as usize..total.min(offset as usize + len_max));
            let len = bytes.len();
            Ok(Window::new(Body::Fetched { total: total as u64, bytes }, len, Reserved::default()))
        });
        read.map_or_else(|none| none.response(Body::Unserved(Unknown::Forgotten.into())), Some)
    }

    /// Drops a response.
    pub fn remove(&mut self, call: (LinkId, u64)) {
        self.0.close(call);
    }

    /// Drops the responses whose callers are gone.
    pub fn tick(&mut self, now: Now) {
        self.0.expire(now);
    }

    /// The time at which [`Offers::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.0.next_expiry()
    }
}

impl Body {
    /// The outcomes of commands in this body.
    pub(crate) fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        let (outcomes, results): (&[_], &[_]) = match self {
            Body::Outcomes(outcomes) => (outcomes, &[]),
            Body::Surveyed { outcome, .. } => (std::slice::from_ref(outcome), &[]),
            Body::BranchReport(report) => (&[], &report.results),
            _ => (&[], &[]),
        };
        outcomes.iter().chain(results.iter().map(|(outcome, _)| outcome))
    }

    /// The approximate encoded length of the results.
    pub(crate) fn weight(&self) -> usize {
        self.outcomes().map(Outcome::weight).sum::<usize>() + self.encoded_bytes()
    }

    /// The length of the results that are encoded already.
    fn encoded_bytes(&self) -> usize {
        match self {
            Body::Job(bytes) | Body::Searched(Share::Done { partial: bytes, .. }) => bytes.len(),
            Body::BranchReport(report) => report.copies.iter().map(|(_, copy)| copy.len()).sum(),
            _ => 0,
        }
    }

    /// The memory of the results that is neither shared with the store nor reserved already.
    fn uncounted_bytes(&self) -> usize {
        match self {
            // The execution has already reserved memory for its outcomes.
            Body::BranchReport(_) => self.encoded_bytes(),
            _ => self.outcomes().map(Outcome::copied_bytes).sum::<usize>() + self.encoded_bytes(),
        }
    }

    /// The outcomes that fit into this many bytes, and an error for each of the others.
    pub(crate) fn short_outcomes(&self, bytes_max: usize) -> Option<Vec<Outcome>> {
        let Body::Outcomes(outcomes) = self else { return None };
        let dropped = Outcome::Failed(Failure::Unserved(Unknown::Dropped.into()));
        let all = outcomes.iter().zip(fitting(outcomes, bytes_max));
        Some(all.map(|(outcome, fits)| if fits { outcome } else { &dropped }).cloned().collect())
    }

    /// Replaces each outcome that does not fit into `bytes_max` with `failure`.
    pub(crate) fn shorten_to(&mut self, bytes_max: usize, failure: Failure) {
        let outcomes = match self {
            Body::Outcomes(outcomes) => &mut outcomes[..],
            Body::Surveyed { outcome, .. } => std::slice::from_mut(outcome),
            Body::BranchReport(_) => {
                // A script must not go on as if one of its writes had failed.
                if self.weight() > bytes_max {
                    *self = Body::Stopped(StopReason::Failed(failure));
                }
                return;
            }
            _ => return,
        };
        for (fits, outcome) in fitting(outcomes, bytes_max).into_iter().zip(outcomes) {
            if !fits {
                *outcome = Outcome::Failed(failure);
            }
        }
    }
}

/// For each outcome, true if it fits into this many bytes. The shortest ones come first, so that
/// one client's long reply does not displace the others that share its call.
fn fitting(outcomes: &[Outcome], bytes_max: usize) -> Vec<bool> {
    let mut weights: Vec<(usize, usize)> = outcomes.iter().map(Outcome::weight).zip(0..).collect();
    weights.sort_unstable();
    let mut fits = vec![false; outcomes.len()];
    let mut sum = 0;
    for (weight, position) in weights {
        sum += weight;
        fits[position] = sum <= bytes_max || weight <= size_of::<Outcome>();
    }
    fits
}
