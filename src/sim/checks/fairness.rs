//! In calm, workers wait for one queue at all nodes while jobs arrive one by one. Each of them must
//! get its share, also the one that is farthest from the leader.

use std::time::Duration;

use nodesync_service::YIELD_MAX;

use crate::linearizability::queue::QueueKind::{self, List, SortedSet, Stream};
use crate::linearizability::queue::QueueStep;
use crate::linearizability::{Action, Seen};
use crate::stage::{SERVICE_MAX, Stage};
use crate::state::{QUEUES, RequestState};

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

/// Some runs give jobs to workers at all nodes. The first node has two of them.
pub(super) fn share_jobs(stage: &mut impl Stage) {
    if stage.has_failed() || stage.nodes().len() == 1 || !stage.chance(1, 3) {
        return;
    }
    let (kind, wait) = match stage.below(4) {
        0 => (SortedSet, QueueStep::Await(WAIT_MILLIS)),
        1 => (List, QueueStep::AwaitWork(WAIT_MILLIS)),
        2 if stage.plan().has_scripts() => (Stream, QueueStep::AwaitWork(WAIT_MILLIS)),
        _ => (List, QueueStep::Await(WAIT_MILLIS)),
    };
    let key = format!("{}-shared", QUEUES[kind as usize]).into_bytes();
    let mut workers = Vec::new();
    for node in (0..stage.nodes().len()).chain([0]) {
        workers.push(Worker { client: stage.clients().add_client(node), request: None, jobs: 0 });
    }
    let producer = stage.clients().add_client(0);
    let mut is_smooth = true;
    let mut has_left = false;
    for _ in 0..JOBS * workers.len() {
        for worker in &mut workers {
            if worker.request.is_none_or(|request| !is_open(stage, request)) {
                // A client with a short time-out hangs up before its turn, and loses its place.
                let state =
                    worker.request.map(|request| &stage.view().load.requests[request].state);
                has_left |= state == Some(&RequestState::Left);
                let parts = vec![(key.clone(), Action::Queue(kind, wait.clone()))];
                worker.request = stage.clients().send_requests(worker.client, parts, false).next();
            }
        }
        stage.pass(YIELD_MAX);
        is_smooth = give_job(stage, producer, (kind, &key), &mut workers);
        if !is_smooth {
            break;
        }
    }
    stage.wait("fresh requests end", SERVICE_MAX, |view| view.load.all_ended());
    let shares: Vec<usize> = workers.iter().map(|worker| worker.jobs).collect();
    stage.coverage().shared += u64::from(is_smooth);
    let share_min = if has_left { 1 } else { JOBS / 2 };
    if is_smooth && shares.iter().any(|jobs| *jobs < share_min) {
        stage.fail("waiting clients of all nodes get their share", format!("{shares:?}"));
    }
}

/// Puts a job into the queue, and counts it for the worker that gets it. False if that takes so
/// long that a node may have lost its turn: messages get lost in calm too.
fn give_job(
    stage: &mut impl Stage,
    producer: usize,
    (kind, key): (QueueKind, &[u8]),
    workers: &mut [Worker],
) -> bool {
    let put = Action::Queue(kind, QueueStep::Put(vec![stage.clients().new_value()]));
    stage.clients().send_requests(producer, vec![(key.to_vec(), put)], false);
    // The clock of a node that yields may run fast by a tenth.
    let limit = stage.now() + YIELD_MAX * 9 / 10 - STEP;
    while stage.now() < limit && !stage.has_failed() {
        stage.pass(STEP);
        let has_job = |worker: &&mut Worker| match worker
            .request
            .map(|request| &stage.view().load.requests[request].state)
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

fn is_open(stage: &impl Stage, request: usize) -> bool {
    stage.view().load.requests[request].state == RequestState::Open
}
