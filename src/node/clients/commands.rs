//! The commands by which one client acts on others: CLIENT KILL, CLIENT UNPAUSE and CLIENT UNBLOCK,
//! with the filters and flags of CLIENT LIST. Also the `timeout` that closes idle clients.
//!
//! Another thread serves the target client, so these functions only set a flag and wake that
//! thread. `evict` closes a client in that way, whatever the reason.

use std::sync::atomic::Ordering;
use std::time::Duration;

use nodesync_protocol::{ClientCondition, ClientFilter, ClientKind, Profile, UnblockMode};

use super::registry::{Blocked, Clients, ConnectedClient};

impl ConnectedClient {
    /// Marks the client as blocked, unless it is already.
    pub fn block(&self) {
        let mut blocked = self.blocked.lock();
        if *blocked == Blocked::No {
            *blocked = Blocked::Yes;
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
    pub fn matches(&self, filter: &ClientFilter, asking: &ConnectedClient) -> bool {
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
        let listed = self.list();
        let paused = listed.iter().filter(|client| client.is_paused.load(Ordering::Relaxed));
        paused.for_each(|client| client.wake());
    }

    /// Closes the clients that have sent no command for longer than `timeout`. Clients that wait
    /// for a reply, subscribe to channels or run MONITOR may stay silent.
    pub fn close_idle(&self, timeout: Duration) {
        for client in self.list() {
            let (active, profile) = client.latest();
            let is_waiting = !client.rests.load(Ordering::Relaxed) || profile.topics != [0; 4];
            if !is_waiting && active.elapsed() > timeout {
                client.evict();
            }
        }
    }

    /// CLIENT KILL: closes the clients that match, and returns their number. `own` is the caller.
    /// If it matches, it gets its reply before it is closed.
    pub fn kill(&self, own: &ConnectedClient, victims: &ClientFilter) -> i64 {
        let mut killed = 0;
        for client in self.list() {
            let is_own = client.id == own.id;
            if client.is_evicted() || !client.matches(victims, own) {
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
