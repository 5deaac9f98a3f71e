//! CLIENT KILL, CLIENT UNPAUSE, CLIENT UNBLOCK, and the end of idle clients.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::registry::{Blocked, Clients, ConnectedClient};
use crate::protocol::{ClientKind, Unblocked, Victims};

impl ConnectedClient {
    /// Marks the client as blocked, unless it is already.
    pub fn block(&self) {
        let mut blocked = self.blocked.lock();
        if *blocked == Blocked::No {
            *blocked = Blocked::Yes;
        }
    }

    /// Ends the client's wait. False if it does not wait.
    pub fn unblock(&self, how: Unblocked) -> bool {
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

    /// Whether the client sends commands or listens to channels.
    pub fn kind(&self) -> ClientKind {
        let [channels, patterns, shard, _] = self.latest().1.topics;
        let listens = channels + patterns + shard > 0;
        if listens { ClientKind::PubSub } else { ClientKind::Normal }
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

    /// Closes the clients that have sent no command for longer than `timeout`. Clients that listen
    /// to channels may stay silent.
    pub fn close_idle(&self, timeout: Duration) {
        for client in self.list() {
            let (active, profile) = client.latest();
            let is_waiting = !client.rests.load(Ordering::Relaxed) || profile.topics != [0; 4];
            if !is_waiting && active.elapsed() > timeout {
                client.evict();
            }
        }
    }

    /// Closes the clients that match, and returns their number. `own` is the client that asks: it
    /// gets its reply before it is closed.
    pub fn kill(&self, own: &ConnectedClient, victims: &Victims) -> i64 {
        let mut killed = 0;
        for client in self.list() {
            let is_own = client.id == own.id;
            if client.is_evicted() || is_own && victims.skip_self || !is_victim(&client, victims) {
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

fn is_victim(client: &ConnectedClient, victims: &Victims) -> bool {
    let Victims { id, address, local_address, user, kind, age, .. } = victims;
    id.is_none_or(|id| id == client.id)
        && address.as_ref().is_none_or(|address| *address == client.address.to_string())
        && local_address.as_ref().is_none_or(|address| *address == client.local_address())
        && user.as_ref().is_none_or(|user| user == client.latest().1.user.name())
        && kind.is_none_or(|kind| kind == client.kind())
        && age.is_none_or(|age| client.since.elapsed().as_secs() >= age)
}
