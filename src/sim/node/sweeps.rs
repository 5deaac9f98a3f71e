//! The sweep thread of a node, with the real [`Sweeper`](nodesync_service::Sweeper) and
//! [`Evictor`](nodesync_service::Evictor): `node/workers/sweep.rs` does the same with a thread that
//! waits.

use std::sync::Arc;
use std::time::Duration;

use nodesync_service::{
    Answer, BackgroundStep, Inbox, IndexUpkeep, ReplyTo, Request, SWEEP_TIMEOUT, Ticket,
};

use super::handle::Node;
use super::threads::Threads;
use crate::state::SimEvent;

/// The time between two looks at a proposal that is under way.
const LOOK: Duration = Duration::from_millis(2);

/// Drops every answer: the sweeper finds again what was not removed.
pub struct Nobody;

impl Inbox for Nobody {
    fn put(&self, _: Ticket, _: Answer) -> bool {
        false
    }

    fn wake(&self) {}
}

impl Node<'_> {
    /// The sweep thread of a node wakes up.
    pub fn sweep(&mut self) {
        let sleep = self.turn(|process, now| {
            if process.is_sweep_stalled {
                return LOOK;
            }
            for (handle, _) in process.changes.extract_if(.., |(_, deadline)| *deadline <= now) {
                process.shell.cancel(now, handle);
            }
            if let Some((handle, deadline)) = process.sweep.take()
                && process.shell.waits_for(handle)
            {
                if now < deadline {
                    process.sweep = Some((handle, deadline));
                } else {
                    process.shell.cancel(now, handle);
                }
                return LOOK;
            }
            // No simulated slot is large, so every other process takes all its slots for large.
            if process.life % 2 == 1 {
                process.writer.store().due.search_by_blocks();
            }
            let replica = process.shell.replica();
            let own = replica.propose_own_change(now).map(BackgroundStep::Ask);
            let time = replica.entry_time(now);
            let next = || process.sweeper.next(time, &process.writer.store());
            let step = own.unwrap_or_else(next).or_else(|| {
                let store = process.writer.store();
                if store.policies().any_evicts() {
                    process.shell.step(now, process.measure_store());
                }
                let level = process.shell.replica().committed_members().level();
                process.evictor.next(level, process.shell.memory_pressure(), &store)
            });
            match step {
                BackgroundStep::Sleep(time) => time,
                BackgroundStep::Ask(commands) => {
                    let deadline = now + SWEEP_TIMEOUT;
                    let reply_to = ReplyTo { inbox: Arc::new(Nobody), ticket: 0, deadline };
                    let handle = process.shell.ask(now, Request::Write(commands), reply_to);
                    process.sweep = Some((handle, deadline));
                    LOOK
                }
            }
        });
        let mut sleep = sleep.unwrap_or(LOOK);
        if self.expire_indexes() {
            sleep = sleep.min(IndexUpkeep::PAUSE);
        }
        self.threads().schedule_sweep(sleep);
    }
}

impl Threads<'_> {
    /// Lets the sweep thread sleep for this long.
    pub(super) fn schedule_sweep(&mut self, sleep: Duration) {
        if let Some(life) = self.machine.life() {
            self.scheduler.after(sleep, SimEvent::Sweep { node: self.position, life });
        }
    }
}
