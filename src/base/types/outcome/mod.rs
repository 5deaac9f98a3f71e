//! The results of commands.

mod copies;
mod deferred;
mod elements;
mod form;
mod loading;
mod remote;
mod reply_budget;
mod stop;
mod streamed;

pub use deferred::{CapturedRead, DeferredRead};
pub use elements::{Elements, ReplyFormat};
pub use remote::{RemoteReply, ReplyId};
pub use reply_budget::ReplyBudget;
pub use stop::{SentBack, StopReason};
pub use streamed::Streamed;

use super::{KeyState, Rejected, RuleError, UnixTime, Unserved, Value};
use crate::values::Score;
use crate::values::hyperloglog::Corrupt;

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Done, without a result.
    Done,
    /// The key is missing, or a condition did not hold.
    Nil,
    /// A number.
    Integer(i64),
    /// A value.
    Value(Value),
    /// The value of a key that holds no string: see [`Value::object`].
    Object(Value),
    /// A long string that is not encoded yet. Another group gets it as a `Value`.
    Streamed(Streamed),
    /// Entries of a collection.
    Elements(Elements),
    /// The score of a member.
    Score(Score),
    /// One for each key of the command.
    Values(Vec<Option<Value>>),
    /// Key names.
    Names(Vec<Value>),
    /// A part of a SCAN: the cursor to go on with (0: finished) and key names.
    Page(u64, Vec<Value>),
    /// The times of a key that exists.
    Lifetime(Lifetime),
    /// One for each key of the command.
    States(Vec<KeyState>),
    /// One for each command of a transaction.
    All(Vec<Outcome>),
    /// It could not be done; the same on every replica.
    Failed(Failure),
    /// The same as the whole text of an error, which may name keys.
    Error(Value),
    /// Not done here and now, so the node sends the command again. No client sees it.
    Elsewhere(SentBack),
    /// A long outcome that stays in another group, which writes its reply.
    Remote(RemoteReply),
    /// A read that still needs the disk. It stands for a whole command, also within a transaction.
    Deferred(DeferredRead),
}

impl Failure {
    /// The failure of a write that the limit of its entry has refused.
    pub const OUT_OF_MEMORY: Failure = Failure::Unserved(Unserved::Rejected(Rejected::OutOfMemory));

    /// True if a transaction across groups can do the command that one group has refused so.
    pub fn needs_transaction(self) -> bool {
        matches!(self, Failure::SeveralGroups | Failure::PatternAcrossGroups)
    }
}

impl Outcome {
    /// The outcome of a write that the limit of its entry has refused.
    pub const OUT_OF_MEMORY: Outcome = Outcome::Failed(Failure::OUT_OF_MEMORY);

    /// The reason, if the command was refused at `maxmemory`, `maxdisk` or a quota.
    pub fn oom_reason(&self) -> Option<Rejected> {
        let Outcome::Failed(Failure::Unserved(Unserved::Rejected(reason))) = self else {
            return None;
        };
        reason.is_oom().then_some(*reason)
    }

    /// The outcome of the effects of scripts that may fit after evictions. The scripts run again.
    pub const AWAITS_EVICTION: Outcome =
        Outcome::Failed(Failure::Unserved(Unserved::Rejected(Rejected::Busy)));

    /// A count or an index.
    pub fn count(number: usize) -> Outcome {
        Outcome::Integer(number as i64)
    }

    /// The `Values` of all these outcomes in one, or the first outcome of another type.
    pub fn joined_values(outcomes: Vec<Outcome>) -> Outcome {
        let mut values = Vec::with_capacity(outcomes.len());
        for outcome in outcomes {
            let Outcome::Values(more) = outcome else { return outcome };
            values.extend(more);
        }
        Outcome::Values(values)
    }

    /// The names in an outcome of KEYS, which are `Elements` if they are many.
    pub fn names(&self) -> impl Iterator<Item = &[u8]> {
        let few = if let Outcome::Names(names) = self { &names[..] } else { &[] };
        let many = if let Outcome::Elements(names) = self { Some(names.entries()) } else { None };
        few.iter().map(|name| &name[..]).chain(many.into_iter().flatten().map(|it| it.first))
    }

    /// A copy of some bytes.
    pub fn string(bytes: &[u8]) -> Outcome {
        Outcome::Value(Value::from(bytes))
    }
}

impl From<Rejected> for Outcome {
    fn from(rejected: Rejected) -> Outcome {
        Outcome::Failed(Failure::Unserved(rejected.into()))
    }
}

/// The times of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetime {
    /// The time of its latest write, or of a later access that LRU or LFU has noted.
    pub written: UnixTime,
    /// Its deadline, if it has one.
    pub deadline: Option<UnixTime>,
    /// The present time.
    pub now: UnixTime,
}

/// Why a command has no result. Every replica agrees on those that the store finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The value is no 64-bit integer in Redis's notation.
    #[error("value is not an integer or out of range")]
    NotAnInteger,
    /// The key holds a value of another type.
    #[error("Operation against a key holding the wrong kind of value")]
    WrongType,
    /// LCS of other values than texts.
    #[error("The specified keys must contain string values")]
    NoTextsForLcs,
    /// LSET beyond the end of a list.
    #[error("index out of range")]
    OutOfRange,
    /// The value of a field is no 64-bit integer.
    #[error("hash value is not an integer")]
    HashValueNotAnInteger,
    /// The value of a field is no number.
    #[error("hash value is not a float")]
    HashValueNotAFloat,
    /// A sum of scores that is no number: infinity less infinity.
    #[error("resulting score is not a number (NaN)")]
    NotANumber,
    /// The bytes of an object do not follow the format.
    #[error("Bad data format")]
    Malformed,
    /// The sum leaves the range of 64 bits.
    #[error("increment or decrement would overflow")]
    Overflow,
    /// The value would grow beyond the limit.
    #[error("string exceeds maximum allowed size (--max-value-size)")]
    TooLong,
    /// The value is no number.
    #[error("value is not a valid float")]
    NotAFloat,
    /// A sum that is no finite number.
    #[error("increment would produce NaN or Infinity")]
    NotFinite,
    /// INCREX of a value that is infinite.
    #[error("value cannot be Infinity")]
    Infinite,
    /// The change by which INCREX would reach a bound leaves the range of 64 bits.
    #[error("applied increment would overflow")]
    ChangeOverflows,
    /// IFDEQ or IFDNE has a digest of another length.
    #[error("must be exactly 16 hexadecimal characters")]
    NotADigest,
    /// The values are too long to be compared.
    #[error("Insufficient memory, transient memory for LCS exceeds 32 MB")]
    TooLongForLcs,
    /// SORT without ALPHA has met a weight that is no number.
    #[error("One or more scores can't be converted into double")]
    WeightNotANumber,
    /// SORT would take seconds, or much memory.
    #[error("not done: SORT takes up to 5 million elements and look-ups, and 512 MB")]
    TooMuchToSort,
    /// A pattern of SORT may name keys of another group.
    #[error("Several groups own slots: patterns of BY and GET need the hash tag of the sorted key")]
    PatternAcrossGroups,
    /// The member at the centre of a search is missing.
    #[error("could not decode requested zset member")]
    NoSuchPlace,
    /// The text has not the head of a HyperLogLog.
    #[error("Key is not a valid HyperLogLog string value.")]
    NotAHyperLogLog,
    /// It has the head, but not the registers.
    #[error("Corrupted HLL object detected")]
    CorruptHyperLogLog,
    /// PFDEBUG of a key that does not exist.
    #[error("The specified key does not exist")]
    NoSuchHyperLogLog,
    /// PFDEBUG DECODE of a dense HyperLogLog.
    #[error("HLL encoding is not sparse")]
    NotSparse,
    /// KEYS or SCAN in a transaction would take too long.
    #[error("too many names for a transaction: use SCAN with a lower COUNT, or outside of it")]
    TooManyNames,
    /// A command or a transaction would hold up the log for seconds. It has no effect.
    #[error("not done: it would read too many gigabytes of long values at once")]
    TooMuchWork,
    /// SWAPDB would hold up the log for seconds.
    #[error("not done: SWAPDB takes databases of up to 250,000 keys and 256 MB together")]
    TooLargeToSwap,
    /// SWAPDB would miss eventual writes that the log does not hold yet. It was not proposed.
    #[error("not done: SWAPDB cannot run while eventual writes are under way")]
    SwapBesideEventual,
    /// SWAPDB beside a script, which would have to watch every key.
    #[error("SWAPDB is not allowed in a script, or in a transaction with one")]
    SwapInScript,
    /// The deadline of a field lies beyond Redis's latest one.
    #[error("invalid expire time: a field must expire before the year 4199")]
    DeadlineTooLate,
    /// Random entries that may repeat would take much more memory than their collection.
    #[error("the reply would repeat too many bytes: use a lower count")]
    TooManyRepeats,
    /// RENAME of a key that does not exist.
    #[error("no such key")]
    NoSuchKey,
    /// A rule does not fit the user, who may have changed since the client asked.
    #[error("the user was not changed: {0}")]
    Rule(RuleError),
    /// An atomic command names keys of two groups that cannot share a transaction.
    #[error(
        "Keys in request belong to different groups, and the command must be atomic: give \
         them the same hash tag, as in {{user1}}:name"
    )]
    SeveralGroups,
    /// A command on all keys would have to be one moment.
    #[error(
        "Several groups own slots: SWAPDB is refused, and so are commands on all keys in a \
         transaction or a script"
    )]
    AllGroups,
    /// The commands and the values of a transaction across groups take too much memory.
    #[error(
        "not done: a transaction across groups takes up to 128 MB in each group, which is 64 MB of \
         written values"
    )]
    TransactionTooLarge,
    /// An order names a destination that the cluster does not have.
    #[error("no such group: see SLOTS LIST")]
    NoSuchGroup,
    /// A group has another order.
    #[error("a group that owns these slots is moving others: wait, or see SLOTS CANCEL")]
    MoveUnderWay,
    /// The outcome does not fit into a message between groups.
    #[error("the reply is too long to be forwarded: ask a node of the key's group")]
    TooLongToForward,
    /// The group that owns the keys is below the command's feature level. It was not sent there.
    #[error(
        "Command not allowed until all nodes are upgraded: see feature_level in INFO of the other \
         groups"
    )]
    OwnerNotUpgraded,
    /// This node cannot load a cold value. No write has this outcome in the log.
    #[error("not done: the value is damaged on this node's disk, and is not repaired yet")]
    Unreadable,
    /// A read computes with more cold values or pages than it may keep in memory.
    #[error(
        "not done: with 'maxdisk', a read that combines or sorts cold values may load at most a \
         quarter of 'maxmemory'"
    )]
    TooMuchToRead,
    /// The command went to another group apart from its run, and was not served there.
    #[error(transparent)]
    Unserved(Unserved),
}

impl From<Corrupt> for Failure {
    fn from(Corrupt: Corrupt) -> Failure {
        Failure::CorruptHyperLogLog
    }
}
