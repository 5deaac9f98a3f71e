//! A node serves at most `maxclients` clients, and at most `maxclients-per-user` of one user. Only
//! a login shows the user, so a connection takes its *client slot* then, and not when it connects.
//!
//! [`ClientSlots`] counts the slots of a node, and [`ClientSlot`] is one connection's part of those
//! counts. `command/slot_rules.rs` decides who may exceed the limits.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use nodesync_commands::table::Reply;
use parking_lot::Mutex;

use super::user_limits::UserLimits;

/// Redis's error at `maxclients`. Client libraries recognize it by these words, so the error at a
/// user's limit begins with them too.
pub const MAX_CLIENTS_REACHED: &str = "ERR max number of clients reached";

/// The client slots of a node.
#[derive(Debug, Default)]
pub struct ClientSlots(Mutex<SlotTable>);

#[derive(Debug, Default)]
struct SlotTable {
    taken: usize,
    /// The number of those slots that were taken beyond `maxclients`.
    spare_taken: usize,
    limits: UserLimits,
    /// The number of clients of each user that has any.
    by_user: BTreeMap<Arc<str>, usize>,
    /// Those users by their numbers of clients, so that INFO visits only one of them.
    ranking: BTreeSet<(usize, Arc<str>)>,
    /// The part of `ranking` that has reached its limit.
    at_limit: BTreeSet<(usize, Arc<str>)>,
    refused_at_maxclients: u64,
    refused_at_user_limit: u64,
}

/// The use of a node's client slots, for INFO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotUsage {
    /// The number of slots that are taken.
    pub taken: usize,
    /// The user with the most clients, after their number.
    pub top_user: Option<(usize, Arc<str>)>,
    /// The number of users that have reached their limits.
    pub users_at_limit: usize,
    /// The one of those users with the most clients, after their number.
    pub top_user_at_limit: Option<(usize, Arc<str>)>,
    /// The number of clients that were refused at `maxclients`.
    pub refused_at_maxclients: u64,
    /// The number of logins that were refused at `maxclients-per-user`.
    pub refused_at_user_limit: u64,
}

/// The number of slots by which a connection may exceed each limit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Headroom {
    pub node: usize,
    pub user: usize,
}

/// The reason why a connection gets no slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SlotRefusal {
    /// The node has reached `maxclients`.
    NodeFull,
    /// The user has reached this limit of `maxclients-per-user`.
    UserFull(String, usize),
}

impl fmt::Display for SlotRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SlotRefusal::NodeFull => f.write_str(MAX_CLIENTS_REACHED),
            SlotRefusal::UserFull(user, limit) => {
                write!(f, "{MAX_CLIENTS_REACHED} for user '{user}': maxclients-per-user is {limit}")
            }
        }
    }
}

impl SlotTable {
    /// Adds `change` to the number of a user's clients. Returns the table's copy of the name.
    fn count(&mut self, user: &str, change: isize) -> Arc<str> {
        let (name, former) = self.by_user.remove_entry(user).unwrap_or_else(|| (user.into(), 0));
        let rank = (former, Arc::clone(&name));
        self.ranking.remove(&rank);
        self.at_limit.remove(&rank);
        let count = former.checked_add_signed(change).expect("a slot is released only once");
        if count > 0 {
            self.by_user.insert(Arc::clone(&name), count);
            self.ranking.insert((count, Arc::clone(&name)));
        }
        if self.limits.of(user).is_some_and(|limit| count >= limit) {
            self.at_limit.insert((count, Arc::clone(&name)));
        }
        name
    }
}

impl ClientSlots {
    /// Sets `maxclients-per-user`. Clients beyond a lowered limit stay connected.
    pub fn set_limits(&self, limits: UserLimits) {
        let mut table = self.0.lock();
        let is_at_limit =
            |(count, user): &&(usize, Arc<str>)| limits.of(user).is_some_and(|max| *count >= max);
        table.at_limit = table.ranking.iter().filter(is_at_limit).cloned().collect();
        table.limits = limits;
    }

    /// The present use of the slots.
    pub fn usage(&self) -> SlotUsage {
        let table = self.0.lock();
        SlotUsage {
            taken: table.taken,
            top_user: table.ranking.last().cloned(),
            users_at_limit: table.at_limit.len(),
            top_user_at_limit: table.at_limit.last().cloned(),
            refused_at_maxclients: table.refused_at_maxclients,
            refused_at_user_limit: table.refused_at_user_limit,
        }
    }

    /// The users that have clients.
    pub fn users(&self) -> Vec<Arc<str>> {
        self.0.lock().by_user.keys().cloned().collect()
    }

    /// Counts a refusal for INFO, and returns its reply.
    pub fn refuse(&self, refusal: &SlotRefusal) -> Reply {
        let mut table = self.0.lock();
        match refusal {
            SlotRefusal::NodeFull => table.refused_at_maxclients += 1,
            SlotRefusal::UserFull(..) => table.refused_at_user_limit += 1,
        }
        Reply::error(refusal.to_string())
    }

    /// CONFIG RESETSTAT: resets the counters of refusals.
    pub fn reset_counters(&self) {
        let mut table = self.0.lock();
        (table.refused_at_maxclients, table.refused_at_user_limit) = (0, 0);
    }
}

/// One connection's slot. Dropping it frees the slot.
#[derive(Debug)]
pub struct ClientSlot {
    slots: Arc<ClientSlots>,
    /// The number of slots that the node had for clients when this one arrived.
    max: u32,
    /// True from the first login on. A client that changes its user keeps its slot, so a full node
    /// refuses no client that it has admitted.
    is_taken: bool,
    /// True if the node was full at that login.
    is_spare: bool,
    /// The user for whose limit the connection counts.
    user: Option<Arc<str>>,
}

impl ClientSlot {
    /// A slot that is not taken yet, at a node that admits `max` clients.
    pub fn new(slots: &Arc<ClientSlots>, max: usize) -> ClientSlot {
        let max = max.try_into().unwrap_or(u32::MAX);
        ClientSlot { slots: Arc::clone(slots), max, is_taken: false, is_spare: false, user: None }
    }

    /// The slots of the connection's node.
    pub(crate) fn slots(&self) -> &ClientSlots {
        &self.slots
    }

    /// True if the connection counts for `maxclients`.
    pub(crate) fn is_taken(&self) -> bool {
        self.is_taken
    }

    /// True if the connection counts for a user.
    pub(crate) fn has_user(&self) -> bool {
        self.user.is_some()
    }

    /// True if `maxclients` would refuse an ordinary login of this connection.
    pub(crate) fn is_node_full(&self) -> bool {
        !self.is_taken && self.slots.0.lock().taken >= self.max as usize
    }

    /// Counts the connection for `user`. After a refusal it counts as before.
    pub(crate) fn take(&mut self, user: &str, headroom: Headroom) -> Result<(), SlotRefusal> {
        if self.user.as_deref() == Some(user) {
            return Ok(());
        }
        let mut table = self.slots.0.lock();
        let max = self.max as usize;
        // After CONFIG SET has lowered `maxclients`, ordinary clients may exceed any headroom.
        let has_room = table.taken < max + headroom.node || table.spare_taken < headroom.node;
        if !self.is_taken && !has_room {
            return Err(SlotRefusal::NodeFull);
        }
        if let Some(limit) = table.limits.of(user)
            && table.by_user.get(user).is_some_and(|count| *count >= limit + headroom.user)
        {
            return Err(SlotRefusal::UserFull(user.into(), limit));
        }
        if !self.is_taken {
            (self.is_taken, self.is_spare) = (true, table.taken >= max);
            table.taken += 1;
            table.spare_taken += usize::from(self.is_spare);
        }
        if let Some(former) = self.user.replace(table.count(user, 1)) {
            table.count(&former, -1);
        }
        Ok(())
    }

    /// Stops counting the connection for its user.
    pub(crate) fn release_user(&mut self) {
        if let Some(user) = self.user.take() {
            self.slots.0.lock().count(&user, -1);
        }
    }
}

impl Drop for ClientSlot {
    fn drop(&mut self) {
        self.release_user();
        let mut table = self.slots.0.lock();
        table.taken -= usize::from(self.is_taken);
        table.spare_taken -= usize::from(self.is_spare);
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::rng::Rng;

    use super::*;

    #[test]
    fn the_counts_follow_any_series_of_logins_limits_and_departures() {
        const MAX: usize = 9;
        const USERS: [&str; 3] = ["a", "b", "c"];
        let (slots, mut rng) = (Arc::<ClientSlots>::default(), Rng::new(1));
        let mut clients = Vec::from_iter((0..12).map(|_| ClientSlot::new(&slots, MAX)));
        let mut limit = usize::MAX;
        let count = |clients: &[ClientSlot], user| {
            clients.iter().filter(|client| client.user.as_deref() == Some(user)).count()
        };
        for _ in 0..5_000 {
            let (at, user) = (rng.below(12) as usize, USERS[rng.below(3) as usize]);
            let taken = clients.iter().filter(|client| client.is_taken).count();
            assert_eq!(slots.usage().taken, taken);
            match rng.below(10) {
                0 => clients[at] = ClientSlot::new(&slots, MAX),
                1 => clients[at].release_user(),
                2 => {
                    limit = 1 + rng.below(5) as usize;
                    slots.set_limits(limit.to_string().parse().unwrap());
                }
                _ => {
                    let fits =
                        (clients[at].is_taken || taken < MAX) && count(&clients, user) < limit;
                    let is_same = clients[at].user.as_deref() == Some(user);
                    let result = clients[at].take(user, Headroom::default());
                    assert_eq!(result.is_ok(), fits || is_same);
                }
            }
            let (counts, usage) = (USERS.map(|user| count(&clients, user)), slots.usage());
            assert_eq!(usage.top_user.map_or(0, |top| top.0), counts.into_iter().max().unwrap());
            assert_eq!(usage.users_at_limit, counts.iter().filter(|it| **it >= limit).count());
        }
        clients.clear();
        assert_eq!((slots.usage().taken, slots.users()), (0, Vec::new()));
    }
}
