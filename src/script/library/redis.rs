//! The table `redis`: commands, replies and the log.

use mlua::{Error, IntoLuaMulti, MultiValue, Result, Value};

use super::{Args, Library};
use crate::script::call::{CallReply, CallWords, ReplyItem};
use crate::script::reply::{ErrorReply, OnError, to_lua};
use crate::script::{convert, number, sha};

/// The buffers of a longer command are not kept for the next one.
const KEPT_BYTES_MAX: usize = 64 << 10;

const CONSTANTS: [(&str, u32); 10] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", 3),
    ("REDIS_VERSION_NUM", 0x07_04_00),
];

fn refusal(text: &str) -> Error {
    Error::external(ErrorReply(format!("ERR {text}").into_bytes()))
}

/// Fills the table.
pub(super) fn install(redis: &Library<'_>) -> Result<()> {
    for (name, value) in CONSTANTS {
        redis.table.raw_set(name, value)?;
    }
    redis.table.raw_set("REDIS_VERSION", "7.4.0")?;
    redis.add("call", |args| command(args, OnError::Raise))?;
    redis.add("pcall", |args| command(args, OnError::Return))?;
    redis.add("acl_check_cmd", |args| {
        let verdict = with_words(args, |words| args.run.ask(|host| Ok(host.may_call(words))))?;
        let verdict = verdict.map_err(|text| Error::external(ErrorReply(text.into())))?;
        verdict.map(Value::Boolean).map_err(|text| refusal(&text))
    })?;
    redis.add("error_reply", |args| reply(args, "err", with_code))?;
    redis.add("status_reply", |args| reply(args, "ok", <[u8]>::to_vec))?;
    redis.add("sha1hex", sha1hex)?;
    redis.add("log", log)?;
    redis.add("setresp", set_resp)?;
    redis.add("set_repl", set_repl)?;
    // Effects are always what is replicated, and there is no debugger.
    redis.add("replicate_commands", |_| Ok(Value::Boolean(true)))?;
    redis.add("breakpoint", |_| Ok(Value::Boolean(false)))?;
    redis.add("debug", |_| Ok(()))
}

/// Adds the helpers of `suspension.lua`.
pub(super) fn install_suspending(natives: &Library<'_>) -> Result<()> {
    natives.add("try_call", |args| try_command(args, OnError::Raise))?;
    natives.add("try_pcall", |args| try_command(args, OnError::Return))
}

/// Calls a command. Returns true and its converted reply, or false if the script must yield.
fn try_command(args: &Args<'_>, on_error: OnError) -> Result<MultiValue> {
    let reply = with_words(args, |words| args.run.ask(|host| host.try_call(words)))?;
    match reply.unwrap_or_else(|text| Some(error(text))) {
        Some(reply) => {
            (true, to_lua(args.lua, args.run, reply, on_error)?).into_lua_multi(args.lua)
        }
        None => false.into_lua_multi(args.lua),
    }
}

fn error(text: &'static str) -> CallReply {
    CallReply::Scalar(ReplyItem::Error(text))
}

/// Calls a command, and returns its converted reply.
fn command(args: &Args<'_>, on_error: OnError) -> Result<Value> {
    let reply = with_words(args, |words| args.run.ask(|host| host.call(words)))?;
    to_lua(args.lua, args.run, reply.unwrap_or_else(error), on_error)
}

/// Gives the arguments to `body` as the words of a command. The inner error says why they are none.
fn with_words<T>(
    args: &Args<'_>,
    body: impl FnOnce(&CallWords) -> Result<T>,
) -> Result<std::result::Result<T, &'static str>> {
    if args.values.is_empty() {
        return Ok(Err("ERR Please specify at least one argument for this redis lib call"));
    }
    let (mut words, mut meter) = (args.run.words.take(), args.meter());
    meter.spend(size_of_val(&args.values[..]))?;
    for value in &args.values {
        let bytes = &mut words.bytes;
        match (value, number::of(value)) {
            (Value::String(string), _) => meter.append(bytes, &string.as_bytes())?,
            (_, Some(number)) => number::with_argument(number, |text| meter.append(bytes, text))?,
            _ => return Ok(Err("ERR Lua redis lib command arguments must be strings or integers")),
        }
        words.ends.push(words.bytes.len());
    }
    let result = body(&words);
    if words.bytes.len() + size_of_val(&words.ends[..]) <= KEPT_BYTES_MAX {
        words.bytes.clear();
        words.ends.clear();
        args.run.words.set(words);
    }
    result.map(Ok)
}

/// `error_reply` and `status_reply`. As in Redis, they return their own failure and raise nothing.
fn reply(args: &Args<'_>, tag: &str, make: fn(&[u8]) -> Vec<u8>) -> Result<Value> {
    let (tag, text) = match &args.values[..] {
        [Value::String(text)] => (tag, make(&text.as_bytes())),
        _ => ("err", b"ERR wrong number or type of arguments".to_vec()),
    };
    convert::tagged(args.lua, tag, Value::String(args.lua.create_string(text)?))
}

/// The first of several words is the code of an error. A single word gets the code `ERR`.
fn with_code(text: &[u8]) -> Vec<u8> {
    let text = text.strip_prefix(b"-").unwrap_or(text);
    let (code, mut message) = match text.iter().position(|&byte| byte == b' ') {
        Some(blank) => (&text[..blank], &text[blank + 1..]),
        None => (&b"ERR"[..], text),
    };
    while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = message {
        message = rest;
    }
    [code, b" ", message].concat()
}

fn sha1hex(args: &Args<'_>) -> Result<Value> {
    if args.values.len() != 1 {
        return Err(refusal("wrong number of arguments"));
    }
    // Redis takes every other type for the empty string.
    let digest = args.string(0).map_or_else(|_| sha(b""), |text| sha(&text.as_bytes()));
    args.lua.create_string(digest).map(Value::String)
}

fn log(args: &Args<'_>) -> Result<()> {
    if args.values.len() < 2 {
        return Err(refusal("redis.log() requires two arguments or more."));
    }
    let level = match args.integer(0) {
        Ok(level @ 0..=3) => level as u8,
        Ok(_) => return Err(refusal("Invalid debug level.")),
        Err(_) => return Err(refusal("First argument must be a number (log level).")),
    };
    let mut message = args.output();
    for index in 1..args.values.len() {
        // Redis leaves out what is neither string nor number.
        if let Ok(text) = args.string(index) {
            message.push(if index > 1 { b" " } else { b"" })?;
            message.push(&text.as_bytes())?;
        }
    }
    args.run.ask(|host| {
        host.log(level, &message.bytes);
        Ok(())
    })
}

fn set_resp(args: &Args<'_>) -> Result<()> {
    if args.values.len() != 1 {
        return Err(refusal("redis.setresp() requires one argument."));
    }
    let Ok(version @ (2 | 3)) = args.integer(0) else {
        return Err(refusal("RESP version must be 2 or 3."));
    };
    args.run.is_resp3.set(version == 3);
    Ok(())
}

/// Checks the flags and ignores them: a write that stayed on one node would let replicas differ.
fn set_repl(args: &Args<'_>) -> Result<()> {
    if args.values.len() != 1 {
        return Err(refusal("redis.set_repl() requires one argument."));
    }
    match args.integer(0).unwrap_or(0) {
        0..=3 => Ok(()),
        _ => Err(refusal(
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        )),
    }
}
