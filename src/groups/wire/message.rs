//! The requests between the Raft groups (shards) of a cluster, called *calls*, their responses, and
//! the encoding of both. A node also sends calls to its own group.
//!
//! A caller repeats a call until some member of the called group answers, so each call may arrive
//! several times. The terms:
//!
//! - A *level* is a group's feature level, the newest format that all its members understand.
//! - An *outcome* is the result of one command, before it is rendered as a RESP reply.
//! - An *eventual* connection has chosen eventual consistency: one node answers it, and its writes
//!   enter the log later.
//! - The *metadata* is the state of the whole cluster, such as index definitions. One group, the
//!   *metadata group*, keeps it.
//! - A *layout* is a group's record of the cluster's groups and of the owners of the hash slots. A
//!   *move* transfers slots to another group.
//! - A *standby* is a member that never votes.

use std::collections::BTreeMap;

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, Malformed, Reader, byte_form};
use nodesync_base::types::groups::{
    ForeignId, GossipReport, Group, Layout, Owner, SlotMap, SlotRange, SlotSet, StagedId,
    TransactionId, ValuePart,
};
use nodesync_base::types::{
    Awaited, GroupId, Index, Key, KeyState, Level, NodeId, Outcome, Publication, ReplyId,
    RequestId, StopReason, UnixTime, Unserved,
};
use nodesync_protocol::{Protocol, SearchQuery};
use nodesync_script_runs::speculation::BranchReport;
use nodesync_service::{CutCheck, ElementCounts, Rendering, Share};
use nodesync_store::Resolution;

use super::listen_calls::{ListenCall, ListenReply};

/// The bytes of keys after which a call for elements, or its response, takes no further key.
pub(crate) const WATCH_BYTES: usize = 256 << 10;

/// The tag of [`Call::RenderedWrite`] in its byte form.
const RENDERED_WRITE: u8 = 132;

/// The tags of [`Call::Publish`] and [`Call::Deliver`].
const WITH_PUBLICATIONS: [u8; 2] = [5, 86];

/// A call, and the group that it is meant for.
#[derive(Clone, Debug)]
pub struct Addressed {
    /// The id of the called group's log. The receiver checks it, because another group may have
    /// taken over the address.
    pub to: u64,
    /// The call.
    pub call: Call,
}

impl Addressed {
    /// Encodes a call. `None` if the allocator has no block for its publications.
    pub(crate) fn to_frame(&self) -> Option<Bytes> {
        let mut out = Vec::new();
        if let Call::Publish(publications) | Call::Deliver(publications) = &self.call {
            // A buffer that grew by itself would double.
            let len: usize = publications.iter().map(Publication::bytes).sum();
            out.try_reserve_exact(size_of::<Addressed>() + len).ok()?;
        }
        self.put(&mut out);
        Some(out.into())
    }

    /// True if these are the first bytes of a call that brings publications.
    pub fn brings_publications(start: &[u8]) -> bool {
        start.get(size_of::<u64>()).is_some_and(|tag| WITH_PUBLICATIONS.contains(tag))
    }

    /// Decodes a call. A write's commands may be long, so they share the frame's memory.
    pub(crate) fn of_frame(frame: &Bytes) -> Result<Addressed, Malformed> {
        let reader = &mut Reader::new(frame);
        let to = u64::take(reader)?;
        let tag = reader.u8("call")?;
        if tag != RENDERED_WRITE {
            return Addressed::from_bytes(frame);
        }
        let id = ByteForm::take(reader)?;
        let commands = frame.slice_ref(reader.bytes("commands")?);
        let call = Call::RenderedWrite { id, commands, renderings: ByteForm::take(reader)? };
        reader.finish("end of a call").map(|()| Addressed { to, call })
    }
}

/// A request that any member of a group can answer. The variant's response follows the arrow.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug)]
pub enum Call {
    /// Applies encoded commands through the log, at most once for each `id` → `Outcomes`.
    Write { id: ForeignId, commands: Bytes },
    /// Runs encoded reads → `Outcomes` of the first reads, at least one. `is_eventual` skips the
    /// ReadIndex, and is set only in a call to the node's own group.
    Read { commands: Bytes, is_eventual: bool },
    /// Runs a scatter read, such as KEYS, on those of `slots` that the group serves → `Surveyed`.
    Survey { slots: SlotSet, command: Bytes },
    /// Runs an encoded *job*, the run of a Lua script or function → `Job`. A job that may write has
    /// an id.
    Job { id: Option<ForeignId>, job: Bytes },
    /// Waits at most `millis` until one of the keys may have an element of the `Awaited` kind, for
    /// BLPOP and its relatives → `Done`. For a group below level 8.
    Watch { wants: Vec<(Key, Awaited)>, millis: u64 },
    /// Publishes to the subscribers of all members → `Done`. For a group below level 8.
    Publish(Vec<Publication>),
    /// Publishes to the subscribers of the called member only → `Done`. From level 8 on.
    Deliver(Vec<Publication>),
    /// Serves a listening client of the calling node → `Listened` or `Done`. From level 8 on.
    Listen(ListenCall),
    /// Exchanges descriptions → `Description`. A caller whose group is new sends none.
    Describe(Option<Box<Description>>),
    /// Asks the metadata group to give a new group its number → `Description` or `Refused`.
    Admit(Group),
    /// Logs the first layout of a new group, whose log has this id → `Done`. A node sends this call
    /// only to itself.
    Enter { id: u64, report: Box<GossipReport> },
    /// Asks whether the called member has no more eventual writes outside the log for these slots,
    /// which the entry `freeze` has frozen for a move → `Done`, with the answer.
    Drain { freeze: Index, slots: SlotRange },
    /// Asks for a description after a ReadIndex → `Description`, with the metadata if the group
    /// keeps it.
    Metadata,
    /// Like `Metadata`, but includes the kinds of metadata that some group cannot read yet. From
    /// level 9 on.
    WholeMetadata,
    /// Waits for elements at the keys of blocked clients → `Elements`, or `Done` if the member has
    /// lost the caller's wants. Unless `is_first`, `changes` amend the wants of the earlier calls
    /// on this link. From level 8 on.
    AwaitElements { is_first: bool, changes: Vec<WantsChange> },
    /// Asks for the scripts with these SHA-1 digests, after a ReadIndex → `Scripts`. From level 8
    /// on.
    Scripts(Vec<Vec<u8>>),
    /// One step of a backup of all groups → `Backup` or `Refused`. From level 8 on.
    Backup(BackupId, BackupStep),
    /// Sends the caller's description, and asks for the addresses of all groups → `Located`. From
    /// level 8 on.
    Locate(Box<Description>),
    /// Executes a transaction's commands without applying them → `BranchReport` or `Stopped`. With
    /// `is_fresh` it waits for a ReadIndex. From level 8 on.
    Execute { execute: Execute, is_fresh: bool },
    /// Validates a read set after a ReadIndex → `Done` or `Stopped`. The keys must have these
    /// states, and no lock but that of `holder`. From level 8 on.
    Validate { holder: TransactionId, read_set: Vec<(Key, KeyState)> },
    /// Like `Execute` after a ReadIndex, but the member keeps the value that the last command
    /// returns → `Exporter` or `Stopped`. From level 9 on.
    Export { id: StagedId, execute: Execute },
    /// Reads the next part of a value that the called member has exported → `Part` or `Stopped`.
    ReadPart { id: StagedId, offset: u64 },
    /// Drops an exported value → `Done`.
    EndExport(StagedId),
    /// Like `Read`, for an eventual connection of another node: it waits for a ReadIndex, but for
    /// no lock. From level 8 on.
    ReadPastLocks(Bytes),
    /// Like `Survey`, for an eventual connection: it waits for no lock. From level 8 on.
    ScatterReadPastLocks { slots: SlotSet, command: Bytes },
    /// Asks for the progress of a move, which only the leader knows → `MoveProgress`. From level 8
    /// on.
    MoveProgress,
    /// Asks for the definition of one index or alias, or for all names, after a ReadIndex →
    /// `Definitions`, or `Done` if the group does not keep the metadata. From level 8 on.
    Definitions(Option<Bytes>),
    /// Like `Definitions`, for the encoded part of the catalog that these words name. From level 9
    /// on.
    CatalogPart(Vec<Bytes>),
    /// Runs a search query for at most `millis`, on those of `slots` that the group serves →
    /// `Searched`. `definition` is the encoded index definition. From level 8 on.
    Search { query: SearchQuery, definition: Bytes, slots: SlotSet, millis: u64 },
    /// Like `Search`, but checks that the result is consistent with those of the other groups. From
    /// level 9 on.
    CheckedSearch {
        query: SearchQuery,
        definition: Bytes,
        slots: SlotSet,
        millis: u64,
        check: CutCheck,
    },
    /// Pauses the called member for `millis` → `Done`. Meanwhile it begins no transaction on keys
    /// with these prefixes, and no batch of a move. 0 ends the pause. From level 9 on.
    Pause { id: TransactionId, prefixes: Vec<Bytes>, millis: u64 },
    /// Fetches a piece of the long response that the called member has offered for the call
    /// `number` on this link → `Fetched`, or `Done` to ask again. From level 9 on.
    Fetch { number: u64, offset: u64 },
    /// Drops the response that was offered for the call with this number → `Done`. From level 9 on.
    Dismiss(u64),
    /// Like `Write`, with the reply format of each outcome. A long outcome may then stay at the
    /// member, as `Outcome::Remote`. From level 9 on.
    RenderedWrite { id: ForeignId, commands: Bytes, renderings: Vec<Rendering> },
    /// Like `Read` or `ReadPastLocks`, with the reply format of each outcome. From level 9 on.
    RenderedRead { commands: Bytes, is_past_locks: bool, renderings: Vec<Rendering> },
    /// Reads a part of a long reply that the called member keeps → `Window` or `Refused`. From
    /// level 9 on.
    Window { id: ReplyId, offset: u64, protocol: Protocol },
    /// Renews the leases of kept replies, each with the number of bytes received → `Done`. The
    /// member drops a reply that has `None`. From level 9 on.
    RenewReplies(Vec<(ReplyId, Option<u64>)>),
    /// Asks for the group's standbys and zones → `Roster`. From level 9 on.
    Roster,
    /// Like `Describe`, with the optional fields → `Detailed`. From level 10 on.
    DescribeInDetail(Option<Box<Description>>),
    /// Asks the called member which earlier calls on this link it still executes → `Progress`. From
    /// level 10 on.
    Progress,
}

/// The elements that a node's blocked clients wait for at one key. It replaces the earlier list.
#[derive(Clone, Debug)]
pub struct WantsChange {
    pub key: Key,
    /// Each want, with the microseconds that its first client has waited. An empty list ends the
    /// watch.
    pub wants: Vec<(Awaited, u64)>,
}

/// A transaction's commands for one group, which executes them on a private view of its store.
#[derive(Clone, Debug)]
pub struct Execute {
    /// The transaction. Its own locks do not block its commands.
    pub holder: TransactionId,
    /// The encoded commands.
    pub commands: Bytes,
    /// The time at which the transaction's earlier commands ran in this group.
    pub time: Option<UnixTime>,
    /// The keys whose values the coordinator wants copied, and the limit on their total bytes.
    pub copies: (Vec<Key>, u64),
}

/// The response to a call.
#[derive(Clone, Debug)]
pub struct Response {
    /// The result of the call.
    pub body: Body,
    /// The slot owners according to the responder's log, if the caller may have asked the wrong
    /// group.
    pub owners: Option<SlotMap<Owner>>,
}

/// The result in a response. Each variant of [`Call`] names the variants that answer it.
#[expect(missing_docs, reason = "the calls describe them")]
#[derive(Clone, Debug)]
pub enum Body {
    Outcomes(Vec<Outcome>),
    /// The outcome of a scatter read, and the slots that it covers.
    Surveyed {
        slots: SlotSet,
        outcome: Outcome,
    },
    Job(Bytes),
    Description(Box<Description>),
    Done(bool),
    /// A final refusal: no other member would answer differently.
    Refused(String),
    /// This copy of the call was refused, or its fate is unknown. Another member may have a result.
    Unserved(Unserved),
    BranchReport(Box<BranchReport>),
    Stopped(StopReason),
    Exporter(NodeId),
    Part(ValuePart),
    /// The keys that have elements, and the keys that the group does not serve. The watches of both
    /// end.
    Elements {
        filled: Vec<(Key, ElementCounts)>,
        elsewhere: Vec<Key>,
    },
    Scripts(Vec<Bytes>),
    /// The encoded definition of the named index, if it exists, or the names of all indexes.
    Definitions(Vec<Bytes>),
    Searched(Share),
    /// The response has about `len` bytes, and the caller must fetch it. If the fetch fails, the
    /// caller uses `fallback`: the outcomes, with an error in place of each long one.
    Offered {
        len: u64,
        fallback: Option<Vec<Outcome>>,
    },
    /// The next bytes of a kept reply, rendered as the client reads them.
    Window {
        bytes: Bytes,
        is_last: bool,
    },
    /// A piece of an encoded response, and the length of the whole response.
    Fetched {
        total: u64,
        bytes: Bytes,
    },
    Roster(Box<Roster>),
    Detailed(Box<Description>, Box<Details>),
    /// The numbers of the calls that the member still executes. A member without a leader may never
    /// finish them.
    Progress {
        executing: Vec<u64>,
        has_leader: bool,
    },
    Listened(ListenReply),
    Backup(BackupReply),
    /// `None` while no copy is under way.
    MoveProgress(Option<MoveProgress>),
    /// The addresses of the responder's own group, and of the other groups that answer it.
    Located {
        cluster: u64,
        groups: Vec<(GroupId, Vec<String>)>,
    },
}

/// The facts about a group's members that a [`Description`] lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    /// The standbys.
    pub standbys: Vec<NodeId>,
    /// The availability zone of each member that is known to have one.
    pub zones: BTreeMap<NodeId, String>,
}

/// The speed of a slot move, and its remaining time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveProgress {
    /// The mean rate of the copy.
    pub bytes_per_second: u64,
    /// The estimated time until the move ends, at that rate.
    pub seconds_left: u64,
}

/// Names one attempt of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupId {
    /// The id of the log of the coordinator's group.
    pub log: u64,
    /// The coordinator's node id, its boot number, and its number for the attempt.
    pub request: RequestId,
}

/// One step of a group in a backup. All later steps go to the member that has answered `Hold`.
#[derive(Clone, Debug)]
pub enum BackupStep {
    /// The leader holds back all writes, and the member takes a snapshot → `Held` or `Busy`.
    Hold,
    /// Lets writes go on → `Released`, or `Lapsed` if the log has an entry between the hold and its
    /// release.
    Release,
    /// The member completes the open transactions and moves in its snapshot, and writes the
    /// snapshot to its disk → `Writing`.
    Write(Box<Resolution>),
    /// Renews the coordinator's lease → `Writing` or `Written`.
    Renew,
    /// Reads the written snapshot from this offset on → `Piece`.
    Read(u64),
    /// The member releases its group, and drops the snapshot → `Released`.
    End,
    /// A standby asks its leader to hold and release all groups, which gives snapshots of one point
    /// in time (a *cut*) → `Cut` or `NoCut`.
    Cut,
}

/// The response to a [`BackupStep`].
#[derive(Clone, Debug)]
pub enum BackupReply {
    Held(Box<HeldGroup>),
    Busy,
    Released,
    Lapsed,
    Writing,
    /// The snapshot is on disk, and has this length.
    Written(u64),
    Piece(Bytes),
    /// The member does not know the attempt, or the step comes out of order.
    Unknown,
    /// All groups are released. These members keep their snapshots under this id.
    Cut(BackupId, Vec<HeldGroup>),
    /// The attempt has failed for this reason.
    NoCut(String),
}

/// The state of a group at the moment when a backup holds back its writes.
#[derive(Clone, Debug)]
pub struct HeldGroup {
    /// The member that has the snapshot.
    pub node: NodeId,
    /// The log index of the hold.
    pub index: Index,
    /// The group's layout.
    pub layout: Layout,
    /// The transactions that this group has committed, and that another group may not have
    /// finished.
    pub committed: Vec<TransactionId>,
}

/// The gossip message: the state of a group, as one of its nodes sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// The layout and members according to the group's log.
    pub report: GossipReport,
    /// The group's leader.
    pub leader: Option<NodeId>,
    /// The members that the node does not hear.
    pub away: Vec<NodeId>,
    /// The group's feature level.
    pub level: Level,
    /// The time that the group's log would give a new entry.
    pub time: UnixTime,
    /// The bytes of memory that the group has left for data, or can free by eviction.
    pub free_memory: u64,
    /// The number of keys in the group.
    pub keys: u64,
    /// The digest of the group's copy of the metadata.
    pub metadata_digest: u64,
    /// Why the group's move is waiting. Empty unless the leader describes the group.
    pub waits_for: String,
}

/// The optional fields of a [`Description`].
///
/// Each field travels with a tag and a length, and a reader skips unknown tags. So a new field
/// needs no feature level. No log holds these fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// The expected time from an append to its commit.
    pub commit_micros: Option<u64>,
    /// The standbys and zones.
    pub roster: Option<Roster>,
    /// The progress of a move. Only the leader sends it, while it copies slots.
    pub move_progress: Option<MoveProgress>,
}

impl ByteForm for Details {
    fn put(&self, out: &mut Vec<u8>) {
        let fields = [
            (1_u8, self.commit_micros.as_ref().map(ByteForm::to_bytes)),
            (2, self.roster.as_ref().map(ByteForm::to_bytes)),
            (3, self.move_progress.as_ref().map(ByteForm::to_bytes)),
        ];
        let present: Vec<_> =
            fields.into_iter().filter_map(|(tag, bytes)| Some((tag, bytes?))).collect();
        present.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Details, Malformed> {
        let mut details = Details::default();
        for (tag, bytes) in Vec::<(u8, Bytes)>::take(reader)? {
            match tag {
                1 => details.commit_micros = Some(ByteForm::from_bytes(&bytes)?),
                2 => details.roster = Some(ByteForm::from_bytes(&bytes)?),
                3 => details.move_progress = Some(ByteForm::from_bytes(&bytes)?),
                _ => {}
            }
        }
        Ok(details)
    }
}

byte_form!(struct Addressed { to, call });
byte_form!(enum Call {
    0 Write { id, commands },
    1 Read { commands, is_eventual },
    2 Survey { slots, command },
    3 Job { id, job },
    4 Watch { wants, millis },
    5 Publish(publications),
    6 Describe(own),
    7 Admit(newcomer),
    8 Enter { id, report },
    9 Drain { freeze, slots },
    50 Metadata,
    51 WholeMetadata,
    60 CatalogPart(words),
    70 Execute { execute, is_fresh },
    71 Validate { holder, read_set },
    72 ReadPastLocks(commands),
    73 ScatterReadPastLocks { slots, command },
    74 Export { id, execute },
    75 ReadPart { id, offset },
    76 EndExport(id),
    80 AwaitElements { is_first, changes },
    81 Scripts(names),
    85 Listen(call),
    86 Deliver(publications),
    90 Backup(id, step),
    91 Locate(own),
    110 MoveProgress,
    120 Definitions(index),
    121 Search { query, definition, slots, millis },
    122 CheckedSearch { query, definition, slots, millis, check },
    123 Pause { id, prefixes, millis },
    130 Fetch { number, offset },
    131 Dismiss(number),
    132 RenderedWrite { id, commands, renderings },
    133 RenderedRead { commands, is_past_locks, renderings },
    134 Window { id, offset, protocol },
    135 RenewReplies(received),
    140 Roster,
    141 DescribeInDetail(own),
    142 Progress,
});
byte_form!(struct WantsChange { key, wants });
byte_form!(struct Execute { holder, commands, time, copies });
byte_form!(enum Body {
    0 Outcomes(outcomes),
    1 Surveyed { slots, outcome },
    2 Job(end),
    3 Description(description),
    4 Done(is_done),
    5 Refused(reason),
    6 Unserved(unserved),
    70 BranchReport(report),
    71 Stopped(reason),
    74 Exporter(node),
    75 Part(part),
    80 Elements { filled, elsewhere },
    81 Scripts(texts),
    85 Listened(reply),
    90 Backup(reply),
    91 Located { cluster, groups },
    110 MoveProgress(progress),
    120 Definitions(found),
    121 Searched(share),
    130 Offered { len, fallback },
    131 Fetched { total, bytes },
    132 Window { bytes, is_last },
    140 Roster(roster),
    141 Detailed(description, details),
    142 Progress { executing, has_leader },
});
byte_form!(struct Roster { standbys, zones });
byte_form!(struct MoveProgress { bytes_per_second, seconds_left });
byte_form!(struct BackupId { log, request });
byte_form!(enum BackupStep {
    0 Hold, 1 Release, 2 Write(resolution), 3 Renew, 4 Read(offset), 5 End, 6 Cut,
});
byte_form!(enum BackupReply {
    0 Held(held), 1 Busy, 2 Released, 3 Lapsed, 4 Writing, 5 Written(len), 6 Piece(bytes),
    7 Unknown, 8 Cut(id, held), 9 NoCut(reason),
});
byte_form!(struct HeldGroup { node, index, layout, committed });
byte_form!(struct Description {
    report, leader, away, level, time, free_memory, keys, metadata_digest, waits_for,
});

/// An encoded outcome has no stop reason. So from level 10 on, the reasons follow the other fields
/// of a response, unless all are `Unstated`.
impl ByteForm for Response {
    fn put(&self, out: &mut Vec<u8>) {
        self.body.put(out);
        self.owners.put(out);
        let Body::Outcomes(outcomes) = &self.body else { return };
        let reasons: Vec<StopReason> = outcomes.iter().filter_map(Outcome::stop_reason).collect();
        if reasons.iter().any(|reason| *reason != StopReason::Unstated) {
            reasons.put(out);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Response, Malformed> {
        let mut body = Body::take(reader)?;
        let owners = ByteForm::take(reader)?;
        if !reader.is_empty() && body.stop_reasons_mut().next().is_some() {
            let stated: Vec<StopReason> = ByteForm::take(reader)?;
            for (reason, stated) in body.stop_reasons_mut().zip(stated) {
                *reason = stated;
            }
        }
        Ok(Response { body, owners })
    }
}

impl Body {
    /// The stop reasons of the commands that the group has sent back undone.
    fn stop_reasons_mut(&mut self) -> impl Iterator<Item = &mut StopReason> {
        let outcomes = if let Body::Outcomes(all) = self { &mut all[..] } else { &mut [] };
        outcomes.iter_mut().filter_map(|outcome| match outcome {
            Outcome::Elsewhere(sent_back) => Some(&mut sent_back.reason),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_bytes_of_a_call_tell_whether_it_brings_publications() {
        let calls = [Call::Publish(Vec::new()), Call::Deliver(Vec::new()), Call::Progress];
        let frames = calls.map(|call| Addressed { to: 5, call }.to_frame().unwrap());
        assert_eq!(frames.map(|it| Addressed::brings_publications(&it)), [true, true, false]);
    }

    #[test]
    fn each_stop_reason_reaches_the_caller_with_its_command() {
        let outcomes = vec![
            Outcome::Done,
            Outcome::sent_back([], StopReason::Unstated),
            Outcome::Nil,
            Outcome::sent_back([], StopReason::KeyLocked),
        ];
        let sent = Response { body: Body::Outcomes(outcomes.clone()), owners: None };
        let received = Response::from_bytes(&sent.to_bytes()).unwrap();
        assert!(matches!(received.body, Body::Outcomes(all) if all == outcomes));
    }
}
