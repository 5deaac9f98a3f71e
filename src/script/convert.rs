//! Values between Lua and the Redis protocol, by Redis's rules.

use std::str::FromStr;

use mlua::{Error, IntoLua, Lua, LuaString, Result, Table, Value};

use super::run::{Meter, Run};
use super::{Resp, number};

/// How deep a result may be. Whatever prints or drops it recurses, too.
const DEPTH_MAX: usize = 128;

/// Visiting up to this many keys costs less than looking up each tag.
const SHORT_LIST_MAX: usize = 6;

/// The most memory that a byte of a reply takes in Lua: `+\r\n` becomes a table with a field.
const HEAP_BYTES_PER_BYTE: usize = 64;

/// Converts the bytes of a command's reply for the script.
pub fn reply_to_lua(lua: &Lua, run: &Run, mut reply: &[u8]) -> Result<Value> {
    let _held = Meter::for_reply(lua, run, reply.len())?;
    let bytes_max = reply.len().saturating_mul(HEAP_BYTES_PER_BYTE);
    run.allocate(lua, bytes_max, || to_lua(lua, run, &mut reply))
}

/// Takes the first value from the bytes of a reply.
fn to_lua(lua: &Lua, run: &Run, reply: &mut &[u8]) -> Result<Value> {
    run.step(0)?;
    let string = |bytes: &[u8]| {
        run.probe_string(lua, bytes.len())?;
        lua.create_string(bytes).map(Value::String)
    };
    let (marker, line) = take_line(reply)?;
    match marker {
        b'+' => tagged(lua, "ok", string(line)?),
        b'-' => tagged(lua, "err", string(line)?),
        b':' => Ok(Value::Number(parse::<i64>(line)? as f64)),
        b',' => tagged(lua, "double", Value::Number(parse(line)?)),
        b'#' => Ok(Value::Boolean(line == b"t")),
        b'(' => tagged(lua, "big_number", string(line)?),
        _ if marker == b'_' || line == b"-1" => {
            Ok(if run.is_resp3.get() { Value::Nil } else { Value::Boolean(false) })
        }
        b'$' => string(take_bytes(reply, parse(line)?)?),
        b'=' => {
            let bytes = take_bytes(reply, parse(line)?)?;
            let (format, text) = bytes.split_at_checked("txt:".len()).ok_or_else(malformed)?;
            let fields = [("string", string(text)?), ("format", string(&format[..3])?)];
            tagged(lua, "verbatim_string", lua.create_table_from(fields)?.into_lua(lua)?)
        }
        b'%' | b'~' => {
            let (count, is_map) = (parse(line)?, marker == b'%');
            let table = lua.create_table_with_capacity(0, count)?;
            for _ in 0..count {
                let key = to_lua(lua, run, reply)?;
                let value = if is_map { to_lua(lua, run, reply)? } else { Value::Boolean(true) };
                table.raw_set(key, value)?;
            }
            tagged(lua, if is_map { "map" } else { "set" }, Value::Table(table))
        }
        _ => {
            let count = parse(line)?;
            let table = lua.create_table_with_capacity(count, 0)?;
            for index in 1..=count {
                table.raw_seti(index, to_lua(lua, run, reply)?)?;
            }
            Ok(Value::Table(table))
        }
    }
}

/// Takes a line of RESP. Returns its first byte and the others.
pub fn take_line<'a>(reply: &mut &'a [u8]) -> Result<(u8, &'a [u8])> {
    let length = reply.iter().position(|byte| *byte == b'\r').ok_or_else(malformed)?;
    let (marker, line) = take_bytes(reply, length)?.split_first().ok_or_else(malformed)?;
    Ok((*marker, line))
}

/// Takes this many bytes, and the end of their line.
fn take_bytes<'a>(reply: &mut &'a [u8], length: usize) -> Result<&'a [u8]> {
    Ok(&reply.split_off(..length + 2).ok_or_else(malformed)?[..length])
}

fn parse<T: FromStr>(line: &[u8]) -> Result<T> {
    str::from_utf8(line).ok().and_then(|text| text.parse().ok()).ok_or_else(malformed)
}

fn malformed() -> Error {
    Error::runtime("the reply of the command is not RESP")
}

/// Makes a table with one field, such as `{ok = "OK"}`.
pub fn tagged(lua: &Lua, tag: &str, value: Value) -> Result<Value> {
    lua.create_table_from([(tag, value)]).map(Value::Table)
}

/// Turns line breaks into blanks: in a status or an error they would end the reply.
pub fn one_line(mut text: Vec<u8>) -> Vec<u8> {
    text.iter_mut().filter(|byte| matches!(byte, b'\r' | b'\n')).for_each(|byte| *byte = b' ');
    text
}

/// The names of the fields that make a table something else than an array.
///
/// Each table of a result is asked for all of them, so they are made once.
pub struct Tags([LuaString; 7]);

impl Tags {
    /// Makes the names in a Lua state.
    pub fn new(lua: &Lua) -> Result<Tags> {
        let [a, b, c, d, e, f, g] =
            ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"]
                .map(|name| lua.create_string(name));
        Ok(Tags([a?, b?, c?, d?, e?, f?, g?]))
    }
}

/// Converts what a script returns. It runs no code of the script: metatables do not count.
pub fn to_resp(lua: &Lua, run: &Run, tags: &Tags, value: &Value) -> Result<Resp> {
    Reader { meter: Meter::for_result(lua, run), tags, is_resp3: run.is_resp3.get() }
        .value(value, 0)
}

/// True for a table of a few elements that certainly has no tag.
fn is_short_list(table: &Table) -> bool {
    let mut entries = 0;
    let visit = |key: Value, _: bool| {
        entries += 1;
        // Only an error ends the walk, and this one allocates nothing.
        if key.is_string() || entries > SHORT_LIST_MAX { Err(Error::StackError) } else { Ok(()) }
    };
    (1..=SHORT_LIST_MAX).contains(&table.raw_len()) && table.for_each(visit).is_ok()
}

struct Reader<'a> {
    /// A small heap can hold a huge result: the same string or table in many places.
    meter: Meter<'a>,
    tags: &'a Tags,
    is_resp3: bool,
}

impl Reader<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<Resp> {
        self.meter.spend(size_of::<Resp>())?;
        Ok(match value {
            Value::String(string) => Resp::Bulk(self.bytes(string)?),
            Value::Boolean(boolean) if self.is_resp3 => Resp::Boolean(*boolean),
            Value::Boolean(true) => Resp::Integer(1),
            // As in Redis, the error stands in the place of the table that is too deep.
            Value::Table(_) if depth == DEPTH_MAX => {
                Resp::Error(b"ERR reached lua stack limit".to_vec())
            }
            Value::Table(table) if is_short_list(table) => self.array(table, depth + 1)?,
            Value::Table(table) => match self.tagged(table, depth + 1)? {
                Some(resp) => resp,
                None => self.array(table, depth + 1)?,
            },
            other => number::of(other).map(number::truncate).map_or(Resp::Null, Resp::Integer),
        })
    }

    fn bytes(&mut self, string: &LuaString) -> Result<Vec<u8>> {
        self.meter.copy(&string.as_bytes())
    }

    fn array(&mut self, table: &Table, depth: usize) -> Result<Resp> {
        let mut items = Vec::new();
        // The first nil ends the array.
        for item in table.sequence_values::<Value>() {
            items.push(self.value(&item?, depth)?);
        }
        Ok(Resp::Array(items))
    }

    /// Converts a table that has a tag with a value of the right type. The first such tag wins.
    fn tagged(&mut self, table: &Table, depth: usize) -> Result<Option<Resp>> {
        let [err, ok, double, big_number, verbatim, map, set] = &self.tags.0;
        if let Value::String(text) = table.raw_get(err)? {
            return Ok(Some(Resp::Error(one_line(self.bytes(&text)?))));
        }
        if let Value::String(text) = table.raw_get(ok)? {
            return Ok(Some(Resp::Status(one_line(self.bytes(&text)?))));
        }
        if let Some(double) = number::of(&table.raw_get(double)?) {
            return Ok(Some(Resp::Double(double)));
        }
        if let Value::String(digits) = table.raw_get(big_number)? {
            return Ok(Some(Resp::BigNumber(one_line(self.bytes(&digits)?))));
        }
        if let Value::Table(fields) = table.raw_get(verbatim)?
            && let Value::String(name) = fields.raw_get("format")?
            && let Value::String(text) = fields.raw_get("string")?
        {
            let name = name.as_bytes();
            let format = std::array::from_fn(|index| name.get(index).copied().unwrap_or(b' '));
            return Ok(Some(Resp::Verbatim { format, text: self.bytes(&text)? }));
        }
        if let Value::Table(map) = table.raw_get(map)? {
            let mut pairs = Vec::new();
            for pair in map.pairs::<Value, Value>() {
                let (key, value) = pair?;
                pairs.push((self.value(&key, depth)?, self.value(&value, depth)?));
            }
            return Ok(Some(Resp::Map(pairs)));
        }
        if let Value::Table(set) = table.raw_get(set)? {
            let members = set.pairs::<Value, Value>().map(|pair| self.value(&pair?.0, depth));
            return Ok(Some(Resp::Set(members.collect::<Result<_>>()?)));
        }
        Ok(None)
    }
}
