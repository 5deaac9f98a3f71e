//! A checker for linearizability (Herlihy and Wing 1990).
//!
//! A history is linearizable if every operation can have taken effect at one moment between its
//! call and its return, so that all results follow from the order of these moments.
//!
//! The search is Wing and Gong's (1993) with Lowe's cache (2017). An operation may be linearized
//! next if no pending operation returned before its call; a set of linearized operations that
//! leaves the same state is explored once. Calls and returns form a linked list; linearized
//! operations are lifted out of it and put back on the way back. Linearizability is local (Herlihy
//! and Wing, theorem 1), so each key is checked alone. A lost operation, one without a known
//! result, may take effect at any moment after its call, or never. An operation that was certainly
//! not done must not be in the history.
//!
//! The problem is NP-complete (Gibbons and Korach 1997), so the search has a budget. Five rules
//! keep real histories far from it. Each is safe: if any order explains the history, then one that
//! obeys the rule does.
//!
//! - **Reads at once.** An operation that keeps the state wherever it fits is linearized as soon as
//!   it fits. In any order that has it later, it can move to here.
//! - **No value is left behind.** The state does not change while a certain operation still needs
//!   it, unless a pending operation can restore it.
//! - **Values blur.** Values that no pending operation asks for count as one: pending operations
//!   can only tell that there is a value. (Numbers stay apart while a sum may be unobserved.)
//! - **The most urgent of its kind.** Of operations that differ only in their moments, only the one
//!   that is due first is tried; in any order that has it later, the two can change places. A write
//!   of a unique value whose readers are all called counts with them as one operation: the readers
//!   follow it at once, and leave a blurred value.
//! - **Lost operations last**, and only if a pending operation can tell their effect. A lost read
//!   is no part of the history.
//!
//! Two cheap tests before the search find most faults: a value that comes back after it was gone
//! (`stale.rs`), and a value that no operation wrote. Queues need no search at all (`queue.rs`).
//!
//! The cache keeps a 128-bit hash of each configuration, so the budget bounds the memory, too. A
//! collision of two hashes could make the search miss an order, but never accept a wrong one; among
//! ten million configurations its probability is 10^-25.
//!
//! Left out: operations over several keys at one moment, which
//! [`serializability`](super::serializability) checks.

mod deadlines;
mod explain;
pub mod fields;
mod history;
mod model;
pub mod queue;
mod search;
mod stale;
#[cfg(test)]
mod tests;

use std::fmt;
use std::iter;

use history::PreparedHistory;
use queue::{QueueKind, QueueStep};

/// A command on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// GET
    Get,
    /// SET, with NX, XX and GET
    Set {
        /// The new value.
        value: Vec<u8>,
        /// NX, XX or neither.
        when: Condition,
        /// Returns the old value.
        get: bool,
    },
    /// SET with PX: from then on the value may vanish by itself ([`Action::Vanish`])
    Lease {
        /// The new value.
        value: Vec<u8>,
        /// Its time to live, in milliseconds.
        millis: u64,
    },
    /// PEXPIRE: from then on whatever value there is may vanish by itself
    Expire(u64),
    /// GET and PERSIST in one transaction: the value that it returns has no deadline any more
    Persist,
    /// The deadline of this value passes. No client does it: the checker adds it to the history
    Vanish(Vec<u8>),
    /// A transaction behind WATCH and GET, which replaces the value that GET has returned. A
    /// refusal says nothing, and has no place in a history.
    Exchange {
        /// The value that the client has seen.
        old: Option<Vec<u8>>,
        /// The new value.
        new: Vec<u8>,
    },
    /// INCRBY
    Increment(i64),
    /// GETDEL
    Take,
    /// DEL
    Delete,
    /// A step of a queue. No other action is on its key
    Queue(QueueKind, QueueStep),
}

/// When a SET takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Unconditionally.
    Always,
    /// If there is no value (NX).
    Absent,
    /// If there is one (XX).
    Present,
}

/// The result of an action as its client saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    /// Done, without a value.
    Done,
    /// No value, or a condition that did not hold.
    Nil,
    /// A number.
    Integer(i64),
    /// A value.
    Value(Vec<u8>),
    /// Several results, such as the elements of a queue.
    List(Vec<Seen>),
    /// An error, such as INCRBY on a text.
    Failed,
}

/// One or more actions on one key that take effect at one moment.
#[derive(Clone, Debug)]
pub struct Operation {
    /// The moment of the call; no two moments of a history are equal.
    pub invoked: u64,
    /// The moment of the return; `None` for a lost operation, whose result is unknown.
    pub returned: Option<u64>,
    /// The actions in their order, with their results if the operation returned.
    pub actions: Vec<(Action, Option<Seen>)>,
}

/// The result of the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is an order that explains everything.
    Linearizable,
    /// There is none.
    Impossible,
    /// The budget was spent before the answer was known.
    Undecided,
}

/// Checks the operations of one key, which starts without a value. Visits at most `budget`
/// configurations.
pub fn check(mut operations: Vec<Operation>, budget: usize) -> Verdict {
    if is_queue(&operations) {
        let is_possible = queue::contradiction(&operations).is_empty();
        return if is_possible { Verdict::Linearizable } else { Verdict::Impossible };
    }
    operations.extend(deadlines::vanishings(&operations));
    search::search(&mut PreparedHistory::new(operations), budget).0
}

/// A small part of an impossible history that is impossible by itself, in the order of the calls.
/// Empty if the history is possible, or `budget` too small to decide.
///
/// An operation that returned may be lost in the result, if its return does not matter. Every
/// operation keeps the moment of its call, by which a caller finds it in its own records.
pub fn explain(mut operations: Vec<Operation>, budget: usize) -> Vec<Operation> {
    if is_queue(&operations) {
        operations.sort_by_key(|operation| operation.invoked);
        let places = queue::contradiction(&operations).into_iter();
        return places.map(|at| operations[at].clone()).collect();
    }
    operations.extend(deadlines::vanishings(&operations));
    explain::explain(operations, budget)
}

fn is_queue(operations: &[Operation]) -> bool {
    let mut actions = operations.iter().flat_map(|operation| &operation.actions);
    actions.any(|(action, _)| matches!(action, Action::Queue(..)))
}

/// `[12..15] SET "a" NX -> OK`; the numbers are the moments of call and return.
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.returned {
            Some(returned) => write!(f, "[{}..{returned}]", self.invoked)?,
            None => write!(f, "[{}..lost]", self.invoked)?,
        }
        for (at, (action, seen)) in self.actions.iter().enumerate() {
            let comma = if at > 0 { "," } else { "" };
            write!(f, "{comma} {action} -> ")?;
            match seen {
                Some(seen) => seen.fmt(f)?,
                None => f.write_str("?")?,
            }
        }
        Ok(())
    }
}

impl Action {
    /// The name of its command, and the words behind the key.
    fn command(&self) -> (String, Vec<Vec<u8>>) {
        let (name, rest) = match self {
            Action::Get => ("GET", Vec::new()),
            Action::Set { value, when, get } => {
                let when = match when {
                    Condition::Always => None,
                    Condition::Absent => Some("NX"),
                    Condition::Present => Some("XX"),
                };
                let options = when.into_iter().chain(get.then_some("GET")).map(Vec::from);
                ("SET", iter::once(value.clone()).chain(options).collect())
            }
            Action::Lease { value, millis } => {
                let words = [value.clone(), b"PX".to_vec(), millis.to_string().into_bytes()];
                ("SET", words.into())
            }
            Action::Expire(millis) => ("PEXPIRE", vec![millis.to_string().into_bytes()]),
            Action::Persist => ("PERSIST", Vec::new()),
            Action::Vanish(value) => ("VANISH", vec![value.clone()]),
            Action::Exchange { new, .. } => ("SET", vec![new.clone()]),
            Action::Increment(by) => ("INCRBY", vec![by.to_string().into_bytes()]),
            Action::Take => ("GETDEL", Vec::new()),
            Action::Delete => ("DEL", Vec::new()),
            Action::Queue(..) => {
                let mut words = self.words(b"queue");
                return (String::from_utf8_lossy(&words.remove(0)).into_owned(), words);
            }
        };
        (name.to_owned(), rest)
    }

    /// The words of a request for it. A key `hash/field` is a field of a hash, which is a register
    /// as any key is: GET, INCRBY and DEL have their counterparts there, and so have the actions
    /// on deadlines ([`fields`]).
    pub fn words(&self, key: &[u8]) -> Vec<Vec<u8>> {
        if let Action::Queue(kind, step) = self {
            let mut commands = queue::commands(*kind, step, key);
            // MULTI in front of a look says nothing.
            return commands.swap_remove(usize::from(commands.len() > 1));
        }
        let (name, rest) = self.command();
        let hash = key.iter().position(|byte| *byte == b'/');
        let head = match hash {
            Some(at) if let Some(words) = fields::words(self, &key[..at], &key[at + 1..]) => {
                return words;
            }
            Some(at) => {
                vec![[b"H", name.as_bytes()].concat(), key[..at].into(), key[at + 1..].into()]
            }
            None => vec![name.into_bytes(), key.to_vec()],
        };
        head.into_iter().chain(rest).collect()
    }

    /// The commands of a request for it. The last one has the result.
    pub fn commands(&self, key: &[u8]) -> Vec<Vec<Vec<u8>>> {
        match self {
            Action::Queue(kind, step) => queue::commands(*kind, step, key),
            action => vec![action.words(key)],
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, rest) = self.command();
        f.write_str(&name)?;
        for (place, word) in rest.iter().enumerate() {
            // The value may be any bytes; numbers and options are plain words.
            let is_value = place == 0 && matches!(self, Action::Set { .. });
            let quote = if is_value { "\"" } else { "" };
            write!(f, " {quote}{}{quote}", word.escape_ascii())?;
        }
        Ok(())
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Seen::Done => f.write_str("OK"),
            Seen::Nil => f.write_str("nil"),
            Seen::Integer(number) => number.fmt(f),
            Seen::Value(value) => write!(f, "\"{}\"", value.escape_ascii()),
            Seen::List(items) => {
                let items: Vec<String> = items.iter().map(Seen::to_string).collect();
                write!(f, "[{}]", items.join(", "))
            }
            Seen::Failed => f.write_str("error"),
        }
    }
}
