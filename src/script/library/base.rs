//! The parts of Lua's base library, and of the prelude, that cannot be written in Lua.

use mlua::{Error, IntoLuaMulti, MultiValue, Result, Value};

use super::{Args, Library};
use crate::script::reply::ErrorReply;
use crate::script::run::LONG_STRING_BYTES;
use crate::script::{Aborted, convert, source, varargs};

/// The error that Luau raises when an allocation fails.
pub const OUT_OF_MEMORY: &str = "not enough memory";

/// The compiler needs about this much memory for a byte of dense source.
const COMPILER_BYTES_PER_BYTE: usize = 64;

/// Adds the helpers of the prelude.
pub(super) fn install(natives: &Library<'_>) -> Result<()> {
    natives.table.raw_set("OUT_OF_MEMORY", OUT_OF_MEMORY)?;
    natives.table.raw_set("PACK", varargs::PACK)?;
    natives.add::<()>("abort_for_memory", |args| Err(args.run.abort(Aborted::OutOfMemory)))?;
    natives.table.raw_set("LONG_STRING_BYTES", LONG_STRING_BYTES)?;
    natives.add::<()>("probe_string", |args| {
        args.run.probe_string(args.lua, args.integer(0)? as usize)
    })?;
    natives.add("explain", explain)?;
    natives.add("find", find)?;
    natives.add("load", load)
}

/// Turns the error of a function in Rust into the string or table that Redis raises.
fn explain(args: &Args<'_>) -> Result<Value> {
    let mut error = match args.values.first() {
        Some(Value::Error(error)) => &**error,
        other => return Ok(other.cloned().unwrap_or_default()),
    };
    while let Error::CallbackError { cause, .. } = error {
        error = cause;
    }
    let string = |text: &[u8]| args.lua.create_string(text).map(Value::String);
    if let Some(ErrorReply(text)) = error.downcast_ref() {
        return convert::tagged(args.lua, "err", string(text)?);
    }
    // The prelude replaces its own name by the line of the script.
    match error {
        Error::MemoryError(_) => Err(args.run.abort(Aborted::OutOfMemory)),
        // `mlua` appends a traceback to an error of a table, such as a key that is nil.
        Error::RuntimeError(text) => {
            let text = text.split("\nstack traceback:").next().unwrap_or_default();
            string(format!("prelude:0: {text}").as_bytes())
        }
        other => string(format!("prelude:0: {other}").as_bytes()),
    }
}

/// `string.find` for a plain text, in linear time. Luau's takes the product of both lengths.
fn find(args: &Args<'_>) -> Result<MultiValue> {
    let (subject, needle) = (args.string(0)?.as_bytes(), args.string(1)?.as_bytes());
    let length = subject.len() as i64;
    let start = match args.integer_or(2, 1)? {
        from_end @ ..0 => length + from_end,
        position => position - 1,
    };
    let start = start.clamp(0, length) as usize;
    match memchr::memmem::find(&subject[start..], &needle) {
        Some(at) => (start + at + 1, start + at + needle.len()).into_lua_multi(args.lua),
        None => Value::Nil.into_lua_multi(args.lua),
    }
}

/// `loadstring(text, name)`, with the globals as third argument. The text is always source.
fn load(args: &Args<'_>) -> Result<MultiValue> {
    let text = args.string(0)?.as_bytes();
    let Some(Value::Table(globals)) = args.values.get(2) else {
        return Err(args.wrong_type(2, "table"));
    };
    // Compiling is slow beside a step, so the host is asked each time.
    args.run.ask(|host| host.check_interrupt())?;
    let mut meter = args.meter();
    meter.spend(text.len().min(source::BYTES_MAX) * COMPILER_BYTES_PER_BYTE)?;
    let name = if args.has(1) { args.string(1)?.as_bytes() } else { args.string(0)?.as_bytes() };
    let name = chunk_name(&name);
    match source::compile(&text) {
        Ok(bytecode) => {
            source::load(args.lua, &bytecode, &name, globals.clone())?.into_lua_multi(args.lua)
        }
        Err(problem) => (Value::Nil, format!("{name}:{problem}")).into_lua_multi(args.lua),
    }
}

/// Returns how errors name a loaded text: by the start of its first line, unless it has a name.
fn chunk_name(name: &[u8]) -> String {
    let shown = name.iter().take(43).take_while(|byte| !b"\0\r\n".contains(byte)).count();
    let start = String::from_utf8_lossy(&name[..shown]);
    match start.strip_prefix(['=', '@']) {
        Some(given) => given.to_owned(),
        None if shown < name.len() => format!("[string \"{start}...\"]"),
        None => format!("[string \"{start}\"]"),
    }
}

/// `collectgarbage`. It ignores the options that tune the collector, which all scripts share.
pub(super) fn collect_garbage(args: &Args<'_>) -> Result<Value> {
    let option = if args.has(0) { args.string(0)?.to_string_lossy() } else { "collect".into() };
    match option.as_str() {
        "collect" => {
            args.run.ask(|host| host.check_interrupt())?;
            args.lua.gc_collect().map(|()| Value::Number(0.0))
        }
        "count" => Ok(Value::Number(args.lua.used_memory() as f64 / 1024.0)),
        "step" => args.lua.gc_step().map(Value::Boolean),
        "stop" | "restart" | "setpause" | "setstepmul" => Ok(Value::Number(0.0)),
        _ => Err(args.bad(0, &format!("invalid option '{option}'"))),
    }
}
