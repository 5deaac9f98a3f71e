//! The parts of Lua's base library, and of the prelude, that cannot be written in Lua.

use mlua::{RegistryKey, Result, Table};

use super::{Args, Library};
use crate::run::LONG_STRING_BYTES;
use crate::vm::{OUT_OF_MEMORY, Value};
use crate::{Aborted, source, varargs};

/// The compiler needs about this much memory for a byte of dense source.
const COMPILER_BYTES_PER_BYTE: usize = 64;

/// The name under which the registry has the globals for `load`.
const GLOBALS: &str = "globals";

/// Adds the helpers of the prelude.
pub(super) fn install(natives: &mut Library<'_, '_>, globals: &RegistryKey) -> Result<()> {
    natives.add_constant("OUT_OF_MEMORY", Value::String(OUT_OF_MEMORY.as_bytes()))?;
    natives.add_constant("PACK", Value::String(varargs::PACK.as_bytes()))?;
    natives.add("abort_for_memory", |args| Err(args.run.abort(Aborted::OutOfMemory)))?;
    natives.add_constant("LONG_STRING_BYTES", Value::Number(LONG_STRING_BYTES as f64))?;
    natives
        .add("probe_string", |args| args.run.probe_string(args.lua, args.integer(0)? as usize))?;
    natives.add("find", find)?;
    let lua = natives.stack.lua();
    lua.set_named_registry_value(GLOBALS, lua.registry_value::<Table>(globals)?)?;
    natives.add("load", load)
}

/// `os.clock`.
pub(super) fn clock(args: &mut Args<'_, '_>) -> Result<()> {
    args.push_number(args.run.ask(|host| Ok(host.seconds()))?)
}

/// `string.find` for a plain text, in linear time. Luau's takes the product of both lengths.
fn find(args: &mut Args<'_, '_>) -> Result<()> {
    let (subject, needle) = (args.string(0)?, args.string(1)?);
    let length = subject.len() as i64;
    let start = match args.integer_or(2, 1)? {
        from_end @ ..0 => length + from_end,
        position => position - 1,
    };
    let start = start.clamp(0, length) as usize;
    match memchr::memmem::find(&subject[start..], &needle) {
        Some(at) => {
            args.push_number((start + at + 1) as f64)?;
            args.push_number((start + at + needle.len()) as f64)
        }
        None => args.stack.push(Value::Nil),
    }
}

/// `loadstring(text, name)`. The text is always source.
fn load(args: &mut Args<'_, '_>) -> Result<()> {
    let text = args.string(0)?;
    // Compiling is slow beside a step, so the host is asked each time.
    args.run.ask(|host| host.check_interrupt())?;
    let mut meter = args.meter();
    meter.spend(text.len().min(source::BYTES_MAX) * COMPILER_BYTES_PER_BYTE)?;
    let name = if args.has(1) { args.string(1)? } else { args.string(0)? };
    let name = chunk_name(&name);
    match source::compile(&text) {
        Ok(bytecode) => {
            let globals = args.lua.named_registry_value(GLOBALS)?;
            let function = source::load(args.lua, &bytecode, &name, globals)?;
            args.stack.push_registered(&function);
            args.lua.remove_registry_value(function)
        }
        Err(problem) => {
            args.stack.push(Value::Nil)?;
            args.push_string(format!("{name}:{problem}").as_bytes())
        }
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
pub(super) fn collect_garbage(args: &mut Args<'_, '_>) -> Result<()> {
    let option = if args.has(0) { args.string(0)? } else { b"collect".into() };
    match &*String::from_utf8_lossy(&option) {
        "collect" => {
            args.run.ask(|host| host.check_interrupt())?;
            args.lua.gc_collect()?;
            args.push_number(0.0)
        }
        "count" => args.push_number(args.lua.used_memory() as f64 / 1024.0),
        "step" => args.stack.push(Value::Boolean(args.lua.gc_step()?)),
        "stop" | "restart" | "setpause" | "setstepmul" => args.push_number(0.0),
        option => Err(args.bad(0, &format!("invalid option '{option}'"))),
    }
}
