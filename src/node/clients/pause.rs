//! CLIENT PAUSE: holds back all commands, or only writes, until a given time.
//!
//! Every command must check for a pause, so the check is one atomic load while there is none.

use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_base::clock::Now;
use nodesync_commands::Command;
use nodesync_protocol::NodeRequest;
use nodesync_service::Work;
use parking_lot::Mutex;

/// The end time and the mode of the current CLIENT PAUSE.
#[derive(Default)]
pub struct Pause {
    /// False without a pause. Every command reads this flag, and needs the lock only if it is set.
    is_on: AtomicBool,
    until: Mutex<Option<(Now, bool)>>,
}

impl Pause {
    /// Begins a pause that ends at `until`. As in Redis, a new pause neither shortens nor loosens
    /// the current one.
    pub fn begin(&self, now: Now, (until, only_writes): (Now, bool)) {
        let mut pause = self.until.lock();
        let former = pause.filter(|(end, _)| *end > now).unwrap_or((until, only_writes));
        *pause = Some((until.max(former.0), only_writes && former.1));
        self.is_on.store(true, Ordering::Relaxed);
    }

    /// Ends the pause.
    pub(super) fn end(&self) {
        let mut pause = self.until.lock();
        *pause = None;
        self.is_on.store(false, Ordering::Relaxed);
    }

    /// The end of the pause, if there is one.
    pub fn until(&self, now: Now) -> Option<Now> {
        if !self.is_on.load(Ordering::Relaxed) {
            return None;
        }
        self.until.lock().map(|(until, _)| until).filter(|until| *until > now)
    }

    /// The time until which `work` has to wait, if it has to. CLIENT UNPAUSE never does.
    pub fn holds(&self, now: impl FnOnce() -> Now, work: &Work) -> Option<Now> {
        if !self.is_on.load(Ordering::Relaxed) {
            return None;
        }
        let (is_write, is_command) = match work {
            Work::Write { commands, .. } => (Command::any_changes_data(commands), true),
            Work::Script { may_write } => (*may_write, true),
            // As in Redis, PUBLISH counts as a write.
            Work::Stamp { .. } | Work::Ask(NodeRequest::Publish(_) | NodeRequest::Pop { .. }) => {
                (true, true)
            }
            Work::Ask(NodeRequest::Migrate(_)) => (true, true),
            Work::Ask(NodeRequest::Search(call)) => (call.row.is_write(), true),
            Work::Ask(NodeRequest::Unpause | NodeRequest::Level) => (false, false),
            Work::Read | Work::ReadLocal | Work::Ask(_) => (false, true),
            Work::Wait
            | Work::WaitFor(_)
            | Work::Flush
            | Work::Close
            | Work::Resume
            | Work::AwaitMemory
            | Work::Delay { .. }
            | Work::Pause(_) => (false, false),
        };
        let (until, only_writes) = (*self.until.lock())?;
        let is_held = if only_writes { is_write } else { is_command };
        Some(until).filter(|until| is_held && *until > now())
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{Expiry, Publication, Value};
    use nodesync_commands::{Exec, Get, Set, When};

    use super::*;

    fn encoded(commands: &[Command<'_>]) -> Vec<u8> {
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| command.encode(&mut bytes));
        bytes
    }

    #[test]
    fn a_pause_of_writes_holds_what_changes_data_and_messages() {
        let pause = Pause::default();
        let (when, expiry) = (When::Always, Expiry::Never);
        let set = Command::Set(Set { key: b"k", value: b"v", when, get: false, expiry });
        let get = Command::Get(Get { key: b"k" });
        let write = |commands: &[u8]| Work::Write {
            commands: encoded(&[Command::Exec(Exec { watched: Vec::new(), commands })]).into(),
            eventual: false,
            may_take_long: false,
        };
        let reads = write(&encoded(std::slice::from_ref(&get)));
        let writes = write(&encoded(&[get, set]));
        let (channel, message) = (Value::from(*b"c"), Value::from(*b"m"));
        let publication = Publication { is_sharded: false, channel, message };
        let publish = Work::Ask(NodeRequest::Publish(publication));
        let holds = |pause: &Pause, work: &Work| pause.holds(|| Now(5), work);
        assert_eq!(holds(&pause, &writes), None, "nothing is paused");
        let until = Now(9);
        pause.begin(Now(5), (until, true));
        assert_eq!([&reads, &Work::Read].map(|work| holds(&pause, work)), [None; 2]);
        assert_eq!([&writes, &publish].map(|work| holds(&pause, work)), [Some(until); 2]);
        assert_eq!(pause.holds(|| until, &writes), None, "its time is over");
        // Neither a shorter pause nor a looser one weakens the current pause.
        pause.begin(Now(5), (Now(6), false));
        pause.begin(Now(5), (Now(6), true));
        assert_eq!([&reads, &Work::Read].map(|work| holds(&pause, work)), [Some(until); 2]);
        assert_eq!(holds(&pause, &Work::Ask(NodeRequest::Unpause)), None);
        pause.end();
        assert_eq!(holds(&pause, &writes), None);
    }
}
