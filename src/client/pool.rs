//! The nodes that a client knows, and its open connections.
//!
//! The first node of the list that works serves all calls. The client avoids a failed node for a
//! time that doubles with each failure. Then one call tries the node again, while the other calls
//! still avoid it. If all nodes are avoided, a call pauses and tries the node whose time ends
//! first.
//!
//! The client never uses a node outside of the list. The addresses by which the members know each
//! other may lead to other machines in the client's network, and so to another cluster.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::command::Batch;
use super::{ClientError, Connection, Consistency, Error, Options, Reply, Result};

/// Within the time of one call, a read without a reply is tried at this many nodes.
const READ_ATTEMPTS: u32 = 3;

/// The time for which a node is avoided after its first failure.
const REST_MIN: Duration = Duration::from_millis(50);
/// The longest time for which a node is avoided. After it, a restarted node is used again.
const REST_MAX: Duration = Duration::from_secs(10);
/// The longest pause of a call while all nodes are avoided.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// The function that opens a connection to an address.
pub(super) type Connect = fn(&str, &Options) -> std::result::Result<Connection, Error>;

#[derive(Debug)]
pub(super) struct Pool {
    open: Connect,
    pub(super) options: Options,
    /// Each new connection selects it.
    database: u32,
    /// The longest time of a call, with all its attempts.
    pub(super) timeout: Duration,
    pub(super) connections_max: usize,
    state: Mutex<State>,
    /// Signalled when a call has ended, for one that waits for a connection.
    freed: Condvar,
}

#[derive(Debug)]
struct State {
    nodes: Vec<Node>,
    /// The number of connections in use.
    busy: usize,
    /// Open connections that no call uses, the latest used last.
    idle: VecDeque<Session>,
}

#[derive(Debug)]
struct Node {
    address: String,
    /// The number of failures since the node has last served a call.
    failures: u32,
    last_failure: String,
    avoided_until: Instant,
}

/// An open connection, its node, and the consistency that the node has been told.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) connection: Connection,
    pub(super) node: usize,
    mode: Option<Consistency>,
}

impl Pool {
    pub(super) fn new(
        addresses: Vec<String>,
        open: Connect,
        options: Options,
        database: u32,
        timeout: Duration,
        connections_max: usize,
    ) -> Pool {
        let node = |address| Node {
            address,
            failures: 0,
            last_failure: String::new(),
            avoided_until: Instant::now(),
        };
        let nodes = addresses.into_iter().map(node).collect();
        let state = Mutex::new(State { nodes, busy: 0, idle: VecDeque::new() });
        Pool { open, options, database, timeout, connections_max, state, freed: Condvar::new() }
    }

    /// The longest wait for the reply of one node. A command that may be repeated leaves time for
    /// other nodes. Any other command has one attempt, which gets all the time.
    pub(super) fn reply_timeout(&self, is_repeatable: bool, deadline: Instant) -> Duration {
        let left = deadline.saturating_duration_since(Instant::now());
        if is_repeatable { left.min(self.timeout / READ_ATTEMPTS) } else { left }
    }

    /// The number of nodes in the list.
    pub(super) fn size(&self) -> usize {
        self.state.lock().nodes.len()
    }

    /// A connection for one call. Waits if too many are in use.
    pub(super) fn take(&self, mode: Consistency, deadline: Instant) -> Result<Lease<'_>> {
        let mut state = self.state.lock();
        while state.busy >= self.connections_max {
            if self.freed.wait_until(&mut state, deadline).timed_out() {
                let text = format!("all {} connections are in use", self.connections_max);
                return Err(ClientError::Unavailable(text));
            }
        }
        state.busy += 1;
        drop(state);
        let mut lease = Lease { pool: self, session: None, is_reusable: false };
        lease.session = Some(self.connect(mode, deadline)?);
        Ok(lease)
    }

    /// A connection in the given mode, to the first node that works.
    pub(super) fn connect(&self, mode: Consistency, deadline: Instant) -> Result<Session> {
        loop {
            let node = self.choose(deadline)?;
            // A frozen node still accepts connections. The greeting may be repeated at another
            // node, so leave time for that.
            let timeout = self.reply_timeout(true, deadline);
            let session = match self.reuse(node, mode) {
                Some(session) => Ok(session),
                None => self.dial(node, timeout),
            };
            match session.and_then(|session| session.switch_to(mode, timeout)) {
                Ok(session) => return Ok(session),
                Err(error) if error.is_passing() => self.note(node, Some(&error)),
                Err(error) => return Err(error),
            }
        }
    }

    /// The node to try next, after a pause if all are avoided.
    fn choose(&self, deadline: Instant) -> Result<usize> {
        let mut state = self.state.lock();
        let now = Instant::now();
        let rested = state.nodes.iter().position(|node| node.avoided_until <= now);
        let longest = || (0..state.nodes.len()).min_by_key(|at| state.nodes[*at].avoided_until);
        let at = rested.or_else(longest).expect("a client has an address");
        let node = &mut state.nodes[at];
        let pause = node.avoided_until.saturating_duration_since(now).min(PAUSE_MAX);
        if now + pause >= deadline {
            let why = if node.failures == 0 { "the time is over" } else { &node.last_failure };
            let text = format!("{}: {why}", node.address);
            return Err(ClientError::Unavailable(text));
        }
        if node.failures > 0 {
            // This call finds out whether the node works again. Other calls still avoid it.
            node.avoided_until = now + pause + rest(node.failures);
        }
        drop(state);
        std::thread::sleep(pause);
        Ok(at)
    }

    /// An idle connection to the node, if possible one in the same mode.
    fn reuse(&self, node: usize, mode: Consistency) -> Option<Session> {
        loop {
            let mut state = self.state.lock();
            let fits = |session: &Session| session.node == node && session.mode == Some(mode);
            let at = state.idle.iter().rposition(fits);
            let at = at.or_else(|| state.idle.iter().rposition(|session| session.node == node))?;
            let mut session = state.idle.remove(at)?;
            drop(state);
            if session.connection.is_idle() {
                return Some(session);
            }
        }
    }

    fn dial(&self, node: usize, timeout: Duration) -> Result<Session> {
        let address = self.state.lock().nodes[node].address.clone();
        let connect_timeout = self.options.connect_timeout.min(timeout);
        let options = Options { connect_timeout, timeout, ..self.options.clone() };
        let connection = (self.open)(&address, &options)?.select(self.database)?;
        Ok(Session { connection, node, mode: None })
    }

    /// Notes whether a node has served a call, so that the next calls use it or avoid it.
    pub(super) fn note(&self, node: usize, failure: Option<&ClientError>) {
        let mut state = self.state.lock();
        let node = &mut state.nodes[node];
        match failure {
            None => (node.failures, node.avoided_until) = (0, Instant::now()),
            Some(error) => {
                node.failures = node.failures.saturating_add(1);
                node.avoided_until = Instant::now() + rest(node.failures);
                node.last_failure = error.to_string();
            }
        }
    }
}

/// The time for which a node is avoided after this number of failures in a row. Up to half of it is
/// random, so that clients that have lost the same node do not return together.
fn rest(failures: u32) -> Duration {
    let full = REST_MIN.saturating_mul(1 << (failures - 1).min(16)).min(REST_MAX);
    let random = RandomState::new().hash_one(failures) % 1000;
    full / 2 + full.mul_f64(random as f64 / 2000.0)
}

impl Session {
    /// Tells the node the mode of the next commands, unless the connection already has it.
    fn switch_to(mut self, mode: Consistency, timeout: Duration) -> Result<Session> {
        if self.mode != Some(mode) {
            self.connection.set_timeout(timeout);
            match self.connection.call(&["CONSISTENCY", mode.name()]) {
                Ok(Reply::Error(text)) => return Err(ClientError::from_reply(&text)),
                Ok(_) => self.mode = Some(mode),
                // The command of the caller has not been sent yet, so it is certainly not done.
                Err(error) => return Err(ClientError::Unavailable(error.to_string())),
            }
        }
        Ok(self)
    }

    /// Sends commands, and returns the result of each.
    pub(super) fn exchange(&mut self, batch: &Batch, timeout: Duration) -> Vec<Result<Reply>> {
        self.connection.set_timeout(timeout);
        match self.send(batch) {
            Ok(()) => (0..batch.len).map(|_| self.receive()).collect(),
            Err(error) => vec![Err(error); batch.len],
        }
    }

    pub(super) fn send(&mut self, batch: &Batch) -> Result<()> {
        Ok(self.connection.send(&batch.bytes)?)
    }

    pub(super) fn receive(&mut self) -> Result<Reply> {
        match self.connection.receive()? {
            Reply::Error(text) => Err(ClientError::from_reply(&text)),
            reply => Ok(reply),
        }
    }
}

/// A connection in use by a call. Dropping it closes the connection; [`Lease::finish`] keeps it.
pub(super) struct Lease<'a> {
    pool: &'a Pool,
    session: Option<Session>,
    is_reusable: bool,
}

impl Lease<'_> {
    pub(super) fn session(&mut self) -> &mut Session {
        self.session.as_mut().expect("a lease has a session until it is dropped")
    }

    /// Keeps the connection for later calls, unless its node has failed. The node must not remember
    /// anything of this call, such as watched keys.
    pub(super) fn finish(mut self, failure: Option<&ClientError>) {
        self.is_reusable = failure.is_none();
        self.close(failure);
    }

    /// Ends the call. Closes the connection, unless [`Lease::finish`] keeps it.
    pub(super) fn close(mut self, failure: Option<&ClientError>) {
        self.pool.note(self.session().node, failure);
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let mut state = self.pool.state.lock();
        state.busy -= 1;
        state.idle.extend(self.session.take().filter(|_| self.is_reusable));
        // Close the oldest: it may lead to a failed node.
        if state.idle.len() > self.pool.connections_max {
            state.idle.pop_front();
        }
        self.pool.freed.notify_one();
    }
}
