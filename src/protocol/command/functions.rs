//! Parses FCALL and the FUNCTION subcommands.
//!
//! Most become a [`JobStep`]: a parsed command that the node's Lua interpreter runs later, on its
//! own thread. FUNCTION KILL and STATS must not wait for a running function, so they become a
//! [`NodeRequest`], which the node answers at once.

use bytes::Bytes;
use nodesync_base::types::libraries::Libraries;
use nodesync_base::types::parse_integer;
use nodesync_commands::rdb::{Error, payload};
use nodesync_commands::table::{Args, Reply, check_len, excerpt, misused};

use crate::command::connection::submit;
use crate::command::node_request::NodeRequest;
use crate::command::scripting::{check_flush, keys};
use crate::command::spec::HandlerResult;
use crate::command::step::{JobStep, LibraryStep, ScriptCall};
use crate::connection::state::ConnState;

/// The longest pattern of FUNCTION LIST, which is matched against thousands of names.
const PATTERN_BYTES_MAX: usize = 1 << 10;

/// `FCALL function numkeys [key …] [arg …]`
pub fn fcall(args: Args<'_>) -> Result<JobStep, Reply> {
    call(args, false)
}

/// `FCALL_RO function numkeys [key …] [arg …]`
pub fn fcall_ro(args: Args<'_>) -> Result<JobStep, Reply> {
    call(args, true)
}

fn call(args: Args<'_>, is_read_only: bool) -> Result<JobStep, Reply> {
    parse_integer(args.at(2)).ok_or(Reply::error("ERR Bad number of keys provided"))?;
    Ok(JobStep::Run(ScriptCall::of_function(args, keys(args)?, is_read_only)))
}

/// `FUNCTION LOAD [REPLACE] function-code`
pub fn load(args: Args<'_>) -> Result<JobStep, Reply> {
    let last = args.count() - 1;
    if let Some(index) = (2..last).find(|index| !args.is(*index, "replace")) {
        return Err(Reply::error(format!("ERR Unknown option given: {}", one_line(args, index))));
    }
    let code = Bytes::copy_from_slice(args.at(last));
    Ok(JobStep::Library(LibraryStep::Load { code, replaces: last > 2 }))
}

/// `FUNCTION RESTORE serialized-value [FLUSH|APPEND|REPLACE]`
pub fn restore(args: Args<'_>) -> Result<JobStep, Reply> {
    let (replaces, flushes) = match args.count() {
        3 => (false, false),
        4 if ["flush", "append", "replace"].iter().any(|policy| args.is(3, policy)) => {
            (args.is(3, "replace"), args.is(3, "flush"))
        }
        4 => {
            return Err(Reply::error(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
        _ => return Err(misused(args)),
    };
    let codes = match Libraries::codes_in(args.at(2)) {
        Some(codes) => codes,
        None => payload::restore_libraries(args.at(2)).map_err(|error| match error {
            Error::NotRdb => Reply::error("ERR DUMP payload version or checksum are wrong"),
            error => Reply::error(format!("ERR {error}")),
        })?,
    };
    Ok(JobStep::Library(LibraryStep::Restore { codes, replaces, flushes }))
}

/// `FUNCTION DELETE library-name`
pub fn delete(args: Args<'_>) -> Result<JobStep, Reply> {
    Ok(JobStep::Library(LibraryStep::Delete(Bytes::copy_from_slice(args.at(2)))))
}

/// `FUNCTION FLUSH [ASYNC|SYNC]`
pub fn flush(args: Args<'_>) -> Result<JobStep, Reply> {
    check_flush(args, "ERR FUNCTION FLUSH only supports SYNC|ASYNC option")?;
    Ok(JobStep::Library(LibraryStep::Flush))
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`
pub fn list(args: Args<'_>) -> Result<JobStep, Reply> {
    let (mut pattern, mut with_code, mut index) = (None, false, 2);
    while index < args.count() {
        if !with_code && args.is(index, "withcode") {
            with_code = true;
        } else if pattern.is_none() && args.is(index, "libraryname") {
            index += 1;
            let word = args.rest(index).next();
            pattern = Some(word.ok_or(Reply::error("ERR library name argument was not given"))?);
        } else {
            return Err(Reply::error(format!("ERR Unknown argument {}", one_line(args, index))));
        }
        index += 1;
    }
    check_len("pattern", pattern.unwrap_or_default(), PATTERN_BYTES_MAX)?;
    Ok(JobStep::Library(LibraryStep::List {
        pattern: pattern.map(Bytes::copy_from_slice),
        with_code,
    }))
}

/// An argument as an error quotes it, on one line. The argument may be a library's source code.
fn one_line(args: Args<'_>, index: usize) -> String {
    excerpt(args.at(index)).replace(['\r', '\n'], " ")
}

/// `FUNCTION DUMP`
pub fn dump(_: Args<'_>) -> Result<JobStep, Reply> {
    Ok(JobStep::Library(LibraryStep::Dump))
}

/// `FUNCTION KILL`
pub fn kill(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::KillScript { is_function: true })
}

/// `FUNCTION STATS`. The node answers it, because a step would wait for the running function.
pub fn stats(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::FunctionStats)
}
