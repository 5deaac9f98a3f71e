//! If a connection parsed nothing while its oldest run (batch of commands) waits, a pipeline would
//! need one round trip for each run. So the connection parses ahead and launches *early* runs,
//! which `lookahead` sends. This file parses those runs, and limits their number and memory.

use nodesync_base::clock::Now;
use nodesync_protocol::{NodeRequest, Profile, Reply};

use super::RequestStatus;
use crate::connection::Connection;
use crate::connection::runs::phase::Phase;
use crate::connection::runs::run::Run;

/// The most runs after the oldest one. Each transaction with a script is a run.
const RUNS_MAX: usize = 255;

/// No further run begins once the runs hold this much memory. The memory counts against
/// `--max-client-memory`, and batches of this size gain little from overlapping.
const RUN_BYTES_MAX: usize = 512 << 10;

/// A longer request or transaction is read only after all replies, because it may need working
/// memory.
const UNREAD_BYTES_MAX: usize = 64 << 10;

impl Connection {
    /// Parses and launches the next run while the oldest run waits.
    ///
    /// If a CLIENT TRACKING comes first, `answer` passes that request to the node instead. Returns
    /// false if neither has happened: the next request is incomplete or a barrier, or too much is
    /// in flight.
    pub(crate) fn launch_early(
        &mut self,
        now: Now,
        answer: impl Fn(&Profile, &NodeRequest) -> Reply,
    ) -> bool {
        if self.reader.is_empty() && !self.runs.has_open_ahead() {
            return false;
        }
        self.follow_users();
        if !self.may_run_ahead() || self.runs.expects_long_replies() {
            return false;
        }
        self.save_requests();
        self.runs.enter_newest(&mut self.state.calls);
        let mut taken = RequestStatus::Done;
        while !self.reader.is_empty() && matches!(taken, RequestStatus::Done) {
            taken = self.take_request();
        }
        // Add the last command to the estimate of the replies, which the next run needs.
        self.runs.expects_long_replies();

        let is_launched = !matches!(taken, RequestStatus::Ask(_)) && self.launch_newest(now);
        self.save_requests();
        self.runs.return_to_oldest(&mut self.state.calls);
        let RequestStatus::Ask(tracking) = taken else { return is_launched };
        let reply = answer(self.profile(), &tracking);
        self.finish_tracking(tracking, reply);
        true
    }

    /// Launches the newest run. False if that run must wait until it is the oldest.
    fn launch_newest(&mut self, now: Now) -> bool {
        let run = &self.runs.current;
        // A run with nothing but PUBLISH stays out of the log, unless a request waits after it.
        let holds_up = run.has_only_messages() && !self.reader.is_empty();
        // A scan cannot go through the log before a write, and must not see that write.
        let may_launch = (run.needs_majority() || holds_up)
            && (run.only_reads() && !holds_up || !self.runs.others().any(Run::is_unlogged));
        if may_launch {
            self.runs.current.launch_early(holds_up, now, self.state.node.clock);
        }
        may_launch
    }

    /// True if further requests could be sent beside the [runs in flight](crate::InFlight::Runs).
    pub fn wants_input(&self) -> bool {
        self.runs.may_send_more() && self.may_read_ahead()
    }

    /// True if more bytes of the client may complete an early run.
    pub(crate) fn may_read_ahead(&self) -> bool {
        self.reader.len() < UNREAD_BYTES_MAX && self.may_run_ahead()
    }

    fn may_run_ahead(&self) -> bool {
        let oldest = self.run();
        let is_first_of_chain = matches!(oldest.phase, Phase::Launched)
            && oldest.needs_majority()
            && !oldest.is_barrier();
        // A client that does not read its replies must become idle, so that it can be closed.
        let writer = &self.responder.writer;
        let is_reading = !writer.has_unread() && !writer.is_full();
        // A long request or transaction does not overlap with others.
        let is_long = self.long.has_permit() || self.transaction.queued_len() >= UNREAD_BYTES_MAX;
        is_first_of_chain
            && self.state.overlaps_runs()
            && self.has_current_users()
            && !self.state.closing
            && !is_long
            && is_reading
            && self.runs.others().len() < RUNS_MAX
            && oldest.own_bytes() + self.state.calls.request_bytes() + self.runs.later_bytes()
                < RUN_BYTES_MAX
    }
}
