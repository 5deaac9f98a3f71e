//! `cjson.encode`.

use mlua::{Error, Result, Table, Value};

use super::{ARRAY_MARK, DEPTH_MAX, JsonSettings, Switch};
use crate::script::library::{Args, Output, Shape, type_name};
use crate::script::number;

/// Returns the JSON text of the only argument.
pub(super) fn encode(args: &Args<'_>, settings: JsonSettings) -> Result<Value> {
    let [value] = &args.values[..] else {
        return Err(args.bad(0, "expected 1 argument"));
    };
    let mut encoder = Encoder { args, out: args.output(), settings };
    encoder.value(value, 0)?;
    encoder.out.finish()
}

fn cannot(kind: &str, reason: &str) -> Error {
    Error::runtime(format!("Cannot serialise {kind}: {reason}"))
}

struct Encoder<'a> {
    args: &'a Args<'a>,
    out: Output<'a>,
    settings: JsonSettings,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        match value {
            Value::String(string) => self.string(&string.as_bytes()),
            Value::Boolean(true) => self.out.push(b"true"),
            Value::Boolean(false) => self.out.push(b"false"),
            Value::Table(table) => self.table(table, depth + 1),
            _ if value.is_nil() || value.is_null() => self.out.push(b"null"),
            _ => match number::of(value) {
                Some(number) => self.number(number),
                None => Err(cannot(type_name(value), "type not supported")),
            },
        }
    }

    fn number(&mut self, number: f64) -> Result<()> {
        match self.settings.encode_invalid_numbers {
            Switch::Off if !number.is_finite() => Err(cannot("number", "must not be NaN or Inf")),
            Switch::Null if !number.is_finite() => self.out.push(b"null"),
            _ => self.out.push(number::general(number, self.settings.digits).as_bytes()),
        }
    }

    fn string(&mut self, mut rest: &[u8]) -> Result<()> {
        self.out.push(b"\"")?;
        let needs_escape = |byte: &u8| matches!(byte, ..b' ' | b'"' | b'/' | b'\\' | 0x7f);
        while let Some(at) = rest.iter().position(needs_escape) {
            self.out.push(&rest[..at])?;
            match rest[at] {
                byte @ (b'"' | b'/' | b'\\') => self.out.push(&[b'\\', byte]),
                byte @ (8..=10 | 12 | 13) => self.out.push(&[b'\\', b"btn fr"[byte as usize - 8]]),
                byte => self.out.push(format!("\\u{byte:04x}").as_bytes()),
            }?;
            rest = &rest[at + 1..];
        }
        self.out.push(rest)?;
        self.out.push(b"\"")
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > self.settings.encode_depth_max.min(DEPTH_MAX) {
            return Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        let Some(length) = self.array_length(table)? else {
            return self.object(table, depth);
        };
        self.out.push(b"[")?;
        for index in 1..=length {
            self.out.push(if index == 1 { b"" } else { b"," })?;
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.out.push(b"]")
    }

    /// Returns the last index if the table is to be an array. An empty table is an object, unless
    /// it is marked.
    fn array_length(&self, table: &Table) -> Result<Option<usize>> {
        if let Some(metatable) = table.metatable()
            && metatable.raw_get::<bool>(ARRAY_MARK)?
        {
            return Ok(Some(table.raw_len()));
        }
        let Shape { entries, last_index: Some(last @ 1..) } = Shape::of(self.args.run, table)?
        else {
            return Ok(None);
        };
        let JsonSettings { sparse_ratio: ratio, sparse_safe: safe, .. } = self.settings;
        let is_too_sparse = ratio > 0 && last > entries.saturating_mul(ratio) && last > safe;
        if is_too_sparse && self.settings.sparse_as_object == Switch::Off {
            return Err(cannot("table", "excessively sparse array"));
        }
        Ok((!is_too_sparse).then_some(last))
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<()> {
        self.out.push(b"{")?;
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            self.out.push(if index == 0 { b"" } else { b"," })?;
            self.key(&key)?;
            self.value(&value, depth)?;
        }
        self.out.push(b"}")
    }

    fn key(&mut self, key: &Value) -> Result<()> {
        match (key, number::of(key)) {
            (Value::String(string), _) => self.string(&string.as_bytes())?,
            (_, Some(number)) => {
                self.out.push(b"\"")?;
                self.number(number)?;
                self.out.push(b"\"")?;
            }
            _ => return Err(cannot(type_name(key), "table key must be a number or string")),
        }
        self.out.push(b":")
    }
}
