//! The functions in Rust that scripts call, and what they have in common.
//!
//! A function fails with an `mlua::Error`. A script never sees that as such: whatever catches an
//! error first passes it through `explain` in `base`.

mod base;
mod bit;
mod cjson;
mod cmsgpack;
mod random;
mod redis;
mod structs;

use std::rc::Rc;

use mlua::{Error, IntoLuaMulti, Lua, LuaString, MultiValue, Result, Table, Value};

use super::number;
use super::run::{Meter, Run};

pub use base::OUT_OF_MEMORY;

/// Room for a usual string, so that its buffer need not grow in steps.
const OUTPUT_BYTES: usize = 128;

/// Puts the libraries into `globals`, and returns the helpers that only the prelude gets.
pub fn install(lua: &Lua, run: &Rc<Run>, globals: &Table) -> Result<Table> {
    let library = |name: &str| -> Result<Library<'_>> {
        let table = lua.create_table()?;
        globals.raw_set(name, &table)?;
        Ok(Library { lua, run, table })
    };
    redis::install(&library("redis")?)?;
    cjson::install(&library("cjson")?, &run.json)?;
    cmsgpack::install(&library("cmsgpack")?)?;
    bit::install(&library("bit")?)?;
    structs::install(&library("struct")?)?;
    random::install(&library("math")?)?;
    library("os")?.add("clock", |args| args.run.ask(|host| Ok(host.seconds())))?;
    Library { lua, run, table: globals.clone() }.add("collectgarbage", base::collect_garbage)?;
    let natives = Library { lua, run, table: lua.create_table()? };
    base::install(&natives)?;
    redis::install_suspending(&natives)?;
    Ok(natives.table)
}

/// A table that is being filled with functions.
struct Library<'a> {
    lua: &'a Lua,
    run: &'a Rc<Run>,
    table: Table,
}

impl Library<'_> {
    /// Adds a function. It is a pointer, so that `mlua`'s glue is compiled once for each `R`.
    fn add<R>(&self, name: &'static str, body: fn(&Args<'_>) -> Result<R>) -> Result<()>
    where
        R: IntoLuaMulti + 'static,
    {
        self.add_closure(name, body)
    }

    /// Adds a function that has a state of its own.
    fn add_closure<R: IntoLuaMulti + 'static>(
        &self,
        name: &'static str,
        body: impl Fn(&Args<'_>) -> Result<R> + 'static,
    ) -> Result<()> {
        let run = Rc::clone(self.run);
        let function = move |lua: &Lua, values: MultiValue| {
            body(&Args { lua, run: &run, name, values: values.into_vec() })
        };
        self.table.raw_set(name, self.lua.create_function(function)?)
    }
}

/// The arguments of a function, read by the rules of Lua 5.1. Indexes start at 0.
struct Args<'a> {
    lua: &'a Lua,
    run: &'a Rc<Run>,
    name: &'static str,
    values: Vec<Value>,
}

impl<'a> Args<'a> {
    /// Returns whether the argument is there and is not nil.
    fn has(&self, index: usize) -> bool {
        self.values.get(index).is_some_and(|value| !value.is_nil())
    }

    /// Returns a number, which may be given as a string.
    fn number(&self, index: usize) -> Result<f64> {
        let number = match self.values.get(index) {
            Some(text @ Value::String(_)) => self.lua.coerce_number(text.clone())?,
            other => other.and_then(number::of),
        };
        number.ok_or_else(|| self.wrong_type(index, "number"))
    }

    fn integer(&self, index: usize) -> Result<i64> {
        self.number(index).map(number::truncate)
    }

    fn integer_or(&self, index: usize, default: i64) -> Result<i64> {
        if self.has(index) { self.integer(index) } else { Ok(default) }
    }

    /// Returns a string, which may be given as a number.
    fn string(&self, index: usize) -> Result<LuaString> {
        match self.values.get(index) {
            Some(Value::String(string)) => Ok(string.clone()),
            other => match other.and_then(number::of) {
                Some(number) => self.lua.create_string(number::general(number, number::LUA_DIGITS)),
                None => Err(self.wrong_type(index, "string")),
            },
        }
    }

    fn bad(&self, index: usize, problem: &str) -> Error {
        Error::runtime(format!("bad argument #{} to '{}' ({problem})", index + 1, self.name))
    }

    fn wrong_type(&self, index: usize, expected: &str) -> Error {
        let found = self.values.get(index).map_or("no value", type_name);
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
fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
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

    fn finish(self) -> Result<Value> {
        self.meter.into_string(&self.bytes).map(Value::String)
    }
}

/// What the keys of a table say about whether it is an array.
struct Shape {
    entries: usize,
    /// The highest key, or 0 for an empty table, if all keys are positive integers.
    last_index: Option<usize>,
}

impl Shape {
    fn of(run: &Run, table: &Table) -> Result<Shape> {
        let mut shape = Shape { entries: 0, last_index: Some(0) };
        table.for_each(|key: Value, _: Value| {
            let index = number::of(&key).and_then(number::whole).filter(|&index| index > 0);
            shape.entries += 1;
            shape.last_index =
                shape.last_index.zip(index).map(|(last, new)| last.max(new as usize));
            run.step(0)
        })?;
        Ok(shape)
    }
}
