//! The cluster that an import writes to.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use super::long::{Ending, LongValue};
use super::{PATIENCE, PAUSE};
use crate::admin::Failure;
use crate::admin::transfer::{Content, Item, loading};
use crate::client::{Client, Connection, Error, Options, Reply};
use crate::config::remedy;
use crate::types::{UnixTime, VALUE_LEN_MAX};

/// The most items of one part.
const PART_ITEMS: usize = 512;

/// The size from which on a part is sent, in bytes.
const PART_BYTES: usize = 1 << 20;

/// These words are in a node's error for an argument above its limit.
const TOO_LONG: &str = "--max-value-size allows";

/// The most refused items that are listed with their reason.
const REFUSALS_SHOWN: u64 = 10;

/// The time between two reports of progress on a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The cluster that receives the items, in parts.
pub struct Target {
    address: String,
    options: Options,
    client: Option<Connection>,
    /// The database of the next items.
    database: u32,
    keeps: bool,
    /// The node's `--max-value-size`, or its highest setting if the user may not read it.
    pub value_bytes_max: usize,
    /// The requests of the next part, and their number.
    part: (Vec<u8>, usize),
    /// The value that comes in parts of its own.
    long: Option<LongValue>,
    /// The number of items that the cluster has written.
    pub written: u64,
    /// The number of items that the cluster refuses for good, such as a value above its limit.
    pub refused: u64,
    reported_at: Instant,
}

/// The result of a part.
#[derive(Default)]
struct Taken {
    /// The number of written keys.
    written: u64,
    /// The error for each item that the cluster refuses for good.
    refused: Vec<String>,
}

/// Why the cluster has not accepted a part.
enum Refusal {
    /// Another attempt may succeed.
    ForNow(String),
    /// No other attempt can succeed.
    ForGood(String),
}

impl Target {
    /// Connects to a node. With `keeps`, keys that exist stay as they are.
    pub fn connect(address: &str, options: Options, keeps: bool) -> Result<Target, Failure> {
        // Connect first: a wrong address or password is reported before anything is read.
        let failed = |error| Failure::io(format!("{address}: {error}"));
        let mut client = Connection::connect(address, &options).map_err(failed)?;
        // `--max-value-size` limits the payload of RESTORE, but not the size of a collection.
        let limit = match client.call(&["CONFIG", "GET", "proto-max-bulk-len"]).map_err(failed)? {
            Reply::Error(text) if remedy(&text).is_some() => {
                return Err(Failure::refused(format!("{address}: {text}")));
            }
            reply => value_bytes_max(&reply),
        };
        Ok(Target {
            address: address.to_owned(),
            options,
            client: Some(client),
            database: 0,
            keeps,
            value_bytes_max: limit.unwrap_or(VALUE_LEN_MAX),
            part: (Vec::new(), 0),
            long: None,
            written: 0,
            refused: 0,
            reported_at: Instant::now(),
        })
    }

    /// Chooses the database of the next items.
    pub fn select(&mut self, database: u32) -> Result<(), Failure> {
        if database != self.database {
            self.finish()?;
            // The next part connects anew, as after a lost connection.
            (self.database, self.client) = (database, None);
        }
        Ok(())
    }

    /// Adds an item, or a part of a value.
    pub fn add(&mut self, item: &Item) -> Result<(), Failure> {
        let is_whole = !item.has_more && self.long.is_none();
        if is_whole {
            let request = item.request(self.keeps);
            let is_short = request.len() <= self.value_bytes_max.min(PART_BYTES);
            if is_short || matches!(item.value, Content::Text(_)) {
                return self.add_request(request);
            }
            // RESTORE comes first: parts need the rights to more commands and to temporary keys.
            if self.try_restore(request)? {
                return Ok(());
            }
        }
        self.add_part(&item.key, &item.value)?;
        if item.has_more { Ok(()) } else { self.end_parts(item.deadline) }
    }

    /// Adds a request to the current part, and sends the part if it is full.
    fn add_request(&mut self, request: Vec<u8>) -> Result<(), Failure> {
        self.part.0.extend(request);
        self.part.1 += 1;
        let is_full = self.part.0.len() >= PART_BYTES || self.part.1 >= PART_ITEMS;
        if is_full { self.finish() } else { Ok(()) }
    }

    /// Sends a long RESTORE as a part of its own. False if its payload is above the node's limit.
    fn try_restore(&mut self, request: Vec<u8>) -> Result<bool, Failure> {
        // At this length a node closes the connection instead of answering.
        if request.len() > VALUE_LEN_MAX {
            return Ok(false);
        }
        self.finish()?;
        self.part = (request, 1);
        let taken = self.send_patiently()?;
        let is_too_long = taken.refused.iter().any(|error| error.contains(TOO_LONG));
        if !is_too_long {
            self.count(&taken);
        }
        Ok(!is_too_long)
    }

    /// Loads a library of functions. The current part must be finished.
    pub fn add_library(&mut self, code: &[u8]) -> Result<(), Failure> {
        self.part = (loading(code, self.keeps), 1);
        self.finish()
    }

    /// Adds a part of a value that may have more of them.
    pub fn add_part(&mut self, key: &[u8], part: &Content) -> Result<(), Failure> {
        let mut long = match self.long.take() {
            Some(long) => long,
            None => {
                // An earlier value of the same key must come first.
                self.finish()?;
                let client =
                    Client::builder().options(self.options.clone()).database(self.database);
                let client = client
                    .connect(&*self.address)
                    .map_err(|error| Failure::refused(format!("{}: {error}", self.address)))?;
                LongValue::begin(client, key, self.keeps)?
            }
        };
        long.add(part)?;
        self.long = Some(long);
        self.report();
        Ok(())
    }

    /// Ends a value in parts.
    pub fn end_parts(&mut self, deadline: Option<UnixTime>) -> Result<(), Failure> {
        match self.long.take().map(|long| long.finish(deadline)).transpose()? {
            Some(Ending::Written) => self.written += 1,
            Some(Ending::Refused(text)) => self.count_refused(&text),
            Some(Ending::Kept) | None => {}
        }
        Ok(())
    }

    fn count(&mut self, taken: &Taken) {
        self.written += taken.written;
        taken.refused.iter().for_each(|text| self.count_refused(text));
        self.report();
    }

    fn count_refused(&mut self, error: &str) {
        if self.refused < REFUSALS_SHOWN {
            eprintln!("not imported: {error}");
        }
        self.refused += 1;
    }

    /// Removes the parts of a value that will not be complete.
    pub fn abandon_parts(&mut self) -> Result<(), Failure> {
        self.long.take().map_or(Ok(()), LongValue::abandon)
    }

    /// Sends the current part, and counts its items.
    pub fn finish(&mut self) -> Result<(), Failure> {
        self.send_patiently().map(|taken| self.count(&taken))
    }

    /// Sends the current part until the cluster accepts it.
    fn send_patiently(&mut self) -> Result<Taken, Failure> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.send() {
                Ok(taken) => {
                    self.part = (Vec::new(), 0);
                    return Ok(taken);
                }
                Err(Refusal::ForNow(_)) if Instant::now() < deadline => std::thread::sleep(PAUSE),
                Err(Refusal::ForNow(text) | Refusal::ForGood(text)) => {
                    return Err(Failure::refused(format!("{}: {text}", self.address)));
                }
            }
        }
    }

    /// Sends the part once.
    fn send(&mut self) -> Result<Taken, Refusal> {
        let passing = |error: Error| Refusal::ForNow(error.to_string());
        let mut client = match self.client.take() {
            Some(client) => client,
            None => {
                let client = Connection::connect(&self.address, &self.options).map_err(passing)?;
                client.select(self.database).map_err(|error| match error {
                    Error::Refused(text) if !is_passing(&text) => {
                        let database = self.database;
                        Refusal::ForGood(format!("database {database}: {text}: see --databases"))
                    }
                    error => passing(error),
                })?
            }
        };
        client.send(&self.part.0).map_err(passing)?;
        let (mut taken, mut refusal) = (Taken::default(), None);
        for _ in 0..self.part.1 {
            match client.receive().map_err(passing)? {
                // The key or the library exists already, and is kept.
                Reply::Nil => {}
                Reply::Error(text) if text.starts_with("BUSYKEY ") => {}
                Reply::Error(text) if text.starts_with("ERR Library '") => {}
                Reply::Error(text) if is_passing(&text) => refusal = Some(Refusal::ForNow(text)),
                // Only this item is wrong; the others are written.
                Reply::Error(text) if text.starts_with("ERR ") => {
                    taken.refused.push(text["ERR ".len()..].to_owned());
                }
                Reply::Error(text) => refusal = Some(Refusal::ForGood(text)),
                _ => taken.written += 1,
            }
        }
        self.client = Some(client);
        refusal.map_or(Ok(taken), Err)
    }

    fn report(&mut self) {
        if io::stderr().is_terminal() && self.reported_at.elapsed() >= PROGRESS_INTERVAL {
            // `\r` returns to the beginning of the line, so that the next text overwrites this one.
            eprint!("{} keys\r", self.written);
            self.reported_at = Instant::now();
        }
    }
}

/// The node's `--max-value-size` in a reply to CONFIG GET; `None` if the user may not read it.
fn value_bytes_max(reply: &Reply) -> Option<usize> {
    let Reply::Array(pair) = reply else { return None };
    let Reply::Bulk(number) = pair.get(1)? else { return None };
    str::from_utf8(number).ok()?.parse().ok()
}

/// True if an error says that another attempt may succeed.
fn is_passing(text: &str) -> bool {
    ["TRYAGAIN", "CLUSTERDOWN", "LOADING", "UNKNOWN", "MISCONF"]
        .iter()
        .any(|kind| text.starts_with(kind))
}
