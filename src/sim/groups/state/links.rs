//! The connections between nodes that carry calls, and the messages on them.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_groups::GroupInput;

use crate::state::Address;

/// A process: its node and its life.
pub type End = (Address, u64);

/// All connections, and the messages on them.
#[derive(Debug, Default)]
pub struct Links {
    /// By their way.
    pub all: Vec<Link>,
    /// The ways of the open ones, by caller and callee.
    pub open: BTreeMap<(Address, Address), usize>,
    /// By the time of arrival, and then in the order of sending.
    pub under_way: BTreeMap<(Now, u64), Message>,
    sent: u64,
    pub cuts: Vec<Cut>,
}

/// One connection.
#[derive(Debug)]
pub struct Link {
    /// Caller and callee.
    pub ends: [End; 2],
    /// The time at which the latest message reaches each end.
    pub latest: [Now; 2],
    /// The moment from which each end gets no message.
    pub closed_at: [Now; 2],
}

/// A message under way.
#[derive(Debug)]
pub struct Message {
    pub to: End,
    /// The way and the end of its link; `None` for the news that a connection was refused.
    pub link: Option<(usize, usize)>,
    pub input: GroupInput,
}

/// No message travels from these nodes to that group for a while.
#[derive(Debug)]
pub struct Cut {
    pub from: usize,
    /// One bit for each node of `from`.
    pub nodes: u64,
    pub to: usize,
    pub until: Now,
}

impl Links {
    /// The time at which the next message arrives.
    pub fn next_at(&self) -> Option<Now> {
        self.under_way.keys().next().map(|(at, _)| *at)
    }

    /// Lets all messages arrive later.
    pub fn postpone(&mut self, by: Duration) {
        let later = |((at, sent), message)| ((at + by, sent), message);
        self.under_way = std::mem::take(&mut self.under_way).into_iter().map(later).collect();
        self.all.iter_mut().for_each(|link| link.latest = link.latest.map(|at| at + by));
    }

    /// Lets a message arrive at `at`.
    pub fn push(&mut self, at: Now, message: Message) {
        self.sent += 1;
        self.under_way.insert((at, self.sent), message);
    }
}
