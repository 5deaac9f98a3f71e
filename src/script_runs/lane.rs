//! A lane: the jobs of one client that follow each other, and how far they have come.
//!
//! A lane advances by *units*. A unit is one step of a pipeline, or a whole transaction. It is
//! *launched* when a round has run it, and *settled* when the round's answer lets it count.
//!
//! ```text
//!   settled │ in flight, in one or more rounds │ not launched
//!                                              ▲ cursor
//! ```
//!
//! If a unit does not count, no later one does, and the cursor goes back to it. Only an *idle*
//! lane, which has nothing in flight, waits for anything but its own rounds and the disk.

use std::collections::VecDeque;
use std::mem;
use std::ops::{Index, IndexMut};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Failure, Key, Outcome, Predecessor, Rejected, Unserved};
use nodesync_protocol::{Job, JobAfter, JobEnd, ReadConsistency, Reply, Step};
use nodesync_service::{RepairWait, Ticket};
use nodesync_store::{ColdMiss, PrefetchedValues, ReaderJob, Store};

use super::linger::OpenJobs;
use super::placement::Losses;

/// A job goes no further once its lane has made replies of this size since the job came. The client
/// may not be reading them.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The number of launched jobs that hint at the keys of the next scripts.
const PREVIOUS_JOBS: usize = 4;

/// A job goes no further after this time, so that its client gets the replies so far.
const JOB_TIME_MAX: Duration = Duration::from_millis(250);

/// After this many delays by the rounds of others, a lane lets all rounds in flight end first.
const DELAYS_MAX: u32 = 3;

/// Names a lane while it has jobs.
pub(super) type LaneId = usize;

/// A job without an end.
struct Pending<L> {
    way: L,
    job: Job,
    /// The number of steps that it came with.
    steps: usize,
    /// The ticket of the first request that was made after it came.
    arrival: Ticket,
    /// The lane's [`Lane::settled_bytes`] at that time.
    bytes_before: usize,
    /// The time at which its first step has begun.
    begun: Now,
    /// The number of its settled steps, …
    settled: usize,
    /// … and their results.
    end: Option<JobEnd>,
    /// The cold values of its declared keys, …
    values: Option<nodesync_store::Pending<PrefetchedValues>>,
    /// … and those that its runs have missed. They stay loaded until it ends.
    missed: Vec<nodesync_store::Pending<PrefetchedValues>>,
}

/// The end of a lane's launched units.
#[derive(Clone, Copy, Default)]
struct Cursor {
    job: usize,
    step: usize,
    /// The number of units in flight, …
    in_flight: usize,
    /// … and the request of the latest one.
    ticket: Ticket,
    /// The size of the replies up to here.
    bytes: usize,
}

/// The event that lets a lane go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LaneWait {
    /// Its turn in the queue.
    Turn,
    /// The end of a reader's job for its next unit.
    Disk,
    /// Another job: it has launched all that it has.
    Job,
    /// The answers to its units in flight.
    Answers,
    /// Those answers, after which its client gets all other steps back.
    Stop,
    /// The end of the present round, after which its next units go to the leader.
    Delegation,
    /// A call of [`Lanes::resume`] by the holder of its id.
    Holder,
}

/// The attempts at a lane's next unit.
#[derive(Default)]
pub(super) struct Attempts {
    /// No run begins after this time.
    pub deadline: Now,
    /// True if it needs a round of its own: more than a slice of time, or perhaps much memory.
    pub is_slow: bool,
    /// The number of times that it has waited for the round of others, or has failed with it.
    pub delays: u32,
    pub losses: Losses,
    /// The number of its runs that have ended at a cold value, …
    pub misses: u32,
    /// … and the number of the command at which the latest one has.
    pub missed_at: u32,
    /// Its wait for the repair of a damaged value, …
    pub repair: RepairWait,
    /// … and true once that has lasted too long.
    pub is_repair_overdue: bool,
    /// The keys of the long claim that it needs before its next run.
    pub long_claim: Option<Vec<Key>>,
    /// The slot that its latest run has found elsewhere, if it is another node's job.
    pub elsewhere: Option<u16>,
}

/// The jobs of one client.
pub(super) struct Lane<L> {
    jobs: VecDeque<Pending<L>>,
    cursor: Cursor,
    /// The cursor before its latest round.
    before_round: Cursor,
    /// The size of all settled replies.
    settled_bytes: usize,
    pub awaits: LaneWait,
    pub attempts: Attempts,
    /// True while all its plain writes run on the stage, because its scripts need more keys than
    /// they declare.
    pub stages_writes: bool,
    /// Its time in its latest round.
    pub took: Duration,
    /// The store has all that was committed when this request was made.
    pub fresh_at: Option<Ticket>,
    /// It has waited for an entry with the time of this request.
    pub ticked_at: Option<Ticket>,
}

impl<L> Lane<L> {
    /// Its oldest job.
    pub fn first(&mut self) -> &mut Job {
        &mut self.jobs[0].job
    }

    /// True if it has a unit to launch.
    pub fn has_next(&self) -> bool {
        self.cursor.job < self.jobs.len()
    }

    /// The job of its next unit, and the unit's first step.
    pub fn next(&self) -> (&Job, usize) {
        (&self.jobs[self.cursor.job].job, self.cursor.step)
    }

    /// Like [`Lane::next`], for a run that begins at `now`.
    pub fn begin_next(&mut self, now: Now) -> (&mut Job, usize) {
        let pending = &mut self.jobs[self.cursor.job];
        if self.cursor.step == 0 {
            pending.begun = now;
        }
        (&mut pending.job, self.cursor.step)
    }

    /// The reader's job for the cold values that its next job declares, unless it has had one.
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

    /// The reader's job for a command of its next unit.
    pub fn load_missed(&mut self, miss: ColdMiss) -> ReaderJob {
        let is_long = miss.is_long();
        let (mut job, values) = ReaderJob::new(move |store: &Store| miss.load(store));
        job.is_long = is_long;
        self.jobs[self.cursor.job].missed.push(values);
        job
    }

    /// True until the readers have done the jobs for its next unit.
    pub fn is_loading(&self) -> bool {
        self.jobs.get(self.cursor.job).is_some_and(|pending| {
            pending.values.iter().chain(pending.missed.last()).any(|values| !values.is_ready())
        })
    }

    /// The steps of the unit that it has launched last.
    pub fn latest(&self) -> &[Step] {
        let Cursor { job, step, .. } = self.cursor;
        let job = &self.jobs[job - usize::from(step == 0)].job;
        let end = if step == 0 { job.steps.len() } else { step };
        &job.steps[job.unit_at(end.saturating_sub(1))]
    }

    /// The steps that it has not launched.
    pub fn upcoming(&self) -> impl Iterator<Item = &Step> {
        let jobs = self.jobs.range(self.cursor.job..);
        jobs.flat_map(|pending| &pending.job.steps).skip(self.cursor.step)
    }

    /// The last steps of its previous few jobs, and the upcoming ones. Scripts that have yet to
    /// arrive are likely to need the same keys.
    pub fn nearby_steps(&self) -> impl Iterator<Item = &Step> {
        let previous = self.jobs.range(..self.cursor.job).rev().take(PREVIOUS_JOBS);
        previous.filter_map(|pending| pending.job.steps.last()).chain(self.upcoming())
    }

    /// The request of its latest unit in flight; `None` if it is idle.
    pub fn in_flight(&self) -> Option<Ticket> {
        (self.cursor.in_flight > 0).then_some(self.cursor.ticket)
    }

    /// The client's write before its jobs, until that is known to be complete.
    pub fn predecessor(&self) -> Option<Predecessor> {
        match self.jobs[0].job.after {
            Some(JobAfter::Write(predecessor)) => Some(predecessor),
            _ => None,
        }
    }

    /// True if the store has all that was committed when its next job came.
    pub fn is_fresh(&self) -> bool {
        let Pending { job, arrival, .. } = &self.jobs[self.cursor.job];
        job.consistency == ReadConsistency::Local || self.fresh_at >= Some(*arrival)
    }

    /// True if it has waited for an entry with a time after that job came. Once is enough.
    pub fn has_ticked(&self) -> bool {
        self.ticked_at >= Some(self.jobs[self.cursor.job].arrival)
    }

    /// True if its next job must not share a round.
    pub fn is_single(&self) -> bool {
        // Without space the leader refuses a whole entry if one of its commands adds data.
        self.attempts.is_slow || self.next().0.caller.growth_refusal.is_some()
    }

    /// True if it runs only while no request is under way.
    pub fn needs_drain(&self) -> bool {
        self.attempts.is_slow || self.attempts.delays >= DELAYS_MAX
    }

    /// True if its next step is a plain command that follows another one. The two must share an
    /// entry: an EXEC may rely on that instead of the states of its WATCH.
    pub fn is_amid_commands(&self) -> bool {
        let (job, at) = self.next();
        matches!(job.steps.get(..=at), Some([.., Step::Logged(_), Step::Logged(_)]))
    }

    /// True if its client must get the replies so far before the next unit runs.
    pub fn owes_replies(&self, now: Now) -> bool {
        let Pending { bytes_before, begun, .. } = &self.jobs[self.cursor.job];
        self.cursor.bytes.max(self.settled_bytes) - bytes_before > REPLY_BYTES_MAX
            || self.cursor.step > 0 && now.since(*begun) > JOB_TIME_MAX
    }

    /// The number of its oldest job's units that are not settled.
    pub fn units_of_first(&self) -> usize {
        let Pending { job, settled, .. } = &self.jobs[0];
        let units = if job.is_one_unit() { 1 } else { job.steps.len() - settled };
        units + usize::from(self.predecessor().is_some())
    }

    /// Counts the check of its predecessor as a unit of this request.
    pub fn launch_check(&mut self, ticket: Ticket) {
        self.cursor.in_flight += 1;
        self.cursor.ticket = ticket;
    }

    /// Moves the cursor past the next unit, which is in this request with replies of this size.
    pub fn launch(&mut self, ticket: Ticket, bytes: usize) {
        self.launch_check(ticket);
        let (job, cursor) = (&self.jobs[self.cursor.job].job, &mut self.cursor);
        (cursor.step, cursor.bytes) = (job.unit_at(cursor.step).end, cursor.bytes + bytes);
        if cursor.step == job.steps.len() {
            (cursor.job, cursor.step) = (cursor.job + 1, 0);
        }
    }

    /// Settles the check of its predecessor.
    pub fn settle_check(&mut self) {
        self.cursor.in_flight -= 1;
        self.first().after = None;
    }

    /// Takes back all units in flight.
    fn rewind(&mut self) {
        // A staged write may have caused the conflict.
        self.stages_writes = false;
        let step = self.jobs.front().map_or(0, |pending| pending.settled);
        self.cursor = Cursor { step, bytes: self.settled_bytes, ..Cursor::default() };
    }
}

impl<L> Pending<L> {
    /// Adds the results of its next unit.
    fn settle(&mut self, unit: JobEnd) {
        self.settled = self.job.unit_at(self.settled).end;
        match &mut self.end {
            Some(end) => end.append(unit),
            None => self.end = Some(unit),
        }
    }

    /// Gives its steps before `end` this error.
    fn refuse(&mut self, end: usize, unserved: Unserved) {
        if self.settled == 0 && end == self.job.steps.len() {
            (self.settled, self.end) = (end, Some(JobEnd::Unserved(unserved)));
        }
        while self.settled < end {
            self.settle(match self.job.steps[self.settled] {
                Step::Logged(_) => JobEnd::of_outcome(Outcome::Failed(Failure::Unserved(unserved))),
                _ => JobEnd::of_replies(vec![Reply::Unserved(unserved)], Vec::new()),
            });
        }
    }

    /// Ends the job after its settled steps.
    fn end(self, has_completed: bool, open: &mut OpenJobs) -> (L, JobEnd) {
        open.remove(self.steps);
        let Pending { way, mut job, settled, end, .. } = self;
        job.handle.end(has_completed);
        let Some(mut end) = end else { return (way, JobEnd::Returned(Box::new(job))) };
        if let JobEnd::Done { rest, .. } = &mut end {
            *rest = job.steps.split_off(settled);
        }
        (way, end)
    }
}

/// The lanes of all clients, and the order of their turns.
pub(super) struct Lanes<L> {
    all: Vec<Lane<L>>,
    /// The lanes without jobs.
    free: Vec<LaneId>,
    /// The lanes that await their turn.
    queue: VecDeque<LaneId>,
    /// The jobs that have ended, each with the way to its client.
    pub ended: Vec<(L, JobEnd)>,
    /// The count of all other jobs.
    pub open_jobs: OpenJobs,
}

impl<L> Lanes<L> {
    pub fn new() -> Lanes<L> {
        Lanes {
            all: Vec::new(),
            free: Vec::new(),
            queue: VecDeque::new(),
            ended: Vec::new(),
            open_jobs: OpenJobs::default(),
        }
    }

    /// The lanes that have jobs.
    pub fn open(&self) -> Vec<LaneId> {
        (0..self.all.len()).filter(|id| !self.all[*id].jobs.is_empty()).collect()
    }

    /// Takes a job. `arrival` is the ticket of the next request.
    pub fn submit(&mut self, way: L, job: Job, arrival: Ticket, deadline: Now) {
        let id = match &job.after {
            Some(JobAfter::Job(before)) if before.has_completed() != Some(true) => before.lane(),
            _ => Some(self.open_lane(deadline)),
        };
        let (begun, bytes_before) = (Now(0), id.map_or(0, |id| self[id].settled_bytes));
        let steps = job.steps.len();
        self.open_jobs.add(steps);
        let pending = Pending {
            way,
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

    fn open_lane(&mut self, deadline: Now) -> LaneId {
        let mut lane = Lane {
            jobs: VecDeque::new(),
            cursor: Cursor::default(),
            before_round: Cursor::default(),
            settled_bytes: 0,
            awaits: LaneWait::Job,
            attempts: Attempts { deadline, ..Attempts::default() },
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

    /// The lanes that await their turn, in their order.
    pub fn queued(&self) -> impl ExactSizeIterator<Item = &Lane<L>> {
        self.queue.iter().map(|id| &self.all[*id])
    }

    /// Begins the turn of that lane. The caller holds it from now on.
    pub fn take_front(&mut self) -> LaneId {
        let id = self.queue.pop_front().expect("the caller has looked at it");
        let lane = &mut self[id];
        (lane.awaits, lane.before_round) = (LaneWait::Holder, lane.cursor);
        id
    }

    /// Lets a lane wait for an event. Its turn comes after those of all others.
    pub fn set(&mut self, id: LaneId, awaits: LaneWait) {
        if mem::replace(&mut self[id].awaits, awaits) == LaneWait::Turn {
            self.queue.retain(|other| *other != id);
        }
        if awaits == LaneWait::Turn {
            self.queue.push_back(id);
        }
    }

    /// Puts lanes at the front of the queue, in their order.
    pub fn resume(&mut self, ids: &[LaneId]) {
        for &id in ids.iter().rev() {
            self.set(id, LaneWait::Holder);
            self[id].awaits = LaneWait::Turn;
            self.queue.push_front(id);
        }
    }

    /// Lets a lane's oldest unit in flight count. Its next one may begin until `deadline`.
    pub fn settle(&mut self, id: LaneId, unit: JobEnd, bytes: usize, deadline: Now) {
        let lane = &mut self.all[id];
        lane.cursor.in_flight -= 1;
        lane.settled_bytes += bytes;
        // A lane that waits for its answers has tried its next unit already.
        let is_slow = lane.attempts.is_slow && lane.awaits == LaneWait::Answers;
        lane.attempts = Attempts { deadline, is_slow, ..Attempts::default() };
        lane.jobs[0].settle(unit);
        if let Some(pending) = lane.jobs.pop_front_if(|it| it.settled == it.job.steps.len()) {
            lane.cursor.job -= 1;
            self.ended.push(pending.end(true, &mut self.open_jobs));
        }
    }

    /// Lets a lane go on if all its units are settled.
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

    /// Takes back a lane's units in flight, which have done nothing. The caller then holds it.
    pub fn rewind(&mut self, id: LaneId) {
        self[id].rewind();
        self.set(id, LaneWait::Holder);
    }

    /// Takes back a lane's units in the present round. True if it is idle now, and the caller holds
    /// it.
    pub fn leave_round(&mut self, id: LaneId) -> bool {
        let lane = &mut self[id];
        lane.cursor = lane.before_round;
        let is_idle = lane.in_flight().is_none();
        self.set(id, if is_idle { LaneWait::Holder } else { LaneWait::Answers });
        is_idle
    }

    /// Launches no more of a lane. Its client gets the other steps back.
    pub fn stop(&mut self, id: LaneId) {
        self.set(id, LaneWait::Stop);
        self.wake_if_idle(id);
    }

    /// Stops an idle lane. If its next job has not begun and starts with a step that needs the
    /// interpreter, `end` makes the end of that job.
    pub fn stop_with(&mut self, id: LaneId, end: impl FnOnce(Job) -> JobEnd) {
        let is_concerned = |it: &mut Pending<L>| {
            it.settled == 0 && !matches!(it.job.steps.first(), Some(Step::Logged(_)))
        };
        if let Some(Pending { way, job, steps, .. }) = self[id].jobs.pop_front_if(is_concerned) {
            self.open_jobs.remove(steps);
            job.handle.end(false);
            self.ended.push((way, end(job)));
        }
        self.close(id);
    }

    /// Ends a lane whose request was not served. Its units in flight share that fate.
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
                // They would only wait for the same refusal.
                Unserved::Rejected(_) if cursor.step > 0 || cursor.job == 0 => {
                    pending.refuse(pending.job.steps.len(), unserved);
                }
                Unserved::Rejected(_) => {}
            }
        }
        self.close(id);
    }

    /// Ends an idle lane with an error for its next scripts. A plain command is judged by itself.
    pub fn refuse_scripts(&mut self, id: LaneId, unserved: Unserved) {
        let pending = &mut self[id].jobs[0];
        let steps = pending.job.steps[pending.settled..].iter();
        let scripts = steps.take_while(|step| !matches!(step, Step::Logged(_))).count();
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
