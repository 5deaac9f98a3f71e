//! Commands on streams: [`StreamQuery`] reads one, [`StreamEdit`] changes one, and [`StreamRead`]
//! reads several. An error that names a key or a group is an `Outcome::Error`.

mod codec;

use crate::types::UnixTime;
use crate::values::{Step, StreamId};

/// A command on more entries than this holds no lock while it works: see
/// [`CollectionEdit::touches_many_entries`](super::CollectionEdit::touches_many_entries).
const SHORT_MAX: u64 = 1024;

/// The id that XADD gives to its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewId {
    /// `*`: the present time, or the next id if the stream is ahead of it.
    Any,
    /// `ms-*`: the next one of this millisecond.
    Within(u64),
    /// This one.
    Exact(StreamId),
}

/// Which of the oldest entries go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    /// The entries that stay.
    pub kept: Kept,
    /// With `~`: entries go only in multiples of this number.
    pub step: Option<u64>,
    /// LIMIT: the most entries that go; 0 for no limit.
    pub limit: Option<u64>,
    /// What groups have to say about it.
    pub references: References,
}

/// The entries that a trim leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    /// MAXLEN: this many.
    Newest(u64),
    /// MINID: those from this id on.
    From(StreamId),
}

/// How a deletion treats the groups that still need an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum References {
    /// KEEPREF: the entry goes, and stays pending.
    Keep,
    /// DELREF: the entry goes, and is pending no more.
    Delete,
    /// ACKED: the entry stays until all groups have acknowledged it.
    Acknowledged,
}

/// The name of a message that is added only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Once<'a> {
    /// The name of its producer.
    pub producer: &'a [u8],
    /// Its own name; `None` for a digest of its fields.
    pub message: Option<&'a [u8]>,
}

/// A consumer with its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claimant<'a> {
    /// The name of the group.
    pub group: &'a [u8],
    /// The name of the consumer.
    pub consumer: &'a [u8],
}

/// What XNACK does to the number of deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recount {
    /// SILENT: the last delivery does not count.
    Lower,
    /// FAIL: it stays.
    Keep,
    /// FATAL and RETRYCOUNT: it becomes this one.
    To(u64),
}

/// The time of delivery that XCLAIM notes. It is never in the future.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivered {
    /// IDLE: this many milliseconds ago.
    Ago(i64),
    /// TIME: at this time.
    At(i64),
}

/// The options of XCLAIM and XAUTOCLAIM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim<'a> {
    /// The new owner.
    pub by: Claimant<'a>,
    /// Only entries whose last delivery is this many milliseconds ago.
    pub idle_min: u64,
    /// JUSTID: the outcome has ids alone, and the claim counts as no delivery.
    pub only_ids: bool,
    /// The time of the new delivery.
    pub delivered: Delivered,
    /// RETRYCOUNT: the new number of deliveries.
    pub count: Option<u64>,
}

/// A change of a stream at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamEdit<'a> {
    /// `None` for the time of the log. The effects of a script keep the time that it has seen.
    pub at: Option<UnixTime>,
    /// The change.
    pub change: StreamChange<'a>,
}

/// A change of a stream. An entry in an outcome is `All`: its id, and `Names` or `Nil`.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamChange<'a> {
    /// XADD → `Value`, the id; `Nil` with `only_existing` and without the key
    Add {
        id: NewId,
        words: Vec<&'a [u8]>,
        only_existing: bool,
        trim: Option<Trim>,
        once: Option<Once<'a>>,
    },
    /// XTRIM → `Integer`, the number of removed entries
    Trim(Trim),
    /// XDEL → `Integer`, the number of removed entries
    Delete { ids: Vec<StreamId> },
    /// XDELEX, and with a group XACKDEL → `All`: 1 for a deleted entry, 2 for a needed one, or -1
    DeleteEach { ids: Vec<StreamId>, references: References, group: Option<&'a [u8]> },
    /// XSETID → `Done`. `deleted` stays if it is 0
    SetHead { last: StreamId, added: Option<u64>, deleted: StreamId },
    /// XCFGSET → `Done`
    Configure { seconds: Option<u64>, count: Option<u64> },
    /// XGROUP CREATE → `Done`. Without `last` the group begins behind all entries
    CreateGroup { group: &'a [u8], last: Option<StreamId>, read: Option<u64>, makes_stream: bool },
    /// XGROUP SETID → `Done`
    MoveGroup { group: &'a [u8], last: Option<StreamId>, read: Option<u64> },
    /// XGROUP DESTROY → `Integer`, 0 or 1
    DestroyGroup { group: &'a [u8] },
    /// XGROUP CREATECONSUMER → `Integer`, 0 or 1
    CreateConsumer(Claimant<'a>),
    /// XGROUP DELCONSUMER → `Integer`, the number of its pending entries
    DeleteConsumer(Claimant<'a>),
    /// XREADGROUP for one key → `All` entries, or `Nil` if there is no new one. With `behind` the
    /// consumer's pending entries instead
    Deliver { to: Claimant<'a>, behind: Option<StreamId>, count: u64, needs_ack: bool },
    /// XACK → `Integer`, the number of entries that were pending
    Acknowledge { group: &'a [u8], ids: Vec<StreamId> },
    /// XNACK → `Integer`, the number of released entries. With `force` they need not be pending
    Release { group: &'a [u8], ids: Vec<StreamId>, recount: Recount, force: bool },
    /// XCLAIM → `All` entries or ids. The group moves on to `last` if that is higher
    Claim { claim: Claim<'a>, ids: Vec<StreamId>, force: bool, last: StreamId },
    /// XAUTOCLAIM → `All`: the id to go on from, the entries or ids, the ids of deleted entries
    ClaimFrom { claim: Claim<'a>, start: StreamId, count: u64 },
    /// → `Done`. How the store tells a change; no client sends one
    Step(Step<'a>),
}

/// A question about a stream. A map in an outcome is `All`: its `Names`, and then their values.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamQuery<'a> {
    /// XLEN → `Integer`
    Length,
    /// XRANGE → `Elements`; `Nil` if the key exists and `count` is 0
    Range { start: StreamId, end: StreamId, is_reversed: bool, count: u64 },
    /// → `Integer`, the number of entries with higher ids
    Behind(StreamId),
    /// → `Integer`, the number of entries that a group has yet to deliver. Without the group there
    /// is an error to deliver, and so any number
    Undelivered { group: &'a [u8] },
    /// XPENDING → `All`: number, lowest and highest id, consumers
    PendingSummary { group: &'a [u8] },
    /// XPENDING with a range → `All`: for each entry id, consumer, idle time, deliveries
    Pending {
        group: &'a [u8],
        owner: Option<&'a [u8]>,
        start: StreamId,
        end: StreamId,
        count: u64,
        idle_min: u64,
    },
    /// XINFO STREAM → a map. With `full` also groups and entries, each list up to this length
    Describe { full: Option<u64> },
    /// XINFO GROUPS → `All` maps
    Groups,
    /// XINFO CONSUMERS → `All` maps
    Consumers { group: &'a [u8] },
}

/// Where XREAD and XREADGROUP begin in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFrom {
    /// Behind this id. For a group: among the consumer's pending entries.
    Behind(StreamId),
    /// `$`: behind all entries. For a group `>`: behind all that it has delivered.
    New,
    /// `+`: at the last entry.
    Last,
}

/// XREAD and XREADGROUP → `All`: for each stream with entries `All` of its key and its entries.
/// Without any: `Nil`, or for XREAD with `$` or `+` `Names`, the ids behind which it would wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamRead<'a> {
    /// See [`StreamEdit::at`].
    pub at: Option<UnixTime>,
    /// The streams.
    pub sources: Vec<StreamSource<'a>>,
    /// The most entries of each stream.
    pub count: u64,
    /// The consumer of XREADGROUP.
    pub reader: Option<Claimant<'a>>,
    /// False with NOACK.
    pub needs_ack: bool,
}

/// One stream of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamSource<'a> {
    /// Its key.
    pub key: &'a [u8],
    /// Where the read begins.
    pub from: ReadFrom,
}

impl Trim {
    /// Redis's default step with `~` (`stream-node-max-entries`). Few XADDs trim then.
    pub const ROUGH_STEP: u64 = 100;

    /// Sets the step, if the trim has `~`.
    pub fn set_step(&mut self, step: u64) {
        self.step = self.step.and(Some(step));
    }

    /// The most entries that go. Without LIMIT these are a hundred steps, as in Redis.
    pub fn count_max(self) -> u64 {
        let usual = self.step.map(|step| step.saturating_mul(100));
        self.limit.or(usual).filter(|limit| *limit > 0).unwrap_or(u64::MAX)
    }

    fn touches_many_entries(self) -> bool {
        self.references != References::Keep || self.count_max() > 10 * SHORT_MAX
    }
}

impl StreamChange<'_> {
    /// True if it may touch so many rows that no reader may wait for it.
    pub fn touches_many_entries(&self) -> bool {
        use StreamChange::*;
        match self {
            Add { trim, .. } => trim.is_some_and(|trim| trim.touches_many_entries()),
            Trim(trim) => trim.touches_many_entries(),
            Delete { ids } | Acknowledge { ids, .. } | Release { ids, .. } | Claim { ids, .. } => {
                ids.len() as u64 > SHORT_MAX
            }
            Deliver { count, .. } | ClaimFrom { count, .. } => *count > SHORT_MAX,
            SetHead { .. } | CreateGroup { .. } | MoveGroup { .. } | CreateConsumer(_) => false,
            DeleteEach { .. } | Configure { .. } | DestroyGroup { .. } | DeleteConsumer(_) => true,
            Step(_) => true,
        }
    }

    /// True if it is refused while memory is full. As in Redis, consumers may go on.
    pub fn grows(&self) -> bool {
        use StreamChange::*;
        matches!(self, Add { .. } | SetHead { .. } | CreateGroup { .. } | CreateConsumer(_))
    }
}

impl StreamQuery<'_> {
    /// True if it may read so many rows that no writer may wait for it.
    pub fn touches_many_entries(&self) -> bool {
        use StreamQuery::*;
        !matches!(self, Length | Range { .. } | Behind(_) | Undelivered { .. })
    }
}
