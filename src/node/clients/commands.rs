//! The commands by which one client acts on others: CLIENT KILL, CLIENT UNPAUSE and CLIENT UNBLOCK,
//! with the filters and flags of CLIENT LIST.
//!
//! Another thread serves the target client, so these functions only set a flag and wake that
//! thread. `evict` closes a client in that way, whatever the reason.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use nodesync_protocol::{ClientCondition, ClientFilter, ClientKind, Profile, UnblockMode};

use super::registry::{Blocked, Clients, ConnectedClient};

impl ConnectedClient {
    /// Marks the client as blocked, unless it is already.
    pub fn block(&self) {
        let mut blocked = self.blocked.lock();
        if *blocked == Blocked::No {
            *blocked = Blocked::Yes;
            self.count_blocked(true, self.is_paused.load(Ordering::Relaxed));
        }
    }

    /// Marks the client as not blocked.
    pub fn end_block(&self) {
        let mut blocked = self.blocked.lock();
        if *blocked != Blocked::No {
            *blocked = Blocked::No;
            self.count_blocked(false, self.is_paused.load(Ordering::Relaxed));
        }
    }

    /// The mode in which CLIENT UNBLOCK has ended the client's wait, if it has.
    pub fn unblocked(&self) -> Option<UnblockMode> {
        match *self.blocked.lock() {
            Blocked::Ended(how) => Some(how),
            Blocked::No | Blocked::Yes => None,
        }
    }

    /// Sets whether CLIENT PAUSE holds the client back.
    #[inline]
    pub fn set_paused(&self, is_paused: bool) {
        // Each run of commands comes here, and the value is nearly always the same.
        if self.is_paused.load(Ordering::Relaxed) != is_paused {
            self.change_paused(is_paused);
        }
    }

    #[cold]
    fn change_paused(&self, is_paused: bool) {
        let blocked = self.blocked.lock();
        self.is_paused.store(is_paused, Ordering::Relaxed);
        self.count_blocked(is_paused, *blocked != Blocked::No);
        let mut paused = self.tally.paused.lock();
        if is_paused {
            paused.insert(self.id);
        } else {
            paused.remove(&self.id);
        }
    }

    /// Counts the beginning or the end of a block or a pause. A client with both counts once.
    fn count_blocked(&self, begins: bool, has_other_wait: bool) {
        match (has_other_wait, begins) {
            (true, _) => {}
            (false, true) => _ = self.tally.blocked.fetch_add(1, Ordering::Relaxed),
            (false, false) => _ = self.tally.blocked.fetch_sub(1, Ordering::Relaxed),
        }
    }

    /// CLIENT UNBLOCK: ends the client's wait. Returns false if the client is not blocked.
    pub fn unblock(&self, how: UnblockMode) -> bool {
        let mut blocked = self.blocked.lock();
        let waits = *blocked == Blocked::Yes;
        if waits {
            *blocked = Blocked::Ended(how);
            drop(blocked);
            self.wake();
        }
        waits
    }

    /// True if a command of the client waits for an event, or for the end of CLIENT PAUSE.
    pub fn is_blocked(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed) || *self.blocked.lock() != Blocked::No
    }

    /// The client's type, as in `CLIENT LIST TYPE`: normal, pub/sub or replica.
    pub fn kind(&self) -> ClientKind {
        let (_, profile) = self.latest();
        // `topics` counts the subscribed channels, patterns and shard channels, and MONITOR.
        match profile.topics {
            _ if profile.is_replica => ClientKind::Replica,
            [0, 0, 0, _] => ClientKind::Normal,
            _ => ClientKind::PubSub,
        }
    }

    /// The client's flags in CLIENT LIST.
    pub fn flags(&self, profile: &Profile) -> String {
        let flags = [
            (profile.topics[3] > 0, 'O'),
            (profile.is_replica, 'S'),
            (self.kind() == ClientKind::PubSub, 'P'),
            (profile.queued.is_some(), 'x'),
            (self.is_blocked(), 'b'),
            (profile.redirect.is_some(), 't'),
            (self.has_lost_redirect.load(Ordering::Relaxed), 'R'),
            (profile.broadcasts, 'B'),
            (self.unix_path().is_some(), 'U'),
            (profile.is_readonly, 'r'),
            (profile.is_kept, 'e'),
            (profile.no_touch, 'T'),
        ];
        let flags: String =
            flags.into_iter().filter(|(is_set, _)| *is_set).map(|it| it.1).collect();
        if flags.is_empty() { "N".into() } else { flags }
    }

    /// True if this client matches `filter`, which the client `asking` has sent.
    fn matches(&self, filter: &ClientFilter, asking: &ConnectedClient) -> bool {
        let (active, profile) = self.latest();
        let passes = |test: &ClientCondition| match test {
            ClientCondition::Id(ids) => ids.binary_search(&self.id).is_ok(),
            ClientCondition::Kind(kind) => *kind == self.kind(),
            // As in Valkey, an empty value does not find the clients without a name.
            ClientCondition::Field(name, value) => {
                !value.is_empty() && *value == self.field(name, &profile)
            }
            ClientCondition::Age(seconds) => self.since.elapsed().as_secs() >= *seconds,
            ClientCondition::Idle(seconds) => active.elapsed().as_secs() >= *seconds,
            ClientCondition::Flags(flags) => {
                flags.chars().all(|flag| self.flags(&profile).contains(flag))
            }
            ClientCondition::Capa(letters) => letters.is_empty() || profile.follows_redirects,
        };
        let is_skipped = filter.skip_self && self.id == asking.id;
        !is_skipped && filter.tests.iter().all(|(test, holds)| passes(test) == *holds)
    }

    fn field(&self, name: &str, profile: &Profile) -> String {
        match name {
            "addr" => self.peer_address(),
            "laddr" => self.local_address(),
            "ip" => self.unix_path().map_or_else(|| self.address.ip().to_string(), String::from),
            "name" => profile.name.clone(),
            "lib-name" => profile.library.clone(),
            "lib-ver" => profile.library_version.clone(),
            "user" => profile.user.name().into(),
            "db" => profile.database.to_string(),
            _ => unreachable!("the parser knows no other field"),
        }
    }
}

impl Clients {
    /// Ends CLIENT PAUSE, and wakes all clients that it holds back.
    pub fn unpause(&self) {
        self.pause.end();
        let paused = self.tally.paused.lock().clone();
        paused.into_iter().filter_map(|id| self.get(id)).for_each(|client| client.wake());
    }

    /// The clients that match `filter`, which the client `asking` has sent, by id.
    pub fn find(
        &self,
        filter: &ClientFilter,
        asking: &ConnectedClient,
    ) -> Vec<Arc<ConnectedClient>> {
        let ids = filter.tests.iter().find_map(|test| match test {
            (ClientCondition::Id(ids), true) => Some(ids),
            _ => None,
        });
        let mut found = match ids {
            Some(ids) => ids.iter().filter_map(|id| self.get(*id)).collect(),
            None => self.list(),
        };
        // The ids are sorted, and may repeat.
        found.dedup_by_key(|client| client.id);
        found.retain(|client| client.matches(filter, asking));
        found
    }

    /// CLIENT KILL: closes the clients that match, and returns their number. `own` is the caller.
    /// If it matches, it gets its reply before it is closed.
    pub fn kill(&self, own: &ConnectedClient, victims: &ClientFilter) -> i64 {
        let mut killed = 0;
        for client in self.find(victims, own) {
            let is_own = client.id == own.id;
            if client.is_evicted() {
                continue;
            }
            killed += 1;
            if is_own {
                own.closes_itself.store(true, Ordering::Relaxed);
            } else {
                client.evict();
            }
        }
        killed
    }
}
