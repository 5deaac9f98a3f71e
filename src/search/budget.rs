//! The limits of time and memory of one query, or of the indexing of one document.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::{Reserved, WorkingMemory};

use super::Error;
use super::profile::{Profile, ProfileEntry, ProfileMark, Profiler};

/// The work between two looks at the clock. A unit is about ten nanoseconds.
const WORK_PER_CHECK: u64 = 20_000;

/// The most items that are sorted without a look at the clock.
const SORTED_AT_ONCE: usize = 4096;

/// Ends a query that takes too much time or memory. Every loop whose length depends on the data
/// reports to it.
pub struct Budget<'a> {
    is_over: &'a dyn Fn() -> bool,
    work: u64,
    next_check: u64,
    bytes_max: usize,
    bytes_left: usize,
    backing: Option<Backing>,
    /// The bytes of working memory for each held byte.
    copies: usize,
    /// The bytes that it needed when it last measured the process.
    measured_at: usize,
    /// True if about half of the needed bytes are allocated at the end: in a reply or an index.
    allocates_later: bool,
    batch_len_max: usize,
    /// The time in microseconds.
    clock: &'a dyn Fn() -> u64,
    profiler: Option<Box<Profiler>>,
}

/// The working memory of the node behind a budget. It stays at its peak until the budget ends.
struct Backing {
    memory: Arc<WorkingMemory>,
    reserved: Reserved,
    /// The largest reservation. Only one budget at a time can have it, and so go beyond it.
    reserved_max: usize,
    bytes_max: usize,
    refusal: Option<MemoryRefusal>,
}

/// Why the node's working memory has refused a budget. Another node might not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryRefusal {
    /// Other work holds the memory now. The budget has needed this many bytes so far.
    Busy(usize),
    /// The memory is reserved, but the process lacks it, or has no long block now.
    NoBlock,
    /// All of it would be too little.
    TooLarge,
}

impl Backing {
    /// Makes sure that the process can get the `coming` ones of the `needed` bytes. Short
    /// allocations cannot fail, so work must stop before the memory ends.
    #[cold]
    fn check_process(&mut self, needed: usize, coming: usize) -> Result<(), Error> {
        let own = self.reserved.bytes();
        // Other work has allocated about half of its reservation.
        let promised = self.memory.used().saturating_sub(own) / 2;
        if coming + promised <= self.memory.free_in_process() {
            return Ok(());
        }
        let is_alone = self.memory.is_alone(own);
        self.refusal =
            Some(if is_alone { MemoryRefusal::NoBlock } else { MemoryRefusal::Busy(needed) });
        Err(Budget::OUT_OF_MEMORY)
    }

    fn grow_to(&mut self, bytes: usize) -> Result<(), Error> {
        if bytes > self.bytes_max {
            self.refusal = Some(MemoryRefusal::TooLarge);
        } else if self.reserved.grow(bytes.min(self.reserved_max) - self.reserved.bytes()) {
            return Ok(());
        } else {
            self.refusal = Some(MemoryRefusal::Busy(bytes));
        }
        Err(Budget::OUT_OF_MEMORY)
    }
}

impl<'a> Budget<'a> {
    /// The error of a query whose time is over, in the words of Redis.
    pub const TIMED_OUT: &'static str = "Timeout limit was reached";

    /// The error of a query that has too much memory.
    pub const OUT_OF_MEMORY: Error =
        Error(Cow::Borrowed("OOM the query needs too much memory: ask for fewer results"));

    /// From this length on, a block may fit into none of the allocator's gaps.
    pub const LONG_BLOCK_BYTES: usize = 512 << 10;

    /// Queries and indexes measure the process each time they have grown by this much.
    pub const MEASURED_STEP_BYTES: usize = 1 << 20;

    /// A budget that ends once `is_over` is true, or after `bytes_max` bytes.
    pub fn new(is_over: &'a dyn Fn() -> bool, bytes_max: usize) -> Budget<'a> {
        Budget {
            is_over,
            work: 0,
            next_check: WORK_PER_CHECK,
            bytes_max,
            bytes_left: bytes_max,
            backing: None,
            copies: 1,
            measured_at: 0,
            allocates_later: true,
            batch_len_max: usize::MAX,
            clock: &|| 0,
            profiler: None,
        }
    }

    /// Reserves each held byte twice, because a reply will copy it.
    pub fn with_reply(self) -> Budget<'a> {
        Budget { copies: 2, ..self }
    }

    /// Marks work that leaves neither a reply nor a larger index.
    pub fn without_result(self) -> Budget<'a> {
        Budget { allocates_later: false, ..self }
    }

    /// Limits the rows of a cursor's batch, and the keys of a page of FT.DROPINDEX.
    pub fn with_batches_of(self, batch_len_max: usize) -> Budget<'a> {
        Budget { batch_len_max, ..self }
    }

    /// The most rows or keys of a batch.
    pub fn batch_len_max(&self) -> usize {
        self.batch_len_max
    }

    /// Lets it reserve the bytes that it holds from the node's working memory.
    pub fn backed_by(self, memory: &Arc<WorkingMemory>) -> Budget<'a> {
        let (reserved, reserved_max) = (memory.count(0), memory.nearly_all());
        let memory = Arc::clone(memory);
        let backing =
            Backing { memory, reserved, reserved_max, bytes_max: reserved_max, refusal: None };
        Budget { backing: Some(backing), ..self }
    }

    /// Takes over a reservation from the working memory that backs it.
    pub fn adopt(&mut self, reserved: Reserved) {
        if let Some(backing) = &mut self.backing {
            backing.reserved.merge(reserved);
        }
    }

    /// Lets it reach its own limit also beyond the working memory. The caller must know that the
    /// node has that much memory unused.
    pub fn with_overdraft(mut self) -> Budget<'a> {
        if let Some(backing) = &mut self.backing {
            backing.bytes_max = backing.bytes_max.max(self.bytes_max);
        }
        self
    }

    /// Runs work within the limits of another budget, and with the working memory of this one.
    pub fn lend<T>(&mut self, other: &mut Budget<'_>, run: impl FnOnce(&mut Budget<'_>) -> T) -> T {
        other.backing = self.backing.take();
        let result = run(other);
        self.backing = other.backing.take();
        result
    }

    /// The working memory that it has reserved.
    pub fn reserved(&self) -> usize {
        self.backing.as_ref().map_or(0, |backing| backing.reserved.bytes())
    }

    /// Why the node's working memory has refused it, if it ever has.
    pub fn refusal(&self) -> Option<MemoryRefusal> {
        self.backing.as_ref()?.refusal
    }

    /// A budget that never ends.
    pub fn unlimited() -> Budget<'static> {
        Budget::new(&|| false, usize::MAX)
    }

    /// A budget that ends after a fixed amount of work, and so at the same point on all nodes.
    pub fn of_work(work_max: u64, bytes_max: usize) -> Budget<'static> {
        Budget { next_check: work_max, ..Budget::new(&|| true, bytes_max) }
    }

    /// Counts work, in units of about ten nanoseconds.
    ///
    /// # Errors
    /// The time is over.
    #[inline]
    pub fn spend(&mut self, work: u64) -> Result<(), Error> {
        self.work += work;
        if self.work < self.next_check {
            return Ok(());
        }
        self.next_check = self.work + WORK_PER_CHECK;
        if (self.is_over)() { Err(Error::new(Budget::TIMED_OUT)) } else { Ok(()) }
    }

    /// Counts memory that the query keeps until its end.
    ///
    /// # Errors
    /// The query has too much.
    #[inline]
    pub fn hold(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(Budget::OUT_OF_MEMORY)?;
        self.reserve(0)
    }

    /// Reserves working memory for a short-lived allocation, which its own limit does not count.
    ///
    /// # Errors
    /// The node has too little.
    #[inline]
    pub fn reserve(&mut self, bytes: usize) -> Result<(), Error> {
        let needed = self.held() * self.copies + bytes;
        let Some(backing) = &mut self.backing else { return Ok(()) };
        if needed > backing.reserved.bytes() {
            backing.grow_to(needed)?;
        }
        if needed > self.measured_at + Budget::MEASURED_STEP_BYTES {
            let later = if self.allocates_later { needed / 2 } else { 0 };
            // A short-lived allocation is new as a whole. Its size is an upper bound.
            let now = (needed - self.measured_at).max(bytes / 4 * 3);
            backing.check_process(needed, now.max(later))?;
            self.measured_at = needed;
        }
        Ok(())
    }

    /// Reserves working memory for the budgets to which it lends. These measure the process.
    ///
    /// # Errors
    /// The node has too little.
    pub fn set_aside(&mut self, bytes: usize) -> Result<(), Error> {
        self.measured_at = self.measured_at.max(bytes);
        self.reserve(bytes)
    }

    /// Makes sure that it could hold these bytes. Call it before a copy that the caller will hold.
    ///
    /// # Errors
    /// The query would have too much.
    pub fn admit(&mut self, bytes: usize) -> Result<(), Error> {
        self.hold(bytes).map(|()| self.release(bytes))
    }

    /// Grows a list whose memory is reserved already.
    ///
    /// # Errors
    /// The allocator has no such block now. Under `ulimit` the free memory of a full node lies in
    /// gaps, which may all be too short.
    #[inline]
    pub fn allocate<T>(&mut self, list: &mut Vec<T>, additional: usize) -> Result<(), Error> {
        #[cfg(any(test, feature = "test-support"))]
        if additional >= Budget::LONG_BLOCK_BYTES && !long_blocks::take() {
            return self.refuse_block();
        }
        if list.try_reserve(additional).is_ok() { Ok(()) } else { self.refuse_block() }
    }

    /// Notes that the allocator has refused a block.
    ///
    /// # Errors
    /// Always, if the node's working memory backs it. Other budgets must end alike on all nodes.
    #[cold]
    pub fn refuse_block(&mut self) -> Result<(), Error> {
        let Some(backing) = &mut self.backing else { return Ok(()) };
        backing.refusal = Some(MemoryRefusal::NoBlock);
        Err(Budget::OUT_OF_MEMORY)
    }

    /// An empty list with this capacity.
    ///
    /// # Errors
    /// The allocator has no such block now.
    pub fn list<T>(&mut self, capacity: usize) -> Result<Vec<T>, Error> {
        let mut list = Vec::new();
        self.allocate(&mut list, capacity).map(|()| list)
    }

    /// Appends to a list that may become long.
    ///
    /// # Errors
    /// The allocator has no such block now.
    #[inline]
    pub fn push<T>(&mut self, list: &mut Vec<T>, item: T) -> Result<(), Error> {
        self.allocate(list, 1).map(|()| list.push(item))
    }

    /// Collects a list that may be long.
    ///
    /// # Errors
    /// The allocator has no such block now.
    pub fn collect<T>(&mut self, items: impl Iterator<Item = T>) -> Result<Vec<T>, Error> {
        let mut list = self.list(items.size_hint().0)?;
        for item in items {
            self.push(&mut list, item)?;
        }
        Ok(list)
    }

    /// Joins lists that may be long.
    ///
    /// # Errors
    /// The allocator has no such block now.
    pub fn concat<T>(&mut self, lists: Vec<Vec<T>>) -> Result<Vec<T>, Error> {
        let mut lists = lists.into_iter();
        let mut all = lists.next().unwrap_or_default();
        for mut list in lists {
            self.allocate(&mut all, list.len())?;
            all.append(&mut list);
        }
        Ok(all)
    }

    /// Frees the capacity that a list does not need. Without a free block `shrink_to_fit` would
    /// abort.
    pub fn shrink<T>(list: &mut Vec<T>) {
        let is_oversized = list.capacity() > list.len() + list.len() / 8;
        let mut fitting = Vec::new();
        if is_oversized && fitting.try_reserve_exact(list.len()).is_ok() {
            fitting.append(list);
            *list = fitting;
        }
    }

    /// Copies bytes that the caller will hold.
    ///
    /// # Errors
    /// The query would have too much memory, or the node has none.
    pub fn copy(&mut self, bytes: &[u8]) -> Result<Bytes, Error> {
        self.admit(bytes.len())?;
        self.copy_reserved(bytes).map(Bytes::from)
    }

    /// Copies bytes for which the memory is reserved already.
    ///
    /// # Errors
    /// The allocator has no such block now.
    pub fn copy_reserved(&mut self, bytes: &[u8]) -> Result<Vec<u8>, Error> {
        if bytes.len() < Budget::LONG_BLOCK_BYTES {
            return Ok(bytes.to_vec());
        }
        let mut copy = Vec::new();
        self.allocate(&mut copy, bytes.len())?;
        copy.extend_from_slice(bytes);
        Ok(copy)
    }

    /// The bytes that it holds.
    #[inline]
    pub fn held(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes_left)
    }

    /// Gives back memory that [`Budget::hold`] has counted.
    pub fn release(&mut self, bytes: usize) {
        self.bytes_left = self.bytes_left.saturating_add(bytes);
    }

    /// Sorts by a total order.
    ///
    /// # Errors
    /// The time is over.
    pub fn sort<T>(
        &mut self,
        items: &mut [T],
        order: &dyn Fn(&T, &T) -> Ordering,
    ) -> Result<(), Error> {
        // A sort cannot be interrupted. So split long slices at their medians, which takes linear
        // time, and look at the clock in between.
        self.spend(items.len() as u64 * 5)?;
        if items.len() <= SORTED_AT_ONCE {
            items.sort_unstable_by(order);
            return Ok(());
        }
        let (before, _, after) = items.select_nth_unstable_by(items.len() / 2, order);
        self.sort(before, order)?;
        self.sort(after, order)
    }

    /// The most bytes that it holds.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// The work so far.
    pub fn work(&self) -> u64 {
        self.work
    }
}

/// Measurements. Without a profile they read no clock.
impl<'a> Budget<'a> {
    /// Gives it a clock of microseconds. Without one all times are 0.
    pub fn with_clock(self, clock: &'a dyn Fn() -> u64) -> Budget<'a> {
        Budget { clock, ..self }
    }

    /// The time of its clock.
    pub fn now_micros(&self) -> u64 {
        (self.clock)()
    }

    /// Measures the work from now on.
    pub fn begin_profile(&mut self) {
        self.profiler = Some(Box::new(Profiler::new(self.now_micros())));
    }

    /// The figures since [`Budget::begin_profile`].
    pub fn end_profile(&mut self) -> Profile {
        self.profiler.take().map(|it| it.finish(self.now_micros())).unwrap_or_default()
    }

    /// Begins a part of a query; `None` without a profile.
    #[inline]
    pub fn mark(&self) -> Option<ProfileMark> {
        self.profiler.as_ref().map(|it| it.mark(self.now_micros()))
    }

    /// Ends the part of a query that began at `mark`.
    ///
    /// # Errors
    /// The query has too much memory.
    #[cold]
    pub fn add_iterator(&mut self, mark: ProfileMark, entry: ProfileEntry) -> Result<(), Error> {
        self.hold(size_of::<ProfileEntry>() + entry.kind.len() + entry.detail.len())?;
        let now = self.now_micros();
        let is_added = self.profiler.as_mut().is_none_or(|it| it.add_iterator(mark, entry, now));
        if is_added { Ok(()) } else { Err(Budget::OUT_OF_MEMORY) }
    }

    /// Ends a step of the pipeline that has yielded `count` rows.
    pub fn lap(&mut self, kind: &str, count: usize) {
        if let Some(profiler) = &mut self.profiler {
            profiler.lap(None, kind, count, (self.clock)());
        }
    }

    /// Ends one turn of the step at this position in a loop over rows.
    #[inline]
    pub fn lap_in_loop(&mut self, position: usize, kind: &dyn Fn() -> &'static str, count: usize) {
        if let Some(profiler) = &mut self.profiler {
            profiler.lap(Some(position), kind(), count, (self.clock)());
        }
    }
}

/// Lets tests play an allocator that has no long blocks left.
#[cfg(any(test, feature = "test-support"))]
mod long_blocks {
    use std::cell::Cell;

    use super::Budget;

    thread_local! {
        static LONG_BLOCKS_LEFT: Cell<usize> = const { Cell::new(usize::MAX) };
    }

    impl Budget<'_> {
        /// Lets the budgets of this thread get only this many more long blocks.
        pub fn limit_long_blocks(count: usize) {
            LONG_BLOCKS_LEFT.set(count);
        }
    }

    pub fn take() -> bool {
        LONG_BLOCKS_LEFT.replace(LONG_BLOCKS_LEFT.get().saturating_sub(1)) > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_ends_before_the_memory_of_the_process_does() {
        let memory = Arc::<WorkingMemory>::default();
        memory.set_max(64 << 20);
        memory.set_gauge(Box::new(|| nodesync_base::types::FreeMemory::exactly(4 << 20)));
        let fill = |budget: Budget<'_>| {
            let mut budget = budget.backed_by(&memory);
            while budget.hold(2 << 20).is_ok() {}
            (budget.held() >> 20, budget.refusal().unwrap())
        };
        assert_eq!(fill(Budget::unlimited()), (10, MemoryRefusal::NoBlock));
        assert_eq!(fill(Budget::unlimited().without_result()), (62, MemoryRefusal::TooLarge));
        assert_eq!(Budget::unlimited().backed_by(&memory).set_aside(32 << 20), Ok(()));
        let _other = memory.count(6 << 20);
        assert_eq!(fill(Budget::unlimited()), (2, MemoryRefusal::Busy(2 << 20)));
    }

    #[test]
    fn a_block_that_the_allocator_refuses_is_an_error() {
        let mut budget = Budget::unlimited().backed_by(&Arc::default());
        assert_eq!(budget.allocate(&mut vec![0_u8], usize::MAX), Err(Budget::OUT_OF_MEMORY));
        assert_eq!(budget.refusal(), Some(MemoryRefusal::NoBlock));
    }
}
