//! A client's scripts must take effect in the order of its pipeline, although several of them are
//! in flight at once and any may have to run again. A *lane* queues the *jobs* of one client
//! (scripts with the plain commands between them, or a MULTI), and tracks how far they have come.
//! [`Lanes`] gives the lanes their turns by user, and collects the results of the ended jobs.
//!
//! A lane advances by *units*. A unit is one step of a pipeline, or a whole transaction. A unit is
//! *launched* when a *round* (a batch that shares one log entry) has run it, and *settled* when the
//! answer to the round's request lets it count.
//!
//! ```text
//!   settled │ in flight, in one or more rounds │ not launched
//!                                              ▲ cursor
//! ```
//!
//! If a unit does not count, no later unit does, and the cursor goes back to that unit. A lane with
//! units in flight waits only for its own rounds and the disk. An *idle* lane, which has nothing in
//! flight, may also wait for other events.
//!
//! A [`Ticket`] numbers the Raft requests (proposals and ReadIndexes) of all lanes in ascending
//! order. A *cold* value is only on disk.

use std::collections::VecDeque;
use std::mem;
use std::ops::{Index, IndexMut};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Failure, Key, Outcome, Predecessor, Rejected, Unserved};
use nodesync_protocol::{Job, JobEnd, JobPredecessor, JobStep, ReadConsistency, Reply};
use nodesync_service::{RepairWait, Ticket};
use nodesync_store::{ColdMiss, PrefetchedValues, ReaderJob, Store};

use super::fair_queue::{FairQueue, UserId};
use super::linger::OpenJobs;
use super::placement::LostRuns;

/// A job stops once its lane has made replies of this size since the job arrived. The client may
/// not be reading them.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The number of launched jobs that hint at the keys of the next scripts.
const PREVIOUS_JOBS: usize = 4;

/// A job stops after this time, so that its client gets the replies so far.
const JOB_TIME_MAX: Duration = Duration::from_millis(250);

/// After this many delays by other clients' rounds, a lane runs only once no round is in flight.
const DELAYS_MAX: u32 = 3;

/// Identifies a lane while it has jobs.
pub(super) type LaneId = usize;

/// A job that has not ended.
struct PendingJob<L> {
    reply_to: L,
    job: Box<Job>,
    /// The number of steps that the job arrived with.
    steps: usize,
    /// The ticket of the first request that was made after the job arrived.
    arrival: Ticket,
    /// The lane's [`Lane::settled_bytes`] when the job arrived.
    bytes_before: usize,
    /// The time at which the job's first step has begun.
    begun: Now,
    /// The number of settled steps.
    settled: usize,
    /// The results of the settled steps.
    end: Option<JobEnd>,
    /// The cold values of the job's declared keys.
    values: Option<nodesync_store::Pending<PrefetchedValues>>,
    /// The cold values that the job's runs have missed. They stay loaded until the job ends.
    missed: Vec<nodesync_store::Pending<PrefetchedValues>>,
}

/// The position after a lane's last launched unit.
#[derive(Clone, Copy, Default)]
struct LaneCursor {
    job: usize,
    step: usize,
    /// The number of units in flight.
    in_flight: usize,
    /// The request of the latest unit in flight.
    ticket: Ticket,
    /// The size of the replies up to this position.
    bytes: usize,
}

/// The event that a lane waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LaneWait {
    /// The lane's turn in the queue.
    Turn,
    /// A reader thread has loaded the cold values of the next unit.
    Disk,
    /// A further job: the lane has launched all its units.
    Job,
    /// The answers to the units in flight.
    Answers,
    /// The answers to the units in flight, after which the client gets all other steps back.
    Stop,
    /// The end of the current round, after which the next units go to the leader.
    Delegation,
    /// A call of [`Lanes::resume`] by the code that *holds* the lane, that is, keeps its id.
    Holder,
}

/// The history and the limits of the attempts to run a lane's next unit.
#[derive(Default)]
pub(super) struct UnitAttempts {
    /// No run begins after this time.
    pub deadline: Now,
    /// True if the unit needs a round of its own: it takes more than a time slice, or perhaps much
    /// memory.
    pub is_slow: bool,
    /// How often the unit has waited for another client's round, or has failed with that round.
    pub delays: u32,
    pub losses: LostRuns,
    /// The number of runs that have stopped at a cold value.
    pub misses: u32,
    /// The number of the command at which the latest of those runs has stopped.
    pub missed_at: u32,
    /// The unit's wait for the repair of a damaged value.
    pub repair: RepairWait,
    /// True once the wait for the repair has lasted too long.
    pub is_repair_overdue: bool,
    /// The keys of the long claim, under which the leader delays other writes, that the unit needs
    /// before its next run. An empty list claims all keys.
    pub long_claim: Option<Vec<Key>>,
    /// For a job that another node has forwarded: the slot that its latest run has found in another
    /// Raft group.
    pub elsewhere: Option<u16>,
}

/// The jobs of one client.
pub(super) struct Lane<L> {
    /// The user of the first job. Its time pays for the lane's turns.
    pub user: UserId,
    jobs: VecDeque<PendingJob<L>>,
    cursor: LaneCursor,
    /// The cursor before the lane's latest round.
    before_round: LaneCursor,
    /// The size of all settled replies.
    settled_bytes: usize,
    pub awaits: LaneWait,
    pub attempts: UnitAttempts,
    /// True while all plain writes of the lane run on the round's *stage* (its private copy of the
    /// keys), because the lane's scripts need more keys than they declare.
    pub stages_writes: bool,
    /// The time that the lane has taken in its latest round.
    pub took: Duration,
    /// The store has every entry that was committed when this request was made.
    pub fresh_at: Option<Ticket>,
    /// The lane has waited for a *tick*: an entry that advances the log's time to that of this
    /// request.
    pub ticked_at: Option<Ticket>,
}

impl<L> Lane<L> {
    /// The oldest job.
    pub fn first(&mut self) -> &mut Job {
        &mut self.jobs[0].job
    }

    /// True if the lane has a unit to launch.
    pub fn has_next(&self) -> bool {
        self.cursor.job < self.jobs.len()
    }

    /// The job of the next unit, and the unit's first step.
    pub fn next(&self) -> (&Job, usize) {
        (&self.jobs[self.cursor.job].job, self.cursor.step)
    }

    /// Returns the next unit as [`Lane::next`] does, and notes that its run begins at `now`.
    pub fn begin_next(&mut self, now: Now) -> (&mut Box<Job>, usize) {
        let pending = &mut self.jobs[self.cursor.job];
        if self.cursor.step == 0 {
            pending.begun = now;
        }
        (&mut pending.job, self.cursor.step)
    }

    /// Takes the job of the next unit for a run on another thread, with the unit's first step. The
    /// caller must hold the lane until [`Lane::return_next`].
    pub fn lend_next(&mut self, now: Now) -> (Box<Job>, usize) {
        let (job, at) = self.begin_next(now);
        let empty = Job::new(Vec::new(), job.consistency, job.caller.clone());
        (mem::replace(job, Box::new(empty)), at)
    }

    /// Takes back the job of [`Lane::lend_next`].
    pub fn return_next(&mut self, job: Box<Job>) {
        self.jobs[self.cursor.job].job = job;
    }

    /// Returns a reader job that loads the cold values of the next job's declared keys. `None` if
    /// there are none, or if they were requested before.
    pub fn begin_loading(&mut self, store: &Store) -> Option<ReaderJob> {
        let pending = &mut self.jobs[self.cursor.job];
        if self.cursor.step > 0 || pending.values.is_some() {
            return None;
        }
        let (mut values, mut name) = (PrefetchedValues::default(), Vec::new());
        for step in &pending.job.steps {
            step.for_each_declared_key(&mut name, &mut |key| values.add(store, key));
        }
        if values.is_empty() {
            return None;
        }
        let (job, values) = ReaderJob::new(move |store: &Store| values.load(store));
        pending.values = Some(values);
        Some(job)
    }

    /// Returns a reader job that loads the cold value which a command of the next unit has missed.
    pub fn load_missed(&mut self, miss: ColdMiss) -> ReaderJob {
        let is_long = miss.is_long();
        let (mut job, values) = ReaderJob::new(move |store: &Store| miss.load(store));
        job.is_long = is_long;
        self.jobs[self.cursor.job].missed.push(values);
        job
    }

    /// True until the reader threads have loaded the values for the next unit.
    pub fn is_loading(&self) -> bool {
        self.jobs.get(self.cursor.job).is_some_and(|pending| {
            pending.values.iter().chain(pending.missed.last()).any(|values| !values.is_ready())
        })
    }

    /// The steps of the unit that was launched last.
    pub fn latest(&self) -> &[JobStep] {
        let LaneCursor { job, step, .. } = self.cursor;
        let job = &self.jobs[job - usize::from(step == 0)].job;
        let end = if step == 0 { job.steps.len() } else { step };
        &job.steps[job.unit_at(end.saturating_sub(1))]
    }

    /// The steps that are not launched yet.
    pub fn upcoming(&self) -> impl Iterator<Item = &JobStep> {
        let jobs = self.jobs.range(self.cursor.job..);
        jobs.flat_map(|pending| &pending.job.steps).skip(self.cursor.step)
    }

    /// The last steps of the previous few jobs, and all upcoming steps. Scripts that have yet to
    /// arrive are likely to need the same keys.
    pub fn nearby_steps(&self) -> impl Iterator<Item = &JobStep> {
        let previous = self.jobs.range(..self.cursor.job).rev().take(PREVIOUS_JOBS);
        previous.filter_map(|pending| pending.job.steps.last()).chain(self.upcoming())
    }

    /// The request of the latest unit in flight. `None` if the lane is idle.
    pub fn in_flight(&self) -> Option<Ticket> {
        (self.cursor.in_flight > 0).then_some(self.cursor.ticket)
    }

    /// The plain write that the client has sent before these jobs, until the write is known to be
    /// complete.
    pub fn predecessor(&self) -> Option<Predecessor> {
        match self.jobs[0].job.after {
            Some(JobPredecessor::Write(predecessor)) => Some(predecessor),
            _ => None,
        }
    }

    /// True if the store has every entry that was committed when the next job arrived.
    pub fn is_fresh(&self) -> bool {
        let PendingJob { job, arrival, .. } = &self.jobs[self.cursor.job];
        job.consistency == ReadConsistency::Local || self.fresh_at >= Some(*arrival)
    }

    /// True if the lane has waited for a tick since the next job arrived. One tick is enough.
    pub fn has_ticked(&self) -> bool {
        self.ticked_at >= Some(self.jobs[self.cursor.job].arrival)
    }

    /// True if the next job must not share a round.
    pub fn is_single(&self) -> bool {
        // Without space the leader refuses a whole entry if one of its commands adds data.
        // NOLOOP tells a client's own changes by their entry.
        let job = self.next().0;
        self.attempts.is_slow || job.caller.growth_refusal.is_some() || job.no_loop
    }

    /// True if the lane runs only while no request is in flight.
    pub fn needs_drain(&self) -> bool {
        self.attempts.is_slow || self.attempts.delays >= DELAYS_MAX
    }

    /// True if the next unit has a script, and its latest run has taken at least `time`.
    pub fn has_slow_script(&self, time: Duration) -> bool {
        let needs_interpreter = |(job, at): (&Job, usize)| {
            let is_plain = |step: &JobStep| matches!(step, JobStep::Logged(_) | JobStep::Failed(_));
            !job.steps[job.unit_at(at)].iter().all(is_plain)
        };
        self.attempts.is_slow
            && self.took >= time
            && self.attempts.elsewhere.is_none()
            && needs_interpreter(self.next())
    }

    /// The wait of a lane whose turn ends before its next unit.
    pub fn next_turn(&self) -> LaneWait {
        let can_follow = self.next().0.caller.level.rules().has_pipelines;
        if can_follow { LaneWait::Turn } else { LaneWait::Stop }
    }

    /// True if the next step is a plain command that follows another plain command. The two must
    /// share an entry: an EXEC may rely on that instead of the key states of its WATCH.
    pub fn is_amid_commands(&self) -> bool {
        let (job, at) = self.next();
        matches!(job.steps.get(..=at), Some([.., JobStep::Logged(_), JobStep::Logged(_)]))
    }

    /// True if the client must get the replies so far before the next unit runs.
    pub fn owes_replies(&self, now: Now) -> bool {
        let PendingJob { bytes_before, begun, .. } = &self.jobs[self.cursor.job];
        self.cursor.bytes.max(self.settled_bytes) - bytes_before > REPLY_BYTES_MAX
            || self.cursor.step > 0 && now.since(*begun) > JOB_TIME_MAX
    }

    /// The number of unsettled units of the oldest job.
    pub fn units_of_first(&self) -> usize {
        let PendingJob { job, settled, .. } = &self.jobs[0];
        let units = if job.is_one_unit() { 1 } else { job.steps.len() - settled };
        units + usize::from(self.predecessor().is_some())
    }

    /// Counts the check that the [predecessor](Lane::predecessor) is complete as a unit of this
    /// request.
    pub fn launch_check(&mut self, ticket: Ticket) {
        self.cursor.in_flight += 1;
        self.cursor.ticket = ticket;
    }

    /// Moves the cursor past the next unit, which travels in request `ticket` and has replies of
    /// `bytes`.
    pub fn launch(&mut self, ticket: Ticket, bytes: usize) {
        self.launch_check(ticket);
        let (job, cursor) = (&self.jobs[self.cursor.job].job, &mut self.cursor);
        (cursor.step, cursor.bytes) = (job.unit_at(cursor.step).end, cursor.bytes + bytes);
        if cursor.step == job.steps.len() {
            (cursor.job, cursor.step) = (cursor.job + 1, 0);
        }
    }

    /// Notes that the predecessor is complete.
    pub fn settle_check(&mut self) {
        self.cursor.in_flight -= 1;
        self.first().after = None;
    }

    /// Takes back all units in flight.
    fn rewind(&mut self) {
        // A staged write may have caused the conflict.
        self.stages_writes = false;
        let step = self.jobs.front().map_or(0, |pending| pending.settled);
        self.cursor = LaneCursor { step, bytes: self.settled_bytes, ..LaneCursor::default() };
    }
}

impl<L> PendingJob<L> {
    /// Adds the results of the next unit.
    fn settle(&mut self, unit: JobEnd) {
        self.settled = self.job.unit_at(self.settled).end;
        match &mut self.end {
            Some(end) => end.append(unit),
            None => self.end = Some(unit),
        }
    }

    /// Fails the unsettled steps before `end` with this error: they are not done, or their fate is
    /// unknown.
    fn refuse(&mut self, end: usize, unserved: Unserved) {
        if self.settled == 0 && end == self.job.steps.len() {
            (self.settled, self.end) = (end, Some(JobEnd::Unserved(unserved)));
        }
        while self.settled < end {
            self.settle(match self.job.steps[self.settled] {
                JobStep::Logged(_) => {
                    JobEnd::of_outcome(Outcome::Failed(Failure::Unserved(unserved)))
                }
                _ => JobEnd::of_replies(vec![Reply::Unserved(unserved)], Vec::new()),
            });
        }
    }

    /// Ends the job after its settled steps.
    fn end(self, has_completed: bool, open: &mut OpenJobs) -> (L, JobEnd) {
        open.remove(self.steps);
        let PendingJob { reply_to, mut job, settled, end, .. } = self;
        job.handle.end(has_completed);
        let Some(mut end) = end else { return (reply_to, JobEnd::Returned(job)) };
        if let JobEnd::Done { rest, .. } = &mut end {
            *rest = job.steps.split_off(settled);
        }
        (reply_to, end)
    }
}

/// The lanes of all clients, and the order of their turns.
pub(super) struct Lanes<L> {
    all: Vec<Lane<L>>,
    /// The lanes without jobs.
    free: Vec<LaneId>,
    /// The lanes that await their turn.
    pub queue: FairQueue<LaneId>,
    /// The jobs that have ended, each with the address of its client.
    pub ended: Vec<(L, JobEnd)>,
    /// Counts the jobs that have not ended.
    pub open_jobs: OpenJobs,
}

impl<L> Lanes<L> {
    pub fn new() -> Lanes<L> {
        Lanes {
            all: Vec::new(),
            free: Vec::new(),
            queue: FairQueue::new(),
            ended: Vec::new(),
            open_jobs: OpenJobs::default(),
        }
    }

    /// The lanes that have jobs.
    pub fn open(&self) -> Vec<LaneId> {
        (0..self.all.len()).filter(|id| !self.all[*id].jobs.is_empty()).collect()
    }

    /// Appends a job to its client's lane. `arrival` is the ticket of the next request.
    pub fn submit(
        &mut self,
        reply_to: L,
        job: Box<Job>,
        user: UserId,
        arrival: Ticket,
        deadline: Now,
    ) {
        let id = match &job.after {
            Some(JobPredecessor::Job(before)) if before.has_completed() != Some(true) => {
                before.lane()
            }
            _ => Some(self.open_lane(user, deadline)),
        };
        let (begun, bytes_before) = (Now(0), id.map_or(0, |id| self[id].settled_bytes));
        let steps = job.steps.len();
        self.open_jobs.add(steps);
        let pending = PendingJob {
            reply_to,
            job,
            steps,
            arrival,
            bytes_before,
            begun,
            settled: 0,
            end: None,
            values: None,
            missed: Vec::new(),
        };
        let Some(id) = id else { return self.ended.push(pending.end(false, &mut self.open_jobs)) };
        pending.job.handle.set_lane(id);
        self[id].jobs.push_back(pending);
        if self[id].awaits == LaneWait::Job {
            self.set(id, LaneWait::Turn);
        }
    }

    fn open_lane(&mut self, user: UserId, deadline: Now) -> LaneId {
        let mut lane = Lane {
            user,
            jobs: VecDeque::new(),
            cursor: LaneCursor::default(),
            before_round: LaneCursor::default(),
            settled_bytes: 0,
            awaits: LaneWait::Job,
            attempts: UnitAttempts { deadline, ..UnitAttempts::default() },
            stages_writes: false,
            took: Duration::ZERO,
            fresh_at: None,
            ticked_at: None,
        };
        let Some(id) = self.free.pop() else {
            lane.jobs.reserve_exact(1);
            self.all.push(lane);
            return self.all.len() - 1;
        };
        lane.jobs = mem::take(&mut self[id].jobs);
        self[id] = lane;
        id
    }

    /// The lane whose turn is next.
    pub fn front(&self) -> Option<&Lane<L>> {
        self.queue.front().map(|id| &self.all[*id])
    }

    /// The lanes of the user whose turn it is that await their turn, in their order.
    pub fn queued(&self) -> impl ExactSizeIterator<Item = &Lane<L>> {
        self.queue.upcoming().map(|id| &self.all[*id])
    }

    /// Begins the turn of the lane at the front of the queue. The caller then holds the lane.
    pub fn take_front(&mut self) -> LaneId {
        let id = self.queue.pop().expect("the caller has looked at it");
        let lane = &mut self[id];
        (lane.awaits, lane.before_round) = (LaneWait::Holder, lane.cursor);
        id
    }

    /// Lets a lane wait for an event. With [`LaneWait::Turn`] it goes after its user's other lanes.
    pub fn set(&mut self, id: LaneId, awaits: LaneWait) {
        let user = self[id].user;
        if mem::replace(&mut self[id].awaits, awaits) == LaneWait::Turn {
            self.queue.retain(user, |other| *other != id);
        }
        if awaits == LaneWait::Turn {
            self.queue.push_back(user, id);
        }
    }

    /// Puts lanes before the other lanes of their users, in their order.
    pub fn resume(&mut self, ids: &[LaneId]) {
        for &id in ids.iter().rev() {
            self.set(id, LaneWait::Holder);
            self[id].awaits = LaneWait::Turn;
            self.queue.push_front(self.all[id].user, id);
        }
    }

    /// Lets a lane's oldest unit in flight count. The next unit may begin until `deadline`.
    pub fn settle(&mut self, id: LaneId, unit: JobEnd, bytes: usize, deadline: Now) {
        let lane = &mut self.all[id];
        lane.cursor.in_flight -= 1;
        lane.settled_bytes += bytes;
        // A lane that waits for its answers has tried its next unit already.
        let is_slow = lane.attempts.is_slow && lane.awaits == LaneWait::Answers;
        lane.attempts = UnitAttempts { deadline, is_slow, ..UnitAttempts::default() };
        lane.jobs[0].settle(unit);
        if let Some(pending) =
            lane.jobs.pop_front_if(|first| first.settled == first.job.steps.len())
        {
            lane.cursor.job -= 1;
            self.ended.push(pending.end(true, &mut self.open_jobs));
        }
    }

    /// Resumes or closes a lane if all its launched units are settled.
    pub fn wake_if_idle(&mut self, id: LaneId) {
        let lane = &self[id];
        if lane.in_flight().is_some() {
            return;
        }
        if lane.jobs.is_empty() || lane.awaits == LaneWait::Stop {
            self.close(id);
        } else if lane.awaits == LaneWait::Answers {
            self.resume(&[id]);
        }
    }

    /// Takes back a lane's units in flight, which have had no effect. The caller then holds the
    /// lane.
    pub fn rewind(&mut self, id: LaneId) {
        self[id].rewind();
        self.set(id, LaneWait::Holder);
    }

    /// Takes back a lane's units in the current round. True if the lane is idle afterwards; then
    /// the caller holds it.
    pub fn leave_round(&mut self, id: LaneId) -> bool {
        let lane = &mut self[id];
        lane.cursor = lane.before_round;
        let is_idle = lane.in_flight().is_none();
        self.set(id, if is_idle { LaneWait::Holder } else { LaneWait::Answers });
        is_idle
    }

    /// Launches no further unit of a lane. Its client gets the remaining steps back.
    pub fn stop(&mut self, id: LaneId) {
        self.set(id, LaneWait::Stop);
        self.wake_if_idle(id);
    }

    /// Stops an idle lane. If its next job has not begun, and starts with a step that needs the
    /// interpreter, `end` makes the result of that job.
    pub fn stop_with(&mut self, id: LaneId, end: impl FnOnce(Box<Job>) -> JobEnd) {
        let is_concerned = |pending: &mut PendingJob<L>| {
            pending.settled == 0 && !matches!(pending.job.steps.first(), Some(JobStep::Logged(_)))
        };
        if let Some(PendingJob { reply_to, job, steps, .. }) =
            self[id].jobs.pop_front_if(is_concerned)
        {
            self.open_jobs.remove(steps);
            job.handle.end(false);
            self.ended.push((reply_to, end(job)));
        }
        self.close(id);
    }

    /// Ends a lane whose request was not served. Its units in flight get the same error.
    pub fn refuse(&mut self, id: LaneId, unserved: Unserved) {
        // The client's own write may have filled the node's queue, and would do so at each retry.
        // The client gets its jobs back, and sends them when that write has ended.
        if unserved == Rejected::Busy.into() && self[id].predecessor().is_some() {
            return self.close(id);
        }
        let Lane { jobs, cursor, .. } = &mut self[id];
        for pending in jobs.range_mut(..cursor.job) {
            pending.refuse(pending.job.steps.len(), unserved);
        }
        if let Some(pending) = jobs.get_mut(cursor.job) {
            match unserved {
                // The steps after the cursor are certainly not done.
                Unserved::Unknown(_) => pending.refuse(cursor.step, unserved),
                // The steps after the cursor would only wait for the same refusal.
                Unserved::Rejected(_) if cursor.step > 0 || cursor.job == 0 => {
                    pending.refuse(pending.job.steps.len(), unserved);
                }
                Unserved::Rejected(_) => {}
            }
        }
        self.close(id);
    }

    /// Ends an idle lane with an error for its next scripts. A plain command after them goes back
    /// to the client's connection, and gets its own try.
    pub fn refuse_scripts(&mut self, id: LaneId, unserved: Unserved) {
        let pending = &mut self[id].jobs[0];
        let steps = pending.job.steps[pending.settled..].iter();
        let scripts = steps.take_while(|step| !matches!(step, JobStep::Logged(_))).count();
        pending.refuse(pending.settled + scripts, unserved);
        self.close(id);
    }

    /// Ends all jobs of a lane after their settled steps.
    fn close(&mut self, id: LaneId) {
        self.set(id, LaneWait::Holder);
        let jobs = &mut self.all[id].jobs;
        while let Some(pending) = jobs.pop_front() {
            self.ended.push(pending.end(false, &mut self.open_jobs));
        }
        jobs.shrink_to(1);
        self.free.push(id);
    }
}

impl<L> Index<LaneId> for Lanes<L> {
    type Output = Lane<L>;

    fn index(&self, id: LaneId) -> &Lane<L> {
        &self.all[id]
    }
}

impl<L> IndexMut<LaneId> for Lanes<L> {
    fn index_mut(&mut self, id: LaneId) -> &mut Lane<L> {
        &mut self.all[id]
    }
}
