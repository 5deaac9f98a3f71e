//! A session that goes on at another node when its own one dies.
//!
//! A command is sent again only if it was certainly not sent. What a connection holds, such as an
//! open transaction, is gone with it: the commands that follow are refused up to EXEC or DISCARD,
//! because outside of the transaction they would do something else.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nodesync_client::{Client, Connection, Error, Options, Reply, encode};
use nodesync_node::config::{CallError, ConnectionInfo, Denial};
use nodesync_node::health::Report;

use crate::tools::exit::{IO, ToolError, VIOLATION};

/// How often a wait looks whether the user has interrupted it.
const PAUSE: Duration = Duration::from_millis(100);

/// The longest time in which another node answers, as long as there are others to try.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// What a connection holds for the commands to come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Held {
    /// What WATCH has seen.
    Watch,
    /// The commands since MULTI.
    Transaction,
}

/// A session with a cluster.
#[derive(Debug)]
pub struct Session {
    options: Options,
    /// The node that serves the session, and the others that it has named.
    nodes: Vec<String>,
    connection: Option<Connection>,
    held: Option<Held>,
    /// The command that has chosen the session's consistency, for the next connection.
    consistency: Option<Vec<String>>,
    /// The selected database, for the next connection.
    database: u32,
    /// The commands of the open transaction. They change the session only if EXEC runs them.
    queued: Vec<Vec<String>>,
    /// Set when the user presses Ctrl-C.
    interrupted: Arc<AtomicBool>,
}

impl Session {
    /// A session that begins at the first reachable one of these nodes.
    pub fn new(info: ConnectionInfo, interrupted: Arc<AtomicBool>) -> Session {
        let ConnectionInfo { addresses, options, database, .. } = info;
        Session {
            options,
            nodes: addresses,
            connection: None,
            held: None,
            consistency: None,
            database,
            queued: Vec::new(),
            interrupted,
        }
    }

    /// The address of the node that serves the session.
    pub fn address(&self) -> &str {
        &self.nodes[0]
    }

    /// The selected database.
    pub fn database(&self) -> u32 {
        self.database
    }

    /// What the connection holds for the commands to come.
    pub fn held(&self) -> Option<Held> {
        self.held
    }

    /// True if that is gone, and the session waits for the end of the transaction.
    pub fn has_lost_it(&self) -> bool {
        self.held.is_some() && self.connection.is_none()
    }

    /// True after Ctrl-C, until the next command begins.
    pub fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }

    /// Begins a command of the user.
    pub fn begin(&self) {
        self.interrupted.store(false, Ordering::Relaxed);
    }

    /// Sends a command and waits for its reply.
    ///
    /// # Errors
    /// A sentence for the user: why there is no reply, and whether the command may be done.
    pub fn call<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Result<Reply, ToolError> {
        let name = words.first().map(|name| name.as_ref().to_ascii_uppercase());
        let name = name.as_deref().unwrap_or_default();
        if name == b"RESET" {
            // A new connection is as good as one that is reset.
            self.held = None;
        }
        let result = self.exchange(words);
        self.held = match (name, self.held) {
            // Whatever comes of it.
            (b"EXEC" | b"DISCARD", _) | (b"UNWATCH", Some(Held::Watch)) => None,
            // MULTI is refused, too, and so is all up to its EXEC.
            (b"MULTI", Some(_)) if self.has_lost_it() => Some(Held::Transaction),
            (_, held) => held,
        };
        result
    }

    fn exchange<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Result<Reply, ToolError> {
        let mut bytes = Vec::new();
        encode(words, &mut bytes);
        let mut connection = self.connected()?;
        let mut sent = connection.send(&bytes);
        if let Err(Error::NotSent(_)) = sent {
            connection = self.connected()?;
            sent = connection.send(&bytes);
        }
        sent.map_err(|error| self.lost(&error))?;
        let begun = Instant::now();
        while begun.elapsed() < self.options.timeout {
            if self.is_interrupted() {
                return Err((IO, "interrupted: the command may have been executed".into()));
            }
            match connection.wait(PAUSE) {
                Ok(false) => continue,
                Ok(true) => {}
                // As in Redis, a node confirms SHUTDOWN by closing the connection.
                Err(Error::Lost(error))
                    if error.kind() == ErrorKind::UnexpectedEof && is_shutdown(words) =>
                {
                    return Ok(Reply::Simple("OK".into()));
                }
                Err(error) => return Err(self.lost(&error)),
            }
            let reply = connection.receive().map_err(|error| self.lost(&error))?;
            self.connection = Some(connection);
            let texts = words.iter().map(|word| String::from_utf8_lossy(word.as_ref()));
            self.learn(texts.map(String::from).collect(), &reply);
            return Ok(reply);
        }
        let text = format!(
            "{} has not answered in time: the command may have been executed",
            self.address()
        );
        Err((IO, text))
    }

    /// Sends a command after which the node speaks unasked, and hands each message to `hear`,
    /// until the user interrupts it. The connection is good for nothing else afterwards.
    ///
    /// # Errors
    /// A sentence for the user: the connection is lost.
    pub fn listen(
        &mut self,
        words: &[Vec<u8>],
        mut hear: impl FnMut(Reply),
    ) -> Result<(), ToolError> {
        let mut connection = self.connected()?;
        let mut bytes = Vec::new();
        encode(words, &mut bytes);
        connection.send(&bytes).map_err(|error| self.lost(&error))?;
        while !self.is_interrupted() {
            if connection.wait(PAUSE).map_err(|error| self.lost(&error))? {
                hear(connection.receive().map_err(|error| self.lost(&error))?);
            }
        }
        Ok(())
    }

    /// A client of all nodes that the session knows.
    ///
    /// # Errors
    /// A sentence for the user: no node answers.
    pub fn client(&self) -> Result<Client, String> {
        let options =
            Options { resp3: false, connect_timeout: CONNECT_MAX, ..self.options.clone() };
        let client =
            Client::builder().options(options).database(self.database).connect(&self.nodes);
        client.map_err(|error| error.to_string())
    }

    /// The role of the node that serves the session, as INFO names it. Connects if need be, and
    /// learns of the other nodes.
    pub fn role(&mut self) -> Result<Option<String>, ToolError> {
        let Reply::Bulk(text) = self.call(&["INFO", "raft"])? else { return Ok(None) };
        let report = Report::parse(&String::from_utf8_lossy(&text));
        for peer in &report.peers {
            if !self.nodes.contains(&peer.address) {
                self.nodes.push(peer.address.clone());
            }
        }
        Ok(Some(report.text("raft_role").to_owned()))
    }

    /// Takes the connection if it is alive; else connects to the same node or another one.
    fn connected(&mut self) -> Result<Connection, ToolError> {
        if let Some(mut connection) = self.connection.take()
            && connection.is_idle()
        {
            return Ok(connection);
        }
        if self.held.is_some() {
            let text = "the transaction is gone with its connection: not done, like all that \
                        follows up to EXEC or DISCARD";
            return Err((VIOLATION, text.into()));
        }
        let mut last = String::new();
        for at in 0..self.nodes.len() {
            let mut options = self.options.clone();
            if self.nodes.len() > 1 {
                options.connect_timeout = options.connect_timeout.min(CONNECT_MAX);
            }
            let connection = Connection::connect(&self.nodes[at], &options);
            match connection.and_then(|connection| connection.select(self.database)) {
                Ok(mut connection) => {
                    if let Some(words) = &self.consistency {
                        connection.call(words).map_err(|error| self.lost(&error))?;
                    }
                    self.nodes[..=at].rotate_right(1);
                    return Ok(connection);
                }
                // Another node would say the same.
                Err(Error::Refused(text)) => {
                    return Err((VIOLATION, CallError::reply(&text).to_string()));
                }
                Err(error) => last = format!("{}: {}", self.nodes[at], CallError::from(error)),
            }
        }
        let text = match self.nodes.len() {
            1 => last,
            count => format!("none of {count} nodes answers; the last one, {last}"),
        };
        Err((IO, text))
    }

    fn lost(&self, error: &Error) -> ToolError {
        let text = format!("{}: {error}; the command may have been executed", self.address());
        (IO, CallError { text, denial: Denial::of(error) }.to_string())
    }

    /// Remembers what the next connection must know.
    fn learn(&mut self, words: Vec<String>, reply: &Reply) {
        if reply.error().is_some() {
            return;
        }
        let is_queued = matches!(reply, Reply::Simple(text) if text == "QUEUED");
        if is_queued && self.held == Some(Held::Transaction) {
            return self.queued.push(words);
        }
        let Some((name, args)) = words.split_first() else { return };
        match (name.to_ascii_uppercase().as_str(), args) {
            ("MULTI", _) => (self.held, self.queued) = (Some(Held::Transaction), Vec::new()),
            ("EXEC", _) if let Reply::Array(replies) = reply => {
                for (words, reply) in std::mem::take(&mut self.queued).into_iter().zip(replies) {
                    self.learn(words, reply);
                }
            }
            ("SELECT", [number]) => self.database = number.parse().unwrap_or(0),
            ("WATCH", _) if self.held.is_none() => self.held = Some(Held::Watch),
            ("AUTH", [password]) => self.log_in_as(None, Some(password)),
            ("AUTH", [user, password]) => self.log_in_as(Some(user), Some(password)),
            ("HELLO", [version, options @ ..]) => {
                self.options.resp3 = version == "3";
                // The options are `AUTH user password` and `SETNAME name`, in any order.
                let mut options = options.iter();
                while let Some(option) = options.next() {
                    let value = options.next();
                    if option.eq_ignore_ascii_case("AUTH") {
                        self.log_in_as(value, options.next());
                    }
                }
            }
            ("CONSISTENCY", [_]) => self.consistency = Some(words),
            ("RESET", _) => {
                (self.consistency, self.database, self.options.resp3) = (None, 0, false);
                self.log_in_as(None, None);
            }
            _ => {}
        }
    }

    /// Sets the login of the next connection.
    fn log_in_as(&mut self, user: Option<&String>, password: Option<&String>) {
        (self.options.user, self.options.password) = (user.cloned(), password.cloned());
    }
}

fn is_shutdown<W: AsRef<[u8]>>(words: &[W]) -> bool {
    words.first().is_some_and(|name| name.as_ref().eq_ignore_ascii_case(b"SHUTDOWN"))
}
