//! Mixed pipelines: a workload for the simulator and for `nodesync verify`. It makes requests and
//! judges their replies; the caller carries both.
//!
//! A client sends writes, reads, scripts, transactions, WATCH, PUBLISH and PING over one
//! connection, and does not wait for their replies. It uses a key of its own, and a few busy keys
//! that all clients share. Each key is a list of *marks*: a write appends the id of its request.
//! Each reply shows a list or its length, and so its position among the writes. The
//! [checker](super::serializability) then finds a request that overtakes another one, is done
//! twice or despite a refusal, or has seen a write that never commits.
//!
//! Lists only grow. To keep them short, each *generation* of requests has new keys.

mod kinds;
mod record;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::Range;

use nodesync_base::rng::Rng;

use self::kinds::{Access, Arguments, Kind, SEEN};
use self::record::{Abort, Record, Sent};
use crate::bank::{Finding, Reply, end_after, text_of};
use crate::linearizability::Seen;
use crate::serializability::{End, Id, Transaction};

const REPLIES_FIT: &str = "replies come in their connection's order";
const GUARDED: &str = "a transaction after a refused WATCH is not executed";
const SELECT_FITS: &str = "only an executed transaction changes the database";

/// A client with this many requests in flight sends no more.
const IN_FLIGHT_MAX: usize = 32;
const GENERATION_REQUESTS: usize = 200;
const SHARED_KEYS: usize = 2;
/// The decimal digits of a mark.
const MARK_LEN: usize = 7;
const REQUESTS_MAX: usize = 10_usize.pow(MARK_LEN as u32);

/// The facts about a cluster that shape requests and their judgement.
#[derive(Clone, Debug, Default)]
pub struct Setting {
    /// The beginning of the names of all keys and channels.
    pub prefix: String,
    /// The hash tags that the keys end with, in turn. At least one.
    pub tags: &'static [&'static str],
    /// The database of all keys.
    pub database: u8,
    /// The number of clients.
    pub clients: usize,
    /// True if the cluster has several groups.
    pub has_groups: bool,
    /// True if a request may be refused because several groups own its keys.
    pub may_lack_transactions: bool,
    /// True if the user may lack a right, such as that to publish.
    pub may_lack_rights: bool,
    /// True if requests rely on the SELECT of a transaction.
    pub probes_databases: bool,
    /// True if the caller hears every message. A subscriber misses some when it reconnects.
    pub hears_all: bool,
    /// True if no node is of a release that runs EXEC after a refused WATCH.
    pub aborts_unguarded: bool,
}

/// The client's end of one connection. Dropping it leaves its open requests unknown.
#[derive(Debug, Default)]
pub struct Pipeline {
    client: usize,
    has_scripts: bool,
    /// True until it sends READONLY, if that is its habit.
    wants_readonly: bool,
    /// True once that is answered.
    is_readonly: bool,
    /// Of four requests, the number that begin with a shared key.
    shared_quarters: u64,
    /// The requests in flight, each with the number of its commands.
    open: VecDeque<(Id, usize)>,
    latest_sent: Option<Id>,
    latest_done: Option<Id>,
    latest_end: Option<End>,
    /// True if a WATCH was sent, and no request that ends it.
    has_sent_watch: bool,
    /// The WATCH that holds after the latest reply.
    watch: Option<Watch>,
    /// The length of each list in the latest reply that has shown it.
    seen_lens: BTreeMap<usize, usize>,
}

#[derive(Debug)]
struct Watch {
    key: usize,
    end: End,
    /// The length of the list that the connection had seen before.
    len_before: usize,
    /// The first length that it has found afterwards. A transaction must find the same.
    len_after: Option<usize>,
}

impl Pipeline {
    /// A new connection of a client, with habits of its own.
    pub fn new(client: usize, rng: &mut Rng) -> Pipeline {
        let (has_scripts, shared_quarters) = (rng.chance(3, 4), rng.below(5));
        let wants_readonly = rng.chance(1, 5);
        Pipeline { client, has_scripts, wants_readonly, shared_quarters, ..Pipeline::default() }
    }

    /// The oldest request in flight, and the number of its replies.
    pub fn oldest(&self) -> Option<(Id, usize)> {
        self.open.front().copied()
    }
}

/// The requests of all clients, and all that they have seen.
#[derive(Debug, Default)]
pub struct Pipelines {
    setting: Setting,
    record: Record,
}

fn mark_of(id: Id) -> String {
    format!("{id:0MARK_LEN$}")
}

fn id_of(mark: &[u8]) -> Option<Id> {
    std::str::from_utf8(mark).ok().filter(|_| mark.len() == MARK_LEN)?.parse().ok()
}

impl Pipelines {
    /// A workload without requests.
    pub fn new(setting: Setting) -> Pipelines {
        Pipelines { setting, record: Record::default() }
    }

    /// The setting that it was made with.
    pub fn setting(&self) -> &Setting {
        &self.setting
    }

    /// The number of requests so far.
    pub fn requests(&self) -> usize {
        self.record.requests.len()
    }

    /// The requests from this one on, in words for a trace.
    pub fn list_from(&self, first: Id) -> String {
        let requests = self.record.requests[first..].iter().zip(first..);
        let words = requests.map(|(Sent { kind, keys, .. }, id)| format!("{id} {kind:?} {keys:?}"));
        words.collect::<Vec<_>>().join(", ")
    }

    /// The channel on which a client publishes.
    pub fn channel(&self, client: usize) -> String {
        format!("{}pipe{client}", self.setting.prefix)
    }

    fn name(&self, key: usize) -> String {
        let Setting { prefix, tags, .. } = &self.setting;
        format!("{prefix}pipe{key}{}", tags[key % tags.len()])
    }

    fn keys_of(&self, generation: usize) -> Range<usize> {
        let count = SHARED_KEYS + self.setting.clients;
        generation * count..(generation + 1) * count
    }

    /// Begins a few requests at the moment `invoked`, unless the connection has enough in flight.
    /// Returns the words of their commands.
    pub fn begin(
        &mut self,
        pipeline: &mut Pipeline,
        rng: &mut Rng,
        invoked: u64,
    ) -> Vec<Vec<String>> {
        let mut commands = Vec::new();
        for _ in 0..[1, 1, 1, 2, 4, 12][rng.below(6) as usize] {
            if pipeline.open.len() >= IN_FLIGHT_MAX || self.requests() >= REQUESTS_MAX {
                break;
            }
            let latest = pipeline.latest_sent.map(|id| self.record.requests[id].kind);
            let probes = self.setting.probes_databases;
            // Among groups each WATCH cuts its run, so some clients send many in a row.
            let prefers_transactions = self.setting.has_groups && pipeline.client % 3 == 2;
            let drawn = if prefers_transactions && rng.chance(1, 2) {
                [Kind::Watch, Kind::Watch, Kind::MultiScript][rng.below(3) as usize]
            } else {
                Kind::draw(rng, pipeline.has_scripts)
            };
            let kind = match drawn {
                _ if probes && latest.is_some_and(Kind::selects) => Kind::Probe,
                _ if matches!(latest, None | Some(Kind::MultiSelect)) => Kind::Select,
                _ if mem::take(&mut pipeline.wants_readonly) => Kind::ReadOnly,
                // The checks follow one watched key.
                Kind::Watch if pipeline.has_sent_watch => Kind::Multi,
                Kind::Multi | Kind::MultiRead if probes => Kind::MultiSelect,
                Kind::MultiScript if probes => Kind::MultiScriptSelect,
                kind => kind,
            };
            let first = self.keys_of(self.requests() / GENERATION_REQUESTS).start;
            let shared = first + rng.below(SHARED_KEYS as u64) as usize;
            let own = first + SHARED_KEYS + pipeline.client;
            let is_shared = rng.chance(pipeline.shared_quarters, 4);
            let keys = if is_shared { [shared, own] } else { [own, shared] };
            commands.extend(self.begin_request(pipeline, kind, keys, invoked));
        }
        commands
    }

    fn begin_request(
        &mut self,
        pipeline: &mut Pipeline,
        kind: Kind,
        keys: [usize; 2],
        invoked: u64,
    ) -> Vec<Vec<String>> {
        let (id, client, appends) = (self.requests(), pipeline.client, kind.appends());
        let previous = pipeline.latest_sent.replace(id).map(|it| &self.record.requests[it]);
        let connection = previous.map_or(id, |it| it.connection);
        let latest_write =
            if appends > 0 { Some(id) } else { previous.and_then(|it| it.latest_write) };
        self.record.requests.push(Sent { kind, keys, client, connection, latest_write });
        let transaction =
            Transaction { invoked, end: End::Unknown, follows: None, appends, reads: Vec::new() };
        self.record.history.transactions.push(transaction);
        if kind.is_transaction() || matches!(kind, Kind::Watch | Kind::Unwatch) {
            pipeline.has_sent_watch = kind == Kind::Watch;
        }
        let ([key, other], mark) = (keys.map(|key| self.name(key)), mark_of(id));
        let (channel, database) = (self.channel(client), self.setting.database.to_string());
        let probe = format!("{}{mark}", self.setting.prefix);
        let commands = kind.commands(Arguments {
            keys: [&key, &other],
            mark: &mark,
            probe: &probe,
            channel: &channel,
            database: &database,
            selected: if self.setting.probes_databases && database == "0" { "1" } else { "0" },
        });
        pipeline.open.push_back((id, commands.len()));
        commands.into_iter().map(|words| words.into_iter().map(str::to_owned).collect()).collect()
    }

    /// Takes the replies to the [oldest](Pipeline::oldest) request of a connection.
    ///
    /// # Errors
    /// The replies break a promise.
    pub fn end(
        &mut self,
        pipeline: &mut Pipeline,
        replies: &[Reply],
        returned: u64,
    ) -> Result<End, Finding> {
        let (Some((id, _)), Some((last, queued))) =
            (pipeline.open.pop_front(), replies.split_last())
        else {
            return Err((REPLIES_FIT, format!("no request has asked for {replies:?}")));
        };
        if self.record.requests[id].kind == Kind::Probe {
            return self.judge_probe(pipeline, id, replies);
        }
        if !queued.iter().all(|reply| matches!(reply, Ok(Seen::Done) | Err(_))) {
            return Err(self.misfit(id, &replies));
        }
        let end = self.take_reply(pipeline, id, last, returned)?;
        // Any other error may be that of one command in an executed transaction.
        let is_of_exec = |it: &String| it.starts_with("EXECABORT") || it.starts_with("CLUSTERDOWN");
        pipeline.latest_end = last.as_ref().err().is_none_or(is_of_exec).then_some(end);
        let is_done = matches!(end, End::Done(_));
        let Sent { kind, keys: [key, _], .. } = self.record.requests[id];
        let transaction = &mut self.record.history.transactions[id];
        (transaction.end, transaction.follows) = (end, pipeline.latest_done);
        if kind == Kind::Watch {
            let len_before = pipeline.seen_lens.get(&key).copied().unwrap_or(0);
            pipeline.watch = Some(Watch { key, end, len_before, len_after: None });
        } else if (kind.is_transaction() || kind == Kind::Unwatch)
            && let Some(watch) = pipeline.watch.take()
            && kind.is_transaction()
        {
            match watch.end {
                End::Done(_) => {
                    transaction.reads.extend(watch.len_after.map(|len| (watch.key, len)))
                }
                End::Refused if is_done && self.setting.aborts_unguarded => {
                    return Err((GUARDED, self.record.describe(&[id])));
                }
                // After UNKNOWN the log may have had the WATCH, and have checked it.
                End::Refused | End::Unknown => {}
            }
        }
        if is_done {
            pipeline.latest_done = Some(id);
        }
        Ok(end)
    }

    /// Judges the databases in which a probe has found its key. It has no place in the history.
    fn judge_probe(&self, pipeline: &Pipeline, id: Id, replies: &[Reply]) -> Result<End, Finding> {
        let [in_new, in_old] = [2, 4].map(|at| matches!(replies[at], Ok(Seen::Integer(1))));
        let is_wrong = match pipeline.latest_end {
            Some(End::Done(_)) => in_old,
            Some(End::Refused) => in_new,
            _ => in_new && in_old,
        };
        if is_wrong {
            return Err((SELECT_FITS, format!("{replies:?} for{}", self.record.describe(&[id]))));
        }
        Ok(End::Unknown)
    }

    fn take_reply(
        &mut self,
        pipeline: &mut Pipeline,
        id: Id,
        reply: &Reply,
        returned: u64,
    ) -> Result<End, Finding> {
        let kind = self.record.requests[id].kind;
        match (kind, reply) {
            (Kind::ScriptError, Err(error)) if error.starts_with(SEEN) => {
                let list = Seen::Value(error.as_bytes()[SEEN.len()..].to_vec());
                self.take_values(pipeline, id, &list)?;
            }
            (Kind::ScriptMissing, Err(error)) if error.starts_with("NOSCRIPT") => {}
            (Kind::Malformed, Err(error)) if error.starts_with("ERR wrong number") => {}
            (_, Err(error)) if error.starts_with("NOPERM") && self.setting.may_lack_rights => {
                return Ok(End::Refused);
            }
            (_, Err(error))
                if error.contains("CROSSSLOT") && self.setting.may_lack_transactions =>
            {
                return Ok(End::Refused);
            }
            // Only its GET has failed. The feature level may have risen before its script.
            (Kind::MultiScript, Err(error)) if error.contains("inside a transaction until") => {
                return Ok(End::Unknown);
            }
            (_, Err(error)) => return end_after(error).ok_or_else(|| self.misfit(id, reply)),
            (_, Ok(Seen::Nil)) if kind.is_transaction() => {
                let watch = pipeline.watch.as_ref().ok_or_else(|| self.misfit(id, reply))?;
                // A move counts as a change, and for an absent key so does a purge of tombstones.
                let is_served = matches!(watch.end, End::Done(_));
                if is_served && watch.len_before > 0 && !self.setting.has_groups {
                    let abort = Abort { id, returned, key: watch.key, seen_len: watch.len_before };
                    self.record.aborts.push(abort);
                }
                return Ok(End::Refused);
            }
            (Kind::Watch | Kind::Unwatch | Kind::Select, Ok(Seen::Done)) => {}
            (Kind::TrackingOn | Kind::TrackingOff | Kind::TrackingChange, Ok(Seen::Done)) => {}
            (Kind::ReadOnly, Ok(Seen::Done)) => pipeline.is_readonly = true,
            (Kind::Get | Kind::ScriptRead, Ok(list)) if pipeline.is_readonly => {
                self.take_eventual_read(pipeline, id, list)?;
            }
            (Kind::Publish, Ok(Seen::Integer(_))) => {}
            (Kind::Ping, Ok(Seen::Value(mark))) if id_of(mark) == Some(id) => {}
            (_, Ok(seen)) => self.take_values(pipeline, id, seen)?,
        }
        Ok(End::Done(returned))
    }

    /// Judges a read that may miss the writes of others, but keeps its connection's order.
    fn take_eventual_read(
        &mut self,
        pipeline: &Pipeline,
        id: Id,
        list: &Seen,
    ) -> Result<(), Finding> {
        let Sent { keys: [key, _], connection, .. } = self.record.requests[id];
        let len = self.observe(key, list)?;
        let is_own = |write: Id| {
            self.record.requests.get(write).is_some_and(|it| it.connection == connection)
        };
        let sees_later =
            self.record.history.list(key)[..len].iter().any(|&it| it > id && is_own(it));
        let misses_earlier = pipeline.seen_lens.get(&key).is_some_and(|seen| len < *seen);
        // Among groups it reads past the locks of a transaction that has had its reply.
        if sees_later || misses_earlier && !self.setting.has_groups {
            return Err((record::IN_ORDER, format!("{list} for{}", self.record.describe(&[id]))));
        }
        Ok(())
    }

    /// Notes the positions in the lists that a reply shows.
    fn take_values(&mut self, pipeline: &mut Pipeline, id: Id, seen: &Seen) -> Result<(), Finding> {
        let Sent { kind, keys, .. } = self.record.requests[id];
        let values = match seen {
            Seen::List(values) => values.as_slice(),
            value => std::slice::from_ref(value),
        };
        let others = usize::from(kind == Kind::MultiPublish || kind.selects());
        if values.len() != kind.accesses().len() + others {
            return Err(self.misfit(id, seen));
        }
        for (access, value) in kind.accesses().iter().zip(values) {
            let (key, appended) = match *access {
                Access::Read(nth) => (keys[nth], 0),
                Access::Append(nth) => (keys[nth], 1),
            };
            let len = match value {
                Seen::Integer(bytes) if *bytes % MARK_LEN as i64 == 0 => *bytes as usize / MARK_LEN,
                list => self.observe(key, list)?,
            };
            let found = len.checked_sub(appended).ok_or_else(|| self.misfit(id, seen))?;
            self.record.history.transactions[id].reads.push((key, found));
            pipeline.seen_lens.insert(key, len);
            if let Some(watch) = pipeline.watch.as_mut().filter(|watch| watch.key == key) {
                watch.len_after.get_or_insert(found);
            }
        }
        Ok(())
    }

    /// Notes a list that a key has had, and returns its length.
    fn observe(&mut self, key: usize, list: &Seen) -> Result<usize, Finding> {
        let ids: Option<Vec<Id>> =
            text_of(list).and_then(|text| text.chunks(MARK_LEN).map(id_of).collect());
        let ids = ids.ok_or_else(|| (REPLIES_FIT, format!("key {key} has {list}")))?;
        self.record.history.observe(key, &ids).map_err(|anomaly| self.record.explain(&anomaly))?;
        Ok(ids.len())
    }

    fn misfit(&self, id: Id, reply: &dyn std::fmt::Debug) -> Finding {
        (REPLIES_FIT, format!("{reply:?} for{}", self.record.describe(&[id])))
    }

    /// Notes a message on a connection of a listener, which may be at any node.
    pub fn hear_at(&mut self, listener: u64, message: &[u8]) {
        let id = id_of(message).filter(|id| *id < self.record.requests.len());
        self.record.listeners.entry(listener).or_default().extend(id);
    }

    /// Notes a message at the node of its publisher. Returns the key of the latest write before it,
    /// which the caller must read at once for [`Pipelines::read_after_message`].
    pub fn hear(&mut self, message: &[u8]) -> Option<String> {
        let id = id_of(message)?;
        let Sent { kind, latest_write, .. } = *self.record.requests.get(id)?;
        // A script publishes in the group of its keys, from where its message takes longer.
        if kind == Kind::ScriptPublish && self.setting.has_groups {
            self.record.remote_messages.push((id, self.record.messages.len()));
        } else {
            self.record.messages.push(id);
        }
        Some(self.name(self.record.requests[latest_write?].keys[0]))
    }

    /// Takes the committed value of the key that [`Pipelines::hear`] has named for this message.
    pub fn read_after_message(&mut self, message: &[u8], value: &[u8]) {
        if let Some(id) = id_of(message)
            && let Some(write) = self.record.requests.get(id).and_then(|it| it.latest_write)
            && value.chunks(MARK_LEN).all(|mark| id_of(mark) != Some(write))
        {
            self.record.overtaken.push([write, id]);
        }
    }

    /// The names of all keys, generation by generation.
    pub fn keys(&self) -> Vec<Vec<String>> {
        let names = |generation| self.keys_of(generation).map(|key| self.name(key)).collect();
        (0..self.requests().div_ceil(GENERATION_REQUESTS)).map(names).collect()
    }

    /// Judges the run by the final values of all [keys](Pipelines::keys). Those of one generation
    /// must come from one atomic read.
    ///
    /// # Errors
    /// The first broken promise.
    pub fn judge(&mut self, values: &[Seen]) -> Result<(), Finding> {
        for (key, value) in values.iter().enumerate() {
            let len = self.observe(key, value)?;
            if let Some(&lost) = self.record.history.list(key).get(len) {
                let how = format!("key {key} ends without{}", self.record.describe(&[lost]));
                return Err((record::COMMITTED, how));
            }
        }
        self.record.judge()?;
        if self.setting.hears_all { self.record.find_lost_message() } else { Ok(()) }
    }
}
