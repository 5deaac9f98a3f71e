//! The table `redis`: commands, replies and the log.

use mlua::{BorrowedBytes, Error, IntoLuaMulti, MultiValue, Result, Value};

use super::{Args, Library};
use crate::script::{convert, number, sha};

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

/// An error that a script sees as `{err = text}`. The text begins with its code.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.escape_ascii())]
pub(super) struct ErrorReply(pub Vec<u8>);

fn refusal(text: &str) -> Error {
    Error::external(ErrorReply(format!("ERR {text}").into_bytes()))
}

/// Fills the table.
pub(super) fn install(redis: &Library<'_>) -> Result<()> {
    for (name, value) in CONSTANTS {
        redis.table.raw_set(name, value)?;
    }
    redis.table.raw_set("REDIS_VERSION", "7.4.0")?;
    redis.add("call", |args| value_or_raise(args, &command(args)?))?;
    redis.add("pcall", |args| value(args, &command(args)?))?;
    redis.add("acl_check_cmd", |args| {
        let verdict = with_words(args, |words| args.run.ask(|host| Ok(host.may_call(words))))?;
        verdict.map_err(refusal)?.map(Value::Boolean).map_err(|text| refusal(&text))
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
    natives.add("try_call", |args| try_command(args, value_or_raise))?;
    natives.add("try_pcall", |args| try_command(args, value))
}

/// The result of `redis.pcall` for a reply.
fn value(args: &Args<'_>, reply: &[u8]) -> Result<Value> {
    convert::reply_to_lua(args.lua, args.run, reply)
}

/// The result of `redis.call` for a reply.
fn value_or_raise(args: &Args<'_>, mut reply: &[u8]) -> Result<Value> {
    if reply.starts_with(b"-") {
        let (_, text) = convert::take_line(&mut reply)?;
        return Err(Error::external(ErrorReply(text.to_vec())));
    }
    value(args, reply)
}

/// Calls a command. Returns true and its converted reply, or false if the script must yield.
fn try_command(
    args: &Args<'_>,
    convert: fn(&Args<'_>, &[u8]) -> Result<Value>,
) -> Result<MultiValue> {
    let is_resp3 = args.run.is_resp3.get();
    let reply = with_words(args, |words| args.run.ask(|host| host.try_call(words, is_resp3)))?;
    match reply.unwrap_or_else(|text| Some(error_bytes(text))) {
        Some(reply) => (true, convert(args, &reply)?).into_lua_multi(args.lua),
        None => false.into_lua_multi(args.lua),
    }
}

fn error_bytes(text: &str) -> Vec<u8> {
    format!("-ERR {text}\r\n").into_bytes()
}

/// Calls a command, and returns the bytes of its reply.
fn command(args: &Args<'_>) -> Result<Vec<u8>> {
    let is_resp3 = args.run.is_resp3.get();
    let reply = with_words(args, |words| args.run.ask(|host| host.call(words, is_resp3)))?;
    Ok(reply.unwrap_or_else(error_bytes))
}

/// An argument of a command. A string stays in Lua's heap.
enum Word {
    String(BorrowedBytes),
    Number(String),
}

/// Gives the arguments to `body` as the words of a command. The inner error says why they are none.
fn with_words<T>(
    args: &Args<'_>,
    body: impl FnOnce(&[&[u8]]) -> Result<T>,
) -> Result<std::result::Result<T, &'static str>> {
    if args.values.is_empty() {
        return Ok(Err("Please specify at least one argument for this redis lib call"));
    }
    let mut held = Vec::with_capacity(args.values.len());
    for value in &args.values {
        held.push(match (value, number::of(value)) {
            (Value::String(string), _) => Word::String(string.as_bytes()),
            (_, Some(number)) => Word::Number(number::argument(number)),
            _ => return Ok(Err("Lua redis lib command arguments must be strings or integers")),
        });
    }
    let words = held.iter().map(|word| match word {
        Word::String(bytes) => &bytes[..],
        Word::Number(text) => text.as_bytes(),
    });
    let words: Vec<&[u8]> = words.collect();
    // The host copies each word, even if all are the same string.
    let mut meter = args.meter();
    meter.spend(words.iter().map(|word| word.len() + size_of::<Word>()).sum())?;
    body(&words).map(Ok)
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
