//! A node does not send a long response to a request between Raft groups (a *call*), but *offers*
//! it (`calls/offers.rs`). This file is the caller's side: it reserves working memory (the node's
//! budget for requests), and fetches the response in pieces. Responses get memory in the order of
//! their calls, and only as fast as this node's clients take their replies. A response that can
//! never fit is declined.
//!
//! The call stays open meanwhile. If a fetch fails, the call goes to the next member, as after any
//! lost response. A *listing* is a read such as KEYS, which holds one *share* from each group.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{
    Consumer, Outcome, QueuePlace, Reserved, Shortage, Unknown, Unserved, WorkingMemory,
};

use super::router::Router;
use crate::calls::offers::response_bytes_max;
use crate::calls::{BYTES_PER_MICRO, CallResult, Context, Offered, Purpose};
use crate::wire::message::{Addressed, Body, Call, Response};

/// The longest wait for a piece, and for clients to take their unread replies. After that wait, the
/// first response in line may use the whole budget, and `--max-client-memory` closes the clients
/// that do not read.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The pause before asking again, after the other node had no memory to encode a response. That
/// node does not report when it has memory.
const ENCODING_PAUSE: Duration = Duration::from_millis(5);

/// The offered responses, by the number of the copy (one transmission of a call) that each answers.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    waiting: BTreeMap<u64, Offered>,
    /// The time since which no waiting response has got memory.
    stalled_at: Option<Now>,
    /// The place of the first waiting response in the queue of the working memory.
    memory_place: QueuePlace,
    running: BTreeMap<u64, Fetch>,
    next_at: Option<Now>,
}

#[derive(Debug)]
struct Fetch {
    offered: Offered,
    bytes: Vec<u8>,
    /// The memory for the bytes, and for the decoded response.
    reserved: Reserved,
    /// When to ask for the next piece; `None` while that call is under way.
    due_at: Option<Now>,
}

impl Fetches {
    /// Begins the fetches that have memory, and asks for the pieces that are due.
    pub fn tick(&mut self, cx: &mut Context<'_>, router: &Router) {
        self.waiting.extend(mem::take(&mut cx.calls.offered));
        self.next_at = None;
        if self.waiting.is_empty() && self.running.is_empty() {
            return;
        }
        let now = cx.node.now();
        self.waiting.retain(|number, offered| is_wanted(cx, *number, offered));
        self.running.retain(|number, fetch| is_wanted(cx, *number, &fetch.offered));
        while self.begin_first(cx, router).is_some() {
            self.stalled_at = None;
            self.memory_place.leave();
        }
        for (&number, fetch) in &mut self.running {
            if fetch.due_at.take_if(|at| *at <= now).is_some() {
                let offset = fetch.bytes.len() as u64;
                call(cx, number, &fetch.offered, Call::Fetch { number, offset });
            }
        }
        if self.waiting.is_empty() {
            self.stalled_at = None;
            self.memory_place.leave();
        }
        let look_at = self.stalled_at.map(|at| at + WAIT_MAX).filter(|at| *at > now);
        self.next_at = self.running.values().filter_map(|it| it.due_at).chain(look_at).min();
    }

    /// Starts or refuses the fetch of the first waiting response. `None` if no response waits, or
    /// if the first must wait for memory.
    fn begin_first(&mut self, cx: &mut Context<'_>, router: &Router) -> Option<()> {
        let (first, now) = (self.waiting.first_entry()?, cx.node.now());
        let (memory, len) = (cx.node.store().working_memory(), first.get().len);
        let listing = first.get().purpose.and_then(|purpose| router.listed_bytes(purpose));
        let listed_bytes = listing.unwrap_or(0);
        // A process near its memory limit may lack a part of the budget, even once all other
        // requests have ended.
        let if_alone = memory.available().alone;
        let len_max = response_bytes_max(memory).min(if_alone / 2).saturating_sub(listed_bytes / 2);
        if len > len_max + cx.settings.piece_bytes {
            let (number, offered) = first.remove_entry();
            if listing.is_some() {
                let body =
                    Body::Surveyed { slots: SlotSet::default(), outcome: Outcome::OUT_OF_MEMORY };
                cx.calls.responded(now, cx.hints, number, Some(Response { body, owners: None }));
            } else {
                cx.calls.decline(number);
            }
            call(cx, number, &offered, Call::Dismiss(number));
            return Some(());
        }
        // A running fetch is progress.
        self.stalled_at = self.stalled_at.filter(|_| self.running.is_empty());
        let may_wait = now.since(*self.stalled_at.get_or_insert(now)) < WAIT_MAX;
        let bytes = len.saturating_mul(2).min(memory.nearly_all()).min(if_alone);
        // A listing must not wait for the memory of its own earlier shares.
        let reserved = if listed_bytes > 0 && memory.is_alone(listed_bytes) {
            memory.force(Consumer::Call, bytes)
        } else {
            let wait = |&shortage: &Shortage| {
                // A listing goes on once only its own shares are left.
                let shortage = Shortage(shortage.0.saturating_sub(listed_bytes));
                memory.wait(shortage, &mut self.memory_place, &cx.node.waker());
            };
            reserve(memory, len, bytes, may_wait).inspect_err(wait).ok()?
        };
        let (number, offered) = first.remove_entry();
        cx.calls.begin_fetch(number);
        self.running
            .insert(number, Fetch { offered, bytes: Vec::new(), reserved, due_at: Some(now) });
        Some(())
    }

    /// Takes the result of a call for a piece.
    pub fn ended(&mut self, cx: &mut Context<'_>, number: u64, ended: CallResult) {
        let Some(fetch) = self.running.get_mut(&number) else { return };
        let (now, deadline) = (cx.node.now(), cx.deadline());
        let response = match ended {
            // The other node has no memory to encode the response yet.
            Ok(Body::Done(_)) => return fetch.due_at = Some(now + ENCODING_PAUSE),
            Ok(Body::Fetched { total, bytes }) if !bytes.is_empty() => {
                // A piece is also progress for the responses that wait behind this one.
                self.waiting
                    .keys()
                    .chain([&number])
                    .for_each(|copy| cx.calls.prolong(*copy, deadline));
                let rest = (total as usize).saturating_sub(fetch.bytes.len());
                if fetch.bytes.try_reserve_exact(rest).is_err() {
                    return cx.calls.decline(number);
                }
                fetch.bytes.extend_from_slice(&bytes);
                let unallocated = fetch.reserved.bytes().saturating_sub(fetch.bytes.len());
                fetch.reserved.set_unallocated(unallocated);
                if (fetch.bytes.len() as u64) < total {
                    return fetch.due_at = Some(now);
                }
                Response::from_bytes(&fetch.bytes).ok()
            }
            Err(Unserved::Unknown(Unknown::Dropped)) => return cx.calls.decline(number),
            _ => None,
        };
        call(cx, number, &fetch.offered, Call::Dismiss(number));
        self.running.remove(&number);
        cx.calls.responded(now, cx.hints, number, response);
    }

    /// The time at which [`Fetches::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.next_at
    }
}

/// Reserves `bytes` for a response of this length, once its reply fits beside the unread ones.
fn reserve(
    memory: &Arc<WorkingMemory>,
    len: usize,
    bytes: usize,
    may_wait: bool,
) -> Result<Reserved, Shortage> {
    memory.admit(Consumer::Call, len, may_wait)?;
    memory.try_reserve(Consumer::Call, bytes).map_err(|_| Shortage(bytes))
}

/// True if a call still waits for this response. Otherwise tells the other node to drop the
/// response.
fn is_wanted(cx: &mut Context<'_>, number: u64, offered: &Offered) -> bool {
    let is_awaited = cx.calls.is_awaited(number);
    if !is_awaited {
        call(cx, number, offered, Call::Dismiss(number));
    }
    is_awaited
}

/// Calls the node that has offered a response. The link identifies the caller, so the call names no
/// group.
fn call(cx: &mut Context<'_>, number: u64, offered: &Offered, call: Call) {
    let until =
        cx.node.now() + WAIT_MAX + Duration::from_micros(offered.len as u64 / BYTES_PER_MICRO);
    cx.call_at(
        vec![offered.address.clone()],
        Addressed { to: 0, call },
        Purpose::Fetch(number),
        until,
    );
}
