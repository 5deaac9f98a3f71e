//! The requests that the scripts of a node have under way, and how they depend on each other.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Key, KeyState, Rejected, RequestId, Reserved, UnixTime, Version};
use nodesync_protocol::{AuditEvent, JobEnd, MonitorLine, ReplyShapes, Suspicion};
use nodesync_service::{Answer, DELAY_MAX, Request, RequestHandle, SIBLINGS_MIN, Ticket};
use nodesync_store::{StagedResults, StagedWrites};

use super::claim::Claim;
use super::lane::LaneId;

/// With this many requests under way no round begins. So rounds grow with the load.
const REQUESTS_MAX: usize = 8;

/// A round that has used up its time cannot grow, and counts only against this bound.
const FULL_REQUESTS_MAX: usize = 32;

/// Under load the next round waits this many times as long as the latest one has run. An entry
/// costs the nodes as much as a few long scripts, so only a busy interpreter gains by waiting.
const DELAY_FACTOR: u32 = 3;

/// A shorter delay is not worth its timer.
const DELAY_MIN: Duration = Duration::from_micros(200);

/// The shell, as the scripts of its node use it.
pub trait ScriptShell {
    /// Makes a request. Its answer must come to
    /// [`Scripts::answered`](nodesync_service::Scripts::answered) with this ticket, also if the log
    /// has sent commands back.
    fn ask(&mut self, request: Request, ticket: Ticket, deadline: Now) -> RequestHandle;

    /// Appends the entry of a delegated proposal. The answer comes like that of a request.
    fn finish_delegated(&mut self, _: RequestId, _: Bytes, _: Ticket, _: Now) -> RequestHandle {
        unreachable!("this shell has given no delegated proposal to the scripts")
    }

    /// See [`Shell::cancel`](nodesync_service::Shell::cancel).
    fn cancel(&mut self, handle: RequestHandle) -> Option<Answer>;

    /// See [`Shell::admit_merges`](nodesync_service::Shell::admit_merges).
    ///
    /// # Errors
    /// The reason why the writes may not travel into the log now.
    fn admit_merges(&self, newest: Version, len: usize) -> Result<(), Rejected>;
}

/// A unit that a round has launched.
pub(super) struct LaunchedUnit {
    pub lane: LaneId,
    /// The position of the outcome that decides it, among those of the round.
    pub outcome: usize,
    pub result: Tentative,
    /// The size of that result.
    pub bytes: usize,
    /// The length of the round's read set after it.
    pub read_set: usize,
    /// The commands that its scripts have called, while a client uses MONITOR.
    pub shown: Vec<MonitorLine>,
    /// Their events for the audit log.
    pub audited: Vec<AuditEvent>,
    /// True if the leader runs it.
    pub is_delegated: bool,
}

/// The result of a unit in flight.
pub(super) enum Tentative {
    /// The lane's predecessor is complete, if the outcome is `Done`.
    Check,
    /// The unit has this end, if the outcome is `Done`.
    Staged(JobEnd),
    /// The outcome is that of the unit's command, unless the log has sent the command back.
    Logged,
}

/// What a follower keeps of a delegated unit.
#[derive(Default)]
pub(super) struct SentUnit {
    /// The fingerprints of its scripts.
    pub scripts: Vec<u64>,
    pub shapes: ReplyShapes,
    /// The mark that its calls carry. `None` for the check of a predecessor.
    pub suspicion: Option<Suspicion>,
}

/// The lanes of these units, in their order. A lane has one turn in a round.
pub(super) fn lanes_of(ran: &[LaunchedUnit]) -> Vec<LaneId> {
    let mut lanes: Vec<LaneId> = ran.iter().map(|unit| unit.lane).collect();
    lanes.dedup();
    lanes
}

/// The reason for a request.
pub(super) enum Purpose {
    /// The entry of a round that has found these states.
    Commit(Vec<(Key, KeyState)>),
    /// A ReadIndex for a round that has only read.
    Confirm(ReadOnlyRound),
    /// A ReadIndex before the jobs run, or the end of a claim.
    Wait,
    /// A claim before the jobs run.
    Claim,
}

/// A round without an entry.
pub(super) struct ReadOnlyRound {
    /// The store must still have these states, …
    pub read_set: Vec<(Key, KeyState)>,
    /// … and libraries with this digest.
    pub libraries: Option<u64>,
    /// Its plain commands, which have not run yet.
    pub commands: Vec<u8>,
    pub clock: UnixTime,
}

/// A request that is not settled.
pub(super) struct UnderWay {
    pub ticket: Ticket,
    pub handle: RequestHandle,
    pub deadline: Now,
    pub purpose: Purpose,
    /// Its answer, while a round that it follows has none.
    pub answer: Option<Answer>,
    /// The units of its round, …
    pub ran: Vec<LaunchedUnit>,
    /// … or the lanes that have asked for it before they run.
    pub waiting: Vec<LaneId>,
    /// Set if later rounds can follow it, and inherit these records.
    pub staged: Option<Arc<StagedWrites>>,
    /// The writer can install these results for as long as they are kept here.
    pub _results: Option<Arc<StagedResults>>,
    /// The other keys that it writes or claims, sorted, …
    pub keys: Rc<[Key]>,
    /// … and the lanes that wait because they need one of them.
    pub behind: Vec<LaneId>,
    /// The rounds that hold earlier units of its lanes, …
    pub follows: Vec<RequestId>,
    /// … and those whose records it has inherited.
    pub sources: Vec<RequestId>,
    /// True once one of these has failed.
    pub is_aborted: bool,
    /// True if its round has used up its time.
    pub is_full: bool,
    /// True if no round may begin: it takes much memory, or changes more than its keys.
    pub is_exclusive: bool,
    /// The working memory of its entry and of its results.
    pub _reserved: Option<Reserved>,
    /// The claim that it begins, or ends with the effects of its round.
    pub claim: Option<Claim>,
    /// At a follower: its units, if it asks the leader to run them.
    pub delegated: Vec<SentUnit>,
    /// At the leader: the follower's proposal whose entry it is.
    pub replaces: Option<RequestId>,
}

impl UnderWay {
    /// True if it begins or ends a long claim.
    fn has_long_claim(&self) -> bool {
        self.claim.as_ref().is_some_and(Claim::is_long)
    }

    /// The id of its proposal.
    pub fn id(&self) -> Option<RequestId> {
        if let RequestHandle::Write(id) = self.handle { Some(id) } else { self.replaces }
    }
}

/// The requests under way.
pub(super) struct Requests {
    /// The oldest comes first.
    pub all: Vec<UnderWay>,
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

    /// Makes a request. The caller adds whatever waits for it.
    pub fn ask(
        &mut self,
        now: Now,
        shell: &mut dyn ScriptShell,
        request: Request,
        purpose: Purpose,
    ) -> &mut UnderWay {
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
    ) -> &mut UnderWay {
        let handle = shell.finish_delegated(id, entry.into(), self.next_ticket, now + self.timeout);
        let request = self.add(now, handle, Purpose::Wait);
        // Its own node decides its size.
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
        let request = self.ask(now, shell, Request::Write(claim.encoded().into()), Purpose::Claim);
        request.keys = claim.awaited_keys();
        request.claim = Some(claim);
        request.waiting = waiting;
    }

    fn add(&mut self, now: Now, handle: RequestHandle, purpose: Purpose) -> &mut UnderWay {
        let ticket = self.next_ticket;
        let deadline = now + self.timeout;
        self.next_ticket += 1;
        self.all.push(UnderWay {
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
            behind: Vec::new(),
            follows: Vec::new(),
            sources: Vec::new(),
            is_aborted: false,
            is_full: false,
            is_exclusive: false,
            _reserved: None,
            claim: None,
            delegated: Vec::new(),
            replaces: None,
        });
        self.all.last_mut().expect("it was just added")
    }

    pub fn find(&mut self, ticket: Ticket) -> Option<&mut UnderWay> {
        self.all.iter_mut().find(|request| request.ticket == ticket)
    }

    /// True if a round may begin.
    pub fn admits_round(&self) -> bool {
        // Another job would use up the time of a long claim, or wait for it at the leader.
        !self.all.iter().any(|request| request.has_long_claim() || request.is_exclusive)
            && self.all.iter().filter(|request| !request.is_full).count() < REQUESTS_MAX
            && self.all.len() < FULL_REQUESTS_MAX
    }

    /// Begins the commit delay after a round that has taken this time, and all waiting jobs.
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

    /// Takes out a request with its answer. Each lane settles its units in their order.
    pub fn take_answered(&mut self) -> Option<(UnderWay, Answer)> {
        let is_open = |id: &RequestId| self.all.iter().any(|other| other.id() == Some(*id));
        let is_due = |it: &UnderWay| it.answer.is_some() && !it.follows.iter().any(is_open);
        let at = self.all.iter().position(is_due)?;
        let mut request = self.all.remove(at);
        let answer = request.answer.take()?;
        Some((request, answer))
    }

    /// Keeps new rounds from building on those that depend on an incomplete proposal. Otherwise
    /// each round on a busy key would fail with the one before it, for ever.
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
