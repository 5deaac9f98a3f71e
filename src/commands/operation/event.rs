//! What a write does to a key, for notifications, CHANGES and clients that cache.

use crate::values::Kind;

/// What was done to a key, as finely as Redis's keyspace notifications tell it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Event {
    /// It got a value.
    Set,
    /// It got a value and a deadline in one command.
    SetWithDeadline,
    /// APPEND.
    Append,
    /// INCR and its relatives.
    Increment,
    /// INCRBYFLOAT.
    IncrementFloat,
    /// SETRANGE.
    SetRange,
    /// SETBIT and BITFIELD.
    SetBit,
    /// PFADD and PFMERGE.
    AddDistinct,
    /// It got a deadline.
    Expire,
    /// It lost its deadline.
    Persist,
    /// A collection was changed; in Redis's words.
    Collection(Kind, &'static str),
    /// RESTORE.
    Restore,
    /// It has become another key.
    RenameFrom,
    /// Another key has become this one.
    RenameTo,
    /// It has left for another database.
    MoveFrom,
    /// It has come from another database.
    MoveTo,
    /// SWAPDB has taken it to another database, and has brought no key of its name.
    SwapFrom,
    /// SWAPDB has brought it from another database.
    SwapTo,
    /// It got the value and the deadline of another key.
    CopyTo,
    /// It was deleted.
    #[default]
    Delete,
    /// Its deadline has passed. Noted when the log frees its memory; to readers it was gone before.
    Expired,
    /// All keys were deleted at once.
    Clear,
    /// All keys of one database were deleted at once.
    ClearDatabase,
    /// Slots have gone to another group. The value names them, their owner and its epoch.
    SlotsOut,
    /// The same for slots that have come to this group.
    SlotsIn,
}

impl Event {
    /// True if it has deleted all keys of a database, or of all databases.
    pub fn clears(self) -> bool {
        matches!(self, Event::Clear | Event::ClearDatabase)
    }

    /// True if it marks a move of slots, which changes no key.
    pub fn hands_over(self) -> bool {
        matches!(self, Event::SlotsOut | Event::SlotsIn)
    }
}
