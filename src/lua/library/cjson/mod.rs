//! The table `cjson`: JSON with the habits and the error texts of Lua CJSON 2.1.
//!
//! `serde_json` cannot stand in: strings are any bytes here, and numbers may be `nan` or `0x10`.

mod decode;
mod encode;

use std::cell::Cell;
use std::ffi::CStr;
use std::rc::Rc;

use mlua::Result;

use super::{Args, Library};
use crate::json_settings::{DEPTH_MAX, JsonSettings, Switch};
use crate::number;
use crate::vm::Value;

/// A table is an array, also an empty one, if its metatable has this field.
const ARRAY_MARK: &CStr = c"__is_cjson_array";

/// Fills the table. Its functions share `settings`.
pub(super) fn install(
    cjson: &mut Library<'_, '_>,
    settings: &Rc<Cell<JsonSettings>>,
) -> Result<()> {
    const ANY: usize = i32::MAX as usize;
    cjson.add_constant("null", Value::Null)?;
    cjson.add_constant("_NAME", Value::String(b"cjson"))?;
    cjson.add_constant("_VERSION", Value::String(b"2.1.0"))?;
    cjson.add("new", new)?;
    let mut cjson = Module { library: Library { stack: cjson.stack }, settings };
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
        switch(args, &mut settings.sparse_as_object, false)?;
        count(args, 1, &mut settings.sparse_ratio, 0, ANY)?;
        count(args, 2, &mut settings.sparse_safe, 0, ANY)
    })
}

/// `cjson.new`: another such table, with settings of its own.
fn new(args: &mut Args<'_, '_>) -> Result<()> {
    args.stack.push_table(0, 0);
    install(&mut Library { stack: args.stack }, &Rc::default())
}

/// A table `cjson` that is being filled.
struct Module<'s, 'a> {
    library: Library<'s, 'a>,
    settings: &'s Rc<Cell<JsonSettings>>,
}

impl Module<'_, '_> {
    /// Adds a function. What it changes in the settings counts if it succeeds.
    fn add(
        &mut self,
        name: &'static str,
        body: fn(&mut Args<'_, '_>, &mut JsonSettings) -> Result<()>,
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
    args: &mut Args<'_, '_>,
    index: usize,
    setting: &mut usize,
    min: usize,
    max: usize,
) -> Result<()> {
    let wanted = usize::try_from(args.integer_or(index, *setting as i64)?).ok();
    *setting = wanted
        .filter(|wanted| (min..=max).contains(wanted))
        .ok_or_else(|| args.bad(0, &format!("expected integer between {min} and {max}")))?;
    args.push_number(*setting as f64)
}

/// Sets a switch if the first argument is there, and returns the setting.
fn switch(args: &mut Args<'_, '_>, setting: &mut Switch, may_be_null: bool) -> Result<()> {
    *setting = match args.value(0) {
        Value::Nil => *setting,
        Value::Boolean(true) => Switch::On,
        Value::Boolean(false) => Switch::Off,
        _ => match &*String::from_utf8_lossy(&args.string(0)?) {
            "on" => Switch::On,
            "off" => Switch::Off,
            "null" if may_be_null => Switch::Null,
            other => return Err(args.bad(0, &format!("invalid option '{other}'"))),
        },
    };
    match *setting {
        Switch::Null => args.push_string(b"null"),
        other => args.stack.push(Value::Boolean(other == Switch::On)),
    }
}
