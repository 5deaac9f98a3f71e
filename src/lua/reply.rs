//! The reply of a command as a value of Lua, by Redis's rules.

use std::ffi::CStr;

use mlua::{Error, Result};

use super::call::{CallReply, ReplyItem};
use super::convert::one_line;
use super::run::Meter;
use super::vm::{ErrorReply, Stack, Value};
use super::{Aborted, Stopped};

/// The memory of an element of an array, …
const ELEMENT_BYTES: usize = 16;

/// … and the most memory of a key with its value.
const PAIR_BYTES: usize = 64;

/// The treatment of a command that has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnError {
    /// `redis.call`.
    Raise,
    /// `redis.pcall`.
    Return,
}

/// Pushes a reply as one value.
pub fn push_reply(stack: &mut Stack<'_>, reply: CallReply, on_error: OnError) -> Result<()> {
    if let CallReply::Scalar(ReplyItem::Integer(integer)) = reply {
        return stack.push(Value::Number(integer as f64));
    }
    let run = stack.run();
    let mut builder = Builder { stack, on_error, bytes: 0, innermost: None, outer: Vec::new() };
    match reply {
        CallReply::Scalar(item) => builder.add(item),
        CallReply::Items(items) => {
            let mut failure = None;
            let visited = items.visit(run.is_resp3.get(), &mut |item: ReplyItem<'_>| {
                builder.add(item).map_err(|error| {
                    failure = Some(error);
                    Stopped
                })
            });
            // Without a reason of the sink, an isolated engine has lost its host.
            visited.map_err(|Stopped| failure.unwrap_or_else(|| run.abort(Aborted::Stopped)))
        }
    }
}

/// A table on the stack that lacks items.
struct OpenTable {
    kind: TableKind,
    /// A map has two items for each pair.
    items: usize,
    filled: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum TableKind {
    Array,
    Set,
    Map,
}

struct Builder<'s, 'a> {
    stack: &'s mut Stack<'a>,
    on_error: OnError,
    /// The size of the reply so far.
    bytes: usize,
    /// It stands apart, so that a flat list needs no vector.
    innermost: Option<OpenTable>,
    outer: Vec<OpenTable>,
}

impl<'a> Builder<'_, 'a> {
    fn add(&mut self, item: ReplyItem<'_>) -> Result<()> {
        match item {
            ReplyItem::Integer(integer) => self.stack.push(Value::Number(integer as f64))?,
            ReplyItem::Boolean(is_true) => self.stack.push(Value::Boolean(is_true))?,
            ReplyItem::Null if self.stack.run().is_resp3.get() => self.stack.push(Value::Nil)?,
            ReplyItem::Null => self.stack.push(Value::Boolean(false))?,
            ReplyItem::Bulk(bytes) => self.string(bytes)?,
            ReplyItem::Pieces(len, append) => {
                let (_meter, mut bytes) = (self.prepare_heap(len)?, Vec::new());
                let reserved = bytes.try_reserve_exact(len);
                reserved.map_err(|_| self.stack.run().abort(Aborted::AllocationFailed))?;
                append(&mut bytes);
                self.stack.push_string(&bytes)?;
            }
            ReplyItem::Error(text)
                if self.on_error == OnError::Raise && self.innermost.is_none() =>
            {
                return Err(Error::external(ErrorReply(one_line(text.into()))));
            }
            ReplyItem::Error(text) => self.line(c"err", text)?,
            ReplyItem::Status(text) => self.line(c"ok", text)?,
            ReplyItem::BigNumber(digits) => self.line(c"big_number", digits)?,
            ReplyItem::Double(number) => {
                self.prepare_heap(0)?;
                self.stack.push_tagged(c"double", Value::Number(number))?;
            }
            ReplyItem::Verbatim(text) => {
                self.stack.push_table(0, 1);
                self.stack.push_table(0, 2);
                for (name, value) in [(c"string", text), (c"format", "txt")] {
                    self.string(value.as_bytes())?;
                    self.stack.set_field(name);
                }
                self.stack.set_field(c"verbatim_string");
            }
            ReplyItem::Array(len) => return self.open(TableKind::Array, len),
            ReplyItem::Set(len) => return self.open(TableKind::Set, len),
            ReplyItem::Map(len) => return self.open(TableKind::Map, len),
        }
        self.place()
    }

    /// Prepares the heap for an item of this size. Keep the meter until the item is made.
    #[inline]
    fn prepare_heap(&mut self, bytes: usize) -> Result<Meter<'a>> {
        let (lua, run) = (self.stack.lua(), self.stack.run());
        run.step(bytes)?;
        // Lua keeps equal strings once, but would hash a long value each time that MGET names it.
        self.bytes += bytes;
        if self.bytes > run.bytes_max() {
            return Err(run.abort(Aborted::OutOfMemory));
        }
        run.follow_heap(lua)?;
        Meter::for_reply(lua, run, bytes)
    }

    fn string(&mut self, bytes: &[u8]) -> Result<()> {
        let _meter = self.prepare_heap(bytes.len())?;
        self.stack.push_string(bytes)
    }

    /// Pushes a table such as `{ok = "OK"}`.
    fn line(&mut self, tag: &CStr, text: &str) -> Result<()> {
        let _meter = self.prepare_heap(text.len())?;
        if text.contains(['\r', '\n']) {
            return self.stack.push_tagged(tag, Value::String(&one_line(text.into())));
        }
        self.stack.push_tagged(tag, Value::String(text.as_bytes()))
    }

    fn open(&mut self, kind: TableKind, len: usize) -> Result<()> {
        let (elements, pairs) = if kind == TableKind::Array { (len, 0) } else { (0, len) };
        let _meter = self.prepare_heap(elements * ELEMENT_BYTES + pairs * PAIR_BYTES)?;
        if kind != TableKind::Array {
            // This table gets the tag.
            self.stack.push_table(0, 1);
        }
        self.stack.push_table(elements, pairs);
        if len == 0 {
            return self.close(kind);
        }
        let items = if kind == TableKind::Map { 2 * len } else { len };
        if let Some(outer) = self.innermost.replace(OpenTable { kind, items, filled: 0 }) {
            self.outer.push(outer);
        }
        Ok(())
    }

    fn close(&mut self, kind: TableKind) -> Result<()> {
        match kind {
            TableKind::Array => {}
            TableKind::Set => self.stack.set_field(c"set"),
            TableKind::Map => self.stack.set_field(c"map"),
        }
        self.place()
    }

    /// Moves the top value into the innermost table, or leaves it as the result.
    fn place(&mut self) -> Result<()> {
        let Some(open) = &mut self.innermost else { return Ok(()) };
        open.filled += 1;
        match open.kind {
            TableKind::Array => self.stack.set_element(open.filled),
            TableKind::Set => {
                self.stack.push(Value::Boolean(true))?;
                self.stack.set_pair()?;
            }
            // A key waits on the stack for its value.
            TableKind::Map if open.filled % 2 == 1 => {}
            TableKind::Map => self.stack.set_pair()?,
        }
        let Some(full) = self.innermost.take_if(|it| it.filled == it.items) else { return Ok(()) };
        self.innermost = self.outer.pop();
        self.close(full.kind)
    }
}
