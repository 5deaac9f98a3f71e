//! Calls between nodes of any groups, and their responses. Each call may come several times.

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
use nodesync_script_runs::speculation::Executed;
use nodesync_service::{Counts, CutCheck, Rendering, Share};
use nodesync_store::Resolution;

use super::listen_calls::{ListenCall, ListenReply};

/// From this many bytes of keys on, a call for elements or its response takes no further one.
pub(crate) const WATCH_BYTES: usize = 256 << 10;

/// The tag of [`Call::RenderedWrite`] in its byte form.
const RENDERED_WRITE: u8 = 132;

/// A call, and the group that it is meant for.
#[derive(Clone, Debug)]
pub struct Addressed {
    /// The id of that group's log. Another group may listen at the address by now.
    pub to: u64,
    /// The call.
    pub call: Call,
}

impl Addressed {
    /// Decodes a call. The commands of a write share the frame, because they may be long.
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

/// A request that any member of a group can answer.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug)]
pub enum Call {
    /// → `Outcomes`. Encoded commands that go through the log, once
    Write { id: ForeignId, commands: Bytes },
    /// → `Outcomes` of the first of these encoded reads, at least of one. Only a node's own
    /// eventual sessions read without a ReadIndex
    Read { commands: Bytes, is_eventual: bool },
    /// → `Surveyed`. A scatter read: an encoded read of all keys, as far as the group serves these
    /// slots
    Survey { slots: SlotSet, command: Bytes },
    /// → `Job`. An encoded job; with an id if it may write
    Job { id: Option<ForeignId>, job: Bytes },
    /// → `Done`, once one of the keys may have an element, or after this time. For a group
    /// below level 8
    Watch { wants: Vec<(Key, Awaited)>, millis: u64 },
    /// → `Done`. For the listeners of all members of a group below level 8
    Publish(Vec<Publication>),
    /// → `Done`. For the listeners of this very member. From level 8 on
    Deliver(Vec<Publication>),
    /// For a listener at the calling node. From level 8 on
    Listen(ListenCall),
    /// → `Description`. It brings the caller's own, unless its group is new
    Describe(Option<Box<Description>>),
    /// → `Description`, or `Refused`. A new group asks the metadata group for its number
    Admit(Group),
    /// → `Done`. A new group, whose log has this id, takes its layout. Only from the node itself
    Enter { id: u64, report: Box<GossipReport> },
    /// → `Done`, with true once this very member has drained the slots of this `freeze`
    Drain { freeze: Index, slots: SlotRange },
    /// → `Description` after a ReadIndex, with the metadata if this group keeps it
    Metadata,
    /// → `Description` as for `Metadata`, but also with the kinds that some group cannot read yet.
    /// From level 9 on
    WholeMetadata,
    /// → `Elements`, or `Done` if this member lacks the caller's wants. The changes are to those of
    /// the earlier calls on this link, unless it `is_first`. From level 8 on
    AwaitElements { is_first: bool, changes: Vec<WantsChange> },
    /// → `Scripts`, after a ReadIndex. The texts with these SHA-1. From level 8 on
    Scripts(Vec<Vec<u8>>),
    /// → `Backup`, or `Refused`. From level 8 on
    Backup(BackupId, BackupStep),
    /// → `Located`. It brings the caller's description. From level 8 on
    Locate(Box<Description>),
    /// → `Executed`, or `Stopped`. With `is_fresh` it waits for a ReadIndex. From level 8 on
    Execute { execute: Execute, is_fresh: bool },
    /// → `Done`, or `Stopped`. After a ReadIndex these keys must have these states, and no lock but
    /// that of `holder`. From level 8 on
    Validate { holder: TransactionId, read_set: Vec<(Key, KeyState)> },
    /// → `Exporter`, or `Stopped`. After a ReadIndex the member executes a branch, and keeps the
    /// value that its last command returns. From level 9 on
    Export { id: StagedId, execute: Execute },
    /// → `Part`, or `Stopped`. The next part of a value that this very member keeps
    ReadPart { id: StagedId, offset: u64 },
    /// → `Done`. The member drops that value
    EndExport(StagedId),
    /// `Read` for an eventual session of another node: it waits for a ReadIndex, but for no lock.
    /// From level 8 on
    ReadPastLocks(Bytes),
    /// `Survey` for an eventual session: it waits for no lock. From level 8 on
    ScatterReadPastLocks { slots: SlotSet, command: Bytes },
    /// → `MoveProgress`, which only the leader has. From level 8 on
    MoveProgress,
    /// → `Definitions` after a ReadIndex, or `Done` if this group does not keep the metadata. It
    /// names an index or an alias, or asks for all. From level 8 on
    Definitions(Option<Bytes>),
    /// `Definitions` for the encoded part of the catalog that these words name. From level 9 on
    CatalogPart(Vec<Bytes>),
    /// → `Searched`. A query by this encoded definition, as far as the group serves these slots.
    /// It may run for this time. From level 8 on
    Search { query: SearchQuery, definition: Bytes, slots: SlotSet, millis: u64 },
    /// `Search` with a check that the share fits those of the other groups. From level 9 on
    CheckedSearch {
        query: SearchQuery,
        definition: Bytes,
        slots: SlotSet,
        millis: u64,
        check: CutCheck,
    },
    /// → `Done`. For this time this very member begins no new transaction on keys with these
    /// prefixes, and no portion of a move. 0 ends the pause. From level 9 on
    Pause { id: TransactionId, prefixes: Vec<Bytes>, millis: u64 },
    /// → `Fetched`, or `Done` to ask again. A piece of the response that this very member has
    /// offered to the call with this number, on this link. From level 9 on
    Fetch { number: u64, offset: u64 },
    /// → `Done`. The member drops that response. From level 9 on
    Dismiss(u64),
    /// `Write` with a rendering for each outcome. A long one may be `Remote`. From level 9 on
    RenderedWrite { id: ForeignId, commands: Bytes, renderings: Vec<Rendering> },
    /// `Read` or `ReadPastLocks` with such renderings. From level 9 on
    RenderedRead { commands: Bytes, is_past_locks: bool, renderings: Vec<Rendering> },
    /// → `Window`, or `Refused`. A part of a reply that this very member keeps. From level 9 on
    Window { id: ReplyId, offset: u64, protocol: Protocol },
    /// → `Done`. Such replies with their numbers of received bytes. The member drops those that
    /// have no number. From level 9 on
    RenewReplies(Vec<(ReplyId, Option<u64>)>),
    /// → `Roster`. From level 9 on
    Roster,
    /// `Describe` → `Detailed`. From level 10 on
    DescribeInDetail(Option<Box<Description>>),
    /// → `Progress`. Asks this very member about the earlier calls on this link. From level 10 on
    Progress,
}

/// What the clients of a node wait for at a key from now on.
#[derive(Clone, Debug)]
pub struct WantsChange {
    pub key: Key,
    /// Each with the microseconds for which its first client has waited. None end the watch.
    pub wants: Vec<(Awaited, u64)>,
}

/// A transaction's commands for one group, to be executed on a stage.
#[derive(Clone, Debug)]
pub struct Execute {
    /// The transaction, whose own locks do not hold it up.
    pub holder: TransactionId,
    /// The encoded commands.
    pub commands: Bytes,
    /// The time at which its earlier commands have run in that group.
    pub time: Option<UnixTime>,
    /// The keys of which the coordinator wants copies, and the most bytes of all.
    pub copies: (Vec<Key>, u64),
}

/// The response to a call.
#[derive(Clone, Debug)]
pub struct Response {
    /// What the call asks for.
    pub body: Body,
    /// The owners by the responding node's log, if the caller may have asked the wrong group.
    pub owners: Option<SlotMap<Owner>>,
}

/// See [`Call`].
#[expect(missing_docs, reason = "the calls describe them")]
#[derive(Clone, Debug)]
pub enum Body {
    Outcomes(Vec<Outcome>),
    /// The outcome, and the slots that it covers.
    Surveyed {
        slots: SlotSet,
        outcome: Outcome,
    },
    Job(Bytes),
    Description(Box<Description>),
    Done(bool),
    /// No member would answer otherwise.
    Refused(String),
    /// This copy of the call has no result. Another member may have one.
    Unserved(Unserved),
    Executed(Box<Executed>),
    Stopped(StopReason),
    Exporter(NodeId),
    Part(ValuePart),
    /// The keys that have elements, and those that the group does not serve. Their watches end.
    Elements {
        filled: Vec<(Key, Counts)>,
        elsewhere: Vec<Key>,
    },
    Scripts(Vec<Bytes>),
    /// The encoded definition of the named index, if there is one; or the names of all.
    Definitions(Vec<Bytes>),
    Searched(Share),
    /// The response has about this many bytes, and the caller must fetch it.
    /// If that fails, it takes the `fallback`: the outcomes, with an error for each long one.
    Offered {
        len: u64,
        fallback: Option<Vec<Outcome>>,
    },
    /// Bytes of a remote reply, as its client reads them.
    Window {
        bytes: Bytes,
        is_last: bool,
    },
    /// A piece of an encoded response, and the length of all.
    Fetched {
        total: u64,
        bytes: Bytes,
    },
    Roster(Box<Roster>),
    Detailed(Box<Description>, Box<Details>),
    /// The numbers of the calls that the member still executes. Without a leader it may never
    /// finish them.
    Progress {
        executing: Vec<u64>,
        has_leader: bool,
    },
    Listened(ListenReply),
    Backup(BackupReply),
    /// `None` while no copy is under way.
    MoveProgress(Option<MoveProgress>),
    /// The addresses of the node's own group, and of the groups that it hears.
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

/// The speed of a group's move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveProgress {
    /// The mean rate of the copy.
    pub bytes_per_second: u64,
    /// An estimate, at that rate.
    pub seconds_left: u64,
}

/// Names one attempt of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupId {
    /// The id of the log of the coordinator's group.
    pub log: u64,
    /// The coordinator, its boot, and its number for the attempt.
    pub request: RequestId,
}

/// A group's part in a backup. All steps after `Hold` go to the member that has answered it.
#[derive(Clone, Debug)]
pub enum BackupStep {
    /// → `Held`, or `Busy`. The leader holds back all writes, and the member takes a snapshot
    Hold,
    /// → `Released`, or `Lapsed` if the log has an entry between the hold and its release
    Release,
    /// → `Writing`. The member resolves its snapshot, and writes it to its disk
    Write(Box<Resolution>),
    /// → `Writing`, or `Written`. The coordinator is alive
    Renew,
    /// → `Piece`, from this offset on
    Read(u64),
    /// → `Released`. The member releases its group, and drops the snapshot
    End,
    /// → `Cut`, or `NoCut`. For a standby, its leader holds and releases all groups
    Cut,
}

/// The response to a [`BackupStep`].
#[derive(Clone, Debug)]
pub enum BackupReply {
    Held(Box<Held>),
    Busy,
    Released,
    Lapsed,
    Writing,
    /// The length of the snapshot.
    Written(u64),
    Piece(Bytes),
    /// The member knows nothing of the attempt, or the step comes out of turn.
    Unknown,
    /// All groups are released. These members keep their snapshots under this id.
    Cut(BackupId, Vec<Held>),
    /// The attempt has failed for this reason.
    NoCut(String),
}

/// The state in which a group is held.
#[derive(Clone, Debug)]
pub struct Held {
    /// The member that has the snapshot.
    pub node: NodeId,
    /// The index of the hold.
    pub index: Index,
    /// The group's layout.
    pub layout: Layout,
    /// Its commits that another group may not have finished.
    pub committed: Vec<TransactionId>,
}

/// A group, as one of its nodes describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// What its log says.
    pub report: GossipReport,
    /// Its leader.
    pub leader: Option<NodeId>,
    /// The members that the node does not hear.
    pub away: Vec<NodeId>,
    /// Its feature level.
    pub level: Level,
    /// The time that its log would give an entry.
    pub time: UnixTime,
    /// The bytes of memory that it has left for data, or can free by eviction.
    pub free_memory: u64,
    /// The number of its keys.
    pub keys: u64,
    /// The digest of its metadata.
    pub metadata_digest: u64,
    /// From its leader: what its order waits for; else empty.
    pub waits_for: String,
}

/// The optional fields of a [`Description`].
///
/// Each travels with a tag and a length, and a reader skips the tags that it does not know. So a
/// new field needs no feature level. No log holds them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// The expected time from an append to its commit.
    pub commit_micros: Option<u64>,
    /// The standbys and zones.
    pub roster: Option<Roster>,
    /// From the leader, while it copies slots.
    pub move_progress: Option<MoveProgress>,
}

impl ByteForm for Details {
    fn put(&self, out: &mut Vec<u8>) {
        let fields = [
            (1_u8, self.commit_micros.as_ref().map(ByteForm::to_bytes)),
            (2, self.roster.as_ref().map(ByteForm::to_bytes)),
            (3, self.move_progress.as_ref().map(ByteForm::to_bytes)),
        ];
        let present: Vec<_> = fields.into_iter().filter_map(|(tag, it)| Some((tag, it?))).collect();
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
    70 Executed(report),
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
byte_form!(struct Held { node, index, layout, committed });
byte_form!(struct Description {
    report, leader, away, level, time, free_memory, keys, metadata_digest, waits_for,
});

/// The byte form of an outcome has no stop reason. From level 10 on, the reasons follow the other
/// fields of a response, unless all are unstated.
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
    /// The reasons of the commands that it sends back.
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
