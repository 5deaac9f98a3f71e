//! Wakes the clients that wait for an event of this node, without polling and without lost
//! wake-ups. The thread that causes the event wakes them. This file also counts the *permits* that
//! limit how many long-running commands are proposed at a time.
//!
//! A "turn" below is one step of the node's Raft state machine (its *core*), by whichever thread
//! holds its lock. CHANGES reads the feed of recent writes, and MEMBER changes the membership. A
//! *loading* node has not yet applied its log up to the *index to load*. The *level* is the feature
//! level: the newest format that all members understand.
//!
//! | event | who waits | who wakes |
//! |---|---|---|
//! | entries are applied | CHANGES, MEMBER, clients of a loading node | the apply thread |
//! | a new leader, level or index to load | the same clients | the turn that learns of it |
//! | other nodes hold a write | WAIT | the turn in which the leader learns of it |
//! | a permit for long work is free | BITOP and others | the client that gives it back |
//!
//! **No event is missed.** A client registers first, then it checks its condition. The thread that
//! causes an event makes the event visible under a lock, then it reads a flag here. The client
//! checks under the same lock. So a client that has not seen the event had the lock earlier, and
//! the thread sees its flag. Relaxed flags suffice, and without waiting clients an event costs one
//! load.
//!
//! The clients of a loading node check without a lock, so the apply thread may just miss one of
//! them. But the next turn publishes the end of the loading, and [`Waits::progressed`] ignores the
//! flag.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_service::{HeldIndexes, Signal, WORK_PERMITS_MAX, WaitingForReplicas};
use parking_lot::Mutex;

use super::registry::ConnectedClient;

/// The clients of a node that wait for an event, by event.
#[derive(Default)]
pub struct Waits {
    /// Clients that wait for applied entries or other progress. With one list for both events, an
    /// applied entry costs only one load.
    changes: WaitList,
    /// Clients that wait for a permit.
    permits: WaitList,
    /// The number of permits that are in use.
    in_use: Mutex<usize>,
    /// Clients that wait in WAIT for other nodes to hold their writes.
    replicas: Mutex<WaitingForReplicas<Arc<ConnectedClient>>>,
    /// True if any client waits for other nodes.
    want_replicas: AtomicBool,
}

/// Clients that wait for the same event.
#[derive(Default)]
struct WaitList {
    clients: Mutex<BTreeMap<u64, Arc<ConnectedClient>>>,
    /// True if `clients` is not empty.
    is_awaited: AtomicBool,
}

impl WaitList {
    fn add(&self, client: &Arc<ConnectedClient>) {
        let mut clients = self.clients.lock();
        clients.insert(client.id, Arc::clone(client));
        self.is_awaited.store(true, Ordering::Relaxed);
    }

    fn remove(&self, id: u64) {
        let mut clients = self.clients.lock();
        clients.remove(&id);
        self.is_awaited.store(!clients.is_empty(), Ordering::Relaxed);
    }

    fn ring(&self) {
        if self.is_awaited.load(Ordering::Relaxed) {
            self.wake_all();
        }
    }

    /// Wakes all clients. A client that must wait longer registers again.
    fn wake_all(&self) {
        let mut clients = self.clients.lock();
        self.is_awaited.store(false, Ordering::Relaxed);
        let woken = std::mem::take(&mut *clients);
        drop(clients);
        woken.values().for_each(|client| client.wake());
    }
}

/// A permit to propose a long-running command. Dropping the permit returns it.
pub struct Permit(Arc<Waits>);

impl std::fmt::Debug for Permit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Permit")
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *self.0.in_use.lock() -= 1;
        self.0.permits.ring();
    }
}

impl Waits {
    /// Registers the client for the next `signal`. Call this before the client checks its
    /// condition.
    pub fn add(&self, client: &Arc<ConnectedClient>, signal: &Signal) {
        match signal {
            Signal::Change | Signal::Progress => self.changes.add(client),
            Signal::Permit => self.permits.add(client),
            Signal::Replicas(wait) => {
                let mut replicas = self.replicas.lock();
                replicas.add(client.id, Arc::clone(client), wait);
                self.want_replicas.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Removes a client, whose wait has ended.
    pub fn remove(&self, client: &ConnectedClient) {
        self.changes.remove(client.id);
        self.permits.remove(client.id);
        let mut replicas = self.replicas.lock();
        replicas.remove(client.id);
        self.want_replicas.store(!replicas.is_empty(), Ordering::Relaxed);
    }

    /// Reports that the store has applied entries, and that the change feed has their changes.
    pub fn changed(&self) {
        self.changes.ring();
    }

    /// Reports that the Raft core has published a new leader, feature level or index to load.
    pub fn progressed(&self) {
        self.changes.wake_all();
    }

    /// True if any client waits for other nodes.
    pub fn want_replicas(&self) -> bool {
        self.want_replicas.load(Ordering::Relaxed)
    }

    /// Wakes the clients whose writes are held by enough other nodes.
    pub fn replicated(&self, held: &HeldIndexes) {
        let mut replicas = self.replicas.lock();
        let woken = replicas.reached(held);
        self.want_replicas.store(!replicas.is_empty(), Ordering::Relaxed);
        drop(replicas);
        woken.iter().for_each(|client| client.wake());
    }

    /// Takes a permit to propose a long-running command, unless all permits are in use.
    pub fn permit(self: &Arc<Waits>) -> Option<Permit> {
        let mut in_use = self.in_use.lock();
        let is_free = *in_use < WORK_PERMITS_MAX;
        *in_use += usize::from(is_free);
        is_free.then(|| Permit(Arc::clone(self)))
    }
}
