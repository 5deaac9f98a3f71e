//! The connections to the cluster that an import writes to, and which failures it outlasts.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use nodesync_client::{Connection, Error, Reply};
use nodesync_node::config::ConnectionInfo;

use crate::admin::reply::{page, strings};
use crate::admin::{Failure, contents};

/// The keys of one page of a scan.
const KEYS_COUNT: &[u8] = b"2000";

/// A request fails if the cluster has not accepted it after this time.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The time between two attempts.
pub const PAUSE: Duration = Duration::from_millis(200);

/// Why the cluster has not accepted a request.
pub enum Refusal {
    /// Another attempt may succeed.
    ForNow(String),
    /// No other attempt can succeed.
    ForGood(String),
}

impl Refusal {
    /// The refusal in an error reply, for a request that does no harm if it is done twice.
    pub fn of_reply(text: String) -> Refusal {
        let is_passing = is_not_done_yet(&text) || text.starts_with("UNKNOWN");
        if is_passing { Refusal::ForNow(text) } else { Refusal::ForGood(text) }
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        Refusal::ForNow(error.to_string())
    }
}

/// True if an error says that the command is certainly not done, and may succeed later.
pub fn is_not_done_yet(text: &str) -> bool {
    ["TRYAGAIN", "CLUSTERDOWN", "LOADING", "MISCONF"].iter().any(|kind| text.starts_with(kind))
}

/// True for OOM. It may pass: the log of an import takes memory too, until the next snapshot.
pub fn is_out_of_memory(text: &str) -> bool {
    text.starts_with("OOM ")
}

/// The nodes of `--node`.
#[derive(Clone)]
pub struct Destination {
    pub nodes: ConnectionInfo,
    /// The node that was reachable at first, for messages.
    pub address: String,
}

impl Destination {
    pub fn new(nodes: ConnectionInfo) -> Destination {
        Destination { address: nodes.first_reachable().to_owned(), nodes }
    }

    /// A connection to the first reachable node, in this database.
    pub fn connect(&self, database: u32) -> Result<Connection, Refusal> {
        let address = self.nodes.first_reachable();
        let connection = Connection::connect_cancellable(address, &self.nodes.options)?;
        connection.select(database).map_err(|error| match error {
            Error::Refused(text) if !is_not_done_yet(&text) => {
                Refusal::ForGood(format!("database {database}: {text}: see --databases"))
            }
            error => error.into(),
        })
    }

    /// Database 0, and the others that have keys.
    pub fn databases(&self) -> Result<BTreeSet<u32>, Failure> {
        // After a strong read, INFO lists all databases that have keys.
        let mut node = None;
        self.ask_all(&mut node, 0, &[vec![b"DBSIZE".to_vec()]])?;
        contents::databases(&self.address, node.as_mut().expect("it has just answered"))
    }

    /// Calls `see` with each page of a database's keys, until it fails.
    pub fn scan(
        &self,
        database: u32,
        mut see: impl FnMut(&[&[u8]]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (mut node, mut cursor) = (None, b"0".to_vec());
        loop {
            let request = vec![b"SCAN".to_vec(), cursor, b"COUNT".to_vec(), KEYS_COUNT.to_vec()];
            let replies = self.ask_all(&mut node, database, &[request])?;
            let (next, keys) = page(&replies[0]);
            see(&Vec::from_iter(strings(keys)))?;
            match next {
                Some(next) => cursor = next.to_vec(),
                None => return Ok(()),
            }
        }
    }

    /// Repeats an attempt while it is refused for now.
    pub fn with_retries<T>(
        &self,
        mut attempt: impl FnMut() -> Result<T, Refusal>,
    ) -> Result<T, Failure> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            match attempt() {
                Ok(done) => return Ok(done),
                Err(Refusal::ForNow(_)) if Instant::now() < deadline => std::thread::sleep(PAUSE),
                Err(Refusal::ForNow(text) | Refusal::ForGood(text)) => {
                    return Err(Failure::refused(format!("{}: {text}", self.address)));
                }
            }
        }
    }

    /// Sends commands that may be done twice, until all have replies. It connects if it must.
    pub fn ask_all(
        &self,
        connection: &mut Option<Connection>,
        database: u32,
        requests: &[Vec<Vec<u8>>],
    ) -> Result<Vec<Reply>, Failure> {
        self.with_retries(|| {
            let mut open = connection.take().map_or_else(|| self.connect(database), Ok)?;
            let replies = open.pipeline(requests)?;
            *connection = Some(open);
            // WRONGTYPE: a client has replaced the key since it was found.
            let mut errors = replies.iter().filter_map(Reply::error);
            match errors.find(|text| !text.starts_with("WRONGTYPE")) {
                Some(text) => Err(Refusal::of_reply(text.to_owned())),
                None => Ok(replies),
            }
        })
    }
}
