//! When a key gets elements, the clients that block on it (BLPOP, XREAD and their relatives) must
//! be served first come, first served. As in Redis, each key has a queue of its blocked clients.
//!
//! Unlike in Redis, clients of other nodes may wait for the same key. Those are *rivals*: when it
//! is their [turn](crate::blocking::turns), this node *yields*, and leaves elements to them for a
//! short time. A node has one set of queues for its own clients ([`pops`](crate::blocking::pops)),
//! and one for the nodes of other Raft groups that watch its keys.
//!
//! An `Awaited` says which elements would end a client's wait: any of a list or a sorted set
//! (`Elements`), a stream's entries after an id (`Behind`), or entries for a consumer group.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Awaited, CompactMap, Key, Outcome};
use nodesync_commands::Command;

use crate::blocking::turns::YIELD_MAX;

/// The blocked clients of each key. `P` is a client's position: the lowest is served first.
#[derive(Debug, Default)]
pub struct WaitQueues<P> {
    /// No queue is empty.
    by_key: BTreeMap<Key, CompactMap<P, Awaited>>,
    /// The number of stream consumers in the queue of each key that has any.
    consumers: BTreeMap<Key, usize>,
    /// The keys whose elements are left to the clients of other nodes, and until when.
    yields: BTreeMap<Key, Now>,
    /// The streams in which a pending entry will be idle long enough for a blocked consumer to
    /// claim it, and when.
    idle_at: BTreeMap<Key, Now>,
    /// A lower bound of the times in `idle_at`.
    first_idle_at: Option<Now>,
}

/// What a key has for the clients that await one kind of element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// This many elements can be taken now, perhaps none.
    Elements(u64),
    /// The stream has no entry for a claiming consumer now. After this time, a pending entry is
    /// idle long enough to be claimed.
    ClaimableAfter(Duration),
}

impl Availability {
    /// Decodes the outcome of [`Command::count_awaited`]. A negative number is the milliseconds
    /// that [`CountClaimable`](nodesync_commands::CountClaimable) has to wait.
    pub(crate) fn from_outcome(number: i64) -> Availability {
        match u64::try_from(number) {
            Ok(count) => Availability::Elements(count),
            Err(_) => Availability::ClaimableAfter(Duration::from_millis(number.unsigned_abs())),
        }
    }

    /// The number of elements that can be taken now.
    pub fn elements(self) -> u64 {
        match self {
            Availability::Elements(count) => count,
            Availability::ClaimableAfter(_) => 0,
        }
    }
}

/// The response of a blocked client that is offered an element.
pub enum OfferResponse {
    /// The client takes up to this many elements.
    Take(u64),
    /// The client loses its turn, and the element stays for the next client.
    Skip,
    /// Neither this client nor any later one is served now.
    Stop,
}

impl<P: Copy + Ord> WaitQueues<P> {
    /// Adds a client to the queue of a key.
    pub fn add(&mut self, key: &Key, position: P, awaited: &Awaited) {
        let queue = self.by_key.entry(key.clone()).or_default();
        // XREAD may name a key twice: the lower id counts.
        if queue.get(&position).is_none_or(|own| awaited < own) {
            let former = queue.insert(position, awaited.clone());
            if awaited.group().is_some() {
                *self.consumers.entry(key.clone()).or_default() += 1;
            }
            self.forget(key, former);
        }
    }

    /// Removes a client from the queue of a key. True if the queue is empty afterwards.
    pub fn remove(&mut self, key: &Key, position: P) -> bool {
        let Some(queue) = self.by_key.get_mut(key) else { return false };
        let former = queue.remove(&position);
        let was_last = queue.is_empty();
        self.forget(key, former);
        if was_last {
            self.by_key.remove(key);
            self.idle_at.remove(key);
            self.yields.remove(key);
        }
        was_last
    }

    /// Stops counting a client that has awaited this at `key`, if it is a consumer.
    fn forget(&mut self, key: &Key, awaited: Option<Awaited>) {
        if awaited.is_some_and(|awaited| awaited.group().is_some())
            && let Some(count) = self.consumers.get_mut(key)
        {
            *count -= 1;
            if *count == 0 {
                self.consumers.remove(key);
            }
        }
    }

    /// The number of keys that stream consumers wait for.
    pub fn count_keys_with_consumers(&self) -> usize {
        self.consumers.len()
    }

    /// The queue of each key that has blocked clients.
    pub fn by_key(&self) -> &BTreeMap<Key, CompactMap<P, Awaited>> {
        &self.by_key
    }

    /// The blocked clients of a key, in their order.
    pub fn clients_of(&self, key: &Key) -> impl Iterator<Item = (&P, &Awaited)> + use<'_, P> {
        self.by_key.get(key).into_iter().flat_map(CompactMap::iter)
    }

    /// Offers the elements of a key to its blocked clients, in their order.
    ///
    /// `count` looks at the key as [`available`] does. `rivals_ahead` gives the number of rivals
    /// before each client of a queue, and one element is set aside for each rival. Returns true if
    /// a client has got nothing because it was a rival's turn.
    pub fn hand_out(
        &mut self,
        key: &Key,
        now: Now,
        count: impl Fn(&Awaited) -> Option<Availability>,
        rivals_ahead: impl Fn(u32) -> Vec<u64>,
        mut offer: impl FnMut(P, &Awaited) -> OfferResponse,
    ) -> bool {
        // A rival that has not popped in its time may have left.
        let rivals_are_late = self.yields.get(key).is_some_and(|until| *until <= now);
        let mut idle_at = None;
        let mut supply_of = |awaited: &Awaited| {
            let count = match count(awaited)? {
                Availability::Elements(count) => count,
                Availability::ClaimableAfter(delay) => {
                    let at = now + delay;
                    idle_at = Some(at.min(idle_at.unwrap_or(at)));
                    return None;
                }
            };
            // XREAD takes nothing away, so it has no rivals.
            let is_contested =
                count > 0 && !rivals_are_late && !matches!(awaited, Awaited::Behind(_));
            let rivals = if is_contested { rivals_ahead(awaited.queue(key)) } else { Vec::new() };
            Some(Supply::new(count, rivals))
        };
        let (mut supplies, mut has_yielded) = (BTreeMap::new(), false);
        for (position, awaited) in self.clients_of(key) {
            let supply = supplies.entry(awaited).or_insert_with(|| supply_of(awaited));
            let Some(supply) = supply else { continue };
            if supply.count == 0 {
                has_yielded |= supply.has_rivals;
                match awaited {
                    // A consumer further back must learn that its stream is gone.
                    Awaited::Elements(_) if !self.consumers.contains_key(key) => break,
                    // The readers of a stream do not compete: each has its own id or group.
                    _ => continue,
                }
            }
            match offer(*position, awaited) {
                OfferResponse::Take(count) => supply.take(count),
                OfferResponse::Skip => {}
                OfferResponse::Stop => break,
            }
        }
        if has_yielded {
            self.yields.entry(key.clone()).or_insert(now + YIELD_MAX);
        } else {
            self.yields.remove(key);
        }
        if let Some(at) = idle_at {
            // All clients were asked, so this time replaces an earlier one.
            self.idle_at.remove(key);
            self.expect_idle(key, at);
        }
        has_yielded
    }

    /// Notes that a pending entry of a stream will be idle long enough for a blocked consumer.
    pub fn expect_idle(&mut self, key: &Key, at: Now) {
        self.idle_at.entry(key.clone()).and_modify(|first| *first = at.min(*first)).or_insert(at);
        self.first_idle_at = Some(at.min(self.first_idle_at.unwrap_or(at)));
    }

    /// The earliest time at which [`WaitQueues::take_idle`] may return a key.
    pub fn first_idle_at(&self) -> Option<Now> {
        self.first_idle_at
    }

    /// Takes the streams in which a pending entry may have become claimable by now. Only time has
    /// passed, so no change of the key reports this.
    pub fn take_idle(&mut self, now: Now) -> Vec<Key> {
        if self.first_idle_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let keys = self.idle_at.extract_if(.., |_, at| *at <= now).map(|(key, _)| key).collect();
        self.first_idle_at = self.idle_at.values().min().copied();
        keys
    }

    /// The keys whose yield to other nodes ends at `now` or earlier.
    pub fn yielded_until(&self, now: Now) -> impl Iterator<Item = &Key> {
        self.yields.iter().filter(move |(_, until)| **until <= now).map(|(key, _)| key)
    }

    /// The keys whose elements are left to other nodes, and until when.
    pub fn yields(&self) -> impl Iterator<Item = (&Key, Now)> {
        self.yields.iter().map(|(key, until)| (key, *until))
    }
}

/// Counts the awaited elements at a key. `None` if the key has another type.
pub fn available(
    key: &[u8],
    awaited: &Awaited,
    read: &dyn Fn(&Command<'_>) -> Outcome,
) -> Option<Availability> {
    let Outcome::Integer(count) = read(&Command::count_awaited(awaited, key)) else { return None };
    Some(Availability::from_outcome(count))
}

/// The elements of a key that are not handed out yet.
struct Supply {
    count: u64,
    /// For each further client: the number of clients of other nodes that come before it.
    rivals_ahead: std::vec::IntoIter<u64>,
    /// True once an element is set aside for a client of another node.
    has_rivals: bool,
}

impl Supply {
    fn new(count: u64, rivals_ahead: Vec<u64>) -> Supply {
        let mut supply =
            Supply { count, rivals_ahead: rivals_ahead.into_iter(), has_rivals: false };
        // Rivals may come before the first client, too.
        supply.take(0);
        supply
    }

    /// Gives up to `count` elements to a client, then sets one aside for each rival that comes
    /// before the next client.
    fn take(&mut self, count: u64) {
        let left = self.count.saturating_sub(count);
        let set_aside = self.rivals_ahead.next().unwrap_or(0).min(left);
        self.count = left - set_aside;
        self.has_rivals |= set_aside > 0;
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::values::Kind;

    use super::*;

    #[test]
    fn a_client_that_waits_for_a_list_hides_no_consumer_of_a_deleted_stream() {
        let (mut queues, key) = (WaitQueues::<u64>::default(), Key::from(&b"k"[..]));
        queues.add(&key, 1, &Awaited::Elements(Kind::List));
        queues.add(&key, 2, &Awaited::Undelivered("group".into()));
        // A missing group counts as one element, so that its consumers get their error.
        let count = |it: &Awaited| Some(Availability::Elements(it.group().is_some().into()));
        let mut served = Vec::new();
        let offer = |position, _: &Awaited| {
            served.push(position);
            OfferResponse::Take(1)
        };
        queues.hand_out(&key, Now(0), count, |_| Vec::new(), offer);
        assert_eq!(served, [2]);
    }
}
