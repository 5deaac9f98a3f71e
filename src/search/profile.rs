//! The figures of FT.PROFILE. A query reports them to its budget, which every loop has at hand.

use nodesync_base::codec::byte_form;

/// The counts and times of one half of a query.
#[derive(Debug, Default)]
pub struct Profile {
    /// The parts of the query's tree, each after its children.
    pub iterators: Vec<ProfileEntry>,
    /// The steps that the matches have passed, in their order.
    pub processors: Vec<ProfileEntry>,
    /// The whole time.
    pub micros: u64,
}

/// One part of a query, or one step of its pipeline.
#[derive(Debug, Default)]
pub struct ProfileEntry {
    /// Its type, in the words of Redis.
    pub kind: String,
    /// Its term, or the kind of its union. It may be empty.
    pub detail: String,
    /// The documents or rows that it has yielded.
    pub count: u64,
    /// The documents of the index that have its term.
    pub size: Option<u64>,
    /// Its time, with that of its children.
    pub micros: u64,
    /// The number of parts directly below it.
    pub child_count: u64,
}

byte_form!(struct Profile { iterators, processors, micros });
byte_form!(struct ProfileEntry { kind, detail, count, size, micros, child_count });

impl ProfileEntry {
    /// An entry without a time yet.
    pub fn new(kind: &str, detail: String, count: u64) -> ProfileEntry {
        ProfileEntry { kind: kind.into(), detail, count, ..ProfileEntry::default() }
    }
}

/// The beginning of a part of a query.
#[derive(Clone, Copy)]
pub struct ProfileMark {
    micros: u64,
    root_count: u64,
}

/// A profile while its query runs. Times are microseconds of the budget's clock.
#[derive(Default)]
pub(super) struct Profiler {
    profile: Profile,
    began: u64,
    /// The end of the latest lap.
    lapped: u64,
    /// The recorded parts whose parent has not ended yet.
    root_count: u64,
    /// The steps before those that the present loop repeats for each row.
    closed_count: usize,
}

impl Profiler {
    pub fn new(now: u64) -> Profiler {
        Profiler { began: now, lapped: now, ..Profiler::default() }
    }

    pub fn mark(&self, now: u64) -> ProfileMark {
        ProfileMark { micros: now, root_count: self.root_count }
    }

    /// Records a part. The parts that have ended since its mark are its children. Returns false if
    /// the allocator has no block for it.
    pub fn add_iterator(&mut self, mark: ProfileMark, mut entry: ProfileEntry, now: u64) -> bool {
        entry.micros = now.saturating_sub(mark.micros);
        entry.child_count = self.root_count - mark.root_count;
        self.root_count = mark.root_count + 1;
        let iterators = &mut self.profile.iterators;
        iterators.try_reserve(1).map(|()| iterators.push(entry)).is_ok()
    }

    /// Charges the time since the latest lap to a step: that at this position in the present loop,
    /// or without a position a new one after that loop.
    pub fn lap(&mut self, position: Option<usize>, kind: &str, count: usize, now: u64) {
        let steps = &mut self.profile.processors;
        let at = position.map_or(steps.len(), |it| (self.closed_count + it).min(steps.len()));
        if at == steps.len() {
            steps.push(ProfileEntry::new(kind, String::new(), 0));
        }
        steps[at].count += count as u64;
        steps[at].micros += now.saturating_sub(self.lapped);
        self.lapped = now;
        if position.is_none() {
            self.closed_count = steps.len();
        }
    }

    pub fn finish(self, now: u64) -> Profile {
        Profile { micros: now.saturating_sub(self.began), ..self.profile }
    }
}
