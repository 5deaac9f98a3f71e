//! Group commit: a small request waits for more clients while many other clients, its *siblings*,
//! are in flight.
//!
//! A log entry, or a read round, costs the nodes as much as several commands in it. If requests
//! arrive one by one, every few of them would get an entry. So the next request waits for the
//! answer to the earlier ones, as in Nagle's algorithm. That delays the request little, because it
//! would wait for their sync or their round anyway. The two bounds are PostgreSQL's
//! `commit_siblings` and `commit_delay`: a few clients never wait, and no client waits long.
//!
//! A request waits before it is submitted to Raft. So it takes effect later, and nothing else
//! changes. The coalescer uses this delay, and so does the queue of transactions across Raft
//! groups.

use std::time::Duration;

use nodesync_base::clock::Now;

/// A small request waits while at least this many clients are in flight.
pub const SIBLINGS_MIN: usize = 16;

/// The longest delay. It counts from the latest request that was sent while no delay was running.
pub const DELAY_MAX: Duration = Duration::from_millis(2);

/// With this many times `siblings_min` clients in flight, the node is crowded.
const CROWD_FACTOR: usize = 2;

/// A crowd is expected to stay for this long. Meanwhile a request waits even for a single sibling.
/// Otherwise each event loop would send its first returning clients in a small entry of their own.
const CROWD_STAYS: Duration = Duration::from_millis(20);

/// A kind of request. A request waits only for requests of its own kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DelayClass {
    /// Batches for the log.
    Writes,
    /// Rounds of ReadIndex.
    Reads,
}

/// The clients that are in flight in one class.
#[derive(Clone, Copy, Debug, Default)]
struct Siblings {
    clients: usize,
    sent_at: Now,
    crowded_until: Now,
}

/// Decides how long the small requests of a node wait.
#[derive(Clone, Copy, Debug)]
pub struct CommitDelay {
    classes: [Siblings; 2],
    siblings_min: usize,
}

impl CommitDelay {
    /// A delay that holds requests back while at least `siblings_min` clients are in flight.
    pub fn new(siblings_min: usize) -> CommitDelay {
        CommitDelay { classes: Default::default(), siblings_min }
    }

    /// Notes that a request of this many clients was sent.
    pub fn sent(&mut self, class: DelayClass, now: Now, clients: usize) {
        let is_delaying = self.until(class).is_some_and(|until| now < until);
        let siblings = &mut self.classes[class as usize];
        siblings.clients += clients;
        // Large requests bypass a running delay. If they renewed it, a small request could wait for
        // ever.
        if !is_delaying {
            siblings.sent_at = now;
        }
        if siblings.clients >= CROWD_FACTOR * self.siblings_min {
            siblings.crowded_until = now + CROWD_STAYS;
        }
    }

    /// Notes the answer to a request of this many clients.
    pub fn answered(&mut self, class: DelayClass, clients: usize) {
        self.classes[class as usize].clients -= clients;
    }

    /// The time until which a small request waits, if it does.
    pub fn until(&self, class: DelayClass) -> Option<Now> {
        let Siblings { clients, sent_at, crowded_until } = self.classes[class as usize];
        let siblings_min = if sent_at < crowded_until { 1 } else { self.siblings_min };
        (clients >= siblings_min).then(|| sent_at + DELAY_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::batching::LONG_BATCH_BYTES;
    use nodesync_protocol::Limits;

    use super::*;
    use crate::{Answer, Coalescer, Inbox, LoopClient, Request, RequestHandle, Requester, Ticket};

    struct Nowhere;

    impl Inbox for Nowhere {
        fn put(&self, _: Ticket, _: Answer) -> bool {
            false
        }

        fn wake(&self) {}
    }

    const START: Now = Now(1_000);

    fn requester(key: usize, count: usize) -> Requester {
        Requester::new(LoopClient { io_loop: 0, key }, count)
    }

    fn write(len: usize) -> Request {
        Request::Write(vec![0; len].into())
    }

    /// The number of requests that leave at `now`.
    fn ask(coalescer: &mut Coalescer, now: Now) -> usize {
        let mut sent = 0;
        coalescer.ask(now, |requests| {
            sent = requests.len();
            vec![RequestHandle::Forwarded; sent]
        });
        sent
    }

    /// A coalescer that has sent the writes of this many clients, with ticket 0.
    fn with_writers(clients: usize) -> Coalescer {
        let timeout = Duration::from_secs(1);
        let mut coalescer = Coalescer::new(timeout, &Limits::default());
        coalescer.add_loop(Arc::new(Nowhere));
        (0..clients).for_each(|client| coalescer.add(requester(client, 1), write(9)));
        assert_eq!(ask(&mut coalescer, START), 1);
        coalescer
    }

    #[test]
    fn a_write_behind_many_others_waits_for_their_answer() {
        let mut coalescer = with_writers(SIBLINGS_MIN);
        coalescer.add(requester(100, 1), write(9));
        assert!(!coalescer.is_due(START));
        assert_eq!(ask(&mut coalescer, START), 0);
        assert!(coalescer.answered(0, 0, Answer::Outcomes(Vec::new(), 1)).is_some());
        assert_eq!(ask(&mut coalescer, START), 1);
    }

    #[test]
    fn it_leaves_without_that_answer_when_the_delay_is_over() {
        let mut coalescer = with_writers(SIBLINGS_MIN);
        coalescer.add(requester(100, 1), write(9));
        assert_eq!(coalescer.deadline(0), Some(START + DELAY_MAX));
        assert_eq!(ask(&mut coalescer, START + DELAY_MAX), 1);
    }

    #[test]
    fn long_writes_that_pass_it_do_not_prolong_its_delay() {
        let mut coalescer = with_writers(SIBLINGS_MIN);
        coalescer.add(requester(100, 1), write(9));
        coalescer.add(requester(101, 1), write(LONG_BATCH_BYTES));
        assert_eq!(ask(&mut coalescer, START + DELAY_MAX / 2), 1);
        assert_eq!(ask(&mut coalescer, START + DELAY_MAX), 1);
    }

    #[test]
    fn a_write_behind_few_others_leaves_at_once() {
        let mut coalescer = with_writers(SIBLINGS_MIN - 1);
        coalescer.add(requester(100, 1), write(9));
        assert_eq!(ask(&mut coalescer, START), 1);
    }

    #[test]
    fn shortly_after_a_crowd_a_write_waits_for_one_sibling_but_never_for_none() {
        for (now, waits) in [(START + DELAY_MAX, true), (START + CROWD_STAYS, false)] {
            let mut coalescer = with_writers(CROWD_FACTOR * SIBLINGS_MIN);
            assert!(coalescer.answered(0, 0, Answer::Outcomes(Vec::new(), 1)).is_some());
            coalescer.add(requester(0, 1), write(9));
            assert_eq!(ask(&mut coalescer, now), 1);
            coalescer.add(requester(1, 1), write(9));
            assert_eq!(coalescer.is_due(now), !waits);
        }
    }

    #[test]
    fn reads_eventual_writes_and_large_batches_do_not_wait_for_writes() {
        let pipeline = (write(9), Limits::default().batch_commands_max);
        let (read, stamp) = ((Request::Read, 0), (Request::Stamp(Vec::new()), 0));
        for (request, commands) in [read, stamp, (write(LONG_BATCH_BYTES), 1), pipeline] {
            let mut coalescer = with_writers(SIBLINGS_MIN);
            coalescer.add(requester(100, 1), write(9));
            coalescer.add(requester(101, commands), request);
            assert_eq!(ask(&mut coalescer, START), 1);
            assert_eq!(coalescer.gathered(), 1, "the small write still waits");
        }
    }
}
