//! CLIENT PAUSE: holds back all commands, or only writes, until a given time.
//!
//! Every command must check for a pause, so the check is one atomic load on a node that is never
//! paused.

use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_base::clock::Now;
use parking_lot::Mutex;

/// The end time and the mode of the current CLIENT PAUSE.
#[derive(Default)]
pub struct Pause {
    /// Set by CLIENT PAUSE, and cleared only by CLIENT UNPAUSE, not when the time is over. Every
    /// command reads this flag, and needs the lock only if it is set.
    is_on: AtomicBool,
    /// The end of the pause, and whether it holds back only writes.
    until: Mutex<Option<(Now, bool)>>,
}

impl Pause {
    /// Begins a pause that ends at `until`. As in Redis, a new pause neither shortens nor loosens
    /// the current one.
    pub fn begin(&self, now: Now, (until, only_writes): (Now, bool)) {
        let mut pause = self.until.lock();
        let former = pause.filter(|(end, _)| *end > now).unwrap_or((until, only_writes));
        *pause = Some((until.max(former.0), only_writes && former.1));
        self.is_on.store(true, Ordering::Relaxed);
    }

    /// Ends the pause.
    pub(super) fn end(&self) {
        let mut pause = self.until.lock();
        *pause = None;
        self.is_on.store(false, Ordering::Relaxed);
    }

    /// The end of the pause, if there is one.
    pub fn until(&self, now: Now) -> Option<Now> {
        if !self.is_on.load(Ordering::Relaxed) {
            return None;
        }
        self.until.lock().map(|(until, _)| until).filter(|until| *until > now)
    }

    /// The time until which the pause holds back a command, if it does.
    pub fn holds(&self, now: impl FnOnce() -> Now, is_write: impl Fn() -> bool) -> Option<Now> {
        if !self.is_on.load(Ordering::Relaxed) {
            return None;
        }
        let (until, only_writes) = (*self.until.lock())?;
        Some(until).filter(|until| *until > now() && (!only_writes || is_write()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_holds_writes_or_all_commands_until_its_end() {
        let pause = Pause::default();
        let holds = |now| [false, true].map(|is_write| pause.holds(|| now, || is_write));
        assert_eq!(holds(Now(5)), [None; 2], "nothing is paused");
        let until = Now(9);
        pause.begin(Now(5), (until, true));
        assert_eq!(holds(Now(5)), [None, Some(until)]);
        assert_eq!(holds(until), [None; 2], "its time is over");
        // Neither a shorter pause nor a looser one takes anything away.
        pause.begin(Now(5), (Now(6), false));
        pause.begin(Now(5), (Now(6), true));
        assert_eq!(holds(Now(5)), [Some(until); 2]);
        pause.end();
        assert_eq!(holds(Now(5)), [None; 2]);
    }
}
