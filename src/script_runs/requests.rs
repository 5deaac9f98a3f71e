//! A node has several *rounds* (batches of scripts that share a log entry) in flight, and a later
//! round may have run on the uncommitted writes of an earlier one. This file tracks the requests in
//! flight and those dependencies. It releases answers in the order of the dependencies, and limits
//! how many rounds begin.
//!
//! A *request* goes to this node's Raft replica through [`ScriptShell`], and has a [`Ticket`] as
//! its number. It is a round's entry, a ReadIndex, or a *claim*, under which the leader delays
//! other writes to some keys. A *unit* is a script, a plain command or a MULTI. A *lane* holds the
//! pending units of one client. A follower may *delegate* a round: the leader runs it.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Key, KeyState, Rejected, RequestId, Reserved, UnixTime, Version};
use nodesync_protocol::{AuditEvent, CrashSuspicion, JobEnd, MonitorLine, ReplyShapes};
use nodesync_service::{Answer, DELAY_MAX, Request, RequestHandle, SIBLINGS_MIN, Ticket};
use nodesync_store::{StagedResults, StagedWrites};

use super::claim::Claim;
use super::lane::LaneId;

/// With this many requests in flight no round begins. So rounds grow with the load.
const REQUESTS_MAX: usize = 8;

/// A round that has used up its time cannot grow, and counts only against this bound.
const FULL_REQUESTS_MAX: usize = 32;

/// Under load the next round waits this many times as long as the latest round has run. An entry
/// costs the nodes as much as a few long scripts, so only a busy interpreter gains by waiting.
const DELAY_FACTOR: u32 = 3;

/// A shorter delay is not worth its timer.
const DELAY_MIN: Duration = Duration::from_micros(200);

/// The interface by which scripts send requests to their node's Raft replica.
pub trait ScriptShell {
    /// Submits a request. Its answer must come to [`Scripts::answered`](crate::Scripts::answered)
    /// with this ticket, also if the log has sent commands back.
    fn ask(&mut self, request: Request, ticket: Ticket, deadline: Now) -> RequestHandle;

    /// Appends the entry of a delegated proposal. The answer comes like that of a request.
    fn finish_delegated(&mut self, _: RequestId, _: Bytes, _: Ticket, _: Now) -> RequestHandle {
        unreachable!("this shell has given no delegated proposal to the scripts")
    }

    /// Cancels a request, as [`Shell::cancel`](nodesync_service::Shell::cancel) does.
    fn cancel(&mut self, handle: RequestHandle) -> Option<Answer>;

    /// Checks that eventual writes (acknowledged by this node before the log has them) may enter
    /// the log, as [`Shell::admit_merges`](nodesync_service::Shell::admit_merges) does.
    ///
    /// # Errors
    /// The reason why the writes may not travel into the log now.
    fn admit_merges(&self, newest: Version, len: usize) -> Result<(), Rejected>;
}

/// A unit that has run in a round, and waits for the round's answer.
pub(super) struct LaunchedUnit {
    pub lane: LaneId,
    /// The position of the outcome that decides the unit, among the outcomes of the round.
    pub outcome: usize,
    pub result: TentativeResult,
    /// The size of `result`.
    pub bytes: usize,
    /// The length of the round's read set after the unit.
    pub read_set: usize,
    /// The commands that the unit's scripts have called, while a client uses MONITOR.
    pub shown: Vec<MonitorLine>,
    /// The events of the unit's scripts for the audit log.
    pub audited: Vec<AuditEvent>,
    /// True if the leader runs the unit.
    pub is_delegated: bool,
}

/// The result of a unit in flight.
pub(super) enum TentativeResult {
    /// The unit only checks that the client's preceding write is complete, which the outcome `Done`
    /// confirms.
    Check,
    /// The unit has run on the round's private copy of the keys. It has this result if the outcome
    /// is `Done`.
    Staged(JobEnd),
    /// The unit is a plain command in the entry. The outcome is its result, unless the log has sent
    /// the command back.
    Logged,
}

/// A follower's record of a unit that it has delegated to the leader.
#[derive(Default)]
pub(super) struct SentUnit {
    /// The fingerprints of the unit's scripts.
    pub scripts: Vec<u64>,
    pub shapes: ReplyShapes,
    /// Marks the unit's calls as possibly fatal until the leader reports on them. `None` for the
    /// check of a preceding write.
    pub suspicion: Option<CrashSuspicion>,
}

/// The lanes of these units, in their order. A lane has one turn in a round.
pub(super) fn lanes_of(ran: &[LaunchedUnit]) -> Vec<LaneId> {
    let mut lanes: Vec<LaneId> = ran.iter().map(|unit| unit.lane).collect();
    lanes.dedup();
    lanes
}

/// The reason for a request.
pub(super) enum RequestPurpose {
    /// The entry of a round with this read set.
    Commit(Vec<(Key, KeyState)>),
    /// A ReadIndex for a round that has only read.
    Confirm(ReadOnlyRound),
    /// A ReadIndex before the jobs run, the end of a claim, or an entry that turns a delegated
    /// round down.
    Wait,
    /// A claim before the jobs run.
    Claim,
}

/// A round without an entry.
pub(super) struct ReadOnlyRound {
    /// The store must still have these key states.
    pub read_set: Vec<(Key, KeyState)>,
    /// The store must still have libraries with this digest, if the round has used any.
    pub libraries: Option<u64>,
    /// The round's plain commands, which have not run yet.
    pub commands: Vec<u8>,
    pub clock: UnixTime,
}

/// A request whose answer is missing, or is not processed yet.
pub(super) struct InFlightRequest {
    pub ticket: Ticket,
    pub handle: RequestHandle,
    pub deadline: Now,
    pub purpose: RequestPurpose,
    /// The answer, kept until the rounds in `follows` have theirs.
    pub answer: Option<Answer>,
    /// The units of the request's round.
    pub ran: Vec<LaunchedUnit>,
    /// The lanes that need the answer before they run.
    pub waiting: Vec<LaneId>,
    /// Set if later rounds can follow this round, and inherit these records.
    pub staged: Option<Arc<StagedWrites>>,
    /// The results that the round has computed. While they are kept here, the store can install
    /// them instead of computing them again.
    pub _results: Option<Arc<StagedResults>>,
    /// The keys that the request writes or claims and that are not in `staged`, sorted.
    pub keys: Rc<[Key]>,
    /// The lanes that wait for the answer, as a rule because they need one of `keys`.
    pub blocked_lanes: Vec<LaneId>,
    /// The rounds that hold earlier units of the same lanes.
    pub follows: Vec<RequestId>,
    /// The rounds whose staged records this round has inherited.
    pub sources: Vec<RequestId>,
    /// True once a round in `follows` or `sources` has failed.
    pub is_aborted: bool,
    /// True if the round has used up its time.
    pub is_full: bool,
    /// True if no other round may begin: this one takes much memory, or changes more than its keys.
    pub is_exclusive: bool,
    /// True if the round's only job wants no invalidations for its own changes (NOLOOP).
    pub is_no_loop: bool,
    /// The working memory of the entry and of the results.
    pub _reserved: Option<Reserved>,
    /// The claim that the request begins, or ends together with the effects of its round.
    pub claim: Option<Claim>,
    /// At a follower: the units that the request asks the leader to run.
    pub delegated: Vec<SentUnit>,
    /// At the leader: the follower's proposal that this entry replaces.
    pub replaces: Option<RequestId>,
}

impl InFlightRequest {
    /// True if the request begins or ends a long claim.
    fn has_long_claim(&self) -> bool {
        self.claim.as_ref().is_some_and(Claim::is_long)
    }

    /// The id of the request's proposal.
    pub fn id(&self) -> Option<RequestId> {
        if let RequestHandle::Write(id) = self.handle { Some(id) } else { self.replaces }
    }
}

/// The requests in flight.
pub(super) struct Requests {
    /// The oldest comes first.
    pub all: Vec<InFlightRequest>,
    pub next_ticket: Ticket,
    /// The latest proposal of this node.
    pub latest_own: Option<RequestId>,
    timeout: Duration,
    /// The end of the commit delay after the latest round.
    delay_end: Option<Now>,
}

impl Requests {
    pub fn new(timeout: Duration) -> Requests {
        Requests { all: Vec::new(), next_ticket: 0, latest_own: None, timeout, delay_end: None }
    }

    /// Submits a request. The caller adds the units or lanes that wait for it.
    pub fn ask(
        &mut self,
        now: Now,
        shell: &mut dyn ScriptShell,
        request: Request,
        purpose: RequestPurpose,
    ) -> &mut InFlightRequest {
        let handle = shell.ask(request, self.next_ticket, now + self.timeout);
        if let RequestHandle::Write(id) = handle {
            self.latest_own = Some(id);
        }
        self.add(now, handle, purpose)
    }

    /// Appends `entry` in place of a delegated proposal.
    pub fn finish_delegated(
        &mut self,
        now: Now,
        shell: &mut dyn ScriptShell,
        id: RequestId,
        entry: Vec<u8>,
    ) -> &mut InFlightRequest {
        let handle = shell.finish_delegated(id, entry.into(), self.next_ticket, now + self.timeout);
        let request = self.add(now, handle, RequestPurpose::Wait);
        // The follower has chosen the round's size, so the round cannot grow.
        request.replaces = Some(id);
        request.is_full = true;
        request
    }

    /// Asks the leader for a claim, for which these lanes wait.
    pub fn claim(
        &mut self,
        now: Now,
        shell: &mut dyn ScriptShell,
        claim: Claim,
        waiting: Vec<LaneId>,
    ) {
        let request =
            self.ask(now, shell, Request::Write(claim.encoded().into()), RequestPurpose::Claim);
        request.keys = claim.awaited_keys();
        request.claim = Some(claim);
        request.waiting = waiting;
    }

    fn add(
        &mut self,
        now: Now,
        handle: RequestHandle,
        purpose: RequestPurpose,
    ) -> &mut InFlightRequest {
        let ticket = self.next_ticket;
        let deadline = now + self.timeout;
        self.next_ticket += 1;
        self.all.push(InFlightRequest {
            ticket,
            handle,
            deadline,
            purpose,
            answer: None,
            ran: Vec::new(),
            waiting: Vec::new(),
            staged: None,
            _results: None,
            keys: Rc::default(),
            blocked_lanes: Vec::new(),
            follows: Vec::new(),
            sources: Vec::new(),
            is_aborted: false,
            is_full: false,
            is_exclusive: false,
            is_no_loop: false,
            _reserved: None,
            claim: None,
            delegated: Vec::new(),
            replaces: None,
        });
        self.all.last_mut().expect("it was just added")
    }

    pub fn find(&mut self, ticket: Ticket) -> Option<&mut InFlightRequest> {
        self.all.iter_mut().find(|request| request.ticket == ticket)
    }

    /// True if a round may begin.
    pub fn admits_round(&self) -> bool {
        // Another job would use up the time of a long claim, or wait for it at the leader.
        !self.all.iter().any(|request| request.has_long_claim() || request.is_exclusive)
            && self.all.iter().filter(|request| !request.is_full).count() < REQUESTS_MAX
            && self.all.len() < FULL_REQUESTS_MAX
    }

    /// Begins the commit delay after a round that has emptied the queue, and has run for `took`.
    pub fn begin_delay(&mut self, now: Now, took: Duration) {
        let delay = (took * DELAY_FACTOR).min(DELAY_MAX);
        self.delay_end = (delay >= DELAY_MIN).then_some(now + delay);
    }

    /// Ends the commit delay if its time has come.
    pub fn advance(&mut self, now: Now) {
        self.delay_end.take_if(|end| *end <= now);
    }

    /// The time until which the next round waits for more jobs, if it does.
    pub fn delayed_until(&self) -> Option<Now> {
        let units = || self.all.iter().map(|request| request.ran.len()).sum::<usize>();
        self.delay_end.filter(|_| units() >= SIBLINGS_MIN)
    }

    /// True if a delegated round may begin. Such rounds leave capacity for the node's own.
    pub fn admits_delegated_round(&self) -> bool {
        let delegated_rounds = self.all.iter().filter(|request| request.replaces.is_some());
        !self.all.iter().any(|request| request.has_long_claim() || request.is_exclusive)
            && delegated_rounds.count() < FULL_REQUESTS_MAX - REQUESTS_MAX
    }

    /// The writes on which the next round runs, the oldest first.
    pub fn staged(&self) -> Vec<Arc<StagedWrites>> {
        self.all.iter().filter_map(|request| request.staged.clone()).collect()
    }

    /// Removes an answered request that follows no open request. So each lane settles its units in
    /// order.
    pub fn take_answered(&mut self) -> Option<(InFlightRequest, Answer)> {
        let is_open = |id: &RequestId| self.all.iter().any(|other| other.id() == Some(*id));
        let is_due = |request: &InFlightRequest| {
            request.answer.is_some() && !request.follows.iter().any(is_open)
        };
        let at = self.all.iter().position(is_due)?;
        let mut request = self.all.remove(at);
        let answer = request.answer.take()?;
        Some((request, answer))
    }

    /// Keeps new rounds from building on rounds that depend on the incomplete proposal `id`.
    /// Otherwise each round on a busy key would fail with the previous round, for ever.
    pub fn cascade_abort(&mut self, id: RequestId) {
        let mut failed = vec![id];
        for request in &mut self.all {
            if request.follows.iter().chain(&request.sources).any(|id| failed.contains(id)) {
                request.is_aborted = true;
                request.staged = None;
                failed.extend(request.id());
            }
        }
    }

    /// Drops the units that these lanes have in flight.
    pub fn forget(&mut self, lanes: &[LaneId]) {
        // Only a round that follows another one has later units of a lane.
        for request in self.all.iter_mut().filter(|request| !request.follows.is_empty()) {
            request.ran.retain(|unit| !lanes.contains(&unit.lane));
        }
    }
}
