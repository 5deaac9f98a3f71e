//! `cjson.encode`.

use mlua::{Error, Result};

use super::{ARRAY_MARK, DEPTH_MAX, JsonSettings, Switch};
use crate::library::{Args, Output, Shape, type_name};
use crate::number;
use crate::run::Run;
use crate::vm::{Table, Value};

/// Returns the JSON text of the only argument.
pub(super) fn encode(args: &mut Args<'_, '_>, settings: JsonSettings) -> Result<()> {
    if args.count() != 1 {
        return Err(args.bad(0, "expected 1 argument"));
    }
    let mut encoder = Encoder { run: args.run, out: args.output(), settings };
    encoder.value(args.value(0), 0)?;
    args.push_string(&encoder.out.bytes)
}

fn cannot(kind: &str, reason: &str) -> Error {
    Error::runtime(format!("Cannot serialise {kind}: {reason}"))
}

fn has_array_mark(metatable: Value<'_>) -> bool {
    let Value::Table(fields) = metatable else { return false };
    fields.field(ARRAY_MARK, |mark| !matches!(mark, Value::Nil | Value::Boolean(false)))
}

struct Encoder<'a> {
    run: &'a Run,
    out: Output<'a>,
    settings: JsonSettings,
}

impl Encoder<'_> {
    fn value(&mut self, value: Value<'_>, depth: usize) -> Result<()> {
        match value {
            Value::String(string) => self.string(string),
            Value::Boolean(true) => self.out.push(b"true"),
            Value::Boolean(false) => self.out.push(b"false"),
            Value::Table(table) => self.table(table, depth + 1),
            Value::Nil | Value::Null => self.out.push(b"null"),
            Value::Number(number) => self.number(number),
            Value::Function | Value::Thread => Err(cannot(type_name(value), "type not supported")),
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

    fn table(&mut self, table: Table<'_>, depth: usize) -> Result<()> {
        if depth > self.settings.encode_depth_max.min(DEPTH_MAX) {
            return Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        let Some(length) = self.array_length(table)? else {
            return self.object(table, depth);
        };
        self.out.push(b"[")?;
        for index in 1..=length {
            self.out.push(if index == 1 { b"" } else { b"," })?;
            table.element(index, |value| self.value(value, depth))?;
        }
        self.out.push(b"]")
    }

    /// Returns the last index if the table is to be an array. An empty table is an object, unless
    /// it is marked.
    fn array_length(&self, table: Table<'_>) -> Result<Option<usize>> {
        if table.metatable(has_array_mark) {
            return Ok(Some(table.len()));
        }
        let Shape { entries, last_index: Some(last @ 1..) } = Shape::of(self.run, table)? else {
            return Ok(None);
        };
        let JsonSettings { sparse_ratio: ratio, sparse_safe: safe, .. } = self.settings;
        let is_too_sparse = ratio > 0 && last > entries.saturating_mul(ratio) && last > safe;
        if is_too_sparse && self.settings.sparse_as_object == Switch::Off {
            return Err(cannot("table", "excessively sparse array"));
        }
        Ok((!is_too_sparse).then_some(last))
    }

    fn object(&mut self, table: Table<'_>, depth: usize) -> Result<()> {
        self.out.push(b"{")?;
        let mut separator: &[u8] = b"";
        table.for_each(&mut |key, value| {
            self.out.push(separator)?;
            separator = b",";
            self.key(key)?;
            self.value(value, depth)
        })?;
        self.out.push(b"}")
    }

    fn key(&mut self, key: Value<'_>) -> Result<()> {
        match key {
            Value::String(string) => self.string(string)?,
            Value::Number(number) => {
                self.out.push(b"\"")?;
                self.number(number)?;
                self.out.push(b"\"")?;
            }
            _ => return Err(cannot(type_name(key), "table key must be a number or string")),
        }
        self.out.push(b":")
    }
}
