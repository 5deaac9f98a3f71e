//! The reply of a command as a value of Lua, by Redis's rules.

use mlua::{Error, Lua, Result, Table, Value};

use super::call::{CallReply, ReplyItem};
use super::convert::{one_line, tagged};
use super::run::{Credit, Meter, Run};
use super::{Aborted, Stopped};

/// The most memory of an item in Lua beside its bytes: a verbatim string has two tables.
const ITEM_BYTES: usize = 512;

/// The memory of an element of an array, …
const ELEMENT_BYTES: usize = 16;

/// … and the most memory of a key with its value.
const PAIR_BYTES: usize = 64;

/// An error that a script sees as `{err = text}`. The text begins with its code.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.escape_ascii())]
pub struct ErrorReply(pub Vec<u8>);

/// The treatment of a command that has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnError {
    /// `redis.call`.
    Raise,
    /// `redis.pcall`.
    Return,
}

/// Converts a reply.
pub fn to_lua(lua: &Lua, run: &Run, reply: CallReply, on_error: OnError) -> Result<Value> {
    if let CallReply::Scalar(ReplyItem::Integer(integer)) = reply {
        return Ok(Value::Number(integer as f64));
    }
    let mut builder = Builder {
        lua,
        run,
        credit: Credit::new(lua, run),
        on_error,
        innermost: None,
        outer: Vec::new(),
        result: Value::Nil,
    };
    match reply {
        CallReply::Scalar(item) => builder.add(item)?,
        CallReply::Items(items) => {
            let mut failure = None;
            // Only the sink stops a visit, and it keeps the reason.
            let _ = items.visit(run.is_resp3.get(), &mut |item: ReplyItem<'_>| {
                builder.add(item).map_err(|error| {
                    failure = Some(error);
                    Stopped
                })
            });
            failure.map_or(Ok(()), Err)?;
        }
    }
    Ok(builder.result)
}

/// A table that lacks items.
struct OpenTable {
    table: Table,
    kind: TableKind,
    len: usize,
    filled: usize,
}

enum TableKind {
    Array,
    Set,
    /// It holds a key until the value comes.
    Map(Option<Value>),
}

struct Builder<'a> {
    lua: &'a Lua,
    run: &'a Run,
    credit: Credit<'a>,
    on_error: OnError,
    /// It stands apart, so that a flat list needs no vector.
    innermost: Option<OpenTable>,
    outer: Vec<OpenTable>,
    result: Value,
}

impl<'a> Builder<'a> {
    fn add(&mut self, item: ReplyItem<'_>) -> Result<()> {
        let value = match item {
            ReplyItem::Integer(integer) => Value::Number(integer as f64),
            ReplyItem::Boolean(is_true) => Value::Boolean(is_true),
            ReplyItem::Null if self.run.is_resp3.get() => Value::Nil,
            ReplyItem::Null => Value::Boolean(false),
            ReplyItem::Bulk(bytes) => self.string(bytes)?,
            ReplyItem::Pieces(len, append) => {
                let (meter, mut bytes) = (self.make_room(len)?, Vec::new());
                let reserved = bytes.try_reserve_exact(len);
                reserved.map_err(|_| self.run.abort(Aborted::AllocationFailed))?;
                append(&mut bytes);
                Value::String(meter.into_string(&bytes)?)
            }
            ReplyItem::Error(text)
                if self.on_error == OnError::Raise && self.innermost.is_none() =>
            {
                return Err(Error::external(ErrorReply(one_line(text.into()))));
            }
            ReplyItem::Error(text) => self.line("err", text)?,
            ReplyItem::Status(text) => self.line("ok", text)?,
            ReplyItem::BigNumber(digits) => self.line("big_number", digits)?,
            ReplyItem::Double(number) => {
                self.make_room(0)?;
                tagged(self.lua, "double", Value::Number(number))?
            }
            ReplyItem::Verbatim(text) => {
                let (text, format) = (self.string(text.as_bytes())?, self.string(b"txt")?);
                let fields = self.lua.create_table_from([("string", text), ("format", format)])?;
                tagged(self.lua, "verbatim_string", Value::Table(fields))?
            }
            ReplyItem::Array(len) => return self.open(TableKind::Array, len),
            ReplyItem::Set(len) => return self.open(TableKind::Set, len),
            ReplyItem::Map(len) => return self.open(TableKind::Map(None), len),
        };
        self.place(value)
    }

    /// Prepares the heap for an item of this size. Keep the meter until the item is made.
    fn make_room(&mut self, bytes: usize) -> Result<Meter<'a>> {
        self.run.step(bytes)?;
        self.credit.take(bytes, ITEM_BYTES)?;
        Meter::for_reply(self.lua, self.run, bytes)
    }

    fn string(&mut self, bytes: &[u8]) -> Result<Value> {
        self.make_room(bytes.len())?.into_string(bytes).map(Value::String)
    }

    /// Makes a table such as `{ok = "OK"}`.
    fn line(&mut self, tag: &str, text: &str) -> Result<Value> {
        let text = if text.contains(['\r', '\n']) {
            self.string(&one_line(text.into()))?
        } else {
            self.string(text.as_bytes())?
        };
        tagged(self.lua, tag, text)
    }

    fn open(&mut self, kind: TableKind, len: usize) -> Result<()> {
        let (elements, pairs) = if matches!(kind, TableKind::Array) { (len, 0) } else { (0, len) };
        let _meter = self.make_room(elements * ELEMENT_BYTES + pairs * PAIR_BYTES)?;
        let table = self.lua.create_table_with_capacity(elements, pairs)?;
        let table = OpenTable { table, kind, len, filled: 0 };
        if len == 0 {
            return self.close(table);
        }
        if let Some(outer) = self.innermost.replace(table) {
            self.outer.push(outer);
        }
        Ok(())
    }

    fn close(&mut self, full: OpenTable) -> Result<()> {
        let table = Value::Table(full.table);
        let value = match full.kind {
            TableKind::Array => table,
            TableKind::Set => tagged(self.lua, "set", table)?,
            TableKind::Map(_) => tagged(self.lua, "map", table)?,
        };
        self.place(value)
    }

    /// Puts a finished value into the innermost table, or makes it the result.
    fn place(&mut self, value: Value) -> Result<()> {
        let Some(open) = &mut self.innermost else {
            self.result = value;
            return Ok(());
        };
        match &mut open.kind {
            TableKind::Array => open.table.raw_seti(open.filled + 1, value)?,
            TableKind::Set => open.table.raw_set(value, Value::Boolean(true))?,
            TableKind::Map(held) => {
                let Some(key) = held.take() else {
                    *held = Some(value);
                    return Ok(());
                };
                open.table.raw_set(key, value)?;
            }
        }
        open.filled += 1;
        let Some(full) = self.innermost.take_if(|it| it.filled == it.len) else { return Ok(()) };
        self.innermost = self.outer.pop();
        self.close(full)
    }
}
