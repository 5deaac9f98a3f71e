//! The history: all operations of the clients with their results, ordered by one global counter.
//!
//! A client draws a number before it sends a request and another one after the reply: if the return
//! of one operation has a lower number than the call of another, the first was over before the
//! second began. Clients keep their own records and hand them in at the end; they share only the
//! counter.
//!
//! The fate of a request ([`Fate`]) follows the error contract: after `CLUSTERDOWN`, `TRYAGAIN`,
//! `LOADING`, `MISCONF`, `OOM` and `EXECABORT` it is certainly not done; after `UNKNOWN`, a lost
//! connection or a time-out it may take effect at any later moment. Any other error is itself a
//! finding, except that of a script's [time limit](as_contract_error).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use nodesync_client::{Error, Reply};
use nodesync_sim::linearizability::queue::QueueStep;
use nodesync_sim::linearizability::{Action, Operation, Seen};

/// The global counter that orders all calls and returns.
#[derive(Debug, Default)]
pub struct Tickets(AtomicU64);

impl Tickets {
    /// The next number.
    pub fn draw(&self) -> u64 {
        self.0.fetch_add(1, Ordering::SeqCst)
    }
}

/// The fate of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate<T> {
    /// Done, with this result.
    Done(T),
    /// Certainly not done.
    Refused,
    /// It may or may not be done, now or later.
    Unknown,
    /// Answered with a reply that such a request must not get.
    Unexpected(String),
}

/// An error in the words of the contract. Even the shortest script reaches its time limit if its
/// node is paused meanwhile, and then has no effect, as after `TRYAGAIN`.
pub fn as_contract_error(text: String) -> String {
    if text.contains("(script-time-limit)") { format!("TRYAGAIN {text}") } else { text }
}

impl<T> Fate<T> {
    /// The fate that follows from the answer. `read` turns a reply that is no error into a result.
    pub fn of(answer: Result<Reply, Error>, read: impl FnOnce(&Reply) -> Option<T>) -> Fate<T> {
        match answer {
            Ok(Reply::Error(text)) => match as_contract_error(text.clone()).split(' ').next() {
                // EXECABORT: a command of a transaction was refused, so none was done.
                Some(
                    "CLUSTERDOWN" | "TRYAGAIN" | "LOADING" | "MISCONF" | "OOM" | "EXECABORT"
                    | "IOERR",
                ) => Fate::Refused,
                // The command that makes the group of a stream was refused.
                Some("NOGROUP") => Fate::Refused,
                Some("UNKNOWN") => Fate::Unknown,
                _ => Fate::Unexpected(text),
            },
            Ok(reply) => match read(&reply) {
                Some(seen) => Fate::Done(seen),
                None => Fate::Unexpected(format!("{reply:?}")),
            },
            Err(Error::NotSent(_)) => Fate::Refused,
            Err(Error::Lost(_)) => Fate::Unknown,
            Err(Error::Refused(text)) => Fate::Unexpected(text),
        }
    }
}

/// A strong operation on one key.
#[derive(Clone, Debug)]
pub struct StrongRecord {
    /// The client.
    pub client: usize,
    /// The node that served it, by its place in the list of nodes.
    pub node: usize,
    /// The key, without the run's prefix.
    pub key: String,
    /// The command.
    pub action: Action,
    /// The moment of the call.
    pub invoked: u64,
    /// The moment of the reply, if one came.
    pub returned: Option<u64>,
    /// The result, if it was certainly done.
    pub seen: Option<Seen>,
}

impl StrongRecord {
    /// The operation in the checker's form.
    pub fn operation(&self) -> Operation {
        Operation {
            invoked: self.invoked,
            returned: self.returned,
            actions: vec![(self.action.clone(), self.seen.clone())],
        }
    }
}

/// A command of an eventual session on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventualAction {
    /// SET to this value; DEL without a value.
    Write(Option<Vec<u8>>),
    /// GET, with the value that it returned.
    Read(Option<Vec<u8>>),
}

/// An operation of an eventual session; refused ones are left out.
#[derive(Clone, Debug)]
pub struct EventualRecord {
    /// The client.
    pub client: usize,
    /// The node that served it.
    pub node: usize,
    /// The key. A session's own key has the session's number in it.
    pub key: String,
    /// True if no other session writes the key.
    pub own: bool,
    /// The operation.
    pub action: EventualAction,
    /// False if it may or may not be done.
    pub certain: bool,
}

/// The operations of all clients.
#[derive(Debug, Default)]
pub struct History {
    /// Strong operations, refused ones left out.
    pub records: Vec<StrongRecord>,
    /// Eventual operations; those of each session in order.
    pub eventual: Vec<EventualRecord>,
    /// The fates of all requests, strong and eventual.
    pub fates: FateCounts,
    /// The requests of mixed pipelines that are done. They have a record of their own.
    pub pipelined: usize,
}

/// The number of requests by fate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FateCounts {
    /// Done.
    pub ok: u64,
    /// Certainly not done.
    pub failed: u64,
    /// May or may not be done.
    pub unknown: u64,
    /// Writes of strong sessions that are done.
    pub strong_writes: u64,
}

impl FateCounts {
    /// Counts a request.
    pub fn count<T>(&mut self, fate: &Fate<T>) {
        match fate {
            Fate::Done(_) => self.ok += 1,
            Fate::Refused => self.failed += 1,
            Fate::Unknown | Fate::Unexpected(_) => self.unknown += 1,
        }
    }
}

impl History {
    /// The keys of the strong operations.
    pub fn strong_keys(&self) -> BTreeSet<&str> {
        let mut keys = BTreeSet::new();
        // `collect` would first sort millions of repeats.
        keys.extend(self.records.iter().map(|record| record.key.as_str()));
        keys
    }

    /// Adds the operations of another history.
    pub fn add(&mut self, other: History) {
        self.records.extend(other.records);
        self.eventual.extend(other.eventual);
        self.fates.ok += other.fates.ok;
        self.fates.failed += other.fates.failed;
        self.fates.unknown += other.fates.unknown;
        self.fates.strong_writes += other.fates.strong_writes;
    }
}

/// True if an action can change the value of its key. Of a queue only a push counts: the others
/// may find nothing.
pub fn changes(action: &Action) -> bool {
    match action {
        Action::Get | Action::Persist | Action::Expire(_) => false,
        Action::Queue(_, step) => matches!(step, QueueStep::Put(_)),
        _ => true,
    }
}

/// The operation as a user would type it, with its result.
pub fn describe(record: &StrongRecord) -> String {
    let words = record.action.words(record.key.as_bytes());
    let words: Vec<_> = words.iter().map(|word| String::from_utf8_lossy(word)).collect();
    let value = |value: &[u8]| format!("\"{}\"", String::from_utf8_lossy(value));
    let result = record.seen.as_ref().map_or("unknown".into(), Seen::to_string);
    let watched = match &record.action {
        Action::Exchange { old, .. } => {
            format!(", in place of {}", old.as_deref().map_or("nil".into(), value))
        }
        _ => String::new(),
    };
    format!("{}{watched} -> {result}", words.join(" "))
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;
    use crate::tools::verify::bank::convert;
    use crate::tools::verify::requests::seen;

    fn fate(answer: Result<Reply, Error>) -> Fate<Seen> {
        Fate::of(answer, |reply| seen("k", &Action::Get, reply))
    }

    #[test]
    fn the_first_word_of_an_error_decides_the_fate() {
        for word in ["CLUSTERDOWN", "TRYAGAIN", "LOADING", "MISCONF", "OOM", "EXECABORT", "IOERR"] {
            assert_eq!(fate(Ok(Reply::Error(format!("{word} why")))), Fate::Refused);
        }
        assert_eq!(fate(Ok(Reply::Error("UNKNOWN why".into()))), Fate::Unknown);
        assert_eq!(fate(Err(Error::Lost(ErrorKind::TimedOut.into()))), Fate::Unknown);
        assert_eq!(fate(Err(Error::NotSent(ErrorKind::BrokenPipe.into()))), Fate::Refused);
        assert_eq!(fate(Ok(Reply::Nil)), Fate::Done(Seen::Nil));
        for strange in [Reply::Error("ERR no".into()), Reply::Integer(1)] {
            assert!(matches!(fate(Ok(strange)), Fate::Unexpected(_)));
        }
    }

    #[test]
    fn a_script_at_its_time_limit_is_not_done_in_any_workload() {
        let text = "ERR the script has run for more than 5000 ms (script-time-limit): nothing of \
                    it was done";
        let error = Reply::Error(text.into());
        assert_eq!(fate(Ok(error.clone())), Fate::Refused);
        let in_transaction = convert(Reply::Array(vec![Reply::Nil, error]));
        assert!(in_transaction.is_err_and(|text| text.starts_with("TRYAGAIN ")));
    }

    #[test]
    fn a_transaction_is_told_with_the_value_that_it_replaces() {
        let action = Action::Exchange { old: Some(b"1".into()), new: b"2".into() };
        let (key, seen) = ("k".to_string(), Some(Seen::Done));
        let record =
            StrongRecord { client: 0, node: 0, key, action, invoked: 1, returned: Some(2), seen };
        assert_eq!(describe(&record), "SET k 2, in place of \"1\" -> OK");
    }
}
