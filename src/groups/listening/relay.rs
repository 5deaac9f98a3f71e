//! A PUBLISH at this node must reach the subscribers in all other Raft groups. This node sends each
//! message (*publication*) to every member directly, as it does within its own group. So messages
//! arrive at most once and in order, and the death of a node costs only its own subscribers a
//! message. Each recipient has a bounded queue, and a slow one loses messages.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use nodesync_base::types::{Consumer, GroupId, Publication, Reserved, WorkingMemory};

use crate::calls::{CallResult, Context, Purpose};
use crate::wire::message::{Addressed, Call};

/// The most bytes that wait for one recipient. A single longer publication may wait alone.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// The most bytes that a call copies without working memory. No more still wait after a call has
/// failed, because this node would hold a copy for each member of a frozen group.
const UNRESERVED_BYTES_MAX: usize = 1 << 20;

/// The publications that wait to be sent.
#[derive(Debug, Default)]
pub(crate) struct Relay {
    /// The publications of this turn.
    new: Vec<Publication>,
    /// The recipients that have a call under way. One call at a time keeps the order.
    queues: BTreeMap<RelayTarget, PublicationQueue>,
    last_number: u64,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RelayTarget {
    /// The id of a group's log, and the address of one of its members.
    Member(u64, String),
    /// Any member of a group that is older than feature level 8, or whose level is not known. That
    /// member passes the message on as if its own client had published it.
    Group(GroupId),
}

#[derive(Debug, Default)]
struct PublicationQueue {
    publications: Vec<Publication>,
    bytes: usize,
    /// The number of the call under way.
    call: Option<u64>,
    /// The working memory of that call, if it is long.
    reserved: Reserved,
}

impl Relay {
    /// Takes a publication for all other groups.
    pub fn add(&mut self, publication: Publication) {
        self.new.push(publication);
    }

    /// Sends the waiting publications to each recipient that has no call under way.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let new = mem::take(&mut self.new);
        if !new.is_empty() {
            for recipient in recipients(cx) {
                let queue = self.queues.entry(recipient).or_default();
                new.iter().for_each(|publication| queue.push(publication));
            }
        }
        self.queues.retain(|_, queue| queue.call.is_some() || !queue.publications.is_empty());
        let mut holds_memory = self.queues.values().any(|queue| queue.reserved.bytes() > 0);
        for (recipient, queue) in self.queues.iter_mut().filter(|(_, queue)| queue.call.is_none()) {
            if !queue.reserve_call(cx.node.store().working_memory(), holds_memory) {
                continue;
            }
            holds_memory |= queue.reserved.bytes() > 0;
            self.last_number += 1;
            (queue.call, queue.bytes) = (Some(self.last_number), 0);
            let publications = mem::take(&mut queue.publications);
            let (purpose, deadline) = (Purpose::Relay(self.last_number), cx.deadline());
            match recipient {
                RelayTarget::Member(log, address) => {
                    let call = Addressed { to: *log, call: Call::Deliver(publications) };
                    cx.call_at(vec![address.clone()], call, purpose, deadline);
                }
                RelayTarget::Group(group) => {
                    cx.call(*group, Call::Publish(publications), purpose, deadline);
                }
            }
            queue.reserved.set_unallocated(0);
        }
    }

    /// Takes the result of the call with this number.
    pub fn ended(&mut self, number: u64, ended: &CallResult) {
        let Some(queue) = self.queues.values_mut().find(|queue| queue.call == Some(number)) else {
            return;
        };
        (queue.call, queue.reserved) = (None, Reserved::default());
        if ended.is_err() {
            queue.drop_oldest();
        }
    }
}

impl PublicationQueue {
    /// Adds a publication, unless the queue is full.
    fn push(&mut self, publication: &Publication) {
        let len = publication.bytes();
        if self.publications.is_empty() || self.bytes + len <= WAITING_BYTES_MAX {
            self.bytes += len;
            self.publications.push(publication.clone());
        }
    }

    /// Reserves the copy that the next call makes. False if there is no call to make now. Without
    /// memory the publications wait if other calls `will_free` some, and are otherwise dropped.
    fn reserve_call(&mut self, memory: &Arc<WorkingMemory>, will_free: bool) -> bool {
        if self.bytes <= UNRESERVED_BYTES_MAX {
            return true;
        }
        match memory.try_overdraw(Consumer::Call, self.bytes) {
            Some(reserved) => self.reserved = reserved,
            None if will_free => return false,
            None => self.drop_oldest(),
        }
        !self.publications.is_empty()
    }

    /// Drops publications until at most [`UNRESERVED_BYTES_MAX`] are left.
    fn drop_oldest(&mut self) {
        let mut count = 0;
        while self.bytes > UNRESERVED_BYTES_MAX {
            self.bytes -= self.publications[count].bytes();
            count += 1;
        }
        self.publications.drain(..count);
    }
}

/// The recipients that together reach all other groups.
fn recipients(cx: &Context<'_>) -> Vec<RelayTarget> {
    let groups = cx.hints.layout().into_iter().flat_map(|layout| layout.groups.keys().copied());
    let mut recipients = Vec::new();
    for group in groups.filter(|group| *group != cx.hints.own()) {
        let takes_deliveries = cx.hints.rules(group).serves_listeners;
        match cx.hints.members(cx.node.now(), group).filter(|_| takes_deliveries) {
            Some((log, all)) => {
                recipients.extend(all.into_iter().map(|address| RelayTarget::Member(log, address)));
            }
            None => recipients.push(RelayTarget::Group(group)),
        }
    }
    recipients
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{FreeMemory, Unknown, Value};

    use super::*;
    use crate::wire::message::Body;

    /// Queues 100 long publications during a call. Returns the numbers of those that the next call
    /// takes.
    fn sent_after(ended: &CallResult) -> Vec<u8> {
        let (mut relay, message) = (Relay::default(), Value::from(vec![0; 400 << 10]));
        let queue = relay.queues.entry(RelayTarget::Member(1, "member".into())).or_default();
        queue.call = Some(7);
        for number in 0..100 {
            let (channel, message) = (Value::from(vec![number]), message.clone());
            queue.push(&Publication { is_sharded: false, channel, message });
        }
        relay.ended(7, ended);
        relay.queues.values().flat_map(|it| &it.publications).map(|it| it.channel[0]).collect()
    }

    #[test]
    fn a_long_call_waits_only_for_memory_that_other_calls_will_free() {
        let memory = Arc::new(WorkingMemory::default());
        memory.set_gauge(Box::new(|| FreeMemory::exactly(3 << 20)));
        let [mut first, mut second] = [(); 2].map(|()| {
            let mut queue = PublicationQueue::default();
            for len in [2 << 20, 1] {
                let (channel, message) = (Value::from(*b"c"), Value::from(vec![0; len]));
                queue.push(&Publication { is_sharded: false, channel, message });
            }
            queue
        });
        assert!(first.reserve_call(&memory, false));
        assert!(!second.reserve_call(&memory, true));
        assert_eq!([&first, &second].map(|queue| queue.publications.len()), [2, 2]);

        assert!(second.reserve_call(&memory, false));
        assert_eq!(Vec::from_iter(second.publications.iter().map(|it| it.message.len())), [1]);
    }

    #[test]
    fn a_slow_member_gets_its_backlog_and_a_silent_one_only_the_end() {
        assert_eq!(sent_after(&Ok(Body::Outcomes(Vec::new()))), Vec::from_iter(0..40));
        assert_eq!(sent_after(&Err(Unknown::TimedOut.into())), [38, 39]);
    }
}
