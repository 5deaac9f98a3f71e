//! Passes an EVAL or FCALL to a Lua interpreter. A follower may *delegate* a call: it asks the
//! leader to run the script. If the leader has never reported on such a call, the call is
//! *suspect*: it may have crashed that leader. A suspect call runs in a child process, so that it
//! cannot crash this node too.

use nodesync_lua::{Call, Engine, Invocation, Resp};
use nodesync_protocol::{Caller, Permits, Reply, ScriptCall};
use smallvec::SmallVec;

use super::Round;
use crate::fair_queue::UserId;
use crate::host::{Interrupted, ScriptTask};

const CRASHED: &str = "ERR the script has crashed its interpreter: nothing of it was done";
const NO_INTERPRETER: &str =
    "TRYAGAIN the leader has not run the script, and no process could be started for it";

/// A script, or a library with the name of one of its functions.
pub(super) struct Callee<'a> {
    pub sha: &'a [u8; 40],
    pub text: &'a [u8],
    pub function: Option<&'a str>,
}

/// The task that runs a call.
#[inline]
pub(super) fn task_of<'a>(call: &'a ScriptCall, caller: &Caller) -> ScriptTask<'a> {
    if call.is_function {
        ScriptTask::Function(call, UserId::of(caller.user_name()))
    } else {
        ScriptTask::Script
    }
}

impl Round {
    /// Runs a script or a function with the keys and the arguments of `call`.
    pub(super) fn invoke(
        &self,
        engine: &mut Engine,
        callee: Callee<'_>,
        call: &ScriptCall,
        caller: &mut Caller,
        permits: Permits,
    ) -> Result<Resp, Interrupted> {
        let failed = |text: &'static str| Interrupted::Failed(Reply::error(text));
        let isolated = if call.is_suspect() {
            Some(self.node.isolated_interpreter().ok_or_else(|| failed(NO_INTERPRETER))?)
        } else {
            None
        };
        let Callee { sha, text, function } = callee;
        let task = task_of(call, caller);
        let keys: SmallVec<_, 8> = call.keys().collect();
        let args: SmallVec<_, 8> = call.args().collect();
        let memory_bytes_max = self.with(|it| it.memory_limit);
        let result = self.hosted(task, caller, call.database, permits, |seed, host| {
            let call = &Call { sha, text, keys: &keys, args: &args, seed };
            let invocation = Invocation { call, function, memory_bytes_max };
            match &isolated {
                Some(interpreter) => interpreter.run(&invocation, host).transpose(),
                None => invocation.run(engine, host).map(Some),
            }
        })?;
        result.ok_or_else(|| failed(CRASHED))
    }
}
