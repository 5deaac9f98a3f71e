//! The counts of one thread, and the measurements that read them.

use std::cell::Cell;
use std::marker::PhantomData;

/// A number of bytes, and its highest value since the innermost [`Meter`] has started.
struct Watermark {
    now: Cell<i64>,
    peak: Cell<i64>,
}

impl Watermark {
    const fn new() -> Watermark {
        Watermark { now: Cell::new(0), peak: Cell::new(0) }
    }

    #[inline(always)]
    fn change(&self, bytes: i64) {
        let now = self.now.get().wrapping_add(bytes);
        self.now.set(now);
        if now > self.peak.get() {
            self.peak.set(now);
        }
    }

    fn start(&self) -> Start {
        Start { bytes: self.now.get(), outer_peak: self.peak.replace(self.now.get()) }
    }

    fn peak_since(&self, start: Start) -> u64 {
        self.peak.get().abs_diff(start.bytes)
    }

    fn stop(&self, start: Start) {
        self.peak.set(self.peak.get().max(start.outer_peak));
    }
}

/// A [`Watermark`] at the start of a [`Meter`].
#[derive(Clone, Copy)]
struct Start {
    bytes: i64,
    outer_peak: i64,
}

struct Counts {
    allocated: Watermark,
    admitted: Watermark,
    total: Cell<u64>,
}

thread_local! {
    // Constant and without a destructor, so the allocator can use it at any time of a thread.
    static COUNTS: Counts = const {
        Counts { allocated: Watermark::new(), admitted: Watermark::new(), total: Cell::new(0) }
    };
}

#[inline]
pub(super) fn note_allocated(bytes: usize) {
    COUNTS.with(|counts| {
        counts.allocated.change(bytes as i64);
        counts.total.set(counts.total.get().wrapping_add(bytes as u64));
    });
}

#[inline]
pub(super) fn note_freed(bytes: usize) {
    COUNTS.with(|counts| counts.allocated.change(-(bytes as i64)));
}

#[inline]
pub(super) fn change_admitted(bytes: i64) {
    COUNTS.with(|counts| counts.admitted.change(bytes));
}

pub(super) fn admitted() -> i64 {
    COUNTS.with(|counts| counts.admitted.now.get())
}

/// The bytes that a thread has allocated since the start of a [`Meter`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allocations {
    /// The sum of all blocks, also of those that it has freed again.
    pub total: u64,
    /// The most that it has held at once. Older blocks that it has freed count against that.
    pub peak: u64,
    /// The bytes that it holds now. Negative if it has freed more than it has allocated.
    pub retained: i64,
    /// The most that were [admitted](super::admit) at once.
    pub admitted: u64,
}

/// Measures the allocations of its thread. Meters nest: read and drop the inner one first.
///
/// Its counts stay 0 in a program without a [`CountingAllocator`](super::CountingAllocator).
pub struct Meter {
    allocated: Start,
    admitted: Start,
    total: u64,
    /// It must stay on its thread.
    thread: PhantomData<*const ()>,
}

impl Meter {
    /// Starts to measure.
    pub fn start() -> Meter {
        COUNTS.with(|counts| Meter {
            allocated: counts.allocated.start(),
            admitted: counts.admitted.start(),
            total: counts.total.get(),
            thread: PhantomData,
        })
    }

    /// The counts so far.
    pub fn read(&self) -> Allocations {
        COUNTS.with(|counts| Allocations {
            total: counts.total.get().wrapping_sub(self.total),
            peak: counts.allocated.peak_since(self.allocated),
            retained: counts.allocated.now.get().wrapping_sub(self.allocated.bytes),
            admitted: counts.admitted.peak_since(self.admitted),
        })
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        COUNTS.with(|counts| {
            counts.allocated.stop(self.allocated);
            counts.admitted.stop(self.admitted);
        });
    }
}

/// Runs `work`, and returns its allocations.
pub fn measure(work: impl FnOnce()) -> Allocations {
    let meter = Meter::start();
    work();
    meter.read()
}

/// Hides the allocations of `work` from all meters. It is for memory that only a debug build needs.
pub fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    let (now, peak, total) =
        COUNTS.with(|it| (it.allocated.now.get(), it.allocated.peak.get(), it.total.get()));
    let result = work();
    COUNTS.with(|counts| {
        counts.allocated.now.set(now);
        counts.allocated.peak.set(peak);
        counts.total.set(total);
    });
    result
}
