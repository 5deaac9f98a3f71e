//! In calm, workers wait for one queue at all nodes while jobs arrive one by one. Each of them must
//! get its share, also the one that is farthest from the leader.

use std::time::Duration;

use nodesync_service::YIELD_MAX;

use super::ending::SERVICE_MAX;
use crate::linearizability::queue::QueueKind::{self, List, SortedSet, Stream};
use crate::linearizability::queue::QueueStep;
use crate::linearizability::{Action, Seen};
use crate::state::{QUEUES, RequestState};
use crate::world::World;

/// The number of jobs for each worker.
const JOBS: usize = 4;

/// The time for which a worker waits. Then it asks again and loses its place, as in Redis. So this
/// covers two rounds of eight workers, whose jobs take up to twice [`YIELD_MAX`].
const WAIT_MILLIS: u64 = 2_000;

/// The steps in which the time of a job is measured.
const STEP: Duration = Duration::from_millis(2);

/// A client that waits for jobs.
struct Worker {
    client: usize,
    /// Its latest request.
    request: Option<usize>,
    jobs: usize,
}

impl World {
    /// Some runs give jobs to workers at all nodes. The first node has two of them.
    pub fn share_jobs(&mut self) {
        if self.has_failed() || self.nodes.len() == 1 || !self.rng.chance(1, 3) {
            return;
        }
        let (kind, wait) = match self.rng.below(4) {
            0 => (SortedSet, QueueStep::Await(WAIT_MILLIS)),
            1 => (List, QueueStep::AwaitWork(WAIT_MILLIS)),
            2 if self.plan.has_scripts() => (Stream, QueueStep::AwaitWork(WAIT_MILLIS)),
            _ => (List, QueueStep::Await(WAIT_MILLIS)),
        };
        let key = format!("{}-shared", QUEUES[kind as usize]).into_bytes();
        let mut workers = Vec::new();
        for node in (0..self.nodes.len()).chain([0]) {
            workers.push(Worker { client: self.add_client(node), request: None, jobs: 0 });
        }
        let producer = self.add_client(0);
        let mut is_smooth = true;
        let mut has_left = false;
        for _ in 0..JOBS * workers.len() {
            for worker in &mut workers {
                if worker.request.is_none_or(|request| !self.is_open(request)) {
                    // A client with a short time-out hangs up before its turn, and loses its place.
                    let state = worker.request.map(|request| &self.load.requests[request].state);
                    has_left |= state == Some(&RequestState::Left);
                    let parts = vec![(key.clone(), Action::Queue(kind, wait.clone()))];
                    worker.request = self.send_requests(worker.client, parts, false).next();
                }
            }
            self.pass(YIELD_MAX);
            is_smooth = self.give_job(producer, (kind, &key), &mut workers);
            if !is_smooth {
                break;
            }
        }
        self.wait("fresh requests end", SERVICE_MAX, |world| world.load.all_ended());
        let shares: Vec<usize> = workers.iter().map(|worker| worker.jobs).collect();
        self.coverage.shared += u64::from(is_smooth);
        let share_min = if has_left { 1 } else { JOBS / 2 };
        if is_smooth && shares.iter().any(|jobs| *jobs < share_min) {
            self.fail("waiting clients of all nodes get their share", format!("{shares:?}"));
        }
    }

    /// Puts a job into the queue, and counts it for the worker that gets it. False if that takes so
    /// long that a node may have lost its turn: messages get lost in calm too.
    fn give_job(
        &mut self,
        producer: usize,
        (kind, key): (QueueKind, &[u8]),
        workers: &mut [Worker],
    ) -> bool {
        let put = Action::Queue(kind, QueueStep::Put(vec![self.load.value()]));
        self.send_requests(producer, vec![(key.to_vec(), put)], false);
        // The clock of a node that yields may run fast by a tenth.
        let limit = self.scheduler.now() + YIELD_MAX * 9 / 10 - STEP;
        while self.scheduler.now() < limit && !self.has_failed() {
            self.pass(STEP);
            let has_job = |worker: &&mut Worker| match worker
                .request
                .map(|request| &self.load.requests[request].state)
            {
                Some(RequestState::Done { seen: Seen::List(jobs), .. }) => !jobs.is_empty(),
                _ => false,
            };
            if let Some(worker) = workers.iter_mut().find(has_job) {
                worker.jobs += 1;
                return true;
            }
        }
        false
    }

    fn is_open(&self, request: usize) -> bool {
        self.load.requests[request].state == RequestState::Open
    }
}
