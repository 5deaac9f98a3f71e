//! The thread `sweep`, which proposes the node's background writes to the Raft replica (`core`).
//!
//! Expiry and eviction must be the same on all replicas, so the leader proposes them through the
//! log. The [`Sweeper`] chooses the expired keys, and the [`Evictor`] the keys to evict. The thread
//! also proposes changes of the members: the leader's own, and those that clients have requested.
//! And it starts two threads once they are needed: `follow`, the link of REPLICAOF, and
//! `index-expiry`, the upkeep of search indexes.

use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::Receiver;
use nodesync_base::rng::Rng;
use nodesync_service::{BackgroundStep, Evictor, Request, SWEEP_TIMEOUT, Sweeper};

use super::follow::FollowThread;
use super::index_expiry::IndexUpkeepThread;
use crate::state::shared::Shared;
use crate::threading::waiter::Waiter;

/// Sweeps until the node ends. A message on `sooner` ends a sleep early.
pub fn run(shared: &Arc<Shared>, sooner: &Receiver<()>) {
    let (mut sweeper, waiter) = (Sweeper::default(), Arc::<Waiter>::default());
    // A new Raft group that has yet to enter an existing cluster (`is_outside`) takes the eviction
    // policies of that cluster, not its own setting.
    let configured = shared.config.eviction_policy.clone().filter(|_| !shared.is_outside());
    let mut evictor = Evictor::new(configured, Rng::new(shared.boot.id()));
    let (mut follow, mut index_expiry) = (FollowThread::default(), IndexUpkeepThread::default());
    while !shared.stop.is_set() {
        follow.start_if_needed(shared);
        index_expiry.start_if_needed(shared);
        // Changes of the members come first, because they are rare and a client waits for them.
        let requested = shared.take_requested_change();
        let own = requested.or_else(|| shared.core.own_change()).map(BackgroundStep::Ask);
        let next = || sweeper.next(shared.core.entry_time(), &shared.store);
        match own.unwrap_or_else(next).or_else(|| evict(shared, &mut evictor)) {
            BackgroundStep::Sleep(time) => {
                shared.sweep.rests(&shared.store);
                let _ = sooner.recv_timeout(time);
            }
            BackgroundStep::Ask(commands) => {
                let deadline = shared.clock.now() + SWEEP_TIMEOUT;
                // Ignore the answer: keys that were not removed are found again.
                shared.core.ask_and_wait(Request::Write(commands), &waiter, deadline);
            }
        }
    }
}

/// The evictor's next step.
fn evict(shared: &Shared, evictor: &mut Evictor) -> BackgroundStep {
    let Shared { core, store, .. } = shared;
    // Wait until the log has this node's edited `maxmemory-policy`: it may keep the keys that the
    // former policy would evict.
    let may_evict = store.policies().any_evicts()
        && core.leader() == Some(shared.id)
        && !shared.awaits_policy();
    let policies = store.policies().get();
    // Measure now: writes that have waited for the latest eviction need not wait for a heartbeat.
    let pressure = may_evict.then(|| core.memory_pressure(shared.measure_store())).flatten();
    let step = evictor.next(core.level(), pressure, store);
    // One CONFIG SET may raise the limit and widen the policy. Do not evict keys that the new
    // policy has chosen for the old limit.
    if store.policies().get() == policies { step } else { BackgroundStep::Sleep(Duration::ZERO) }
}
