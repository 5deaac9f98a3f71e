//! The setting `timeout` closes idle clients. A look at every client each second would cost a node
//! with ten thousand clients milliseconds, so a client is visited only when its time may be over.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::registry::Clients;

/// The clients of a node by the time of their latest known activity.
#[derive(Default)]
pub struct IdleWatch {
    /// The ids, the longest idle first. A client may have been active since, or have left.
    queue: BinaryHeap<Reverse<(Instant, u64)>>,
    /// The highest id that has joined the queue.
    last_id: u64,
}

impl IdleWatch {
    /// Closes the clients that have sent no command for longer than `timeout`; 0 means never.
    /// Clients that wait for a reply, subscribe to channels or run MONITOR may stay silent.
    pub fn close_idle(&mut self, clients: &Clients, now: Instant, timeout: Duration) {
        // With a long time-out, clients that have left would pile up.
        if timeout.is_zero() || self.queue.len() > 2 * clients.count() {
            *self = IdleWatch::default();
        }
        if timeout.is_zero() {
            return;
        }
        for client in clients.list_after(self.last_id) {
            self.queue.push(Reverse((client.since, client.id)));
            self.last_id = client.id;
        }
        let is_over = |active: Instant| now.saturating_duration_since(active) > timeout;
        while let Some(&Reverse((_, id))) = self.queue.peek().filter(|first| is_over(first.0.0)) {
            self.queue.pop();
            let Some(client) = clients.get(id) else { continue };
            let (active, profile) = client.latest();
            let is_waiting = !client.rests.load(Ordering::Relaxed) || profile.topics != [0; 4];
            if is_waiting {
                self.queue.push(Reverse((now, id)));
            } else if is_over(active) {
                client.evict();
            } else {
                self.queue.push(Reverse((active, id)));
            }
        }
    }
}
