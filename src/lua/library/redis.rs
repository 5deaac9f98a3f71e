//! The table `redis`: commands, replies and the log.

use std::ffi::CStr;

use mlua::{Error, Result};

use super::{Args, Library};
use crate::call::{CallReply, CallWords, ReplyItem};
use crate::reply::{OnError, push_reply};
use crate::run::Meter;
use crate::version::{redis_version, redis_version_number};
use crate::vm::{ErrorReply, Value};
use crate::{number, sha};

/// The buffers of a longer command are not kept for the next one.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// The first bytes of a command matter for no bound, and counting them costs more than copying.
const UNCOUNTED_BYTES: usize = 4 << 10;

/// The memory of a word beside its bytes, here and at the host.
const WORD_BYTES: usize = 32;

const CONSTANTS: [(&str, u32); 9] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", 3),
];

/// Makes the error for a text that begins with its code.
fn refusal(text: &str) -> Error {
    Error::external(ErrorReply(text.into()))
}

/// Fills the table.
pub(super) fn install(redis: &mut Library<'_, '_>) -> Result<()> {
    for (name, value) in CONSTANTS {
        redis.add_constant(name, Value::Number(value.into()))?;
    }
    redis.add_constant("REDIS_VERSION", Value::String(redis_version().as_bytes()))?;
    redis.add_constant("REDIS_VERSION_NUM", Value::Number(redis_version_number().into()))?;
    redis.add("call", |args| command(args, OnError::Raise))?;
    redis.add("pcall", |args| command(args, OnError::Return))?;
    redis.add("acl_check_cmd", |args| {
        let verdict = with_words(args, |words| args.run.ask(|host| Ok(host.may_call(words))))?;
        let verdict = verdict.map_err(refusal)?.map_err(|text| refusal(&format!("ERR {text}")))?;
        args.stack.push(Value::Boolean(verdict))
    })?;
    redis.add("error_reply", |args| reply(args, c"err", with_code))?;
    redis.add("status_reply", |args| reply(args, c"ok", <[u8]>::to_vec))?;
    redis.add("sha1hex", sha1hex)?;
    redis.add("log", log)?;
    redis.add("setresp", set_resp)?;
    redis.add("set_repl", set_repl)?;
    // Effects are always what is replicated, and there is no debugger.
    redis.add("replicate_commands", |args| args.stack.push(Value::Boolean(true)))?;
    redis.add("breakpoint", |args| args.stack.push(Value::Boolean(false)))?;
    redis.add("debug", |_| Ok(()))
}

/// Adds the helpers of `suspension.lua`.
pub(super) fn install_suspending(natives: &mut Library<'_, '_>) -> Result<()> {
    natives.add("try_call", |args| try_command(args, OnError::Raise))?;
    natives.add("try_pcall", |args| try_command(args, OnError::Return))
}

/// Calls a command. Returns true and its converted reply, or false if the script must yield.
fn try_command(args: &mut Args<'_, '_>, on_error: OnError) -> Result<()> {
    let reply = with_words(args, |words| args.run.ask(|host| host.try_call(words)))?;
    let reply = reply.unwrap_or_else(|text| Some(error(text)));
    args.stack.push(Value::Boolean(reply.is_some()))?;
    reply.map_or(Ok(()), |reply| push_reply(args.stack, reply, on_error))
}

fn error(text: &'static str) -> CallReply {
    CallReply::Scalar(ReplyItem::Error(text))
}

/// Calls a command, and returns its converted reply.
fn command(args: &mut Args<'_, '_>, on_error: OnError) -> Result<()> {
    let reply = with_words(args, |words| args.run.ask(|host| host.call(words)))?;
    push_reply(args.stack, reply.unwrap_or_else(error), on_error)
}

/// Gives the arguments to `body` as the words of a command. The inner error says why they are none.
fn with_words<T>(
    args: &Args<'_, '_>,
    body: impl FnOnce(&CallWords) -> Result<T>,
) -> Result<std::result::Result<T, &'static str>> {
    if args.count() == 0 {
        return Ok(Err("ERR Please specify at least one argument for this redis lib call"));
    }
    let (words, mut meter) = (&mut *args.run.words.borrow_mut(), args.meter());
    let result = match read_words(args, words, &mut meter) {
        Ok(true) => body(words).map(Ok),
        Ok(false) => Ok(Err("ERR Lua redis lib command arguments must be strings or integers")),
        Err(error) => Err(error),
    };
    if words.bytes.len() + size_of_val(&words.ends[..]) > KEPT_BYTES_MAX {
        *words = CallWords::default();
    }
    result
}

/// Replaces `words` by the arguments. False if one of them is neither a string nor a number.
fn read_words(args: &Args<'_, '_>, words: &mut CallWords, meter: &mut Meter<'_>) -> Result<bool> {
    let CallWords { bytes, ends } = words;
    bytes.clear();
    ends.clear();
    meter.spend(args.count() * WORD_BYTES)?;
    let mut printer = number::ArgumentPrinter::default();
    for index in 0..args.count() {
        let word = match args.stack.string_argument(index) {
            Some(word) => word,
            None if let Value::Number(number) = args.value(index) => printer.print(number),
            None => return Ok(false),
        };
        if bytes.len() + word.len() <= UNCOUNTED_BYTES {
            bytes.extend_from_slice(word);
        } else {
            meter.append(bytes, word)?;
        }
        ends.push(bytes.len());
    }
    Ok(true)
}

/// `error_reply` and `status_reply`. As in Redis, they return their own failure and raise nothing.
fn reply(args: &mut Args<'_, '_>, tag: &CStr, make: fn(&[u8]) -> Vec<u8>) -> Result<()> {
    let (tag, text) = match args.value(0) {
        Value::String(text) if args.count() == 1 => (tag, make(text)),
        _ => (c"err", b"ERR wrong number or type of arguments".to_vec()),
    };
    args.stack.push_tagged(tag, Value::String(&text))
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

fn sha1hex(args: &mut Args<'_, '_>) -> Result<()> {
    if args.count() != 1 {
        return Err(refusal("ERR wrong number of arguments"));
    }
    // Redis takes every other type for the empty string.
    let digest = args.string(0).map_or_else(|_| sha(b""), |text| sha(&text));
    args.push_string(&digest)
}

fn log(args: &mut Args<'_, '_>) -> Result<()> {
    if args.count() < 2 {
        return Err(refusal("ERR redis.log() requires two arguments or more."));
    }
    let level = match args.integer(0) {
        Ok(level @ 0..=3) => level as u8,
        Ok(_) => return Err(refusal("ERR Invalid debug level.")),
        Err(_) => return Err(refusal("ERR First argument must be a number (log level).")),
    };
    let mut message = args.output();
    for index in 1..args.count() {
        // Redis leaves out what is neither string nor number.
        if let Ok(text) = args.string(index) {
            message.push(if index > 1 { b" " } else { b"" })?;
            message.push(&text)?;
        }
    }
    args.run.ask(|host| {
        host.log(level, &message.bytes);
        Ok(())
    })
}

fn set_resp(args: &mut Args<'_, '_>) -> Result<()> {
    if args.count() != 1 {
        return Err(refusal("ERR redis.setresp() requires one argument."));
    }
    let Ok(version @ (2 | 3)) = args.integer(0) else {
        return Err(refusal("ERR RESP version must be 2 or 3."));
    };
    args.run.is_resp3.set(version == 3);
    Ok(())
}

/// Checks the flags and ignores them: a write that stayed on one node would let replicas differ.
fn set_repl(args: &mut Args<'_, '_>) -> Result<()> {
    if args.count() != 1 {
        return Err(refusal("ERR redis.set_repl() requires one argument."));
    }
    match args.integer(0).unwrap_or(0) {
        0..=3 => Ok(()),
        _ => Err(refusal(
            "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        )),
    }
}
