//! The limits of time and memory of one query, or of the indexing of one document.

use std::borrow::Cow;
use std::cmp::Ordering;

use bytes::Bytes;
use nodesync_base::types::{NoMemory, Reserved};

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
    /// True if about half of the needed bytes are allocated at the end: in a reply or an index.
    allocates_later: bool,
    batch_len_max: usize,
    /// The time in microseconds.
    clock: &'a dyn Fn() -> u64,
    profiler: Option<Box<Profiler>>,
}

/// The working memory of the node behind a budget. It stays at its peak until the budget ends.
struct Backing {
    reserved: Reserved,
    /// The most bytes of it that have existed at once.
    allocated: usize,
    refusal: Option<MemoryRefusal>,
}

/// Why the node's working memory has refused a budget. Another node might not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryRefusal {
    /// Other work holds the memory now. The budget has needed this many bytes so far.
    Busy(usize),
    /// The memory is reserved, but the allocator has no long block now.
    NoBlock,
    /// This many bytes would not fit even alone.
    TooLarge(usize),
}

impl Backing {
    #[inline]
    fn grow_to(&mut self, bytes: usize) -> Result<(), Error> {
        let Err(reason) = self.reserved.try_grow(bytes - self.reserved.bytes()) else {
            return Ok(());
        };
        self.refusal = Some(match reason {
            NoMemory::Busy(_) => MemoryRefusal::Busy(bytes),
            NoMemory::TooLarge => MemoryRefusal::TooLarge(bytes),
        });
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

    /// Lets it reserve the bytes that it holds by growing this reservation.
    pub fn backed_by(self, reserved: Reserved) -> Budget<'a> {
        Budget { backing: Some(Backing { reserved, allocated: 0, refusal: None }), ..self }
    }

    /// Counts bytes of earlier work, which exist already.
    pub fn force(&mut self, bytes: usize) {
        if let Some(backing) = &mut self.backing {
            backing.reserved.force(bytes);
            backing.allocated += bytes;
        }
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
        let held = self.held() * self.copies;
        let Some(backing) = &mut self.backing else { return Ok(()) };
        if held + bytes > backing.reserved.bytes() {
            backing.grow_to(held + bytes)?;
        }
        // The process shows the allocated bytes, so the pool must not subtract them again.
        let allocated = if self.allocates_later { held / 2 } else { held };
        if allocated > backing.allocated {
            backing.allocated = allocated;
            backing.reserved.set_unallocated(backing.reserved.bytes() - allocated);
        }
        Ok(())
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
    use std::sync::Arc;
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::Relaxed;

    use nodesync_base::types::{Consumer, FreeMemory, WorkingMemory};

    use super::*;

    const MB: usize = 1 << 20;

    #[test]
    fn a_query_may_use_the_free_memory_of_the_process_and_no_more() {
        static FREE: AtomicUsize = AtomicUsize::new(0);
        let memory = Arc::<WorkingMemory>::default();
        memory.set_max(16 * MB);
        memory.set_gauge(Box::new(|| FreeMemory::exactly(FREE.load(Relaxed))));
        let fill = |free: usize| {
            FREE.store(free, Relaxed);
            let budget = Budget::unlimited().with_reply();
            let mut budget = budget.backed_by(memory.empty(Consumer::Query));
            while budget.hold(MB).is_ok() {
                FREE.fetch_sub(MB, Relaxed);
            }
            budget.refusal().unwrap()
        };
        assert_eq!(fill(4 * MB), MemoryRefusal::TooLarge(6 * MB));
        assert_eq!(fill(40 * MB), MemoryRefusal::TooLarge(42 * MB));
        let _other = memory.force(Consumer::Reply, 6 * MB);
        assert_eq!(fill(40 * MB), MemoryRefusal::Busy(12 * MB));
    }

    #[test]
    fn a_block_that_the_allocator_refuses_is_an_error() {
        let mut budget = Budget::unlimited().backed_by(Reserved::default());
        assert_eq!(budget.allocate(&mut vec![0_u8], usize::MAX), Err(Budget::OUT_OF_MEMORY));
        assert_eq!(budget.refusal(), Some(MemoryRefusal::NoBlock));
    }
}
