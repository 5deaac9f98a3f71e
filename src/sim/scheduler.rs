//! Virtual time, and the queue of the events that are still to happen.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;

use crate::state::SimEvent;

/// The virtual time at which a run begins. It is not zero, so that a moment long ago can be written
/// as a subtraction.
pub const BEGINNING: Now = Now(3_600_000_000);

/// Draws a delay of up to `millis`. Short ones are more likely.
pub fn short_delay(rng: &mut Rng, millis: u64) -> Duration {
    let bound = 1 + rng.below(millis * 1_000);
    Duration::from_micros(1 + rng.below(bound))
}

/// The true time of a world, and its future events.
///
/// Invariants: no event is scheduled for the past. Events leave in the order of their times, and
/// those of one moment in the order in which they came. So the same seed gives the same run.
#[derive(Debug)]
pub struct Scheduler {
    now: Now,
    queue: BinaryHeap<Reverse<Scheduled>>,
    /// The number of events that were ever scheduled.
    sequence: u64,
    steps: u64,
}

impl Scheduler {
    /// An empty queue at the time `now`.
    pub fn new(now: Now) -> Scheduler {
        Scheduler { now, queue: BinaryHeap::new(), sequence: 0, steps: 0 }
    }

    /// The true time. The clocks of the nodes differ from it.
    pub fn now(&self) -> Now {
        self.now
    }

    /// The time since the run began, in microseconds.
    pub fn age_micros(&self) -> u64 {
        self.now.since(BEGINNING).as_micros() as u64
    }

    /// The number of events that have happened.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// Lets an event happen at `at`.
    pub fn at(&mut self, at: Now, event: SimEvent) {
        assert!(at >= self.now, "{event:?} is scheduled for the past");
        self.sequence += 1;
        self.queue.push(Reverse(Scheduled { at, sequence: self.sequence, event: Box::new(event) }));
    }

    /// Lets an event happen after `delay`.
    pub fn after(&mut self, delay: Duration, event: SimEvent) {
        self.at(self.now + delay, event);
    }

    /// Lets an event happen at this moment, after the events that are due already.
    pub fn at_once(&mut self, event: SimEvent) {
        self.at(self.now, event);
    }

    /// The next event and its time.
    pub fn peek(&self) -> Option<(Now, &SimEvent)> {
        self.queue.peek().map(|Reverse(next)| (next.at, &*next.event))
    }

    /// Takes the next event and moves the time to it, unless it is later than `until`.
    pub fn pop(&mut self, until: Now) -> Option<SimEvent> {
        if self.peek()?.0 > until {
            return None;
        }
        let Reverse(next) = self.queue.pop()?;
        self.now = next.at;
        self.steps += 1;
        Some(*next.event)
    }

    /// Sets the time between two events. The worlds of several groups share one time this way.
    pub fn set_time(&mut self, now: Now) {
        self.now = now;
    }

    /// Delays all events by the same time.
    pub fn postpone(&mut self, delay: Duration) {
        let later =
            |Reverse(it): Reverse<Scheduled>| Reverse(Scheduled { at: it.at + delay, ..it });
        self.queue = std::mem::take(&mut self.queue).into_iter().map(later).collect();
    }
}

/// An event with its place in the queue.
#[derive(Debug)]
struct Scheduled {
    at: Now,
    /// Grows with each event that is scheduled.
    sequence: u64,
    /// Boxed, because the queue moves its items many times.
    event: Box<SimEvent>,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Scheduled) -> bool {
        self.sequence == other.sequence
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Scheduled) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Scheduled) -> std::cmp::Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_leave_by_time_and_then_by_arrival() {
        let mut scheduler = Scheduler::new(Now(0));
        for (node, at) in [20, 10, 10, 30].into_iter().enumerate() {
            scheduler.at(Now(at), SimEvent::Start(node));
        }
        scheduler.postpone(Duration::from_micros(5));
        let mut order = Vec::new();
        while let Some(SimEvent::Start(node)) = scheduler.pop(Now(25)) {
            order.push((node, scheduler.now().0));
        }
        assert_eq!(order, [(1, 15), (2, 15), (0, 25)]);
        assert_eq!(scheduler.steps(), 3);
    }
}
