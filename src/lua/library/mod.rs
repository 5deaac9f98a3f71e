//! The functions in Rust that scripts call, and what they have in common.
//!
//! A function pushes its results. It fails with an `mlua::Error`, which `vm` raises in the script.

mod base;
mod bit;
mod cjson;
mod cmsgpack;
mod random;
mod redis;
mod structs;

use std::borrow::Cow;

use mlua::{Error, Lua, RegistryKey, Result};

use super::number;
use super::run::{Meter, Run};
use super::vm::{Stack, Table, Value};

/// The capacity for a usual string, so that its buffer need not grow in steps.
const OUTPUT_BYTES: usize = 128;

/// Puts the libraries into the table `globals`, and the helpers of the prelude into `natives`.
pub fn install(stack: &mut Stack<'_>, globals: &RegistryKey, natives: &RegistryKey) -> Result<()> {
    stack.push_registered(globals);
    let mut table = Library { stack };
    table.add_table("redis", redis::install)?;
    table.add_table("cjson", |cjson| cjson::install(cjson, &cjson.stack.run().json))?;
    table.add_table("cmsgpack", cmsgpack::install)?;
    table.add_table("bit", bit::install)?;
    table.add_table("struct", structs::install)?;
    table.add_table("math", random::install)?;
    table.add_table("os", |os| os.add("clock", base::clock))?;
    table.add("collectgarbage", base::collect_garbage)?;
    table.stack.push_registered(natives);
    base::install(&mut table, globals)?;
    redis::install_suspending(&mut table)
}

/// Fills the table on top of a stack.
struct Library<'s, 'a> {
    stack: &'s mut Stack<'a>,
}

impl Library<'_, '_> {
    /// Adds a function. It is a pointer, so that the closure around it is compiled once.
    fn add(&mut self, name: &'static str, body: fn(&mut Args<'_, '_>) -> Result<()>) -> Result<()> {
        self.add_closure(name, body)
    }

    /// Adds a function that has a state of its own.
    fn add_closure(
        &mut self,
        name: &'static str,
        body: impl Fn(&mut Args<'_, '_>) -> Result<()> + 'static,
    ) -> Result<()> {
        self.stack.push_string(name.as_bytes())?;
        self.stack.push_function(Box::new(move |stack| {
            body(&mut Args { lua: stack.lua(), run: stack.run(), name, stack })
        }));
        self.stack.set_pair()
    }

    fn add_constant(&mut self, name: &str, value: Value<'_>) -> Result<()> {
        self.stack.push_string(name.as_bytes())?;
        self.stack.push(value)?;
        self.stack.set_pair()
    }

    fn add_table(&mut self, name: &str, fill: fn(&mut Self) -> Result<()>) -> Result<()> {
        self.stack.push_string(name.as_bytes())?;
        self.stack.push_table(0, 0);
        fill(self)?;
        self.stack.set_pair()
    }
}

/// The arguments of a function, read by the rules of Lua 5.1. Indexes start at 0.
struct Args<'s, 'a> {
    lua: &'a Lua,
    run: &'a Run,
    name: &'static str,
    stack: &'s mut Stack<'a>,
}

impl<'a> Args<'_, 'a> {
    fn count(&self) -> usize {
        self.stack.argument_count()
    }

    /// Returns an argument, or nil if it is missing.
    fn value(&self, index: usize) -> Value<'_> {
        self.stack.argument(index).unwrap_or(Value::Nil)
    }

    /// Returns whether the argument is there and is not nil.
    fn has(&self, index: usize) -> bool {
        !matches!(self.value(index), Value::Nil)
    }

    /// Returns a number, which may be given as a string.
    fn number(&self, index: usize) -> Result<f64> {
        self.stack.number_argument(index).ok_or_else(|| self.wrong_type(index, "number"))
    }

    fn integer(&self, index: usize) -> Result<i64> {
        self.number(index).map(number::truncate)
    }

    fn integer_or(&self, index: usize, default: i64) -> Result<i64> {
        if self.has(index) { self.integer(index) } else { Ok(default) }
    }

    /// Returns a string, which may be given as a number.
    fn string(&self, index: usize) -> Result<Cow<'a, [u8]>> {
        if let Some(bytes) = self.stack.string_argument(index) {
            return Ok(bytes.into());
        }
        match self.value(index) {
            Value::Number(it) => Ok(number::general(it, number::LUA_DIGITS).into_bytes().into()),
            _ => Err(self.wrong_type(index, "string")),
        }
    }

    /// Adds a number to the results.
    fn push_number(&mut self, number: f64) -> Result<()> {
        self.stack.push(Value::Number(number))
    }

    /// Adds a string to the results.
    fn push_string(&mut self, bytes: &[u8]) -> Result<()> {
        self.stack.push_string(bytes)
    }

    fn bad(&self, index: usize, problem: &str) -> Error {
        Error::runtime(format!("bad argument #{} to '{}' ({problem})", index + 1, self.name))
    }

    fn wrong_type(&self, index: usize, expected: &str) -> Error {
        let found = self.stack.argument(index).map_or("no value", type_name);
        self.bad(index, &format!("{expected} expected, got {found}"))
    }

    fn meter(&self) -> Meter<'a> {
        Meter::new(self.lua, self.run)
    }

    fn output(&self) -> Output<'a> {
        Output { meter: self.meter(), bytes: Vec::with_capacity(OUTPUT_BYTES) }
    }
}

/// Returns what Lua's `type` returns.
fn type_name(value: Value<'_>) -> &'static str {
    match value {
        Value::Nil => "nil",
        Value::Boolean(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Table(_) => "table",
        Value::Null => "userdata",
        Value::Function => "function",
        Value::Thread => "thread",
    }
}

/// A string under construction, which counts against the bounds of the run.
struct Output<'a> {
    meter: Meter<'a>,
    bytes: Vec<u8>,
}

impl Output<'_> {
    fn push(&mut self, bytes: &[u8]) -> Result<()> {
        self.meter.append(&mut self.bytes, bytes)
    }
}

/// What the keys of a table say about whether it is an array.
struct Shape {
    entries: usize,
    /// The highest key, or 0 for an empty table, if all keys are positive integers.
    last_index: Option<usize>,
}

impl Shape {
    fn of(run: &Run, table: Table<'_>) -> Result<Shape> {
        let mut shape = Shape { entries: 0, last_index: Some(0) };
        table.for_each(&mut |key, _| {
            let index = match key {
                Value::Number(key @ 1.0..) => number::whole(key),
                _ => None,
            };
            shape.entries += 1;
            shape.last_index =
                shape.last_index.zip(index).map(|(last, new)| last.max(new as usize));
            run.step(0)
        })?;
        Ok(shape)
    }
}
