//! The operations of the store. A protocol command (`SETNX`, `DECRBY`, …) becomes one of a few
//! operations; the protocol decides the form of replies.
//!
//! | file | holds |
//! |---|---|
//! | `allowance` | the bound on the memory of outcomes |
//! | `awaited` | what a blocking command waits for |
//! | `codec` | the byte form, which is a part of the log's format |
//! | `collection` | commands on lists, hashes, sets and sorted sets |
//! | `computed` | SORT, searches for places, HyperLogLogs |
//! | `cost_flags` | what a command may cost beyond its own length |
//! | `counter` | INCREX |
//! | `databases` | the stored names of a command's keys |
//! | `edit` | changes of a value that depend on the value: APPEND, INCR, … |
//! | `key_range` | keys in order |
//! | `outcome` | results |
//! | `outcome_form` | their byte form between groups |
//! | `scripted` | the effects and texts of scripts |
//! | `stream` | commands on streams |

mod allowance;
mod awaited;
mod codec;
mod collection;
mod computed;
mod cost_flags;
mod counter;
mod databases;
mod edit;
mod key_range;
mod outcome;
mod outcome_form;
mod scripted;
mod stream;

pub use allowance::Allowance;
pub use awaited::Awaited;
pub use collection::{
    Across, Aggregate, CollectionEdit, Elements, End, FieldAction, FieldEdit, Joined, Limit,
    NameBound, Query, ScoredWhen, Shown, Span,
};
pub use computed::{Centre, Computed, Formula, GeoOptions, GeoSearch, KeyPattern, Probe, Sort};
pub use cost_flags::CostFlags;
pub use counter::{Amounts, Counting};
pub use edit::{
    Aspect, BITS_MAX, BitAction, BitOperation, BitSpan, Combine, Edit, FLOAT_LEN_END, LcsForm,
    Overflow,
};
pub use key_range::KeyRange;
pub use outcome::{Failure, Lifetime, Outcome};
pub use scripted::Scripted;
pub use stream::{
    Claim, Claimant, Delivered, Kept, NewId, Once, ReadFrom, Recount, References, StreamChange,
    StreamEdit, StreamQuery, StreamRead, StreamSource, Trim,
};

use super::groups::{ForeignId, GroupStep};
use super::{
    Content, Database, Level, Members, Record, SharedBytes, UnixTime, Version, Write,
    is_removal_at_node,
};
use crate::rng::Rng;
use crate::values::{Collection, Kind};

/// A stored value: cheap to share with a snapshot or a reply.
pub type Value = SharedBytes;

/// The longest value of all, in bytes (Redis: `proto-max-bulk-len`). A node may have a lower limit.
pub const VALUE_LEN_MAX: usize = 512 << 20;

/// When a SET takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When<'a> {
    /// Unconditionally.
    Always,
    /// If the key does not exist (NX).
    Absent,
    /// If the key exists (XX).
    Present,
    /// If the key has this value (IFEQ).
    Equal(&'a [u8]),
    /// If the key has another value or does not exist (IFNE).
    Differs(&'a [u8]),
    /// If the value of the key has this [digest](Content::digest) (IFDEQ).
    DigestEqual(&'a [u8]),
    /// If it has another one, or the key does not exist (IFDNE).
    DigestDiffers(&'a [u8]),
}

/// The deadline that a command gives to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// None: the key stays.
    Never,
    /// The one that it has (KEEPTTL).
    Keep,
    /// This one (EXAT, PXAT).
    At(UnixTime),
    /// This many milliseconds after the time of the log (EX, PX).
    After(u64),
}

/// When EXPIRE takes effect. A key without a deadline counts as one that never ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpireWhen {
    /// Unconditionally.
    Always,
    /// If the key has no deadline (NX).
    Unset,
    /// If the key has one (XX).
    Set,
    /// If the new one is later (GT).
    Later,
    /// If the new one is earlier (LT).
    Earlier,
    /// If the key has one and the new one is earlier (XX LT).
    SetAndEarlier,
}

/// The type of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// A string.
    Text,
    /// A list, a hash, a set, a sorted set or a stream.
    Collection(Kind),
}

/// The state in which WATCH has found a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyState {
    /// It had a value of this version.
    Present(Version),
    /// It did not exist when the log had held this version.
    Absent(Version),
    /// It had a hash of this version, whose next field expires after this time.
    PresentUntil(Version, UnixTime),
    /// Whatever it had, a script has relied on a field that expires after this time.
    Until(UnixTime),
}

/// One operation, with its outcome. It borrows keys and values from a client's buffer or from the
/// log.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command<'a> {
    /// → `Value` or `Nil`
    Get { key: &'a [u8] },
    /// → `Values`
    GetMany { keys: Vec<&'a [u8]> },
    /// → `Integer`, bytes of the value, 0 if absent
    Length { key: &'a [u8] },
    /// → `Integer`, the number of keys that exist, a repeated key counted each time
    Exists { keys: Vec<&'a [u8]> },
    /// → `Names`, the name of the key's type. It spares another group's TYPE the value
    TypeOf { key: &'a [u8] },
    /// → `Lifetime`, or `Nil` if the key does not exist
    Lifetime { key: &'a [u8] },
    /// → what the aspect says
    Inspect { key: &'a [u8], aspect: Aspect },
    /// → what the form says; `Failure::TooLongForLcs`
    Lcs { keys: [&'a [u8]; 2], form: LcsForm },
    /// → `Integer`, the number of keys in database 0
    Count,
    /// → `States`, for WATCH
    States { keys: Vec<&'a [u8]> },
    /// → `Value`, the name of any key, or `Nil` if there is none
    RandomKey,
    /// → `Names`, keys that match a glob
    Keys { pattern: &'a [u8] },
    /// → `Page`; the cursor is the number of the slot to go on from. With `only` names of keys of
    /// this type
    Scan { cursor: u64, pattern: Option<&'a [u8]>, count: u64, only: Option<ValueType> },
    /// → `All`, the keys in order
    Range(Box<KeyRange<'a>>),
    /// → what `read` says, which is `Count`, `RandomKey`, `Keys`, `Scan` or `Range`, of a database
    /// other than 0. Like all outcomes, it has keys as clients know them, not their stored names
    InDatabase { database: Database, read: Box<Command<'a>> },
    /// → what the query says; `Failure::WrongType`
    Query { key: &'a [u8], kind: Kind, query: Query<'a> },
    /// → what it says; `Failure::WrongType`
    Across(Across<'a>),
    /// → what its formula says
    Computed(Box<Computed<'a>>),
    /// → `Done`, or `Nil` if `when` did not hold; with `get` the old `Value` or `Nil` in any case
    Set { key: &'a [u8], value: &'a [u8], when: When<'a>, get: bool, expiry: Expiry },
    /// → `Integer` 1; all pairs at once. With `only_new` 0 and nothing is done if one of the keys
    /// exists (MSETNX)
    SetMany { pairs: Vec<(&'a [u8], &'a [u8])>, only_new: bool },
    /// → `Integer` 1, or 0 and nothing is done unless `when` holds for all keys (MSETEX)
    SetManyIf { pairs: Vec<(&'a [u8], &'a [u8])>, when: When<'a>, expiry: Expiry },
    /// → `All`: the number afterwards and its change, both `Integer`s or both `Value`s (INCREX)
    CountWithin { key: &'a [u8], counting: Box<Counting<'a>> },
    /// → what the edit says; the key keeps its deadline
    Edit { key: &'a [u8], edit: Edit<'a> },
    /// → what the edit says; `Failure::WrongType`. The key keeps its deadline
    EditCollection { key: &'a [u8], edit: CollectionEdit<'a> },
    /// → `Done`, or `Nil` if the key exists and `replace` is false; `Failure::Malformed`. The value
    /// is the byte form of a collection
    Restore { key: &'a [u8], kind: Kind, value: &'a [u8], replace: bool, expiry: Expiry },
    /// → `Integer` 1, or 0 if the key does not exist or `when` did not hold. With `get` the `Value`
    /// or `Nil` (GETEX)
    Expire { key: &'a [u8], expiry: Expiry, when: ExpireWhen, get: bool },
    /// → `Value` or `Nil`
    Take { key: &'a [u8] },
    /// → `Integer`, the number of keys that existed
    Delete { keys: Vec<&'a [u8]> },
    /// → `Integer` 1, or 0 if the key does not exist or `when` does not hold
    DeleteIf { key: &'a [u8], when: When<'a> },
    /// → `Integer` 1, or 0 if there is nothing to move or `replace` is false and `to` exists. Value
    /// and deadline move. With `copy` they also stay (COPY). Within a database and without `copy`
    /// a missing key is `Failure::NoSuchKey` (RENAME)
    Move { from: &'a [u8], to: &'a [u8], replace: bool, copy: bool },
    /// → `Integer`, the length of the new value of `to`; an empty one deletes it (BITOP)
    CombineBits { how: Combine, to: &'a [u8], from: Vec<&'a [u8]> },
    /// → `Done`; the whole store
    Clear,
    /// → `Done`; one database
    ClearDatabase { database: Database },
    /// → `Done`; `Failure::TooLargeToSwap`. Two databases exchange their keys
    Swap { databases: [Database; 2] },
    /// → `All`, or `Nil` and nothing is done if a watched key has changed. The encoded commands are
    /// one moment for every reader
    Transaction { watched: Vec<(&'a [u8], KeyState)>, commands: &'a [u8] },
    /// → what it says
    Scripted(Scripted<'a>),
    /// No outcome. A versioned write of the origin's overlay that the log may not hold yet. It
    /// stands in front of an eventual session's commands, which must see it
    Merge { write: Write },
    /// → `Integer`, the number of keys removed: those of `keys` whose deadlines have passed. The
    /// leader proposes it by itself, also without keys, to bring time into the log
    Sweep { keys: Vec<&'a [u8]> },
    /// → `Done`, or `Nil` if another change of the members was faster. The only one of its batch;
    /// a replica goes by it as soon as it is in its log
    Members { members: Members },
    /// → `Done`, or `Failed` and nothing is done if a rule does not fit. Without rules the user is
    /// deleted → `Integer`, 1 if there was one. `by` is the user who asks, for the nodes' own logs
    User { by: &'a [u8], name: &'a [u8], rules: Option<Vec<&'a [u8]>> },
    /// → `All`. The encoded commands of a node that may send them again to any member. Only the
    /// first copy is done; a later one has the same outcome, or else `Unknown::Forgotten`
    Foreign { id: ForeignId, commands: &'a [u8] },
    /// → what the step says
    Group(Box<GroupStep>),
}

impl ValueType {
    /// The type that Redis calls so, in upper or lower case.
    pub fn named(name: &[u8]) -> Option<ValueType> {
        let is_named = |kind: &Kind| name.eq_ignore_ascii_case(kind.name().as_bytes());
        match name.eq_ignore_ascii_case(b"string") {
            true => Some(ValueType::Text),
            false => Kind::ALL.into_iter().find(is_named).map(ValueType::Collection),
        }
    }
}

impl<'a> Command<'a> {
    /// A SET without options.
    pub fn set(key: &'a [u8], value: &'a [u8]) -> Command<'a> {
        Command::Set { key, value, when: When::Always, get: false, expiry: Expiry::Never }
    }

    /// True if it can change the store.
    pub fn is_write(&self) -> bool {
        use Command::*;
        match self {
            Get { .. }
            | GetMany { .. }
            | Length { .. }
            | TypeOf { .. }
            | Exists { .. }
            | Lifetime { .. }
            | Inspect { .. }
            | Lcs { .. }
            | Count
            | RandomKey
            | States { .. }
            | Keys { .. }
            | Scan { .. }
            | Range(_)
            | InDatabase { .. }
            | Query { .. } => false,
            Across(across) => across.is_write(),
            Computed(computed) => computed.to.is_some(),
            Set { .. }
            | SetMany { .. }
            | SetManyIf { .. }
            | CountWithin { .. }
            | Edit { .. }
            | EditCollection { .. }
            | Restore { .. }
            | Expire { .. }
            | Take { .. }
            | Delete { .. }
            | DeleteIf { .. }
            | Move { .. }
            | CombineBits { .. }
            | Clear
            | ClearDatabase { .. }
            | Swap { .. }
            | Transaction { .. }
            | Scripted(_)
            | Merge { .. }
            | Sweep { .. }
            | Members { .. }
            | User { .. }
            | Foreign { .. }
            | Group(_) => true,
        }
    }

    /// True if any of these encoded commands can change data, or cannot be decoded. A transaction
    /// that only reads goes through the log, too, and changes nothing.
    pub fn any_changes_data(commands: &[u8]) -> bool {
        Command::decode_all(commands).any(|command| match command {
            Ok(Command::Transaction { commands, .. }) => Command::any_changes_data(commands),
            Ok(command) => command.is_write(),
            Err(_) => true,
        })
    }

    /// True if it is a write whose effect does not depend on the stored value: an eventual
    /// session's node may answer it at once.
    pub fn is_blind_write(&self) -> bool {
        match self {
            Command::Set { when: When::Always, get: false, expiry, .. } => *expiry != Expiry::Keep,
            Command::SetMany { only_new, .. } => !only_new,
            Command::Delete { .. } => true,
            _ => false,
        }
    }

    /// Appends the writes of a blind write, not stamped yet: one for each key that it names. A
    /// deadline counts from `now`.
    pub fn push_writes(&self, now: UnixTime, writes: &mut Vec<Write>) {
        let mut push = |key: &[u8], value: Option<&[u8]>, deadline| {
            writes.push(Write::expiring(Version::default(), key, value, deadline));
        };
        match self {
            Command::Set { key, value, expiry, .. } => {
                push(key, Some(value), expiry.deadline(now, None));
            }
            Command::SetMany { pairs, .. } => {
                pairs.iter().for_each(|(key, value)| push(key, Some(value), None));
            }
            Command::Delete { keys } => keys.iter().for_each(|key| push(key, None, None)),
            other => debug_assert!(false, "no blind write: {other:?}"),
        }
    }

    /// Lets the value of its key grow up to `bytes_max` and no further.
    pub fn limit_growth(&mut self, bytes_max: usize) {
        if let Command::Edit { edit, .. } = self {
            edit.limit_growth(u32::try_from(bytes_max).unwrap_or(u32::MAX));
        }
    }

    /// The deadline that it gives to a key, if it may give one.
    pub fn expiry_mut(&mut self) -> Option<&mut Expiry> {
        match self {
            Command::CountWithin { counting, .. } => Some(&mut counting.expiry),
            Command::Set { expiry, .. }
            | Command::SetManyIf { expiry, .. }
            | Command::Expire { expiry, .. }
            | Command::Restore { expiry, .. } => Some(expiry),
            Command::EditCollection { edit: CollectionEdit::Fields(edit), .. } => {
                Some(&mut edit.expiry)
            }
            _ => None,
        }
    }

    /// Decides what is left to chance, by any number, so that all replicas do the same.
    pub fn draw(&mut self, number: impl FnOnce() -> u64) {
        if let Command::EditCollection { edit: CollectionEdit::PopRandom { seed, .. }, .. } = self {
            *seed = Rng::new(number()).bits();
        }
    }

    /// The trim of XADD and XTRIM.
    pub fn trim_mut(&mut self) -> Option<&mut Trim> {
        let Command::EditCollection { edit: CollectionEdit::Stream(edit), .. } = self else {
            return None;
        };
        match &mut edit.change {
            StreamChange::Add { trim: Some(trim), .. } | StreamChange::Trim(trim) => Some(trim),
            _ => None,
        }
    }

    /// Decides the time of a change of a stream, which would otherwise be that of its entry.
    pub fn fix_time(&mut self, now: UnixTime) {
        match self {
            Command::EditCollection { edit: CollectionEdit::Stream(edit), .. } => {
                edit.at = Some(now)
            }
            Command::Across(Across::Streams(read)) => read.at = Some(now),
            _ => {}
        }
    }

    /// Takes the form that the log may hold at this feature level, if an older one means nearly the
    /// same.
    pub fn suit(&mut self, log: Level) {
        match self {
            Command::Edit { edit: Edit::IncrementFloat { is_long, .. }, .. } => {
                *is_long &= log >= Level::SECOND_RELEASE;
            }
            // No field has a deadline.
            Command::Query { key, query: Query::Whole, .. } if log < Level::STREAMS => {
                *self = Command::Get { key };
            }
            // There are only texts.
            Command::Scan { only: only @ Some(ValueType::Text), .. }
                if log < Level::COLLECTIONS =>
            {
                *only = None;
            }
            _ => {}
        }
    }

    /// True if the log may hold the command.
    pub fn is_loggable(&self) -> bool {
        !matches!(self, Command::States { .. } | Command::TypeOf { .. })
    }

    /// The feature level from which on the log may hold it.
    pub fn level(&self) -> Level {
        match self {
            Command::Set { when, .. } | Command::DeleteIf { when, .. }
                if when.digest().is_some() =>
            {
                Level::STREAMS
            }
            Command::SetManyIf { .. }
            | Command::CountWithin { .. }
            | Command::Inspect { aspect: Aspect::Digest, .. } => Level::STREAMS,
            Command::Query { query: Query::Deadlines { .. } | Query::Whole, .. }
            | Command::Query { kind: Kind::Stream, .. }
            | Command::Restore { kind: Kind::Stream, .. }
            | Command::Across(Across::Streams(_))
            | Command::Scan { only: Some(ValueType::Collection(Kind::Stream)), .. }
            | Command::EditCollection {
                edit: CollectionEdit::Fields(_) | CollectionEdit::Stream(_),
                ..
            } => Level::STREAMS,
            Command::Restore { kind, value, .. } if Collection::has_deadlines_in(*kind, value) => {
                Level::STREAMS
            }
            Command::Scripted(Scripted::LongClaim { .. }) => Level::BOUNDS,
            Command::Scripted(Scripted::Effects { libraries: Some(_), .. }) => Level::STREAMS,
            Command::Computed(_) | Command::Range(_) => Level::STREAMS,
            Command::InDatabase { read, .. } => read.level().max(Level::DATABASES),
            Command::ClearDatabase { .. } | Command::Swap { .. } => Level::DATABASES,
            Command::Transaction { commands, .. } => {
                let commands = Command::decode_all(commands).map_while(Result::ok);
                let own = self.names_other_database().then_some(Level::DATABASES);
                commands.map(|command| command.level()).chain(own).max().unwrap_or_default()
            }
            _ if self.names_other_database() => Level::DATABASES,
            Command::Scripted(_) => Level::SCRIPTS,
            Command::Group(step) if **step == GroupStep::Accept => Level::BOUNDS,
            Command::Foreign { .. } | Command::Group(_) => Level::GROUPS,
            Command::Members { .. } => Level::MEMBERS,
            Command::User { rules, .. } => {
                let is_new = |rule: &&[u8]| is_removal_at_node(rule);
                match rules.iter().flatten().any(is_new) {
                    true => Level::SECOND_RELEASE,
                    false => Level::USERS,
                }
            }
            Command::Edit { edit: Edit::IncrementFloat { is_long: true, .. }, .. } => {
                Level::SECOND_RELEASE
            }
            Command::Query { .. }
            | Command::Across(_)
            | Command::EditCollection { .. }
            | Command::Restore { .. }
            | Command::Scan { only: Some(_), .. } => Level::COLLECTIONS,
            _ if self.seeks_names() => Level::MEMBERS,
            _ => Level::FIRST,
        }
    }

    /// True if it goes through the names of the store. Such a read enters the log only as a part of
    /// a transaction, because no other entry is applied meanwhile.
    pub fn seeks_names(&self) -> bool {
        use Command::*;
        let (_, read) = self.without_database();
        matches!(read, RandomKey | Keys { .. } | Scan { .. } | Range(_))
    }

    /// True if it concerns all keys of a database, or holds a command that does.
    pub fn concerns_all_keys(&self) -> bool {
        match self {
            Command::Clear | Command::ClearDatabase { .. } | Command::Swap { .. } => true,
            Command::Transaction { commands, .. }
            | Command::Scripted(Scripted::Effects { commands, .. }) => {
                Command::decode_all(commands).flatten().any(|it| it.concerns_all_keys())
            }
            Command::Computed(computed) => computed.reaches_all_slots(),
            command => command.without_database().1.reads_database(),
        }
    }

    /// True if several groups may each do a part of it: it need not be one moment.
    pub fn is_divisible(&self) -> bool {
        use Command::*;
        matches!(self, GetMany { .. } | Exists { .. } | States { .. } | Delete { .. })
            || matches!(self, Clear | ClearDatabase { .. })
            || self.without_database().1.reads_database()
    }

    /// The byte form.
    pub fn to_vec(&self) -> Vec<u8> {
        let mut encoded = Vec::new();
        self.encode(&mut encoded);
        encoded
    }

    /// Calls `see` with every key that it names. (A merge brings its key along: a write that is
    /// not in the log yet.)
    pub fn for_each_key(&self, see: &mut dyn FnMut(&'a [u8])) {
        match self {
            Command::Get { key }
            | Command::Length { key }
            | Command::TypeOf { key }
            | Command::Lifetime { key }
            | Command::Inspect { key, .. }
            | Command::Set { key, .. }
            | Command::Query { key, .. }
            | Command::EditCollection { key, .. }
            | Command::Restore { key, .. }
            | Command::Edit { key, .. }
            | Command::Expire { key, .. }
            | Command::CountWithin { key, .. }
            | Command::Take { key }
            | Command::DeleteIf { key, .. } => see(key),
            Command::GetMany { keys }
            | Command::Exists { keys }
            | Command::States { keys }
            | Command::Delete { keys }
            | Command::Sweep { keys } => keys.iter().for_each(|key| see(key)),
            Command::SetMany { pairs, .. } | Command::SetManyIf { pairs, .. } => {
                pairs.iter().for_each(|(key, _)| see(key))
            }
            Command::Lcs { keys, .. } => keys.iter().for_each(|key| see(key)),
            Command::CombineBits { to, from, .. } => {
                see(to);
                from.iter().for_each(|key| see(key));
            }
            Command::Move { from, to, .. } => [from, to].into_iter().for_each(|key| see(key)),
            Command::Across(across) => across.for_each_key(see),
            Command::Computed(it) => it.from.iter().chain(&it.to).for_each(|key| see(key)),
            Command::Scripted(scripted) => scripted.for_each_key(see),
            Command::Transaction { watched, commands } => {
                watched.iter().for_each(|(key, _)| see(key));
                // A malformed command is reported where it is applied.
                let commands = Command::decode_all(commands).map_while(Result::ok);
                // None of them is a transaction: where they are applied, that is refused.
                let plain = |command: &Command<'_>| !matches!(command, Command::Transaction { .. });
                commands.filter(plain).for_each(|command| command.for_each_key(see));
            }
            Command::Foreign { commands, .. } => {
                let commands = Command::decode_all(commands).map_while(Result::ok);
                let plain = |command: &Command<'_>| !matches!(command, Command::Foreign { .. });
                commands.filter(plain).for_each(|command| command.for_each_key(see));
            }
            Command::Merge { .. }
            | Command::Count
            | Command::RandomKey
            | Command::Keys { .. }
            | Command::Scan { .. }
            | Command::Range(_)
            | Command::InDatabase { .. }
            | Command::ClearDatabase { .. }
            | Command::Swap { .. }
            | Command::Members { .. }
            | Command::User { .. }
            | Command::Group(_)
            | Command::Clear => {}
        }
    }
}

impl KeyState {
    /// True if a key with this record, a tombstone too, is still in this state at `now`.
    pub fn holds(self, record: Option<&Record>, now: UnixTime) -> bool {
        let exists = record.is_some_and(|record| record.is_live(now));
        let version = record.map(Record::version);
        match self {
            KeyState::Present(found) => exists && version == Some(found),
            // A newer tombstone: the key was made and deleted meanwhile.
            KeyState::Absent(found) => !exists && version.is_none_or(|version| version <= found),
            // A field that expires changes the hash, but not its version.
            KeyState::PresentUntil(found, end) => exists && version == Some(found) && now <= end,
            KeyState::Until(end) => now <= end,
        }
    }
}

impl Expiry {
    /// The deadline of a key that had `old` before, for a command that runs at `now`.
    pub fn deadline(self, now: UnixTime, old: Option<UnixTime>) -> Option<UnixTime> {
        match self {
            Expiry::Never => None,
            Expiry::Keep => old,
            Expiry::At(deadline) => Some(deadline),
            Expiry::After(millis) => Some(UnixTime(now.0.saturating_add(millis))),
        }
    }
}

impl<'a> When<'a> {
    /// The digest that it compares, if it does. That reads all of a value.
    #[inline]
    pub fn digest(self) -> Option<&'a [u8]> {
        match self {
            When::DigestEqual(digest) | When::DigestDiffers(digest) => Some(digest),
            _ => None,
        }
    }

    /// True if it holds for a key with this value.
    pub fn holds(self, value: Option<Content<'_>>) -> bool {
        match self {
            When::Always => true,
            When::Absent => value.is_none(),
            When::Present => value.is_some(),
            When::Equal(wanted) => value == Some(Content::Whole(wanted)),
            When::Differs(unwanted) => value != Some(Content::Whole(unwanted)),
            When::DigestEqual(wanted) => {
                value.is_some_and(|value| value.digest().as_bytes().eq_ignore_ascii_case(wanted))
            }
            When::DigestDiffers(unwanted) => !When::DigestEqual(unwanted).holds(value),
        }
    }
}

impl ExpireWhen {
    /// True if a key with the deadline `old` may get the deadline `new`.
    pub fn holds(self, old: Option<UnixTime>, new: Option<UnixTime>) -> bool {
        let end = |deadline: Option<UnixTime>| deadline.map_or(u64::MAX, |deadline| deadline.0);
        match self {
            ExpireWhen::Always => true,
            ExpireWhen::Unset => old.is_none(),
            ExpireWhen::Set => old.is_some(),
            ExpireWhen::Later => end(new) > end(old),
            ExpireWhen::Earlier => end(new) < end(old),
            ExpireWhen::SetAndEarlier => old.is_some() && end(new) < end(old),
        }
    }
}
