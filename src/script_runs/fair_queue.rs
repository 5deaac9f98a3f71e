//! All users of a node share its interpreter. In the order of arrival, a user with a thousand
//! connections would get a thousand turns before another user's one. This queue serves the user
//! whose scripts have taken the least time (start-time fair queueing), and each user's items in
//! their order.
//!
//! A user that has had nothing queued begins at the present time of the queue, so idling earns no
//! credit. With a single user the queue is a plain `VecDeque`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

/// A user keeps its turn until it is this far ahead of another user.
const QUANTUM: Duration = Duration::from_millis(1);

/// Identifies an ACL user. The default is no user's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserId(u64);

impl UserId {
    /// The id of the user with this name.
    pub fn of(name: &str) -> UserId {
        UserId(xxh3_64(name.as_bytes()))
    }
}

/// The items of one user, and the time that the user has had.
struct Share<T> {
    items: VecDeque<T>,
    used: Duration,
}

/// The items that wait for the interpreter.
///
/// Invariant: `current` has items whenever `waiting` has a user, and its user is not paused.
pub(super) struct FairQueue<T> {
    /// The user whose turn it is.
    user: UserId,
    current: Share<T>,
    /// The other users that have items.
    others: BTreeMap<UserId, Share<T>>,
    /// Those of them that are not paused, by their time.
    waiting: BTreeSet<(Duration, UserId)>,
    paused: Vec<UserId>,
    /// The least time among the users with items, when the latest turn began. It never falls.
    clock: Duration,
    /// True if the user keeps its turn for its next item, whatever time it has had.
    is_pinned: bool,
}

impl<T> FairQueue<T> {
    pub fn new() -> FairQueue<T> {
        let (user, others, waiting, paused, clock, is_pinned) = Default::default();
        let current = Share { items: VecDeque::new(), used: clock };
        FairQueue { user, current, others, waiting, paused, clock, is_pinned }
    }

    /// The user whose turn it is. It has a meaning only while there is a [front](Self::front).
    pub fn user(&self) -> UserId {
        self.user
    }

    /// The item whose turn is next.
    pub fn front(&self) -> Option<&T> {
        self.current.items.front()
    }

    /// True if another user waits for the present turn to end.
    pub fn is_contested(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The items of the user whose turn it is.
    pub fn upcoming(&self) -> impl ExactSizeIterator<Item = &T> {
        self.current.items.iter()
    }

    /// Takes the item whose turn is next.
    #[inline]
    pub fn pop(&mut self) -> Option<T> {
        let item = self.current.items.pop_front()?;
        self.is_pinned = false;
        match self.waiting.first() {
            None => self.clock = self.current.used,
            Some(&(used, _)) => {
                self.clock = self.clock.max(used.min(self.current.used));
                self.rotate();
            }
        }
        Some(item)
    }

    /// Adds an item after the other items of its user.
    #[inline]
    pub fn push_back(&mut self, user: UserId, item: T) {
        self.change(user, |share| share.items.push_back(item));
    }

    /// Adds an item before the other items of its user.
    pub fn push_front(&mut self, user: UserId, item: T) {
        self.change(user, |share| share.items.push_front(item));
    }

    /// Keeps only some items of a user.
    pub fn retain(&mut self, user: UserId, keeps: impl FnMut(&T) -> bool) {
        self.change(user, |share| share.items.retain(keeps));
    }

    /// Counts time that a user's item has taken. Call it after the item is queued again, because a
    /// user without items is forgotten.
    #[inline]
    pub fn charge(&mut self, user: UserId, took: Duration) {
        self.change(user, |share| share.used += took);
    }

    /// Gives the next turn to a user, unless that user is paused or has no item.
    pub fn pin(&mut self, user: UserId) {
        if !self.paused.contains(&user) {
            self.switch_to(user);
            self.is_pinned = user == self.user;
        }
    }

    /// Passes over the items of a user until [`FairQueue::unpause`].
    pub fn pause(&mut self, user: UserId) {
        self.paused.push(user);
        if user == self.user {
            self.replace_current(
                UserId::default(),
                Share { items: VecDeque::new(), used: self.clock },
            );
        }
        self.change_other(user, |_| {});
    }

    pub fn unpause(&mut self, user: UserId) {
        self.paused.retain(|paused| *paused != user);
        let clock = self.clock;
        self.change_other(user, |share| share.used = share.used.max(clock));
    }

    #[inline]
    fn change(&mut self, user: UserId, change: impl FnOnce(&mut Share<T>)) {
        if user != self.user {
            return self.change_other(user, change);
        }
        change(&mut self.current);
        if !self.waiting.is_empty() {
            self.rotate();
        }
    }

    #[cold]
    fn change_other(&mut self, user: UserId, change: impl FnOnce(&mut Share<T>)) {
        let idle = Share { items: VecDeque::new(), used: self.clock };
        let mut share = self.take_other(user).unwrap_or(idle);
        change(&mut share);
        self.put_other(user, share);
        self.rotate();
    }

    /// Passes the turn to the user with the least time, if that is due.
    #[cold]
    fn rotate(&mut self) {
        let Some(&(used, user)) = self.waiting.first() else { return };
        if self.current.items.is_empty() || !self.is_pinned && used + QUANTUM < self.current.used {
            // Without this, users that keep arriving with one item each would always go first.
            self.clock = self.clock.max(used);
            self.switch_to(user);
        }
    }

    fn switch_to(&mut self, user: UserId) {
        if let Some(share) = self.take_other(user) {
            self.replace_current(user, share);
        }
    }

    fn replace_current(&mut self, user: UserId, share: Share<T>) {
        let (user, share) =
            (mem::replace(&mut self.user, user), mem::replace(&mut self.current, share));
        self.is_pinned = false;
        self.put_other(user, share);
    }

    fn take_other(&mut self, user: UserId) -> Option<Share<T>> {
        let share = self.others.remove(&user)?;
        self.waiting.remove(&(share.used, user));
        Some(share)
    }

    fn put_other(&mut self, user: UserId, share: Share<T>) {
        if share.items.is_empty() {
            return;
        }
        if !self.paused.contains(&user) {
            self.waiting.insert((share.used, user));
        }
        self.others.insert(user, share);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A queue of the letters of `items`. Each letter belongs to the user of that name.
    fn queue_of(items: &str) -> FairQueue<char> {
        let mut queue = FairQueue::new();
        items.chars().for_each(|item| queue.push_back(user(item), item));
        queue
    }

    fn user(name: char) -> UserId {
        UserId::of(&name.to_string())
    }

    /// Takes up to `count` items. One of `h` takes 20 ms, and any other 5 ms.
    fn serve(queue: &mut FairQueue<char>, count: usize) -> String {
        let serve_one = |_| {
            let item = queue.pop()?;
            queue.charge(user(item), Duration::from_millis(if item == 'h' { 20 } else { 5 }));
            Some(item)
        };
        (0..count).map_while(serve_one).collect()
    }

    #[test]
    fn users_get_equal_time_and_not_equal_turns() {
        let mut queue = queue_of("hhhhaaaaaaaaaa");
        assert_eq!(serve(&mut queue, 99), "haaaaahaaaahah");
    }

    #[test]
    fn a_newcomer_goes_first_but_has_no_credit() {
        let mut queue = queue_of(&"h".repeat(20));
        serve(&mut queue, 10);
        (0..9).for_each(|_| queue.push_back(user('a'), 'a'));
        assert_eq!(serve(&mut queue, 6), "aaaaah");
    }

    #[test]
    fn newcomers_do_not_pass_a_waiting_user_again_and_again() {
        let mut queue = queue_of("hh");
        serve(&mut queue, 1);
        for expected in ["a", "h"] {
            queue.push_back(user('a'), 'a');
            assert_eq!(serve(&mut queue, 1), expected);
        }
    }

    #[test]
    fn a_paused_user_is_passed_over_and_a_pinned_one_is_next() {
        let mut queue = queue_of("hhha");
        queue.pause(user('h'));
        queue.pin(user('h'));
        assert_eq!(serve(&mut queue, 9), "a");
        queue.unpause(user('h'));
        assert_eq!(serve(&mut queue, 1), "h");
        queue.pin(user('h'));
        queue.push_back(user('a'), 'a');
        assert_eq!(serve(&mut queue, 9), "hah");
    }
}
