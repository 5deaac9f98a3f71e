//! The checks of state that outlives a request: it is counted, or it has a small fixed bound.

use super::meter::{Meter, measure};
use super::{check, is_checked};

/// The real memory of a table that allocates and frees all of it in its own methods.
#[derive(Debug, Default)]
pub struct Retained(i64);

impl Retained {
    /// Runs a change of the table.
    #[inline(always)]
    pub fn follow(&mut self, change: impl FnOnce()) {
        let meter = is_checked().then(Meter::start);
        change();
        if let Some(meter) = meter {
            self.0 += meter.read().retained;
        }
    }

    /// Checks that the table exceeds its `counted` bytes by at most a quarter and `fixed_bytes`.
    ///
    /// # Panics
    /// It exceeds them, and the process [is checked](is_checked).
    #[inline(always)]
    #[track_caller]
    pub fn check(&self, counted: usize, fixed_bytes: usize, name: &str) {
        check(self.0.max(0).cast_unsigned(), counted as u64, fixed_bytes as u64, || name.into());
    }
}

/// Drops `state`, and checks like [`Retained::check`] the memory that this frees. So it measures
/// state that several threads have built. The caller must keep all that `state` merely shares.
///
/// # Panics
/// It has freed more, and the process [is checked](is_checked).
#[inline(always)]
#[track_caller]
pub fn drop_and_check<T>(state: T, counted: usize, fixed_bytes: usize, name: &str) {
    if is_checked() {
        Retained(-measure(|| drop(state)).retained).check(counted, fixed_bytes, name);
    }
}
