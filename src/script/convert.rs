//! A script's result as a value of the Redis protocol, by Redis's rules.

use mlua::{Error, Lua, LuaString, Result, Table, Value};

use super::run::{Meter, Run};
use super::{Resp, number};

/// How deep a result may be. Whatever prints or drops it recurses, too.
const DEPTH_MAX: usize = 128;

/// Visiting up to this many keys costs less than looking up each tag.
const SHORT_LIST_MAX: usize = 6;

/// An array of a result gets room for up to this many items at once.
const FIRST_ITEMS_MAX: usize = 64;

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

/// The elements of a table that has a few and nothing else, followed by nils.
fn short_list(table: &Table) -> Option<[Value; SHORT_LIST_MAX]> {
    if !(1..=SHORT_LIST_MAX).contains(&table.raw_len()) {
        return None;
    }
    let (mut elements, mut entries) = (<[Value; SHORT_LIST_MAX]>::default(), 0);
    let walk = table.for_each(|key: Value, value: Value| {
        entries += 1;
        // Only an error ends the walk, and this one allocates nothing.
        if entries > SHORT_LIST_MAX || number::of(&key) != Some(entries as f64) {
            return Err(Error::StackError);
        }
        elements[entries - 1] = value;
        Ok(())
    });
    walk.is_ok().then_some(elements)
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
            Value::Table(table) if let Some(elements) = short_list(table) => {
                let len = elements.iter().take_while(|it| !it.is_nil()).count();
                let mut items = Vec::with_capacity(len);
                for element in &elements[..len] {
                    items.push(self.value(element, depth + 1)?);
                }
                Resp::Array(items)
            }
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
        let mut items = Vec::with_capacity(table.raw_len().min(FIRST_ITEMS_MAX));
        // The first nil ends the array.
        for item in table.sequence_values::<Value>() {
            items.push(self.value(&item?, depth)?);
        }
        // The meter has not counted the room after a nil.
        if items.capacity() <= FIRST_ITEMS_MAX {
            items.shrink_to_fit();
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
