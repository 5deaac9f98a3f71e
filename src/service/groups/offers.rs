//! Long responses that wait at this node until their callers fetch them (`fetches.rs`).
//!
//! A response shares its values with the store, so it costs little while it waits. It is encoded
//! only once its caller has memory for it. It then travels in pieces, between the short responses
//! of its link.

use std::collections::BTreeMap;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Failure, Outcome, Reserved, Unknown};

use super::message::{Body, Response, Setback};
use super::node::{GroupNode, GroupSettings, Way};
use crate::Share;

/// The most pieces of a response. Each costs a round trip.
const PIECES_MAX: usize = 16;

/// The responses by their link, and by their caller's number for the call.
#[derive(Debug, Default)]
pub(super) struct Offers(BTreeMap<(Way, u64), Offer>);

#[derive(Debug)]
struct Offer {
    content: Content,
    reserved: Reserved,
    /// From then on its caller counts as gone.
    until: Now,
}

#[derive(Debug)]
enum Content {
    /// With about the length of its byte form.
    Waiting(Box<Response>, usize),
    Encoded(Bytes),
}

impl Offers {
    /// Keeps a long response. Returns the short one that the caller gets instead. If the call
    /// `may_wait`, a copy that finds no memory is dropped, and the caller asks again.
    pub fn add(
        &mut self,
        node: &dyn GroupNode,
        settings: &GroupSettings,
        call: (Way, u64),
        mut response: Response,
        may_wait: bool,
    ) -> Response {
        let memory = node.store().working_memory();
        response.body.shorten_to(memory.response_bytes_max(), Failure::TooLongToForward);
        let len = response.body.weight();
        if len <= settings.piece_bytes {
            return response;
        }
        let copied = response.body.uncounted_bytes().min(len);
        let admitted =
            if may_wait { memory.admit_reply(copied, true) } else { Ok(memory.count(copied)) };
        let Ok(reserved) = admitted else {
            return Response { body: Body::Unserved(Unknown::Dropped.into()), owners: None };
        };
        let fallback = response.body.short_outcomes(settings.piece_bytes);
        let content = Content::Waiting(Box::new(response), len);
        let until = node.now() + settings.request_timeout;
        self.0.insert(call, Offer { content, reserved, until });
        Response { body: Body::Offered { len: len as u64, fallback }, owners: None }
    }

    /// The piece of a response from this offset on.
    pub fn piece(
        &mut self,
        node: &dyn GroupNode,
        settings: &GroupSettings,
        call: (Way, u64),
        offset: u64,
    ) -> Body {
        // The caller's later responses wait for this one.
        for (_, offer) in self.0.range_mut(call..=(call.0, u64::MAX)) {
            offer.until = node.now() + settings.request_timeout;
        }
        let is_sending = self.0.values().any(|it| matches!(it.content, Content::Encoded(_)));
        let Some(offer) = self.0.get_mut(&call) else {
            return Body::Unserved(Unknown::Forgotten.into());
        };
        let encoded = match &offer.content {
            Content::Encoded(encoded) => encoded.clone(),
            Content::Waiting(response, len) => {
                let memory = node.store().working_memory();
                // One response may always leave: two nodes that have reserved their memory for
                // each other's responses must not wait for each other.
                let reserved =
                    if is_sending { memory.reserve(*len) } else { Some(memory.count(*len)) };
                let Some(reserved) = reserved else { return Body::Done(false) };
                let mut encoded = Vec::new();
                // Under `ulimit` a long block may find no place, although it fits the budget.
                if encoded.try_reserve_exact(len + settings.piece_bytes).is_err() {
                    return Body::Unserved(Unknown::Dropped.into());
                }
                response.put(&mut encoded);
                offer.reserved = reserved;
                Bytes::from(encoded)
            }
        };
        let (total, start) = (encoded.len(), encoded.len().min(offset as usize));
        let end = total.min(start + settings.piece_bytes.max(total.div_ceil(PIECES_MAX)));
        let bytes = encoded.slice(start..end);
        offer.content = Content::Encoded(encoded);
        Body::Fetched { total: total as u64, bytes }
    }

    /// Drops a response.
    pub fn remove(&mut self, call: (Way, u64)) {
        self.0.remove(&call);
    }

    /// Drops the responses whose callers are gone.
    pub fn tick(&mut self, now: Now) {
        self.0.retain(|_, offer| offer.until > now);
    }

    /// The time at which [`Offers::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.0.values().map(|offer| offer.until).min()
    }
}

impl Body {
    /// The outcomes of commands in it.
    pub(super) fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        let (outcomes, results): (&[_], &[_]) = match self {
            Body::Outcomes(outcomes) => (outcomes, &[]),
            Body::Surveyed { outcome, .. } => (std::slice::from_ref(outcome), &[]),
            Body::Executed(report) => (&[], &report.results),
            _ => (&[], &[]),
        };
        outcomes.iter().chain(results.iter().map(|(outcome, _)| outcome))
    }

    /// About the length of the results in its byte form.
    pub(super) fn weight(&self) -> usize {
        self.outcomes().map(Outcome::weight).sum::<usize>() + self.encoded_bytes()
    }

    /// The length of the results that are encoded already.
    fn encoded_bytes(&self) -> usize {
        match self {
            Body::Job(bytes) | Body::Searched(Share::Done { partial: bytes, .. }) => bytes.len(),
            Body::Executed(report) => report.copies.iter().map(|(_, copy)| copy.len()).sum(),
            _ => 0,
        }
    }

    /// Its memory beside the store's, unless that is reserved already.
    fn uncounted_bytes(&self) -> usize {
        match self {
            // The stage has counted its outcomes.
            Body::Executed(_) => self.encoded_bytes(),
            _ => self.outcomes().map(Outcome::copied_bytes).sum::<usize>() + self.encoded_bytes(),
        }
    }

    /// The outcomes that have room in this many bytes, and an error for each of the others.
    pub(super) fn short_outcomes(&self, room: usize) -> Option<Vec<Outcome>> {
        let Body::Outcomes(outcomes) = self else { return None };
        let dropped = Outcome::Failed(Failure::Unserved(Unknown::Dropped.into()));
        let all = outcomes.iter().zip(fitting(outcomes, room));
        Some(all.map(|(outcome, fits)| if fits { outcome } else { &dropped }).cloned().collect())
    }

    /// Puts this failure in the place of each outcome that has no room in this many bytes.
    pub(super) fn shorten_to(&mut self, room: usize, failure: Failure) {
        let outcomes = match self {
            Body::Outcomes(outcomes) => &mut outcomes[..],
            Body::Surveyed { outcome, .. } => std::slice::from_mut(outcome),
            Body::Executed(_) => {
                // A script must not go on as if one of its writes had failed.
                if self.weight() > room {
                    *self = Body::Setback(Setback::Failed(failure));
                }
                return;
            }
            _ => return,
        };
        for (fits, outcome) in fitting(outcomes, room).into_iter().zip(outcomes) {
            if !fits {
                *outcome = Outcome::Failed(failure);
            }
        }
    }
}

/// For each outcome, true if it has room in this many bytes. The shortest ones come first, so that
/// one client's long reply takes no room from the others that share its call.
fn fitting(outcomes: &[Outcome], room: usize) -> Vec<bool> {
    let mut weights: Vec<(usize, usize)> = outcomes.iter().map(Outcome::weight).zip(0..).collect();
    weights.sort_unstable();
    let (mut fits, mut sum) = (vec![false; outcomes.len()], 0);
    for (weight, position) in weights {
        sum += weight;
        fits[position] = sum <= room || weight <= size_of::<Outcome>();
    }
    fits
}
