//! The steps by which groups commit a transaction together. `docs/internals/groups.md` has the
//! protocol.

use bytes::Bytes;

use crate::codec::{byte_form, owned_form};
use crate::types::{GroupId, Key, KeyState, RequestId};

/// Names one attempt of a transaction. An attempt that is aborted is repeated under a new name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionId {
    /// The id of the log of the coordinator's group.
    pub log: u64,
    /// The coordinator, its boot, and its number for the attempt.
    pub request: RequestId,
}

/// A group that takes part in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Participant {
    /// Its number.
    pub group: GroupId,
    /// The id of its log. A restored group has another one, and may have lost its decisions.
    pub log: u64,
}

/// One group's part of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Branch {
    /// All keys that it reads or writes, with the states in which it has found them.
    pub read_set: Vec<(Key, KeyState)>,
    /// The encoded writes.
    pub effects: Bytes,
    /// True if they may add data at `maxmemory`, up to the hard limit.
    pub allows_oom: bool,
}

/// Names a long value that a transaction brings to a group in parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StagedId {
    /// The transaction.
    pub transaction: TransactionId,
    /// Its number for the value.
    pub number: u64,
}

/// A part of a long value. The parts are a stream with one record, as in a move of slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValuePart {
    /// The length of the earlier parts.
    pub offset: u64,
    /// The next bytes of the stream.
    pub bytes: Bytes,
    /// True if the stream ends with them.
    pub is_last: bool,
    /// About the memory of the value up to the end of this part.
    pub weight: u64,
    /// The memory of the whole value.
    pub total_weight: u64,
}

/// A step of a transaction in the log of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionStep {
    /// The transaction.
    pub id: TransactionId,
    /// The coordinator waits for the decision of none of its attempts below this number. 0 from any
    /// other node.
    pub floor: u64,
    /// What the group does.
    pub action: Action,
}

/// What a [`TransactionStep`] does. A step that is refused has the outcome `Nil`.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// → `Integer`, the number of transactions that come first. Joins the queues of these keys
    Lock { decider: Participant, keys: Vec<Key> },
    /// → `Done`. The coordinator is alive, and needs its locks for longer
    Renew,
    /// → `Done`, or `OUT_OF_MEMORY`. Locks the keys of the branch, and keeps its writes. `peers`
    /// are the other groups that prepare
    Prepare { decider: Participant, peers: Vec<Participant>, branch: Branch },
    /// → `Done`, or `OUT_OF_MEMORY`. The decider, whose log has this id, does its own branch and so
    /// commits. Any other outcome aborts
    Commit { log: u64, prepared: Vec<Participant>, branch: Branch },
    /// → `Integer`, 1 if this group has committed. If its log has this id, it is the decider, and
    /// aborts an undecided transaction → `Integer`, 0. Any other group refuses to commit it on the
    /// word of the decider from now on
    Resolve { log: u64 },
    /// → `Done`. Does the prepared writes or drops them, and unlocks
    Finish { is_committed: bool },
    /// → `Done`. All groups have finished, so none will ask for the decision
    Forget,
    /// → `Done`. Like a `Finish` that commits, also after a `Resolve`. Only from the group's own
    /// leader, which has found a commit in another group after the loss of the decider's log
    Salvage,
    /// → `Done`, or `OUT_OF_MEMORY`. Keeps the next part of the value with this number until the
    /// transaction ends. It locks no key. The first part → `Integer`, the bytes that are left for
    /// the value below the soft limit. From level 9 on
    Stage { decider: Participant, number: u64, part: ValuePart, allows_oom: bool },
    /// → `Nil`. Stands for a `Finish` whose writes cannot run, because the values of these keys are
    /// damaged. A DEL of them may pass the locks from now on. From level 9 on
    Stall { damaged: Vec<Key> },
}

byte_form!(struct TransactionId { log, request });
byte_form!(struct Participant { group, log });
byte_form!(struct Branch { read_set, effects, allows_oom });
byte_form!(struct StagedId { transaction, number });
owned_form!(StagedId);
byte_form!(struct ValuePart { offset, bytes, is_last, weight, total_weight });
byte_form!(struct TransactionStep { id, floor, action });
byte_form!(enum Action {
    0 Lock { decider, keys },
    1 Renew,
    2 Prepare { decider, peers, branch },
    3 Commit { log, prepared, branch },
    4 Resolve { log },
    5 Finish { is_committed },
    6 Forget,
    7 Salvage,
    8 Stage { decider, number, part, allows_oom },
    9 Stall { damaged },
});
