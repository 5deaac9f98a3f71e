//! What groups write into their logs: the steps of a move, what they learn from each other, and the
//! names of requests from other groups.

use bytes::Bytes;

use super::{GossipReport, Group, Order, SlotRange, SlotSet, TransactionStep};
use crate::codec::{byte_form, owned_form};
use crate::types::{GroupId, Index, RequestId, UnixTime, Version};

/// Names a request outside of its node's group. Nodes of two groups may have the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ForeignId {
    /// The id of the group's log. A restored group has another one, so its nodes may begin their
    /// numbers anew.
    pub group: u64,
    /// The request within that group.
    pub request: RequestId,
    /// See [`Proposal::floor`](crate::types::Proposal::floor).
    pub floor: u64,
}

/// The end of a script that a node has run for another node's client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The request.
    pub id: ForeignId,
    /// Its encoded response.
    pub response: Bytes,
}

/// An operation of the store on behalf of groups. A step of an attempt that is over, or that comes
/// out of turn, does nothing and has the outcome `Nil`; others have `Done` unless they say more.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupStep {
    /// The metadata group gives a new one its number.
    Admit { own: Group, newcomer: Group },
    /// A new group, whose log has this id, becomes a part of the cluster. It must have no keys.
    Enter { id: u64, report: Box<GossipReport> },
    /// See [`Layout::after`](super::Layout::after). At a destination this is `own`.
    Learn(Box<GossipReport>),
    /// → `Value`, the encoded set of the ordered slots that this group owns; `Failed`
    Order(Order),
    /// → `Value`, the encoded set of this group's slots. Ends the order for this reason, and the
    /// attempt unless it is given
    Cancel(String),
    /// → `Integer`, the attempt. Reserves a portion of the order
    Begin(SlotRange),
    /// → `Integer`, its index. The source serves the portion no more
    Freeze(Index),
    /// The portion is the destination's, and the source drops its records.
    Give(Index),
    /// The source serves the portion again.
    Keep(Index),
    /// The destination reserves memory for a portion. `id` is that of the source's log.
    Offer { from: GroupId, id: u64, attempt: Index, slots: SlotRange, epoch: u64 },
    /// The bytes from `offset` on of the copy: records, each behind its length u64.
    Arrive { from: GroupId, attempt: Index, offset: u64, bytes: Bytes },
    /// The copy is complete if it has this digest. See [`Arriving::ready`](super::Arriving::ready).
    Ready { from: GroupId, attempt: Index, digest: u64, latest: Version, time: UnixTime },
    /// → `Value`, the encoded set of the slots that it has covered. The encoded FLUSHALL or FLUSHDB
    /// for this group's share
    Clear(Bytes),
    /// → what the last command says. The encoded effects of scripts, unless one of these requests
    /// was done before. If the outcome is `Done`, the requests count as done
    Scripts { receipts: Vec<Receipt>, effects: Bytes },
    /// → `Value`, the encoded set of this group's slots. An operator accepts the loss of the keys
    /// in slots that a restore has left empty
    Accept,
    /// These slots came back empty below feature level 8. From now on snapshots name them
    Report(SlotSet),
    /// → what its action says
    Transaction(Box<TransactionStep>),
    /// The members of a group have new addresses, and are the same otherwise. From level 8 on
    Relocate(GroupId, Group),
    /// → `Done`, or an `Error` that says why the group is still needed. The group with this number
    /// leaves the cluster. From level 8 on
    Leave(GroupId),
    /// The source of a move has forgotten tombstones up to this version, so the copy lacks them.
    /// From level 9 on
    Purged(Version),
    /// → `Failed`. It stands for a forwarded command that needs a damaged value. From level 9 on
    Unreadable,
}

byte_form!(struct ForeignId { group, request, floor });
owned_form!(ForeignId);
byte_form!(struct Receipt { id, response });
byte_form!(enum GroupStep {
    0 Admit { own, newcomer },
    1 Enter { id, report },
    2 Learn(report),
    3 Order(order),
    4 Cancel(reason),
    5 Begin(slots),
    6 Freeze(attempt),
    7 Give(attempt),
    8 Keep(attempt),
    9 Offer { from, id, attempt, slots, epoch },
    10 Arrive { from, attempt, offset, bytes },
    11 Ready { from, attempt, digest, latest, time },
    12 Clear(command),
    13 Scripts { receipts, effects },
    14 Accept,
    15 Report(slots),
    20 Transaction(step),
    40 Relocate(number, group),
    50 Leave(number),
    60 Purged(version),
    61 Unreadable,
});
owned_form!(GroupStep);
