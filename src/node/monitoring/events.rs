//! Tells operators what the Raft replica does. The replica has no I/O and only returns values.
//!
//! Here each [`Event`] becomes a log line, and a JSON message for the watchers: the HTTP clients of
//! `/events`. Each [`FatalError`] becomes the [`Fatal`] that ends the process. The failure
//! detector's news is reported here too.
//!
//! *Strong* commands go through Raft. An *eventual* write needs no majority: one node, the
//! *stamper*, gives it a version from its clock, and the highest version wins.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};

use log::Level;
use nodesync_base::clock::wall_micros;
use nodesync_base::types::{Member, Members, NodeId, Term};
use nodesync_raft::replica::{Cause, Envelope, Event, Message, Unusable};
use nodesync_service::FatalError;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::watchers::Watchers;
use crate::process::logging::ROUTINE_KEY;
use crate::threading::stop::Fatal;

/// The number of events that a node keeps for a live page that opens later.
const RECENT_EVENTS_MAX: usize = 200;

/// The error that ends the node after this failure of its replica.
pub fn fatal(failure: &FatalError) -> Fatal {
    match failure {
        FatalError::Broken(invariant) => Fatal::Bug(format!("broken invariant: {invariant}")),
        FatalError::Unusable(unusable @ Unusable::Removed(_)) => {
            Fatal::Removed(format!("{unusable}: {}", remedy(unusable)))
        }
        FatalError::Unusable(unusable) => Fatal::Data(format!("{unusable}: {}", remedy(unusable))),
    }
}

/// What an operator can do about a directory that cannot be used.
fn remedy(unusable: &Unusable) -> &'static str {
    match unusable {
        Unusable::Diverged(_) => {
            "its memory or its disk cannot be trusted. Move its data directory away and start it \
             with an empty one, so that it learns from its peers"
        }
        Unusable::Contradicted { .. } => {
            "following it would remove an acknowledged write. One of the two directories is \
             foreign, or an old copy. Stop both nodes, and give the wrong one its own directory \
             or an empty one"
        }
        Unusable::Stray { .. } => {
            "its directory was lost. Move the new one away, and start this node with an empty one \
             and its peers, or --join"
        }
        Unusable::Removed(_) => {
            "its directory is of no use any more. To let it in again, start it with an empty one \
             and its peers, or --join"
        }
        Unusable::Foreign { .. } => {
            "start this node with its own directory (--dir), or move this one away and start it \
             with an empty one, so that it learns from its peers"
        }
    }
}

/// A line of the log.
struct LogLine {
    level: Level,
    tag: &'static str,
    text: String,
    is_routine: bool,
}

impl LogLine {
    /// Marks a line that every start or stop of a whole cluster may cause.
    fn routine(self) -> LogLine {
        LogLine { is_routine: true, ..self }
    }
}

fn line(level: Level, tag: &'static str, text: impl Into<String>) -> LogLine {
    LogLine { level, tag, text: text.into(), is_routine: false }
}

fn failure(text: impl Into<String>) -> LogLine {
    line(Level::Error, "FAILURE", text)
}

fn election(text: impl Into<String>) -> LogLine {
    line(Level::Info, "ELECTION", text).routine()
}

fn info(text: impl Into<String>) -> LogLine {
    line(Level::Info, "NodeSync", text)
}

fn recovered(text: impl Into<String>) -> LogLine {
    line(Level::Info, "RECOVERED", text)
}

/// Reports the events of a node to its log and to its watchers.
#[derive(Default)]
pub struct EventReporter {
    /// The HTTP clients of `/events`.
    pub watchers: Watchers,
    /// The number of elections that this node has begun, by cause.
    campaigns: Mutex<BTreeMap<&'static str, u64>>,
    /// The latest events, oldest first.
    recent: Mutex<VecDeque<Value>>,
    is_stopping: AtomicBool,
}

impl EventReporter {
    /// Notes that the node is stopping. A lost majority is then not logged as a failure: the last
    /// node sees one whenever a whole cluster is stopped.
    pub fn note_stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Reports events of the replica, whose current term is `term`.
    pub fn take(&self, events: &[Event], term: Term) {
        for event in events {
            if let Event::Campaign { cause, .. } = event {
                *self.campaigns.lock().entry(cause.as_str()).or_default() += 1;
            }
            let (name, fields) = fields(event);
            let fields: Vec<_> = [("term", term.into())].into_iter().chain(fields).collect();
            self.record(json(name, &fields));
            let is_expected = matches!(event, Event::QuorumLost { .. })
                && self.is_stopping.load(Ordering::Relaxed);
            if !is_expected {
                log(&words(event), name, &fields);
            }
        }
    }

    /// Reports votes to the watchers when their messages leave this node.
    pub fn post(&self, envelope: &Envelope) {
        if let Message::Vote(_) | Message::VoteReply(_) = &envelope.message {
            // Votes are not kept in `recent`: the votes of a partitioned node would displace all
            // other events.
            self.tell(|| vote(envelope).to_string());
        }
    }

    /// Reports that the failure detector has changed its opinion of a peer.
    pub fn peer(&self, level: Level, name: &str, peer: NodeId, text: &str) {
        let fields = [("peer", Value::from(peer.0))];
        self.record(json(name, &fields));
        let tag = if level == Level::Warn { "FAILURE" } else { "RECOVERED" };
        log(&line(level, tag, text).routine(), name, &fields);
    }

    /// The number of elections that this node has begun, by cause.
    pub fn campaigns(&self) -> BTreeMap<&'static str, u64> {
        self.campaigns.lock().clone()
    }

    /// The latest events, oldest first.
    pub fn recent(&self) -> Vec<Value> {
        self.recent.lock().iter().cloned().collect()
    }

    fn record(&self, event: Value) {
        // Under the lock, so that a new watcher finds each event in its queue or in `recent`.
        let mut recent = self.recent.lock();
        self.tell(|| event.to_string());
        if recent.len() == RECENT_EVENTS_MAX {
            recent.pop_front();
        }
        recent.push_back(event);
    }

    fn tell(&self, event: impl FnOnce() -> String) {
        if self.watchers.are_there() {
            self.watchers.tell(event());
        }
    }
}

/// Writes a log line, with the event's name and fields for `--log-format json`.
fn log(line: &LogLine, name: &str, fields: &[(&str, Value)]) {
    let LogLine { level, tag, text, is_routine } = line;
    if *level > log::max_level() {
        return;
    }
    let mut pairs =
        vec![("event", log::kv::Value::from(name)), (ROUTINE_KEY, (*is_routine).into())];
    pairs.extend(fields.iter().map(|(key, value)| (*key, log::kv::Value::from_display(value))));
    let mut record = log::Record::builder();
    record.level(*level).target(tag).key_values(&pairs);
    log::logger().log(&record.args(format_args!("{text}")).build());
}

/// A vote, or the request for one, as JSON.
fn vote(envelope: &Envelope) -> Value {
    let (name, is_pre, granted) = match &envelope.message {
        Message::VoteReply(reply) => ("vote", reply.pre, Some(reply.granted)),
        Message::Vote(request) => ("vote_asked", request.pre, None),
        _ => ("", false, None),
    };
    let mut fields =
        vec![("to", envelope.to.0.into()), ("term", envelope.term.into()), ("pre", is_pre.into())];
    fields.extend(granted.map(|granted| ("granted", granted.into())));
    json(name, &fields)
}

/// An event as JSON, for watchers.
fn json(name: &str, fields: &[(&str, Value)]) -> Value {
    let mut object = Map::new();
    for (key, value) in fields {
        object.insert((*key).to_owned(), value.clone());
    }
    object.insert("event".into(), name.into());
    object.insert("at_ms".into(), (wall_micros() / 1000).into());
    Value::Object(object)
}

/// The name and the fields of an event. docs/reference/events.md lists them.
fn fields(event: &Event) -> (&'static str, Vec<(&'static str, Value)>) {
    let id = |node: &NodeId| Value::from(node.0);
    let ids = |nodes: &[NodeId]| vec![("members", nodes.iter().map(id).collect::<Value>())];
    match event {
        Event::Campaign { term, cause } => {
            ("campaign", vec![("term", (*term).into()), ("cause", cause.as_str().into())])
        }
        Event::Leader { leader, term } => {
            ("leader", vec![("leader", id(leader)), ("term", (*term).into())])
        }
        Event::SteppedDown(cause) => ("stepped_down", vec![("cause", cause.as_str().into())]),
        Event::Transfer { to } => ("transfer", vec![("to", id(to))]),
        Event::TransferFailed { to } => ("transfer_failed", vec![("to", id(to))]),
        Event::Founded => ("founded", vec![]),
        Event::ClustersMixed { peers } => {
            let peers: Vec<u32> = peers.iter().map(|(peer, _)| peer.0).collect();
            ("clusters_mixed", vec![("peers", peers.into())])
        }
        Event::FoundingCommitted(founding) => {
            ("cluster", vec![("cluster_id", format!("{:016x}", founding.id).into())])
        }
        Event::RolledBack { by } => ("rolled_back", vec![("peer", id(by))]),
        Event::Outrun { peer, commit, last } => (
            "outrun",
            vec![("peer", id(peer)), ("commit", (*commit).into()), ("last", (*last).into())],
        ),
        Event::CatchingUp => ("catching_up", vec![]),
        Event::CaughtUp => ("caught_up", vec![]),
        Event::LetIn => ("let_in", vec![]),
        Event::Members(members) => (
            "members",
            vec![
                ("members", members.ids().map(|id| id.0).collect::<Vec<_>>().into()),
                ("feature_level", members.level().0.into()),
            ],
        ),
        Event::DirectoriesLost { members } => ("directories_lost", ids(members)),
        Event::QuorumLost { stamper } => ("quorum_lost", vec![("stamper", id(stamper))]),
        Event::QuorumBack => ("quorum_back", vec![]),
        Event::TombstonesPurged { absent } => ("tombstones_purged", ids(absent)),
        Event::Memory { is_full, used } => {
            (if *is_full { "memory_full" } else { "memory_free" }, vec![("bytes", (*used).into())])
        }
        Event::MaxdiskReached { data } => ("memory_full", vec![("bytes", (*data).into())]),
        Event::CutOff(_) => ("cut_off", vec![]),
        Event::ClockJumped { by } => ("clock_jumped", vec![("us", (*by).into())]),
        Event::ClockFollowed { by } => ("clock_followed", vec![("us", (*by).into())]),
        Event::FutureWrites { from, ahead } => {
            ("future_writes", vec![("peer", id(from)), ("us", (*ahead).into())])
        }
        Event::ClockDoubted { members } => ("clock_doubted", vec![("members", (*members).into())]),
        Event::VersionsBarred { ahead } => ("versions_barred", vec![("us", (*ahead).into())]),
        Event::VersionsAhead { ahead } => ("versions_lead", vec![("us", (*ahead).into())]),
        Event::VersionsUsedUp => ("versions_used_up", vec![]),
    }
}

fn memory(is_full: bool, used_mb: u64) -> LogLine {
    if is_full {
        failure(format!(
            "Memory is full ({used_mb} MB of data and log on this node; --maxmemory of this node \
             or of another one): writes that add data are refused with OOM until data is deleted"
        ))
    } else {
        recovered(format!(
            "There is memory for data again ({used_mb} MB of data and log on this node)"
        ))
    }
}

fn tombstones_purged(absent: &[NodeId]) -> LogLine {
    let absent: Vec<String> = absent.iter().map(ToString::to_string).collect();
    failure(format!(
        "Tombstones take too much space, and are purged without waiting for {}. An eventual write \
         that only these members hold is lost if its key does not exist",
        absent.join(", ")
    ))
}

fn stepped_down(cause: Cause) -> LogLine {
    // A newer term ends a leadership normally (§5.1). Any other cause is a problem.
    let level = if cause == Cause::NewerTerm { Level::Info } else { Level::Warn };
    line(level, "ELECTION", format!("Stepped down as leader: {}", cause.as_str())).routine()
}

fn members(members: &Members) -> LogLine {
    let names: Vec<String> = members.iter().map(Member::to_string).collect();
    let (names, level) = (names.join(", "), members.level());
    info(format!("The members are {names}, at feature level {level}")).routine()
}

/// An event as a line of text.
#[expect(clippy::too_many_lines, reason = "one flat match")]
fn words(event: &Event) -> LogLine {
    match event {
        Event::Campaign { term, cause } => {
            election(format!("Campaigning for term {term}: {}", cause.as_str()))
        }
        Event::Leader { leader, term } => {
            election(format!("New leader elected: {leader} (term {term})"))
        }
        Event::SteppedDown(cause) => stepped_down(*cause),
        Event::Transfer { to } => election(format!("Handing the leadership to {to}")),
        Event::TransferFailed { to } => {
            line(Level::Warn, "ELECTION", format!("{to} did not take over the leadership in time"))
                .routine()
        }
        Event::Founded => info("All members have answered: the cluster is founded").routine(),
        Event::ClustersMixed { peers } => {
            let name = |(peer, cluster): &(NodeId, u64)| format!("{peer} to {cluster:016x}");
            let names: Vec<String> = peers.iter().map(name).collect();
            failure(format!(
                "The other members belong to different clusters ({}): waiting. Stop those with \
                 directories of an old cluster, and move these directories away",
                names.join(", ")
            ))
        }
        Event::FoundingCommitted(founding) => info(format!("This is cluster {founding}")).routine(),
        Event::RolledBack { by } => failure(format!(
            "{by} has met a later state of this node: this data directory is an older copy. It \
             counts as a lost one: catching up before taking part"
        )),
        Event::Outrun { peer, commit, last } => failure(format!(
            "{peer} has committed entries up to {commit}, and the log of this node, which led, \
             ends at {last}: its data directory, or that of a node that elected it, is an older \
             copy. Catching up before taking part"
        )),
        Event::CatchingUp => line(
            Level::Warn,
            "NodeSync",
            "This directory lacks what its cluster remembers of it: catching up before taking part",
        ),
        Event::DirectoriesLost { members } => {
            let members: Vec<String> = members.iter().map(ToString::to_string).collect();
            failure(format!(
                "No leader can be elected: {} have lost their data directories, and the other \
                 members are no majority. Beside a recovered or restored node, start all others \
                 with empty directories. Otherwise see `nodesync recover`, also if the former \
                 directories still exist",
                members.join(", ")
            ))
        }
        Event::QuorumLost { stamper } => line(
            Level::Warn,
            "FAILURE",
            format!(
                "No majority of the members is alive: strong commands are refused, {stamper} takes \
                 eventual writes. They may only be out of this node's reach: see `nodesync status`"
            ),
        )
        .routine(),
        Event::QuorumBack => recovered("A majority of the members is alive again").routine(),
        Event::CutOff(reason) => failure(format!(
            "This node does not follow the log any more ({reason}): it refuses strong commands"
        )),
        Event::LetIn => info("The members have let this node in"),
        Event::Members(list) => members(list),
        Event::CaughtUp => info("Caught up with the log").routine(),
        Event::TombstonesPurged { absent } => tombstones_purged(absent),
        Event::Memory { is_full, used } => memory(*is_full, used >> 20),
        Event::MaxdiskReached { data } => failure(format!(
            "The data ({} MB) has reached the --maxdisk of a member: writes that add data are \
             refused. Delete keys, or raise maxdisk",
            data >> 20
        )),
        Event::ClockJumped { by } => failure(format!(
            "The clock of this machine has jumped by {} ms, more than --max-clock-offset: the jump \
             is ignored, because no majority of the members confirms it",
            by / 1000
        )),
        Event::ClockFollowed { by } => line(
            Level::Warn,
            "NodeSync",
            format!(
                "The clock of this machine has jumped by {} ms: keys expire by the new time",
                by / 1000
            ),
        ),
        Event::ClockDoubted { members } => failure(format!(
            "The clocks of {members} other members differ from this node's clock by more than \
             --max-clock-offset: this node takes no eventual writes until they agree"
        )),
        Event::VersionsBarred { ahead } => failure(format!(
            "This node's eventual writes are {} s ahead of its clock, more than \
             --max-version-lead: the other nodes do not take them, and it stamps no more. Start \
             all nodes with a larger --max-version-lead, or drop these writes with the directory",
            ahead / 1_000_000
        )),
        Event::VersionsAhead { ahead } => line(
            Level::Warn,
            "NodeSync",
            format!(
                "Versions of eventual writes are {} s ahead of the clock: new ones are counted on \
                 from them until the clock has caught up (eventual_version_lead_ms in INFO)",
                ahead / 1_000_000
            ),
        ),
        Event::FutureWrites { from, ahead } => failure(format!(
            "Eventual writes or the clock of {from} are {} ms ahead of this node's clock, more \
             than --max-version-lead or --max-clock-offset: they are refused until the clocks \
             agree",
            ahead / 1000
        )),
        Event::VersionsUsedUp => failure(
            "The versions of eventual writes are used up: this node takes no eventual writes",
        ),
    }
}
