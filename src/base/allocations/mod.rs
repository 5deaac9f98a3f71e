//! Compares the memory that work really allocates with the memory that was admitted for it.
//!
//! Limits rest on estimates, and an estimate can miss a list or a copy. So the debug program and
//! the tests allocate through a [`CountingAllocator`], and code that uses an estimate checks it:
//!
//! | to check | call |
//! |---|---|
//! | the peak of some work | [`Check::begin`], [`admit`] for each estimate, [`Check::end`] |
//! | state that outlives its work | [`Retained`] around its changes, or [`drop_and_check`] |
//!
//! A reservation of working memory admits its bytes by itself.
//!
//! All counts are requested bytes, and belong to one thread. A block that another thread frees
//! still counts for the thread that allocated it.
//!
//! The checks need debug assertions and `CHECK_ALLOCATIONS=1`, which `.cargo/config.toml` sets for
//! the tests. In a release build they compile to nothing. No result depends on a count.

mod allocator;
mod meter;
mod retained;

use std::sync::LazyLock;

pub use allocator::CountingAllocator;
pub use meter::{Allocations, Meter, measure, uncounted};
pub use retained::{Retained, drop_and_check};

/// Work may exceed its admitted bytes by this many, and by a quarter. The margin below the limit of
/// a process is at least 8 MB, and several threads share it.
pub const SLACK_BYTES: u64 = 1 << 20;

/// True if this process checks its estimates. Compute a figure that only a check needs behind it.
#[inline(always)]
pub fn is_checked() -> bool {
    static IS_REQUESTED: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("CHECK_ALLOCATIONS").is_some_and(|value| value == "1"));
    cfg!(debug_assertions) && *IS_REQUESTED
}

/// States that a limit has counted these bytes for the work that runs on this thread.
#[inline(always)]
pub fn admit(bytes: u64) {
    if cfg!(debug_assertions) {
        // Estimates saturate, and their sums must not overflow.
        meter::change_admitted(bytes.min(1 << 40).cast_signed());
    }
}

/// States that the work on this thread has given admitted bytes back.
#[inline(always)]
pub fn release(bytes: u64) {
    if cfg!(debug_assertions) {
        meter::change_admitted(-bytes.min(1 << 40).cast_signed());
    }
}

/// Admits bytes that the work frees again at once, or that it admits otherwise if they stay.
#[inline(always)]
pub fn admit_briefly(bytes: u64) {
    admit(bytes);
    release(bytes);
}

/// Runs work that frees all of its memory. The bytes that it admits are released at its end.
#[inline(always)]
pub fn temporarily<T>(work: impl FnOnce() -> T) -> T {
    if !cfg!(debug_assertions) {
        return work();
    }
    let before = meter::admitted();
    let result = work();
    meter::change_admitted(before.wrapping_sub(meter::admitted()));
    result
}

/// Checks that `allocated` bytes exceed `admitted` ones by at most a quarter and `slack_bytes`.
///
/// # Panics
/// They exceed it, and the process [is checked](is_checked). `describe` names the work or state.
#[inline(always)]
#[track_caller]
pub fn check(allocated: u64, admitted: u64, slack_bytes: u64, describe: impl FnOnce() -> String) {
    assert!(
        !is_checked() || allocated <= admitted.saturating_add(admitted / 4 + slack_bytes),
        "uncounted memory: {} has allocated {allocated} bytes, and {admitted} were admitted",
        describe(),
    );
}

/// The check of one piece of work. Checks nest, and a check that is dropped judges nothing.
#[must_use = "only `end` judges the work"]
pub struct Check(Option<Meter>);

impl Check {
    /// Begins to count on this thread, if the process [is checked](is_checked).
    #[inline(always)]
    pub fn begin() -> Check {
        Check(is_checked().then(Meter::start))
    }

    /// Compares the peak of the allocated bytes with that of the admitted ones.
    ///
    /// # Panics
    /// The work has exceeded the [slack](SLACK_BYTES).
    #[inline(always)]
    #[track_caller]
    pub fn end(self, describe: impl FnOnce() -> String) {
        if let Some(Allocations { peak, admitted, .. }) = self.0.as_ref().map(Meter::read) {
            check(peak, admitted, SLACK_BYTES, describe);
        }
    }
}
