//! The values of `redis.call`: the words that the host gets, and the reply that it returns.

use std::iter;

use super::Stopped;

/// The words of a command. There is at least one.
#[derive(Debug, Default)]
pub struct CallWords {
    /// All words, with nothing between them.
    pub bytes: Vec<u8>,
    /// The end of each word.
    pub ends: Vec<usize>,
}

impl CallWords {
    /// The start and the end of each word.
    pub fn bounds(&self) -> impl Iterator<Item = (usize, usize)> {
        let ends = self.ends.iter().copied();
        iter::once(0).chain(ends.clone()).zip(ends)
    }
}

/// The reply to a command, also to one that fails.
pub enum CallReply {
    /// A reply that needs no memory.
    Scalar(ReplyItem<'static>),
    /// Any reply. Its strings go from the store into Lua's heap without another copy.
    Items(Box<dyn ReplyItems>),
}

/// A reply that can list its items.
pub trait ReplyItems {
    /// Passes on the items that a client of RESP2 or RESP3 would read, until `sink` stops it.
    fn visit(&self, is_resp3: bool, sink: &mut ItemSink<'_>) -> Result<(), Stopped>;
}

/// Takes the items of a reply in their order.
pub type ItemSink<'s> = dyn FnMut(ReplyItem<'_>) -> Result<(), Stopped> + 's;

/// A scalar of a reply, or the head of an aggregate whose items follow.
#[derive(Clone, Copy)]
pub enum ReplyItem<'a> {
    /// A simple string, such as `OK`.
    Status(&'a str),
    /// An error, which begins with its code.
    Error(&'a str),
    /// An integer.
    Integer(i64),
    /// A string of any bytes.
    Bulk(&'a [u8]),
    /// A string that is not in one piece: its length, and a function that appends its bytes.
    Pieces(usize, &'a dyn Fn(&mut Vec<u8>)),
    /// No value.
    Null,
    /// This many values follow.
    Array(usize),
    /// A floating-point number (RESP3).
    Double(f64),
    /// True or false (RESP3).
    Boolean(bool),
    /// This many keys follow, each with its value (RESP3).
    Map(usize),
    /// This many members follow (RESP3).
    Set(usize),
    /// The digits of an integer of any size (RESP3).
    BigNumber(&'a str),
    /// A text to be shown as it is (RESP3).
    Verbatim(&'a str),
}
