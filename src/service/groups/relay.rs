//! Publications on their way to the other groups. Each member gets them from this node itself, as
//! the members of this node's group do. So they arrive at most once and in their order, and the
//! death of a node costs only its own listeners a message.

use std::collections::BTreeMap;
use std::mem;

use super::calls::{Context, Purpose};
use super::message::{Addressed, Call};
use crate::types::{GroupId, Level, Publication};

/// The most bytes that wait for one recipient. A single longer publication may wait alone.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// The publications that wait.
#[derive(Debug, Default)]
pub(super) struct Relay {
    /// Those of this turn.
    new: Vec<Publication>,
    /// The recipients that have a call under way. One call at a time keeps the order.
    queues: BTreeMap<Recipient, Queue>,
    last_number: u64,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Recipient {
    /// The id of a group's log, and the address of one of its members.
    Member(u64, String),
    /// Any member of a group below level 8. It tells the others as if its own client had published.
    Group(GroupId),
}

#[derive(Debug, Default)]
struct Queue {
    publications: Vec<Publication>,
    bytes: usize,
    /// The number of the call under way.
    call: Option<u64>,
}

impl Relay {
    /// Takes a publication for all other groups.
    pub fn add(&mut self, publication: Publication) {
        self.new.push(publication);
    }

    /// Sends what waits.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let new = mem::take(&mut self.new);
        if !new.is_empty() {
            for recipient in recipients(cx) {
                let queue = self.queues.entry(recipient).or_default();
                new.iter().for_each(|publication| queue.push(publication));
            }
        }
        self.queues.retain(|_, queue| queue.call.is_some() || !queue.publications.is_empty());
        for (recipient, queue) in self.queues.iter_mut().filter(|(_, it)| it.call.is_none()) {
            self.last_number += 1;
            (queue.call, queue.bytes) = (Some(self.last_number), 0);
            let publications = mem::take(&mut queue.publications);
            let (purpose, deadline) = (Purpose::Relay(self.last_number), cx.deadline());
            match recipient {
                Recipient::Member(log, address) => {
                    let call = Addressed { to: *log, call: Call::Deliver(publications) };
                    cx.call_at(vec![address.clone()], call, purpose, deadline);
                }
                Recipient::Group(group) => {
                    cx.call(*group, Call::Publish(publications), purpose, deadline);
                }
            }
        }
    }

    /// Notes that the call with this number has ended, however.
    pub fn ended(&mut self, number: u64) {
        self.queues.values_mut().for_each(|queue| _ = queue.call.take_if(|it| *it == number));
    }
}

impl Queue {
    /// Adds a publication, unless there is no room.
    fn push(&mut self, publication: &Publication) {
        let len = size_of::<Publication>() + publication.channel.len() + publication.message.len();
        if self.publications.is_empty() || self.bytes + len <= WAITING_BYTES_MAX {
            self.bytes += len;
            self.publications.push(publication.clone());
        }
    }
}

/// The recipients that make up all other groups.
fn recipients(cx: &Context<'_>) -> Vec<Recipient> {
    let groups = cx.hints.layout().into_iter().flat_map(|layout| layout.groups.keys().copied());
    let mut recipients = Vec::new();
    for group in groups.filter(|group| *group != cx.hints.own()) {
        let takes_deliveries = cx.hints.level(group) >= Some(Level::BOUNDS);
        match cx.hints.members(cx.node.now(), group).filter(|_| takes_deliveries) {
            Some((log, all)) => {
                recipients.extend(all.into_iter().map(|address| Recipient::Member(log, address)));
            }
            None => recipients.push(Recipient::Group(group)),
        }
    }
    recipients
}
