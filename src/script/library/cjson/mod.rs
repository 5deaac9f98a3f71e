//! The table `cjson`: JSON with the habits and the error texts of Lua CJSON 2.1.
//!
//! `serde_json` cannot stand in: strings are any bytes here, and numbers may be `nan` or `0x10`.

mod decode;
mod encode;

use std::cell::Cell;
use std::rc::Rc;

use mlua::{IntoLuaMulti, Result, Table, Value};

use super::{Args, Library};
use crate::script::json_settings::{DEPTH_MAX, JsonSettings, Switch};
use crate::script::number;

/// A table is an array, also an empty one, if its metatable has this field.
const ARRAY_MARK: &str = "__is_cjson_array";

/// Fills the table. Its functions share `settings`.
pub(super) fn install(cjson: &Library<'_>, settings: &Rc<Cell<JsonSettings>>) -> Result<()> {
    const ANY: usize = i32::MAX as usize;
    cjson.table.raw_set("null", Value::NULL)?;
    cjson.table.raw_set("_NAME", "cjson")?;
    cjson.table.raw_set("_VERSION", "2.1.0")?;
    cjson.add("new", new)?;
    let cjson = Module { library: cjson, settings };
    cjson.add("encode", |args, settings| encode::encode(args, *settings))?;
    cjson.add("decode", |args, settings| decode::decode(args, *settings))?;
    cjson.add("encode_max_depth", |args, it| count(args, 0, &mut it.encode_depth_max, 1, ANY))?;
    cjson.add("decode_max_depth", |args, it| count(args, 0, &mut it.decode_depth_max, 1, ANY))?;
    cjson.add("encode_number_precision", |args, settings| {
        count(args, 0, &mut settings.digits, 1, number::LUA_DIGITS)
    })?;
    cjson.add("encode_invalid_numbers", |args, settings| {
        switch(args, &mut settings.encode_invalid_numbers, true)
    })?;
    cjson.add("decode_invalid_numbers", |args, settings| {
        switch(args, &mut settings.decode_invalid_numbers, false)
    })?;
    cjson
        .add("decode_array_with_array_mt", |args, it| switch(args, &mut it.marks_arrays, false))?;
    cjson.add("encode_keep_buffer", |args, it| switch(args, &mut it.keep_buffer, false))?;
    cjson.add("encode_sparse_array", |args, settings| {
        Ok((
            switch(args, &mut settings.sparse_as_object, false)?,
            count(args, 1, &mut settings.sparse_ratio, 0, ANY)?,
            count(args, 2, &mut settings.sparse_safe, 0, ANY)?,
        ))
    })
}

/// `cjson.new`: another such table, with settings of its own.
fn new(args: &Args<'_>) -> Result<Table> {
    let library = Library { lua: args.lua, run: args.run, table: args.lua.create_table()? };
    install(&library, &Rc::default())?;
    Ok(library.table)
}

/// A table `cjson` that is being filled.
struct Module<'a> {
    library: &'a Library<'a>,
    settings: &'a Rc<Cell<JsonSettings>>,
}

impl Module<'_> {
    /// Adds a function. What it changes in the settings counts if it succeeds.
    fn add<R: IntoLuaMulti + 'static>(
        &self,
        name: &'static str,
        body: fn(&Args<'_>, &mut JsonSettings) -> Result<R>,
    ) -> Result<()> {
        let shared = Rc::clone(self.settings);
        self.library.add_closure(name, move |args| {
            let mut settings = shared.get();
            body(args, &mut settings).inspect(|_| shared.set(settings))
        })
    }
}

/// Sets a number if the argument is there, and returns the setting.
fn count(
    args: &Args<'_>,
    index: usize,
    setting: &mut usize,
    min: usize,
    max: usize,
) -> Result<f64> {
    let wanted = usize::try_from(args.integer_or(index, *setting as i64)?).ok();
    *setting = wanted
        .filter(|wanted| (min..=max).contains(wanted))
        .ok_or_else(|| args.bad(0, &format!("expected integer between {min} and {max}")))?;
    Ok(*setting as f64)
}

/// Sets a switch if the first argument is there, and returns the setting.
fn switch(args: &Args<'_>, setting: &mut Switch, may_be_null: bool) -> Result<Value> {
    *setting = match args.values.first() {
        None | Some(Value::Nil) => *setting,
        Some(Value::Boolean(true)) => Switch::On,
        Some(Value::Boolean(false)) => Switch::Off,
        Some(_) => match args.string(0)?.to_string_lossy().as_str() {
            "on" => Switch::On,
            "off" => Switch::Off,
            "null" if may_be_null => Switch::Null,
            other => return Err(args.bad(0, &format!("invalid option '{other}'"))),
        },
    };
    match *setting {
        Switch::Null => args.lua.create_string("null").map(Value::String),
        other => Ok(Value::Boolean(other == Switch::On)),
    }
}
