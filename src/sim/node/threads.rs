//! The work that stays within one machine. The file of each thread has its methods.

use std::collections::BTreeSet;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;

use crate::journal::Journal;
use crate::mutant::Mutant;
use crate::parts::Environment;
use crate::plan::Plan;
use crate::report::Coverage;
use crate::scheduler::Scheduler;
use crate::state::nemesis::Nemesis;
use crate::state::node::SimNode;
use crate::state::{SimConnection, SimEvent};

/// The threads of one machine. They see that machine, its connections and the time.
///
/// Invariant: they reach no other machine, no link and no oracle. All that they do outside of their
/// machine is an event in the scheduler.
pub struct Threads<'a> {
    pub(super) position: usize,
    pub(super) machine: &'a mut SimNode,
    /// The connections of all machines. They touch only their own.
    pub(super) connections: &'a mut [SimConnection],
    /// The processes that may have lost elements which they had popped for clients.
    pub(super) lossy: &'a mut BTreeSet<(usize, u64)>,
    pub(super) plan: &'a Plan,
    pub(super) mutant: Option<Mutant>,
    pub(super) nemesis: &'a Nemesis,
    pub(super) scheduler: &'a mut Scheduler,
    pub(super) rng: &'a mut Rng,
    pub(super) journal: &'a mut Journal,
    pub(super) coverage: &'a mut Coverage,
}

impl<'a> Threads<'a> {
    /// The threads of this machine.
    pub fn new(
        machine: &'a mut SimNode,
        connections: &'a mut [SimConnection],
        lossy: &'a mut BTreeSet<(usize, u64)>,
        env: &'a mut Environment,
    ) -> Threads<'a> {
        let Environment { plan, mutant, nemesis, rng, scheduler, journal, coverage } = env;
        Threads {
            position: machine.position(),
            machine,
            connections,
            lossy,
            plan,
            mutant: *mutant,
            nemesis,
            scheduler,
            rng,
            journal,
            coverage,
        }
    }

    /// The machine's monotonic clock.
    pub(super) fn local(&self) -> Now {
        self.machine.clock.monotonic(self.scheduler.now())
    }

    /// The machine's wall clock, in microseconds since 1970.
    pub(super) fn wall(&self) -> u64 {
        self.machine.clock.wall(self.scheduler.now())
    }

    /// Gives a node's wall clock a new error of up to `micros`.
    pub fn set_clock(&mut self, micros: i64) {
        self.machine.clock.draw_skew(self.rng, micros);
    }

    /// Records a node's role, term and commit index, if a diagram wants them.
    pub(super) fn record_status(&mut self) {
        let age = self.scheduler.age_micros();
        let Some(recording) = self.journal.recording() else { return };
        let status = self.machine.process.as_ref().map(|p| p.shell.replica().status());
        recording.status(age, self.position, status.as_ref());
    }

    /// A stopped process goes on. The events that have piled up happen at once. Chance decides
    /// whether its own deadlines come before or after the messages of others.
    pub fn resume(&mut self) {
        self.machine.paused = false;
        let deferred = std::mem::take(&mut self.machine.deferred);
        let is_timer = |event: &SimEvent| matches!(event, SimEvent::Timer { .. });
        let (mut first, mut last): (Vec<_>, Vec<_>) = deferred.into_iter().partition(is_timer);
        if self.rng.chance(1, 2) {
            std::mem::swap(&mut first, &mut last);
        }
        for event in first.into_iter().chain(last) {
            self.scheduler.at_once(event);
        }
    }

    /// A process has ended, and the events that waited for it are dropped.
    pub(super) fn forget_deferred(&mut self) {
        self.machine.paused = false;
        self.machine.deferred.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::ids::id_of;

    #[test]
    fn a_resumed_process_gets_each_deferred_event_once() {
        let mut env = Environment::calm();
        let deferred = (0..3).map(|life| SimEvent::Apply { node: 1, life }).collect();
        let mut machine = SimNode { id: id_of(1), paused: true, deferred, ..SimNode::default() };
        let mut lossy = BTreeSet::new();
        let mut threads = Threads::new(&mut machine, &mut [], &mut lossy, &mut env);
        threads.resume();
        threads.resume();
        // Without a process there is no thread to wake.
        threads.schedule_apply();
        threads.schedule_timers();

        assert!(!machine.paused);
        let events = std::iter::from_fn(|| env.scheduler.pop(Now(u64::MAX)));
        let owners: Vec<_> = events.filter_map(|event| event.owner()).collect();
        assert_eq!(owners, [(1, 0), (1, 1), (1, 2)]);
    }
}
