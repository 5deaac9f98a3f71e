//! Calls between nodes of any groups, and their responses. Each call may come several times.

use bytes::Bytes;

use crate::codec::byte_form;
use crate::types::groups::{ForeignId, Group, Owner, SlotMap, SlotRange, SlotSet, Testimony};
use crate::types::{Awaited, Index, Key, Level, NodeId, Outcome, Publication, UnixTime, Unserved};

/// A call, and the group that it is meant for.
#[derive(Clone, Debug)]
pub struct Addressed {
    /// The id of that group's log. Another group may listen at the address by now.
    pub to: u64,
    /// The call.
    pub call: Call,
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
    /// → `Done`, once one of the keys may have an element, or after this time
    Watch { wants: Vec<(Key, Awaited)>, millis: u64 },
    /// → `Done`
    Publish(Vec<Publication>),
    /// → `Description`. It brings the caller's own, unless its group is new
    Describe(Option<Box<Description>>),
    /// → `Description`, or `Refused`. A new group asks the first one for its number
    Admit(Group),
    /// → `Done`. A new group, whose log has this id, takes its layout. Only from the node itself
    Enter { id: u64, told: Box<Testimony> },
    /// → `Done`, with true once this very member has drained the slots of this `freeze`
    Drain { freeze: Index, slots: SlotRange },
    /// → `Description` after a ReadIndex, with the first group's users and libraries
    Common,
    /// `Watch` of a client that has waited this long already, which decides its position.
    /// → `Done`, with false if the client need not pop before its next watch. From level 8 on
    WatchInQueue { wants: Vec<(Key, Awaited)>, millis: u64, waited_micros: u64 },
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
}

/// A group, as one of its nodes describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// What its log says.
    pub told: Testimony,
    /// Its leader.
    pub leader: Option<NodeId>,
    /// The members that the node does not hear.
    pub away: Vec<NodeId>,
    /// Its feature level.
    pub level: Level,
    /// The time that its log would give an entry.
    pub time: UnixTime,
    /// The bytes of memory that it has left for data.
    pub room: u64,
    /// The number of its keys.
    pub keys: u64,
    /// The digest of its users and libraries.
    pub users_digest: u64,
    /// From its leader: what its order waits for; else empty.
    pub waits_for: String,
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
    8 Enter { id, told },
    9 Drain { freeze, slots },
    50 Common,
    60 WatchInQueue { wants, millis, waited_micros },
});
byte_form!(struct Response { body, owners });
byte_form!(enum Body {
    0 Outcomes(outcomes),
    1 Surveyed { slots, outcome },
    2 Job(end),
    3 Description(description),
    4 Done(is_done),
    5 Refused(reason),
    6 Unserved(unserved),
});
byte_form!(struct Description {
    told, leader, away, level, time, room, keys, users_digest, waits_for,
});
