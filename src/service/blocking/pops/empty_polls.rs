//! The empty poll of a stream's consumer is a read, but XINFO CONSUMERS must show it at every node:
//! clients delete the consumers that seem idle, and claim their entries.
//!
//! So a node collects the polls of its consumers, and logs them together, at most once in
//! [`TOUCH_INTERVAL`]. If that request fails, the next poll of each consumer makes up for it.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Key, Value};
use nodesync_commands::{Command, GroupConsumer, TouchConsumers};

/// The most time by which the idle time of a polling consumer is too high, apart from a commit.
const TOUCH_INTERVAL: Duration = Duration::from_secs(1);

/// The most consumers of one command, which holds the lock of its slot meanwhile.
const CONSUMERS_MAX: usize = 256;

/// The polls that the log lacks.
#[derive(Debug, Default)]
pub struct EmptyPolls {
    /// For each stream and group: the latest poll of each consumer.
    by_group: BTreeMap<(Key, Value), BTreeMap<Value, Now>>,
    /// No poll is logged before this time.
    next_at: Now,
}

impl EmptyPolls {
    pub fn add(&mut self, now: Now, key: &[u8], by: GroupConsumer<'_>) {
        let consumers = self.by_group.entry((key.into(), by.group.into())).or_default();
        consumers.insert(by.consumer.into(), now);
    }

    /// The time for [`EmptyPolls::take_command`]. `None` without a poll.
    pub fn due_at(&self) -> Option<Now> {
        (!self.by_group.is_empty()).then_some(self.next_at)
    }

    /// Removes the next polls, and returns the encoded command that logs them.
    pub fn take_command(&mut self, now: Now) -> Option<Vec<u8>> {
        let mut first = self.by_group.first_entry()?;
        let polls: Vec<_> = (0..CONSUMERS_MAX).map_while(|_| first.get_mut().pop_first()).collect();
        let consumers =
            polls.iter().map(|(name, at)| (&name[..], now.since(*at).as_millis() as u64));
        let (key, group) = first.key();
        let touch = TouchConsumers { group, consumers: consumers.collect() };
        let command = Command::touch_consumers(key, touch).to_vec();
        if first.get().is_empty() {
            first.remove();
        }
        if self.by_group.is_empty() {
            self.next_at = now + TOUCH_INTERVAL;
        }
        Some(command)
    }
}
