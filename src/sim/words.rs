//! The words of a trace: one short phrase for each message, record, input and event, in the
//! notation of the golden scripts (`tests/scripts`): `4@2` is the entry 4 of term 2, and
//! `n7001.3#5` the fifth request of the third start of node 7001.

use std::fmt::Display;

use nodesync_base::codec::ByteForm;
use nodesync_base::types::{
    Database, Entry, Member, MemberChange, MemberRole, Members, NodeId, Payload, Proposal,
    RequestId, SnapshotMeta, Version, Write, Writes,
};
use nodesync_commands::{Command, Set};
use nodesync_groups::{Addressed, Call, Response};
use nodesync_raft::replica::{
    Append, AppendAck, Envelope, Event, HardState, Heartbeat, Input, Message, Standing, WalRecord,
};

use crate::linearizability::Seen;
use crate::state::documents::{self, is_document};
use crate::state::{Death, RequestState, Sent, SimRequest};

/// `7002: heartbeat of 7003, last 4, commit 4`; the other end comes first.
pub fn envelope(other: NodeId, envelope: &Envelope) -> String {
    format!("{other}: term {} {}", envelope.term, message(&envelope.message))
}

/// `append after 3@1, commit 3: [4@1 noop]`
pub fn message(message: &Message) -> String {
    match message {
        Message::Heartbeat(heartbeat) => self::heartbeat(heartbeat),
        Message::Append(Append { prev_index, prev_term, commit, entries }) => {
            let entries = list(entries.iter().map(entry));
            format!("append after {prev_index}@{prev_term}, commit {commit}: {entries}")
        }
        Message::AppendAck(AppendAck::Matched(index)) => format!("matches up to {index}"),
        Message::AppendAck(AppendAck::Received(index)) => format!("has in memory up to {index}"),
        Message::AppendAck(AppendAck::Missing { prev_index, hint_index, hint_term }) => {
            format!("misses {prev_index}, may match up to {hint_index}@{hint_term}")
        }
        Message::Vote(vote) => {
            let pre = if vote.pre { "pre-vote" } else { "vote" };
            let transfer = if vote.transfer { ", handed over" } else { "" };
            format!("wants a {pre}, last {}@{}{transfer}", vote.last_index, vote.last_term)
        }
        Message::VoteReply(reply) => {
            let pre = if reply.pre { "pre-vote" } else { "vote" };
            format!("{} {pre}", if reply.granted { "grants a" } else { "refuses a" })
        }
        Message::Forward(proposals) => format!("forwards {}", list(proposals.iter().map(proposal))),
        Message::Refuse { ids, reason } => {
            format!("refuses {}: {reason}", list(ids.iter().map(request_id)))
        }
        Message::ReadIndex { position } => format!("asks for read {position}"),
        Message::ReadIndexReply { position, index } => format!("read {position} is at {index}"),
        Message::Stamp { floor, requests, .. } => {
            let of = |(id, writes): &(RequestId, Writes)| {
                format!("{} {}", request_id(id), list_of(writes))
            };
            format!("wants stamps, floor {floor}: {}", list(requests.iter().map(of)))
        }
        Message::Stamped(answers) => {
            let of = |(id, answer): &(RequestId, Result<Version, _>)| match answer {
                Ok(version) => format!("{} {}", request_id(id), self::version(*version)),
                Err(reason) => format!("{} refused: {reason}", request_id(id)),
            };
            format!("stamps {}", list(answers.iter().map(of)))
        }
        Message::Spread(writes) => format!("spreads {}", list_of(writes)),
        Message::Campaign => "hands over: campaign".into(),
        Message::FetchState { index } => format!("fetch the state from {index} on"),
        Message::FetchRefused => "wants the whole snapshot".into(),
        Message::ReportApplied { index } => format!("report once {index} is applied"),
        Message::Durable { index } => format!("announces {index} as durable"),
        Message::ReadIndexAhead { position, index } => {
            format!("read {position} is at {index}, which is durable")
        }
    }
}

fn heartbeat(heartbeat: &Heartbeat) -> String {
    let of = heartbeat.leader.map_or("leader unknown".into(), |leader| format!("follows {leader}"));
    let mut text = format!("heartbeat, {of}, last {}", heartbeat.last);
    let mut add = |shown: bool, name: &str, value: &dyn Display| {
        if shown {
            text += format!(", {name} {value}").trim_end();
        }
    };
    add(heartbeat.commit > 0, "commit", &heartbeat.commit);
    add(heartbeat.matched > 0, "matched", &heartbeat.matched);
    add(heartbeat.read_round > 0, "round", &heartbeat.read_round);
    add(heartbeat.read_round_seen > 0, "round seen", &heartbeat.read_round_seen);
    add(!heartbeat.voter, "no voter of directory", &format!("{:x}", heartbeat.incarnation));
    add(!heartbeat.admitted, "not admitted", &"");
    add(!heartbeat.fit, "not fit", &"");
    if let Some((index, digest)) = heartbeat.checkpoint {
        add(true, "checkpoint", &format!("{index} {digest:016x}"));
    }
    text
}

/// The records of one write, in brackets.
pub fn records(records: &[WalRecord]) -> String {
    list(records.iter().map(record))
}

fn record(record: &WalRecord) -> String {
    match record {
        WalRecord::Hard(hard) => self::hard(hard),
        WalRecord::Entry(entry) => self::entry(entry),
        WalRecord::Snapshot(snapshot) => format!("snapshot {}", meta(snapshot)),
        WalRecord::Stamped(writes) => format!("stamped {}", list_of(writes)),
        WalRecord::Held(writes) => format!("held {}", list_of(writes)),
        WalRecord::Clock(up_to) => format!("clock up to {}", version(*up_to)),
        WalRecord::Retain(Some(index)) => format!("retains entries after {index}"),
        WalRecord::Retain(None) => "retains no entries".into(),
        WalRecord::Commit(index) => format!("committed up to {index}"),
    }
}

/// `term 3, vote for 7002, voter, founded`
pub fn hard(HardState { term, vote, standing, founding, .. }: &HardState) -> String {
    let vote = vote.map_or("no vote".into(), |vote| format!("vote for {vote}"));
    let standing = match standing {
        Standing::Blank => "blank",
        Standing::CatchingUp => "catching up",
        Standing::RolledBack => "rolled back",
        Standing::Voter { .. } => "voter",
    };
    let founding = if founding.is_some() { ", founded" } else { "" };
    format!("term {term}, {vote}, {standing}{founding}")
}

fn entry(entry: &Entry) -> String {
    let payload = match &entry.payload {
        Payload::Noop => "noop".into(),
        Payload::Founding(founding) => format!("founding {founding}"),
        Payload::Batch { proposal, .. } => self::proposal(proposal),
        Payload::Merge(writes) => format!("merge {}", list_of(&writes.to_records())),
        Payload::Checkpoint { floor, .. } => format!("checkpoint, floor {}", version(*floor)),
    };
    format!("{}@{} {payload}", entry.index, entry.term)
}

fn proposal(proposal: &Proposal) -> String {
    let commands = Command::decode_all(&proposal.commands).map(|command| match command {
        Ok(Command::Set(Set { key, value, .. })) => format!("{}={}", text(key), text(value)),
        // A line of other commands is rarer than it is long: their name is enough.
        Ok(other) => name(&other),
        Err(error) => error.to_string(),
    });
    format!("{} {}", request_id(&proposal.id), commands.collect::<Vec<_>>().join(" "))
}

/// `4@2`
pub fn meta(SnapshotMeta { index, term }: &SnapshotMeta) -> String {
    format!("{index}@{term}")
}

fn request_id(id: &RequestId) -> String {
    format!("n{}.{}#{}", id.node, id.boot, id.seq)
}

fn version(version: Version) -> String {
    format!("v{}", version.0)
}

fn list_of(writes: &[Write]) -> String {
    list(writes.iter().map(|write| {
        let value = write.value().map_or("deleted".into(), text);
        format!("{}={value} {}", text(write.key()), version(write.version()))
    }))
}

fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(", "))
}

/// A value, or a stored name: `k`, or `db1:k` in database 1.
fn text(bytes: impl AsRef<[u8]>) -> String {
    match Database::split(bytes.as_ref()) {
        (Database::ZERO, bytes) => bytes.escape_ascii().to_string(),
        (database, key) => format!("db{database}:{}", key.escape_ascii()),
    }
}

/// The first word of a value's debug text, in lower case: its variant.
fn name(value: &impl std::fmt::Debug) -> String {
    let text = format!("{value:?}");
    text.split([' ', '(', '{']).next().unwrap_or_default().to_lowercase()
}

/// A change of the members.
pub fn change(change: &MemberChange) -> String {
    match change {
        MemberChange::Add { id, is_standby: true, .. } => format!("add {id} as a standby"),
        MemberChange::Add { id, .. } => format!("add {id}"),
        MemberChange::Promote(id) => format!("promote {id}"),
        MemberChange::Demote(id) => format!("demote {id}"),
        MemberChange::Drained(id) => format!("make {id} a standby"),
        MemberChange::EndStandby(id) => format!("make {id} a learner"),
        MemberChange::Maintenance { id, is_on: true } => format!("begin the maintenance of {id}"),
        MemberChange::Maintenance { id, is_on: false } => format!("end the maintenance of {id}"),
        MemberChange::Remove(id) => format!("remove {id}"),
        MemberChange::Move { id, .. } => format!("move {id}"),
        MemberChange::Raise(level) => format!("raise the feature level to {level}"),
    }
}

/// A list of members: learners in brackets.
pub fn members(members: &Members) -> String {
    let name = |member: &Member| match member.role {
        MemberRole::Learner => format!("({})", member.id),
        _ => member.to_string(),
    };
    let names: Vec<String> = members.iter().map(name).collect();
    format!("members {}: {}", members.epoch(), names.join(" "))
}

/// What a process reports of itself.
pub fn event(event: &Event) -> String {
    match event {
        Event::Campaign { term, cause } => format!("campaigns for term {term}: {}", cause.as_str()),
        Event::Leader { leader, term } => format!("follows {leader} in term {term}"),
        Event::SteppedDown(cause) => format!("leads no longer: {}", cause.as_str()),
        Event::Transfer { to } => format!("hands the leadership to {to}"),
        Event::TransferFailed { to } => format!("{to} has not taken the leadership"),
        Event::Founded => "the cluster is founded".into(),
        Event::ClustersMixed { .. } => "its peers belong to different clusters".into(),
        Event::FoundingCommitted(founding) => format!("knows its cluster: {founding}"),
        Event::RolledBack { .. } => "its directory is an older copy".into(),
        Event::Outrun { peer, commit, last } => {
            format!("{peer} has committed {commit}, more than this log's {last} entries")
        }
        Event::CatchingUp => "catches up with a cluster that exists".into(),
        Event::CaughtUp => "has caught up".into(),
        Event::LetIn => "is let in".into(),
        Event::Members(members) => format!("knows {}", self::members(members)),
        Event::QuorumLost { stamper } => format!("no majority is alive, {stamper} stamps"),
        Event::DirectoriesLost { members } => {
            format!("sees no leader to come: {members:?} have lost their directories")
        }
        Event::TombstonesPurged { absent } => format!("purges tombstones without {absent:?}"),
        Event::QuorumBack => "a majority is alive again".into(),
        Event::ClockJumped { by } => format!("its clock has jumped by {by} µs"),
        Event::ClockFollowed { by } => format!("follows its clock, which has jumped by {by} µs"),
        Event::FutureWrites { from, ahead } => format!("{from} is {ahead} µs in the future"),
        Event::ClockDoubted { members } => format!("{members} members contradict its clock"),
        Event::Memory { is_full: true, .. } => "a node has no memory for more data".into(),
        Event::Memory { is_full: false, .. } => "there is memory for data again".into(),
        Event::MaxdiskReached { .. } => "a node is at its maxdisk".into(),
        Event::VersionsBarred { ahead } => format!("may not stamp: versions {ahead} µs ahead"),
        Event::VersionsAhead { ahead } => format!("versions are {ahead} µs ahead"),
        Event::VersionsUsedUp => "has no versions left".into(),
        Event::CutOff(reason) => format!("follows the log no more: {reason}"),
    }
}

/// The inputs of a step that a deadline brings.
pub fn inputs(inputs: &[Input]) -> String {
    let input = |input: &Input| match input {
        Input::Alarm(alarm) => format!("{} alarm", name(alarm)),
        Input::BufferBounds(bounds) => format!("{bounds:?}"),
        Input::MemoryBound(bytes) => format!("memory bound {bytes}"),
        Input::RequestTicket(Some(ticket)) => format!("ticket {ticket}"),
        Input::RequestTicket(None) => "no ticket".to_owned(),
        Input::Repair(input) => format!("repair: {input:?}"),
        Input::Clock(micros) => format!("clock {micros} µs"),
        Input::Peer { peer, liveness } => format!("{peer} is {}", name(liveness)),
        other => name(other),
    };
    inputs.iter().map(input).collect::<Vec<_>>().join(", ")
}

/// The way in which a process ends.
pub fn death(death: Death) -> &'static str {
    match death {
        Death::PowerCut => "power cut",
        Death::Killed => "killed",
    }
}

/// `client 2, eventual: SET k v NX`
pub fn request(request: &SimRequest) -> String {
    let SimRequest { key, action, .. } = request;
    let words: Vec<_> = if is_document(key) {
        // The beginning of a long value tells which one it is.
        let command = documents::commands(key, action).pop().unwrap_or_default();
        command.iter().map(|word| text(&word[..word.len().min(40)])).collect()
    } else {
        action.words(key).iter().map(text).collect()
    };
    let action = words.join(" ");
    let mode = if request.eventual { "eventual" } else { "strong" };
    format!("client {}, {mode}: {action}", request.client)
}

/// The end of a request.
pub fn state(state: &RequestState) -> String {
    match state {
        RequestState::Open => "open".into(),
        RequestState::Unknown => "may or may not be done".into(),
        RequestState::NotDone => "certainly not done".into(),
        RequestState::Left => "its client has left".into(),
        RequestState::Done { seen, .. } => match seen {
            Seen::Done => "done".into(),
            Seen::Nil => "nil".into(),
            Seen::Integer(number) => number.to_string(),
            Seen::Value(value) => format!("value {}", text(value)),
            Seen::List(_) => seen.to_string(),
            Seen::Failed => "failed".into(),
        },
    }
}

/// A message to a node of any group, cut to a few lines.
pub fn sent(sent: &Sent) -> String {
    let mut words = match sent {
        Sent::Call(address, number, bytes) => {
            match Addressed::from_bytes(bytes).map(|it| it.call) {
                Ok(
                    Call::Write { commands, .. }
                    | Call::Read { commands, .. }
                    | Call::RenderedWrite { commands, .. }
                    | Call::RenderedRead { commands, .. },
                ) => {
                    let commands: Vec<_> = Command::decode_all(&commands).flatten().collect();
                    format!("calls {address} as {number}: {commands:?}")
                }
                call => format!("calls {address} as {number}: {call:?}"),
            }
        }
        Sent::Response(way, number, bytes) => {
            let body = Response::from_bytes(bytes).map(|it| it.body);
            format!("responds to {number} on link {way}: {body:?}")
        }
        Sent::Publication(publication) => format!("publishes {publication:?}"),
        Sent::Delivery(publication) => format!("delivers {publication:?}"),
    };
    words.truncate(words.floor_char_boundary(200));
    words
}
