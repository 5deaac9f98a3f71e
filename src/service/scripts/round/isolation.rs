//! Runs a call that may have ended a leader, so that it cannot end this node too.

use super::Round;
use crate::protocol::{Caller, Permits, Reply, ScriptCall};
use crate::script::{Call, Invocation, Resp};
use crate::service::scripts::host::{Interrupted, Task};

const CRASHED: &str = "ERR the script has crashed its interpreter: nothing of it was done";
const NO_INTERPRETER: &str =
    "TRYAGAIN the leader has not run the script, and no process could be started for it";

impl Round {
    /// Runs a suspect call of a script, or of a function of this library.
    pub(super) fn run_isolated(
        &self,
        call: &ScriptCall,
        sha: &[u8; 40],
        text: &[u8],
        function: Option<&str>,
        caller: &mut Caller,
        permits: Permits,
    ) -> Result<Resp, Interrupted> {
        let failed = |text: &'static str| Interrupted::Failed(Reply::error(text));
        let interpreter = self.node.isolated_interpreter().ok_or_else(|| failed(NO_INTERPRETER))?;
        let task = if function.is_some() { Task::Function(call) } else { Task::Script };
        let (keys, args): (Vec<_>, Vec<_>) = (call.keys().collect(), call.args().collect());
        let memory_bytes_max = self.with(|it| it.memory_limit);
        let result = self.hosted(task, caller, call.database, permits, |seed, host| {
            let call = &Call { sha, text, keys: &keys, args: &args, seed };
            interpreter.run(&Invocation { call, function, memory_bytes_max }, host).transpose()
        })?;
        result.ok_or_else(|| failed(CRASHED))
    }
}
