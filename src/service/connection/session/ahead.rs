//! Several runs in flight: the session launches later requests while its oldest run waits.
//!
//! A run is named by its position; 0 is the oldest. Only the oldest run takes results and writes
//! replies. The driver keeps the order of the runs in the log, and holds the answer to a later run
//! until [`Work::Resume`].

use nodesync_protocol::connection::state::ConnState;

use super::counting::save_requests;
use super::responder::WriteResults;
use super::run::{Phase, Run};
use super::run_queue::RunQueue;
use super::work::Work;
use super::{InProgress, Session, Taken};

/// The most runs after the oldest one. Each transaction with a script is a run.
const RUNS_MAX: usize = 255;

/// No further run begins once the runs hold this much memory. It counts for `--max-client-memory`,
/// and batches of this size gain little from overlapping.
const RUN_BYTES_MAX: usize = 512 << 10;

/// A longer request or transaction is read only after all replies, because it may need working
/// memory.
const UNREAD_BYTES_MAX: usize = 64 << 10;

impl Session {
    /// Launches the next run while the work of the oldest one is unfinished. The work is a `Read`,
    /// a `Write` or a `Script`, and its run is at [`Session::later_runs`]. `None` if the next
    /// request is incomplete or a barrier, or if too much is in flight.
    ///
    /// The work may also be a question for [`Session::finish_tracking`], which launches no run.
    pub fn next_ahead(&mut self) -> Option<Work> {
        if self.reader.is_empty() && !self.runs.has_open_ahead() {
            return None;
        }
        self.conn.follow_users();
        if !self.may_run_ahead() || self.runs.expects_long_replies() {
            return None;
        }
        save_requests(&mut self.conn, &self.reader);
        self.runs.enter_newest(&mut self.conn.calls);
        let mut taken = Taken::Done;
        while !self.reader.is_empty() && matches!(taken, Taken::Done) {
            taken = self.take_request();
        }
        // The next run needs the estimate for the last command too.
        self.runs.expects_long_replies();

        let work = match taken {
            Taken::Ask(question) => Some(Work::Ask(question)),
            _ => launch_ahead(&mut self.runs, !self.reader.is_empty(), &self.conn),
        };
        save_requests(&mut self.conn, &self.reader);
        self.runs.return_to_oldest(&mut self.conn.calls);
        work
    }

    /// True if more bytes of the client may give [`Session::next_ahead`] a run.
    pub fn wants_input(&self) -> bool {
        self.reader.len() < UNREAD_BYTES_MAX && self.may_run_ahead()
    }

    fn may_run_ahead(&self) -> bool {
        let is_waiting =
            self.in_progress == InProgress::Run && self.runs.current().phase == Phase::Launched;
        let is_first_of_chain =
            is_waiting && self.runs.current().needs_majority() && !self.runs.current().is_barrier;
        // A client that does not read its replies must come to rest, where the session can end it.
        let is_reading =
            !self.responder.writer().has_unread() && !self.responder.writer().is_full();
        // A long request or transaction does not overlap with others.
        let is_long = self.long.has_permit() || self.transaction.queued_len() >= UNREAD_BYTES_MAX;
        is_first_of_chain
            && self.conn.overlaps_runs()
            && !self.conn.closing
            && !is_long
            && is_reading
            && self.runs.others().len() < RUNS_MAX
            && self.runs.current().own_bytes()
                + self.conn.calls.request_bytes()
                + self.runs.later_bytes()
                < RUN_BYTES_MAX
    }

    /// The number of runs that [`Session::next_ahead`] has launched, and that follow the oldest.
    pub fn later_runs(&self) -> usize {
        self.runs.launched_ahead()
    }

    /// Makes the next run the oldest, and answers the requests before its first command.
    #[inline(never)]
    pub(super) fn advance(&mut self) {
        save_requests(&mut self.conn, &self.reader);
        self.runs.advance(&mut self.conn.calls);
        if self.runs.current().phase == Phase::Open
            && self.runs.current().messages > 0
            && !self.runs.current().needs_majority()
        {
            self.runs.current_mut().bypass_log();
        }
        let Session { responder, runs, transaction, conn, .. } = self;
        responder.write_replies(WriteResults::default(), runs, transaction, conn);
    }
}

/// Launches the newest run, unless it has to wait until it is the oldest.
fn launch_ahead(runs: &mut RunQueue, has_input: bool, conn: &ConnState) -> Option<Work> {
    // Messages alone stay out of the log, unless they hold up a request that cannot join them.
    let holds_up = runs.current().has_only_messages() && has_input;
    // A scan cannot go through the log before a write, and must not see that write.
    let may_launch = (runs.current().needs_majority() || holds_up)
        && (runs.current().only_reads() && !holds_up || !runs.others().any(Run::is_unlogged));
    if !may_launch {
        return None;
    }
    let work = if holds_up {
        runs.current().as_write()
    } else {
        runs.current_mut().launch(true, conn.node.clock)
    };
    runs.current_mut().phase = Phase::Ahead;
    Some(work)
}
