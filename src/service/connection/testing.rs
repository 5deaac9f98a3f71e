//! Tests and benchmarks of parsing and replying need no node. They drive a connection up to its
//! next wait, and play that wait themselves.

use std::mem;
use std::task::Waker;

use nodesync_base::types::Outcome;
use nodesync_protocol::{Job, JobEnd, NodeRequest};

use super::waits::Wait;
use super::{Connection, Next};
use crate::node_view::RunKind;

/// Where a connection without a node stops.
#[derive(Debug)]
pub enum Stop {
    /// The front end has a task.
    Next(Next),
    /// The oldest run is launched.
    Run(RunKind),
    /// A run that was launched early has its turn.
    EarlyRun,
    /// The node must answer this request.
    NodeRequest(NodeRequest),
    /// A long request needs working memory.
    Memory,
}

impl Connection {
    /// Takes the requests of an idle connection up to the next wait, which the caller must end.
    pub fn next_without_node(&mut self) -> Stop {
        if let Some(next) = self.launch_next() {
            return Stop::Next(next);
        }
        match mem::replace(&mut self.wait, Wait::Stepping) {
            Wait::Launched if self.run().phase.is_early() => {
                self.runs.resume();
                Stop::EarlyRun
            }
            Wait::Launched => Stop::Run(self.run().kind()),
            Wait::NodeRequest(request) => Stop::NodeRequest(*request),
            Wait::Memory => {
                self.become_idle();
                Stop::Memory
            }
            _ => panic!("this wait needs a node"),
        }
    }

    /// Ends a [`Stop::Run`] of reads or logged writes with these outcomes.
    pub fn finish_without_node(&mut self, outcomes: impl IntoIterator<Item = Outcome>) {
        if self.run().kind() == RunKind::Write {
            let keep = self.repeats_keys();
            drop(self.runs.current.take_batch(keep));
            self.finish_write(Ok(Vec::from_iter(outcomes)), None);
        } else {
            self.finish_reads(outcomes);
        }
    }

    /// The oldest run as a job, even if it has no script.
    pub fn job_without_node(&mut self) -> Option<Job> {
        self.job_of(0).map(|job| *job)
    }

    /// Ends that job's [`Stop::Run`].
    pub fn finish_job_without_node(&mut self, end: JobEnd) {
        self.finish_job(end, None);
    }

    /// Ends a [`Stop::Memory`]. False if the memory is not free.
    pub fn reserve_without_node(&mut self) -> bool {
        self.reserve_request(Waker::noop())
    }
}
