//! CLIENT KILL, CLIENT PAUSE, CLIENT UNBLOCK, and the end of idle clients.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::registry::{Clients, ConnectedClient};
use crate::clock::Now;
use crate::protocol::{ClientKind, Question, Unblocked, Victims, Work};
use crate::types::Command;

/// The end of the current CLIENT PAUSE, and what it holds back.
#[derive(Default)]
pub struct Pause {
    /// False without a pause. Every command reads it.
    is_on: AtomicBool,
    until: Mutex<Option<(Now, bool)>>,
}

impl Pause {
    /// Begins a pause, of writes alone if the flag is set. As in Redis, it neither shortens nor
    /// loosens a pause that is on.
    pub fn begin(&self, now: Now, (until, only_writes): (Now, bool)) {
        let mut pause = self.until.lock();
        let former = pause.filter(|(end, _)| *end > now).unwrap_or((until, only_writes));
        *pause = Some((until.max(former.0), only_writes && former.1));
        self.is_on.store(true, Ordering::Relaxed);
    }

    fn end(&self) {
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
            // As in Redis, a message counts as a write.
            Work::Stamp { .. } | Work::Ask(Question::Publish(_) | Question::Pop { .. }) => {
                (true, true)
            }
            Work::Ask(Question::Unpause) => (false, false),
            Work::Read | Work::ReadLocal | Work::Ask(_) => (false, true),
            Work::Wait
            | Work::WaitFor(_)
            | Work::Flush
            | Work::Close
            | Work::AwaitLevel
            | Work::Delay { .. }
            | Work::Pause(_) => (false, false),
        };
        let (until, only_writes) = (*self.until.lock())?;
        let is_held = if only_writes { is_write } else { is_command };
        Some(until).filter(|until| is_held && *until > now())
    }
}

/// Whether a command of a client waits for an event, so that CLIENT UNBLOCK can end it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Blocked {
    /// The client does not wait, or cannot be unblocked.
    #[default]
    No,
    /// The client waits.
    Yes,
    /// CLIENT UNBLOCK has ended the wait, and the client has no reply yet.
    Ended(Unblocked),
}

impl ConnectedClient {
    /// Marks the client as blocked, unless it is already.
    pub fn block(&self) {
        let mut blocked = self.blocked.lock();
        if *blocked == Blocked::No {
            *blocked = Blocked::Yes;
        }
    }

    /// Ends the client's wait. False if it does not wait.
    pub fn unblock(&self, how: Unblocked) -> bool {
        let mut blocked = self.blocked.lock();
        let waits = *blocked == Blocked::Yes;
        if waits {
            *blocked = Blocked::Ended(how);
            drop(blocked);
            self.wake();
        }
        waits
    }

    /// True if a command of the client waits for an event, or for the end of CLIENT PAUSE.
    pub fn is_blocked(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed) || *self.blocked.lock() != Blocked::No
    }

    /// Whether the client sends commands or listens to channels.
    pub fn kind(&self) -> ClientKind {
        let [channels, patterns, shard, _] = self.latest().1.topics;
        let listens = channels + patterns + shard > 0;
        if listens { ClientKind::PubSub } else { ClientKind::Normal }
    }
}

impl Clients {
    /// Ends CLIENT PAUSE, and wakes all clients that it holds back.
    pub fn unpause(&self) {
        self.pause.end();
        let listed = self.list();
        let paused = listed.iter().filter(|client| client.is_paused.load(Ordering::Relaxed));
        paused.for_each(|client| client.wake());
    }

    /// Closes the clients that have sent no command for longer than `timeout`. Clients that listen
    /// to channels may stay silent.
    pub fn close_idle(&self, timeout: Duration) {
        for client in self.list() {
            let (active, profile) = client.latest();
            let is_waiting = !client.rests.load(Ordering::Relaxed) || profile.topics != [0; 4];
            if !is_waiting && active.elapsed() > timeout {
                client.evict();
            }
        }
    }

    /// Closes the clients that match, and returns their number. `own` is the client that asks: it
    /// gets its reply before it is closed.
    pub fn kill(&self, own: &ConnectedClient, victims: &Victims) -> i64 {
        let mut killed = 0;
        for client in self.list() {
            let is_own = client.id == own.id;
            if client.is_evicted() || is_own && victims.skip_self || !is_victim(&client, victims) {
                continue;
            }
            killed += 1;
            if is_own {
                own.closes_itself.store(true, Ordering::Relaxed);
            } else {
                client.evict();
            }
        }
        killed
    }
}

fn is_victim(client: &ConnectedClient, victims: &Victims) -> bool {
    let Victims { id, address, local_address, user, kind, age, .. } = victims;
    id.is_none_or(|id| id == client.id)
        && address.as_ref().is_none_or(|address| *address == client.address.to_string())
        && local_address.as_ref().is_none_or(|address| *address == client.local_address())
        && user.as_ref().is_none_or(|user| user == client.latest().1.user.name())
        && kind.is_none_or(|kind| kind == client.kind())
        && age.is_none_or(|age| client.since.elapsed().as_secs() >= age)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Expiry, Publication, Value, When};

    fn encoded(commands: &[Command<'_>]) -> Vec<u8> {
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| command.encode(&mut bytes));
        bytes
    }

    #[test]
    fn a_pause_of_writes_holds_what_changes_data_and_messages() {
        let pause = Pause::default();
        let (when, expiry) = (When::Always, Expiry::Never);
        let set = Command::Set { key: b"k", value: b"v", when, get: false, expiry };
        let get = Command::Get { key: b"k" };
        let write = |commands: &[u8]| Work::Write {
            commands: encoded(&[Command::Transaction { watched: Vec::new(), commands }]).into(),
            eventual: false,
            may_take_long: false,
        };
        let reads = write(&encoded(std::slice::from_ref(&get)));
        let writes = write(&encoded(&[get, set]));
        let (channel, message) = (Value::from(*b"c"), Value::from(*b"m"));
        let publication = Publication { is_sharded: false, channel, message };
        let publish = Work::Ask(Question::Publish(publication));
        let holds = |pause: &Pause, work: &Work| pause.holds(|| Now(5), work);
        assert_eq!(holds(&pause, &writes), None, "nothing is paused");
        let until = Now(9);
        pause.begin(Now(5), (until, true));
        assert_eq!([&reads, &Work::Read].map(|work| holds(&pause, work)), [None; 2]);
        assert_eq!([&writes, &publish].map(|work| holds(&pause, work)), [Some(until); 2]);
        assert_eq!(pause.holds(|| until, &writes), None, "its time is over");
        // Neither a shorter pause nor a looser one takes anything away.
        pause.begin(Now(5), (Now(6), false));
        pause.begin(Now(5), (Now(6), true));
        assert_eq!([&reads, &Work::Read].map(|work| holds(&pause, work)), [Some(until); 2]);
        assert_eq!(holds(&pause, &Work::Ask(Question::Unpause)), None);
        pause.end();
        assert_eq!(holds(&pause, &writes), None);
    }
}
