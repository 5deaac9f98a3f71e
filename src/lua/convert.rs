//! A script's result as a value of the Redis protocol, by Redis's rules.

use std::ffi::CStr;

use mlua::{Lua, Result};

use super::run::{Meter, Run};
use super::vm::{Table, Value};
use super::{Resp, number};

/// How deep a result may be. Whatever prints or drops it recurses, too.
const DEPTH_MAX: usize = 128;

/// An array of a result gets capacity for up to this many items at once.
const FIRST_ITEMS_MAX: usize = 64;

/// The fields that make a table something else than an array. The first one with a value of the
/// right type wins.
const TAGS: [&CStr; 7] =
    [c"err", c"ok", c"double", c"big_number", c"verbatim_string", c"map", c"set"];

/// Turns line breaks into blanks: in a status or an error they would end the reply.
pub fn one_line(mut text: Vec<u8>) -> Vec<u8> {
    text.iter_mut().filter(|byte| matches!(byte, b'\r' | b'\n')).for_each(|byte| *byte = b' ');
    text
}

/// Converts what a script returns. It runs no code of the script: metatables do not count.
pub fn to_resp(lua: &Lua, run: &Run, value: Value<'_>) -> Result<Resp> {
    Reader { meter: Meter::for_result(lua, run), is_resp3: run.is_resp3.get() }.value(value, 0)
}

struct Reader<'a> {
    /// A small heap can hold a huge result: the same string or table in many places.
    meter: Meter<'a>,
    is_resp3: bool,
}

impl Reader<'_> {
    #[inline]
    fn value(&mut self, value: Value<'_>, depth: usize) -> Result<Resp> {
        self.meter.spend(size_of::<Resp>())?;
        Ok(match value {
            Value::String(string) => Resp::Bulk(self.meter.copy(string)?),
            Value::Boolean(boolean) if self.is_resp3 => Resp::Boolean(boolean),
            Value::Boolean(true) => Resp::Integer(1),
            // As in Redis, the error stands in the place of the table that is too deep.
            Value::Table(_) if depth == DEPTH_MAX => {
                Resp::Error(b"ERR reached lua stack limit".to_vec())
            }
            Value::Table(table) => self.table(table, depth + 1)?,
            Value::Number(number) => Resp::Integer(number::truncate(number)),
            _ => Resp::Null,
        })
    }

    // Out of line, so that a scalar does not pay for its frame.
    #[inline(never)]
    fn table(&mut self, table: Table<'_>, depth: usize) -> Result<Resp> {
        if table.has_other_keys() {
            for tag in TAGS {
                if let Some(resp) = table.field(tag, |value| self.tagged(tag, value, depth))? {
                    return Ok(resp);
                }
            }
        }
        let len = table.len();
        let mut items = Vec::with_capacity(len.min(FIRST_ITEMS_MAX));
        for index in 1..=len {
            let is_nil = table.element(index, |value| match value {
                Value::Nil => Ok(true),
                value => self.value(value, depth).map(|item| items.push(item)).map(|()| false),
            })?;
            // The first nil ends the array.
            if is_nil {
                break;
            }
        }
        // The meter has not counted the capacity after a nil.
        if items.capacity() <= FIRST_ITEMS_MAX {
            items.shrink_to_fit();
        }
        Ok(Resp::Array(items))
    }

    /// Converts the value of a tag, if it has the right type.
    fn tagged(&mut self, tag: &CStr, value: Value<'_>, depth: usize) -> Result<Option<Resp>> {
        let mut line = |text| self.meter.copy(text).map(one_line);
        Ok(Some(match (tag.to_bytes(), value) {
            (b"err", Value::String(text)) => Resp::Error(line(text)?),
            (b"ok", Value::String(text)) => Resp::Status(line(text)?),
            (b"double", Value::Number(double)) => Resp::Double(double),
            (b"big_number", Value::String(digits)) => Resp::BigNumber(line(digits)?),
            (b"verbatim_string", Value::Table(fields)) => {
                return fields.field(c"format", |name| {
                    fields.field(c"string", |text| self.verbatim(name, text))
                });
            }
            (b"map", Value::Table(map)) => {
                let mut pairs = Vec::new();
                map.for_each(&mut |key, value| {
                    pairs.push((self.value(key, depth)?, self.value(value, depth)?));
                    Ok(())
                })?;
                Resp::Map(pairs)
            }
            (b"set", Value::Table(set)) => {
                let mut members = Vec::new();
                set.for_each(&mut |key, _| self.value(key, depth).map(|it| members.push(it)))?;
                Resp::Set(members)
            }
            _ => return Ok(None),
        }))
    }

    fn verbatim(&mut self, name: Value<'_>, text: Value<'_>) -> Result<Option<Resp>> {
        let (Value::String(name), Value::String(text)) = (name, text) else { return Ok(None) };
        let format = std::array::from_fn(|index| name.get(index).copied().unwrap_or(b' '));
        Ok(Some(Resp::Verbatim { format, text: self.meter.copy(text)? }))
    }
}
