//! The record of all requests and messages, and its judgement.

use std::collections::{BTreeMap, BTreeSet};

use super::kinds::Kind;
use crate::bank::Finding;
use crate::serializability::{Anomaly, End, History, Id};

pub const IN_ORDER: &str = "requests take effect in their connection's order";
pub const COMMITTED: &str = "a reply shows only committed writes";
pub const ONCE: &str = "a pipelined request is done at most once";
pub const NOT_DONE: &str = "a refused request is not done";
pub const MESSAGE_AFTER_WRITE: &str = "a message follows the writes before it";
pub const MESSAGES_IN_ORDER: &str = "a connection's messages come once, and in order";
pub const MESSAGE_SENT: &str = "a request that is done has sent its message";
pub const WATCH_IN_PLACE: &str = "only a write after WATCH stops a transaction";

/// The most requests that a finding lists.
const SHOWN_MAX: usize = 24;

/// A request, beside its [transaction](crate::serializability::Transaction).
#[derive(Clone, Debug)]
pub struct Sent {
    pub kind: Kind,
    pub keys: [usize; 2],
    pub client: usize,
    /// The first request of its connection.
    pub connection: Id,
    /// The latest write of its connection, which may be the request itself.
    pub latest_write: Option<Id>,
}

/// A transaction that WATCH has stopped.
#[derive(Debug)]
pub struct Abort {
    pub id: Id,
    pub returned: u64,
    pub key: usize,
    /// The length of the key's list that the connection had seen before its WATCH.
    pub seen_len: usize,
}

/// All that clients and subscribers have seen.
#[derive(Debug, Default)]
pub struct Record {
    pub history: History,
    /// By their ids.
    pub requests: Vec<Sent>,
    pub aborts: Vec<Abort>,
    /// The requests whose messages were heard at their own nodes, in that order.
    pub messages: Vec<Id>,
    /// The same for each connection of a listener at any node.
    pub listeners: BTreeMap<u64, Vec<Id>>,
    /// The messages that may be late but not early, each with the number of `messages` before it.
    pub remote_messages: Vec<(Id, usize)>,
    /// Each write that was not committed when a later message came, and that message.
    pub overtaken: Vec<[Id; 2]>,
}

impl Record {
    /// Judges a record whose lists are final.
    pub fn judge(&self) -> Result<(), Finding> {
        self.history.check().map_err(|anomaly| self.explain(&anomaly))?;
        self.judge_messages()?;
        self.aborts.iter().try_for_each(|abort| self.judge_abort(abort))
    }

    fn is_done(&self, id: Id) -> bool {
        matches!(self.history.transactions[id].end, End::Done(_))
    }

    fn judge_messages(&self) -> Result<(), Finding> {
        // A message is sent also after a write that has failed, or whose result is unknown.
        if let Some(pair) = self.overtaken.iter().find(|[write, _]| self.is_done(*write)) {
            return Err((MESSAGE_AFTER_WRITE, self.describe(pair)));
        }
        // A search of all later messages would be quadratic in the length of the run.
        let by_connection: BTreeSet<(Id, usize)> =
            self.messages.iter().map(|id| self.requests[*id].connection).zip(0..).collect();
        for &(id, before) in self.remote_messages.iter().filter(|(id, _)| self.is_done(*id)) {
            let connection = self.requests[id].connection;
            let later = by_connection.range((connection, before)..(connection + 1, 0));
            let mut later = later.map(|(_, at)| self.messages[*at]);
            if let Some(late) = later.find(|it| *it < id && self.is_done(*it)) {
                return Err((MESSAGES_IN_ORDER, self.describe(&[id, late])));
            }
        }
        self.judge_order(&self.messages)?;
        self.listeners.values().try_for_each(|messages| self.judge_order(messages))
    }

    /// Checks the messages that one listener has heard.
    fn judge_order(&self, messages: &[Id]) -> Result<(), Finding> {
        let mut heard = BTreeSet::new();
        let mut latest = BTreeMap::new();
        for &id in messages {
            if self.history.transactions[id].end == End::Refused {
                return Err((NOT_DONE, format!("its message came:{}", self.describe(&[id]))));
            }
            if !heard.insert(id) {
                return Err((MESSAGES_IN_ORDER, self.describe(&[id, id])));
            }
            if self.is_done(id)
                && let Some(earlier) = latest.insert(self.requests[id].connection, id)
                && earlier > id
            {
                return Err((MESSAGES_IN_ORDER, self.describe(&[earlier, id])));
            }
        }
        Ok(())
    }

    /// Checks that no message is missing from a record that has all of them.
    pub fn find_lost_message(&self) -> Result<(), Finding> {
        let heard: BTreeSet<Id> = self.messages.iter().copied().collect();
        for (id, Sent { kind, .. }) in self.requests.iter().enumerate() {
            let publishes =
                matches!(kind, Kind::Publish | Kind::MultiPublish | Kind::ScriptPublish);
            if publishes && self.is_done(id) && !heard.contains(&id) {
                return Err((MESSAGE_SENT, self.describe(&[id])));
            }
        }
        Ok(())
    }

    /// Some write that the connection had not seen at its WATCH must be able to precede the EXEC.
    fn judge_abort(&self, abort: &Abort) -> Result<(), Finding> {
        let may_precede = |&write: &Id| {
            let is_own = self.requests[write].connection == self.requests[abort.id].connection;
            self.history.transactions[write].invoked < abort.returned
                && !(is_own && write > abort.id)
        };
        if self.history.list(abort.key).get(abort.seen_len).is_some_and(may_precede) {
            return Ok(());
        }
        Err((WATCH_IN_PLACE, format!("{abort:?}{}", self.describe(&[abort.id]))))
    }

    /// The promise that an anomaly breaks, with its requests.
    pub fn explain(&self, anomaly: &Anomaly) -> Finding {
        let promise = match anomaly {
            Anomaly::Cycle(_) => IN_ORDER,
            Anomaly::DoneTwice(_) => ONCE,
            Anomaly::DoneThoughRefused(_) => NOT_DONE,
            Anomaly::Diverged(_)
            | Anomaly::Invented(_)
            | Anomaly::Partial(_)
            | Anomaly::ReadTooMuch(_) => COMMITTED,
        };
        (promise, format!("{anomaly:?}{}", self.describe(anomaly.transactions())))
    }

    /// One line for each of these requests.
    pub fn describe(&self, ids: &[Id]) -> String {
        let line = |&id: &Id| {
            let Sent { kind, keys, client, .. } = self.requests.get(id)?;
            let transaction = &self.history.transactions[id];
            Some(format!("\n    {id}: {kind:?} of client {client}, keys {keys:?}, {transaction:?}"))
        };
        ids.iter().filter_map(line).take(SHOWN_MAX).collect()
    }
}
