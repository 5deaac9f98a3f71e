//! Loads the *cold* values of a write (those that tiering has moved to disk) before the write is
//! proposed.
//!
//! All clients wait while the apply thread reads the disk, and that thread cannot skip a write
//! whose value is damaged. Before the proposal only one client waits, and that client can get an
//! error. So reader threads load the values first. A command whose value stays damaged is
//! *withheld*: a placeholder that does nothing takes its place in the proposal.
//!
//! Reads and scripts use `RepairWait` too, the wait for a peer's copy of a damaged value.

use std::ops::Range;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Consumer, Failure, KeyState, Outcome, QueuePlace, Reserved, Version};
use nodesync_commands::{Command, Exec};
use nodesync_store::{Loads, Pending, ReaderJob, Store};

use crate::cold::load_wait::{LoadAdmission, LoadWait};
use crate::forwarding::forwarded::with_bytes;

/// The most reader threads that share the loads of one request.
const JOBS_MAX: usize = 8;

/// The longest wait of a write for working memory, the node's bounded pool for requests and
/// replies.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(4);

/// Lets a request that has met a damaged block wait for a peer's copy.
#[derive(Debug, Default)]
pub struct RepairWait {
    until: Option<Now>,
}

impl RepairWait {
    /// The time between two attempts.
    pub const PAUSE: Duration = Duration::from_millis(25);

    /// The longest wait of a request, for all its keys together.
    const WAIT_MAX: Duration = Duration::from_millis(500);

    /// Notes a failed load. True if the request tries again.
    pub fn goes_on(&mut self, now: Now) -> bool {
        now < *self.until.get_or_insert(now + RepairWait::WAIT_MAX)
    }
}

/// The loads of one request.
#[derive(Debug, Default)]
pub struct WriteLoads {
    commands: Bytes,
    /// The loads of the first attempt, until that begins.
    first_plan: Option<Loads>,
    /// Each job returns its values, or the numbers of the commands that it could not load.
    jobs: Vec<Pending<Result<Loads, Vec<Range<usize>>>>>,
    /// The working memory of the jobs.
    reserved: Reserved,
    memory_wait: LoadWait,
    /// True while the next attempt waits for memory, and so may begin before `retry_at`.
    awaits_memory: bool,
    /// The loaded values. The apply thread finds them in memory for as long as they are kept here.
    loaded: Vec<Loads>,
    retry_at: Option<Now>,
    repair: RepairWait,
    /// True if a job may scan for an unbounded time.
    is_long: bool,
    waits_since: Option<Now>,
    /// The positions of the outcomes of the commands that were not proposed.
    withheld: Vec<usize>,
}

/// The result of [`WriteLoads::poll`].
pub enum Loading {
    /// The reader threads are loading, and will wake the owner of their jobs.
    Running,
    /// Poll again when woken, at the latest at this time.
    Paused(Now),
    /// Propose these commands, and give their outcomes to [`WriteLoads::explain`].
    Ready(Bytes),
}

impl WriteLoads {
    /// Plans the loads of these encoded commands; the first poll begins them. `None` if all values
    /// are in memory.
    pub fn plan(store: &Store, commands: &Bytes) -> Option<Box<WriteLoads>> {
        Some(Box::new(WriteLoads {
            first_plan: Some(store.plan_loads(commands)?),
            commands: commands.clone(),
            retry_at: Some(Now(0)),
            ..WriteLoads::default()
        }))
    }

    /// Makes a damaged value fail its command at once, without waiting for repair, because other
    /// clients share the request.
    pub fn skip_repair_wait(&mut self) {
        self.repair.until = Some(Now(0));
    }

    fn submit(&mut self, plan: Loads, reserved: Reserved, submit: &mut dyn FnMut(ReaderJob)) {
        self.reserved = reserved;
        self.is_long |= plan.is_long();
        let mut jobs = Vec::new();
        for part in plan.split(JOBS_MAX) {
            let is_long = part.is_long();
            let (mut job, pending) = ReaderJob::new(move |store: &Store| part.run(store));
            job.is_long = is_long;
            jobs.push(job);
            self.jobs.push(pending);
        }
        ReaderJob::batch(&mut jobs);
        jobs.into_iter().for_each(submit);
    }

    /// The time of the next poll. `None` while the reader threads work.
    pub fn next_at(&self) -> Option<Now> {
        self.retry_at.or_else(|| self.jobs.iter().all(Pending::is_ready).then_some(Now(0)))
    }

    /// Advances the loads. `place` and `waker` serve the wait for working memory, and `submit`
    /// takes jobs for the reader threads.
    pub fn poll(
        &mut self,
        now: Now,
        store: &Store,
        place: &mut QueuePlace,
        waker: &Waker,
        submit: &mut dyn FnMut(ReaderJob),
    ) -> Loading {
        let has_turn = self.awaits_memory && place.has_turn();
        if self.retry_at.take_if(|at| *at <= now || has_turn).is_some() {
            // The records may have changed during a pause.
            let plan = self.first_plan.take().or_else(|| store.plan_loads(&self.commands));
            let plan = plan.unwrap_or_default();
            let bytes = plan.bytes() as usize;
            match self.memory_wait.poll(store, bytes, now, MEMORY_WAIT_MAX, place, waker) {
                LoadAdmission::Granted(reserved) => self.submit(plan, reserved, submit),
                LoadAdmission::Waiting(until) => self.retry_at = Some(until),
                // Never refuse: this write may be the one that frees memory.
                LoadAdmission::Overdue => {
                    self.submit(plan, store.working_memory().force(Consumer::Load, bytes), submit);
                }
            }
            self.awaits_memory = self.retry_at.is_some();
        }
        if let Some(at) = self.retry_at {
            return Loading::Paused(at);
        }
        if !self.jobs.iter().all(Pending::is_ready) {
            return Loading::Running;
        }
        let mut damaged: Vec<Range<usize>> = Vec::new();
        (self.loaded, self.reserved) = Default::default();
        for result in self.jobs.drain(..).filter_map(|job| job.take()) {
            match result {
                Ok(loads) => self.loaded.push(loads),
                Err(numbers) => damaged.extend(numbers),
            }
        }
        if damaged.is_empty() {
            return Loading::Ready(std::mem::take(&mut self.commands));
        }
        if self.repair.goes_on(now) {
            return Loading::Paused(*self.retry_at.insert(now + RepairWait::PAUSE));
        }
        let (mut proposed, mut position) = (Vec::new(), 0);
        for (command, bytes, is_damaged) in with_damage(&self.commands, damaged) {
            if is_damaged {
                put_placeholder(&command, &mut proposed);
                self.withheld.push(position);
            } else {
                proposed.extend_from_slice(bytes);
            }
            position += usize::from(command.has_outcome());
        }
        Loading::Ready(proposed.into())
    }

    /// The time from which the wait for the readers counts against the request's time-out.
    pub fn waits_since(&mut self, now: Now) -> Now {
        if self.is_long { now } else { *self.waits_since.get_or_insert(now) }
    }

    /// True if a command was withheld from the proposal.
    pub fn has_withheld(&self) -> bool {
        !self.withheld.is_empty()
    }

    /// Gives the withheld commands their error.
    pub fn explain(&self, outcomes: &mut [Outcome]) {
        for position in &self.withheld {
            if let Some(outcome) = outcomes.get_mut(*position) {
                *outcome = Outcome::Failed(Failure::Unreadable);
            }
        }
    }
}

/// The commands of a batch, each with its bytes and with whether its number is in `damaged`.
pub fn with_damage(
    batch: &[u8],
    damaged: Vec<Range<usize>>,
) -> impl Iterator<Item = (Command<'_>, &[u8], bool)> {
    let mut mask = vec![false; with_bytes(batch).count()];
    damaged.into_iter().for_each(|numbers| mask[numbers].fill(true));
    with_bytes(batch).zip(mask).map(|((command, bytes), is_damaged)| (command, bytes, is_damaged))
}

/// Encodes a transaction that takes the place of a command, and does nothing.
pub fn put_placeholder(command: &Command<'_>, out: &mut Vec<u8>) {
    let mut key = None;
    command.for_each_key(&mut |named| key = Some(named));
    // Watch the key for version 0, which no record has, so that the transaction always aborts.
    let watched = Vec::from_iter(key.map(|key| (key, KeyState::Present(Version::default()))));
    Command::Exec(Exec { watched, commands: &[] }).encode(out);
}
