//! The mailbox of a thread: any thread puts mail in, and the owner takes all of it at once.
//!
//! The owner is woken only if it sleeps, and only once. Both sides decide that under the lock of
//! the mailbox: the owner marks itself as asleep only if it has no work, and the first thread that
//! brings work takes the mark and wakes it. So no wake-up is lost, and a busy owner costs its
//! senders no system call.
//!
//! The poll loops (`clients/mailbox.rs`), the thread `groups` (`state/groups_thread.rs`) and the
//! thread `script` (`state/script_thread.rs`) each have one.

use std::time::Instant;
use std::{io, mem};

use nodesync_service::{Answer, Inbox, Ticket};
use parking_lot::{Condvar, Mutex};

/// The content of one kind of mailbox. The default is empty.
pub trait Mail: Default + Send {
    /// The thread that takes this mail, for a line of the log.
    const OWNER: &str;

    /// True if the owner must not sleep while this mail waits.
    fn has_work(&self) -> bool;

    /// Adds the answer to one of the owner's requests. `ticket` is the number of that request.
    fn add_answer(&mut self, ticket: Ticket, answer: Answer);
}

/// A way to wake the owner of a mailbox.
pub trait Wake: Send + Sync {
    /// Ends the sleep.
    ///
    /// # Errors
    /// The errors of the system.
    fn wake(&self) -> io::Result<()>;
}

/// Wakes an owner that also waits for sockets. That owner asks [`Mailbox::may_sleep`], then polls.
impl Wake for mio::Waker {
    fn wake(&self) -> io::Result<()> {
        mio::Waker::wake(self)
    }
}

/// Wakes an owner that is an async task. That owner asks [`Mailbox::may_sleep`], then yields.
impl Wake for std::task::Waker {
    fn wake(&self) -> io::Result<()> {
        self.wake_by_ref();
        Ok(())
    }
}

/// Wakes an owner that waits only for mail, in [`Mailbox::sleep`].
impl Wake for Condvar {
    fn wake(&self) -> io::Result<()> {
        self.notify_one();
        Ok(())
    }
}

/// Mail of the kind `M`, for an owner that `W` wakes.
#[derive(Default)]
pub struct Mailbox<M, W> {
    state: Mutex<MailboxState<M>>,
    waker: W,
}

#[derive(Default)]
struct MailboxState<M> {
    mail: M,
    /// True while the owner sleeps, or is about to, and no thread has begun to wake it.
    is_asleep: bool,
    is_closed: bool,
}

impl<M: Mail> MailboxState<M> {
    /// True if the caller has to wake the owner. Later callers need not.
    fn claim_wake(&mut self) -> bool {
        self.is_asleep && self.mail.has_work() && mem::take(&mut self.is_asleep)
    }

    /// Marks the owner as asleep, and returns true, if it has nothing to do.
    fn fall_asleep(&mut self) -> bool {
        self.is_asleep = !self.mail.has_work() && !self.is_closed;
        self.is_asleep
    }
}

impl<M: Mail, W: Wake> Mailbox<M, W> {
    /// An empty mailbox.
    pub fn new(waker: W) -> Self {
        Mailbox { state: Mutex::default(), waker }
    }

    /// Puts mail in, and wakes the owner if it sleeps.
    pub fn post(&self, put: impl FnOnce(&mut M)) {
        if self.post_quietly(put) {
            self.wake();
        }
    }

    /// Puts mail in. Returns true if the caller has to wake the owner; it may post more first.
    #[must_use]
    pub fn post_quietly(&self, put: impl FnOnce(&mut M)) -> bool {
        let mut state = self.state.lock();
        put(&mut state.mail);
        state.claim_wake()
    }

    /// Puts in an item that the owner is certain to see, and wakes the owner if it sleeps.
    ///
    /// # Errors
    /// The mailbox is closed. The caller gets the item back, to refuse it.
    pub fn try_post<T>(&self, item: T, put: impl FnOnce(&mut M, T)) -> Result<(), T> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(item);
        }
        put(&mut state.mail, item);
        let must_wake = state.claim_wake();
        drop(state);
        if must_wake {
            self.wake();
        }
        Ok(())
    }

    /// Like [`Mailbox::try_post`], but lets the owner sleep until [`Mailbox::wake_for_work`] or
    /// other mail. Then the owner gets many items at once.
    ///
    /// # Errors
    /// The mailbox is closed. The caller gets the item back, to refuse it.
    pub fn try_stage<T>(&self, item: T, put: impl FnOnce(&mut M, T)) -> Result<(), T> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(item);
        }
        put(&mut state.mail, item);
        Ok(())
    }

    /// Wakes the owner if it sleeps and has work.
    pub fn wake_for_work(&self) {
        self.post(|_| {});
    }

    /// Lets the owner use its waiting mail in place.
    pub fn with_mail<T>(&self, act: impl FnOnce(&mut M) -> T) -> T {
        act(&mut self.state.lock().mail)
    }

    /// Exchanges all mail for the `empty` one, whose memory is then used again. From here on the
    /// owner counts as awake. Returns false if the mailbox is closed.
    pub fn take(&self, empty: &mut M) -> bool {
        debug_assert!(!empty.has_work(), "the owner would get this mail a second time");
        let mut state = self.state.lock();
        state.is_asleep = false;
        mem::swap(&mut state.mail, empty);
        !state.is_closed
    }

    /// True if the owner has no work. Then it may sleep, and the next work wakes it.
    pub fn may_sleep(&self) -> bool {
        self.state.lock().fall_asleep()
    }

    /// Refuses further items, and wakes the owner. Its next [`Mailbox::take`] gets the last ones.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        let must_wake = mem::take(&mut state.is_asleep);
        drop(state);
        if must_wake {
            self.wake();
        }
    }
}

impl<M: Mail> Mailbox<M, Condvar> {
    /// Sleeps until there is work, the mailbox is closed, or `deadline` has come.
    pub fn sleep(&self, deadline: Option<Instant>) {
        let mut state = self.state.lock();
        if state.fall_asleep() {
            match deadline {
                Some(deadline) => _ = self.waker.wait_until(&mut state, deadline),
                None => self.waker.wait(&mut state),
            }
        }
    }
}

impl<M: Mail, W: Wake> Inbox for Mailbox<M, W> {
    fn put(&self, ticket: Ticket, answer: Answer) -> bool {
        self.post_quietly(|mail| mail.add_answer(ticket, answer))
    }

    fn wake(&self) {
        // After a failure the owner sleeps until its next deadline. Clients wait longer, but lose
        // nothing.
        if let Err(error) = self.waker.wake() {
            log::error!(target: "FAILURE", "Cannot wake {}: {error}", M::OWNER);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::thread::scope;

    use super::*;
    use crate::tests::time::in_time;

    impl Mail for Vec<Ticket> {
        const OWNER: &str = "a test";

        fn has_work(&self) -> bool {
            !self.is_empty()
        }

        fn add_answer(&mut self, ticket: Ticket, _: Answer) {
            self.push(ticket);
        }
    }

    /// Counts the wake-ups.
    impl Wake for AtomicUsize {
        fn wake(&self) -> io::Result<()> {
            self.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }
    }

    type Counting = Mailbox<Vec<Ticket>, AtomicUsize>;

    fn wake_ups(mailbox: &Counting) -> usize {
        mailbox.waker.swap(0, Ordering::Relaxed)
    }

    fn taken(mailbox: &Counting) -> (Vec<Ticket>, bool) {
        let mut mail = Vec::new();
        let is_open = mailbox.take(&mut mail);
        (mail, is_open)
    }

    #[test]
    fn the_owner_is_woken_once_and_only_if_it_sleeps_and_has_work() {
        let mailbox = Counting::default();
        mailbox.post(|mail| mail.push(1));
        assert!(!mailbox.may_sleep());
        assert_eq!((wake_ups(&mailbox), taken(&mailbox)), (0, (vec![1], true)));
        assert!(mailbox.may_sleep());
        mailbox.wake_for_work();
        assert_eq!(mailbox.try_stage(2, Vec::push), Ok(()));
        assert_eq!(wake_ups(&mailbox), 0);
        mailbox.wake_for_work();
        assert_eq!(mailbox.try_post(3, Vec::push), Ok(()));
        assert_eq!((wake_ups(&mailbox), taken(&mailbox)), (1, (vec![2, 3], true)));
        assert!(mailbox.may_sleep());
        assert_eq!([4, 5].map(|ticket| mailbox.put(ticket, Answer::MayRead)), [true, false]);
        assert_eq!((wake_ups(&mailbox), taken(&mailbox)), (0, (vec![4, 5], true)));
        // A socket or a deadline has ended this sleep.
        assert!(mailbox.may_sleep() && mailbox.take(&mut Vec::new()));
        mailbox.post(|mail| mail.push(6));
        assert_eq!(wake_ups(&mailbox), 0);
    }

    #[test]
    fn a_closed_mailbox_keeps_earlier_items_and_gives_later_ones_back() {
        let mailbox = Counting::default();
        assert!(mailbox.may_sleep());
        assert_eq!(mailbox.try_stage(1, Vec::push), Ok(()));
        mailbox.close();
        assert_eq!(mailbox.try_stage(2, Vec::push), Err(2));
        assert_eq!(mailbox.try_post(3, Vec::push), Err(3));
        assert_eq!((wake_ups(&mailbox), taken(&mailbox)), (1, (vec![1], false)));
        assert!(!mailbox.may_sleep());
    }

    /// Each thread sleeps without a deadline until the other one answers, so a single lost wake-up
    /// stops both.
    #[test]
    fn no_wake_up_is_lost() {
        type Sleeping = Mailbox<Vec<Ticket>, Condvar>;
        fn play(own: &Sleeping, other: &Sleeping) {
            let mut mail = Vec::new();
            for round in 0..2_000 {
                other.post(|mail| mail.push(round));
                while mail.is_empty() {
                    own.sleep(None);
                    own.take(&mut mail);
                }
                assert_eq!(mail.remove(0), round);
            }
        }
        in_time("all rounds are played", || {
            let (one, other) = (Sleeping::default(), Sleeping::default());
            scope(|scope| {
                scope.spawn(|| play(&one, &other));
                play(&other, &one);
            });
        });
    }
}
