//! Parses EVAL, EVALSHA and the SCRIPT subcommands into a [`JobStep`]: a command that the node's
//! Lua interpreter runs later, on its own thread. SCRIPT KILL must not wait for the interpreter, so
//! it becomes a [`NodeRequest`], which the node answers at once.

use nodesync_commands::table::{Args, Reply, integer, misused};

use crate::command::connection::submit;
use crate::command::node_request::NodeRequest;
use crate::command::spec::HandlerResult;
use crate::command::step::{JobStep, ScriptCall};
use crate::connection::state::ConnState;

/// `EVAL script numkeys [key …] [arg …]`
pub fn eval(args: Args<'_>) -> Result<JobStep, Reply> {
    Ok(JobStep::Run(ScriptCall::new(args, keys(args)?, false, false)))
}

/// `EVAL_RO script numkeys [key …] [arg …]`
pub fn eval_ro(args: Args<'_>) -> Result<JobStep, Reply> {
    Ok(JobStep::Run(ScriptCall::new(args, keys(args)?, false, true)))
}

/// `EVALSHA sha1 numkeys [key …] [arg …]`
pub fn evalsha(args: Args<'_>) -> Result<JobStep, Reply> {
    Ok(JobStep::Run(ScriptCall::new(args, keys(args)?, true, false)))
}

/// `EVALSHA_RO sha1 numkeys [key …] [arg …]`
pub fn evalsha_ro(args: Args<'_>) -> Result<JobStep, Reply> {
    Ok(JobStep::Run(ScriptCall::new(args, keys(args)?, true, true)))
}

/// Parses and checks the `numkeys` argument.
pub(super) fn keys(args: Args<'_>) -> Result<usize, Reply> {
    match usize::try_from(integer(args.at(2))?) {
        Ok(keys) if keys <= args.rest(3).len() => Ok(keys),
        Ok(_) => Err(Reply::error("ERR Number of keys can't be greater than number of args")),
        Err(_) => Err(Reply::error("ERR Number of keys can't be negative")),
    }
}

/// `SCRIPT LOAD script`
pub fn load(args: Args<'_>) -> Result<JobStep, Reply> {
    Ok(JobStep::Load(args.at(2).to_vec()))
}

/// `SCRIPT EXISTS sha1 …`
pub fn exists(args: Args<'_>) -> Result<JobStep, Reply> {
    Ok(JobStep::Exists(args.rest(2).map(<[u8]>::to_ascii_lowercase).collect()))
}

/// `SCRIPT SHOW sha1` (Valkey 8)
pub fn show(args: Args<'_>) -> Result<JobStep, Reply> {
    Ok(JobStep::Show(args.at(2).to_ascii_lowercase()))
}

/// `SCRIPT FLUSH [ASYNC|SYNC]`
pub fn flush(args: Args<'_>) -> Result<JobStep, Reply> {
    check_flush(args, "ERR SCRIPT FLUSH only support SYNC|ASYNC option").map(|()| JobStep::Flush)
}

pub(super) fn check_flush(args: Args<'_>, complaint: &'static str) -> Result<(), Reply> {
    match args.count() {
        2 => Ok(()),
        3 if args.is(2, "sync") || args.is(2, "async") => Ok(()),
        3 => Err(Reply::error(complaint)),
        _ => Err(misused(args)),
    }
}

/// `SCRIPT KILL`
pub fn kill(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::KillScript { is_function: false })
}
