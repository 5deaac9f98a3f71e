//! The cluster that an import writes to.

use nodesync_base::types::{UnixTime, VALUE_LEN_MAX, abridged};
use nodesync_client::{Client, ClientError, Connection, Reply};
use nodesync_node::config::Denial;

use super::destination::Destination;
use super::lane::{Lane, TOO_LONG, Taken};
use super::long::{Ending, LongValue};
use crate::admin::Failure;
use crate::admin::progress::Progress;
use crate::admin::transfer::{Content, Item, loading};

/// The number of connections. While the node syncs the batch of one, it reads those of the others.
const LANES: usize = 4;

/// A RESTORE above this length is a batch of its own.
const SHORT_BYTES_MAX: usize = 1 << 20;

/// A value goes in parts above the node's `--maxmemory` divided by this, …
const MEMORY_SHARE: usize = 32;

/// … above its `--max-client-memory` divided by this, …
const CLIENT_MEMORY_SHARE: usize = 4;

/// … and above this length if the user may not read these limits.
const WHOLE_BYTES_DEFAULT: usize = 4 << 20;

/// The cluster that receives the items, in batches.
pub struct Target {
    destination: Destination,
    lanes: [Lane; LANES],
    /// The database of the next items.
    database: u32,
    keeps: bool,
    /// The node's `--max-value-size`, or its highest setting if the user may not read it.
    pub value_bytes_max: usize,
    /// A longer value goes in parts, because the node and this tool would hold it several times.
    whole_bytes_max: usize,
    /// The value that comes in parts of its own.
    long: Option<LongValue>,
    /// The number of items that the cluster has written.
    pub written: u64,
    /// The number of items that the cluster refuses for good, such as a value above its limit.
    pub refused: u64,
    /// Shows the number of written keys, if it is set.
    pub progress: Option<Progress>,
}

impl Target {
    /// Connects to a node. With `keeps`, keys that exist stay as they are.
    pub fn connect(destination: Destination, keeps: bool) -> Result<Target, Failure> {
        // Connect first: a wrong address or password is reported before anything is read.
        let address = &destination.address;
        let failed = Failure::connection(address);
        let mut client =
            Connection::connect(address, &destination.nodes.options).map_err(failed)?;
        let mut setting =
            |name: &str| match client.call(&["CONFIG", "GET", name]).map_err(failed)? {
                Reply::Error(text) if Denial::of_reply(&text).is_some() => {
                    Err(Failure::reply(address, &text))
                }
                reply => Ok(limit_of(&reply)),
            };
        // `--max-value-size` limits a collection in NodeSync's own payload, but not its parts.
        let limit = setting("proto-max-bulk-len")?;
        let whole_bytes_max = match (setting("maxmemory")?, setting("maxmemory-clients")?) {
            (Some(data), Some(clients)) => (data / MEMORY_SHARE).min(clients / CLIENT_MEMORY_SHARE),
            _ => WHOLE_BYTES_DEFAULT,
        };
        Ok(Target {
            destination,
            lanes: Default::default(),
            database: 0,
            keeps,
            value_bytes_max: limit.unwrap_or(VALUE_LEN_MAX),
            whole_bytes_max: whole_bytes_max.max(SHORT_BYTES_MAX),
            long: None,
            written: 0,
            refused: 0,
            progress: None,
        })
    }

    /// Chooses the database of the next items.
    pub fn select(&mut self, database: u32) -> Result<(), Failure> {
        if database != self.database {
            self.finish()?;
            // The next batches connect anew, as after a lost connection.
            (self.database, self.lanes) = (database, Default::default());
        }
        Ok(())
    }

    /// Adds an item, or a part of a value.
    pub fn add(&mut self, item: &Item) -> Result<(), Failure> {
        let is_whole = !item.has_more && self.long.is_none();
        if is_whole {
            if self.needs_parts(&item.value) && self.try_parts(item)? {
                return Ok(());
            }
            // A key always takes the same lane, so a file may have it twice: the later value wins.
            let lane = crc32fast::hash(&item.key) as usize % LANES;
            let batch = &mut self.lanes[lane].next;
            let start = batch.bytes.len();
            item.write_request(self.keeps, &mut batch.bytes);
            let is_short = batch.bytes.len() - start <= self.value_bytes_max.min(SHORT_BYTES_MAX);
            if is_short || item.value.is_string() {
                batch.starts.push(start);
                return if batch.is_full() { self.advance(lane) } else { Ok(()) };
            }
            // RESTORE comes first: parts need the rights to more commands and to temporary keys.
            let request = batch.bytes.split_off(start);
            if self.try_restore(request)? {
                return Ok(());
            }
        }
        self.add_part(&item.key, &item.value)?;
        if item.has_more { Ok(()) } else { self.end_parts(item.deadline) }
    }

    fn needs_parts(&self, value: &Content) -> bool {
        // Parts cannot bring a string above the limit either, and the reply to SET says why.
        let len = value.encoded_len();
        // RESTORE would take a longer filter or document, but hold up other clients meanwhile.
        len > self.whole_bytes_max.min(self.value_bytes_max)
            && (!value.is_string() || len <= self.value_bytes_max)
    }

    /// Sends a whole item in parts. False if the cluster refuses them, and may take one request.
    fn try_parts(&mut self, item: &Item) -> Result<bool, Failure> {
        // An earlier value of the same key must come first.
        self.finish()?;
        let ending = self.begin_parts(&item.key).and_then(|mut long| {
            long.add(&item.value)?;
            long.finish(item.deadline)
        });
        match ending {
            Ok(Ending::Written) => self.written += 1,
            Ok(Ending::Kept) => self.name_kept(&item.key),
            Ok(Ending::Refused(_)) => return Ok(false),
            Err(ClientError::Refused(text)) if text.starts_with("NOPERM ") => return Ok(false),
            Err(error) => return Err(failure(&item.key, &error)),
        }
        self.report();
        Ok(true)
    }

    fn begin_parts(&self, key: &[u8]) -> Result<LongValue, ClientError> {
        let nodes = &self.destination.nodes;
        let client = Client::builder().options(nodes.options.clone()).database(self.database);
        LongValue::begin(client.cancellable().connect(nodes.addresses.clone())?, key, self.keeps)
    }

    /// Sends a long RESTORE alone. False if its payload is above the node's limit.
    fn try_restore(&mut self, request: Vec<u8>) -> Result<bool, Failure> {
        // At this length a node closes the connection instead of answering.
        if request.len() > VALUE_LEN_MAX {
            return Ok(false);
        }
        let taken = self.send_alone(request)?;
        let is_too_long = taken.refused.iter().any(|error| error.contains(TOO_LONG));
        if !is_too_long {
            self.count(&taken);
        }
        Ok(!is_too_long)
    }

    /// Loads libraries of functions. Returns the numbers of written and of refused ones.
    pub fn load_libraries(&mut self, libraries: &[Vec<u8>]) -> Result<(u64, u64), Failure> {
        let (mut written, mut refused) = (0, 0);
        for code in libraries {
            let taken = self.send_alone(loading(code, self.keeps))?;
            let first_line = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
            if self.keeps && taken.written == 0 && taken.refused.is_empty() {
                let library = abridged(first_line);
                eprintln!("the library {library} existed already, and was left alone");
            }
            for error in &taken.refused {
                eprintln!("not imported: the library {}: {error}", abridged(first_line));
            }
            (written, refused) = (written + taken.written, refused + taken.refused.len() as u64);
        }
        Ok((written, refused))
    }

    /// Adds a part of a value that may have more of them.
    pub fn add_part(&mut self, key: &[u8], part: &Content) -> Result<(), Failure> {
        let mut long = match self.long.take() {
            Some(long) => long,
            None => {
                // An earlier value of the same key must come first.
                self.finish()?;
                self.begin_parts(key).map_err(|error| failure(key, &error))?
            }
        };
        long.add(part).map_err(|error| failure(key, &error))?;
        self.long = Some(long);
        self.report();
        Ok(())
    }

    /// Ends a value in parts.
    pub fn end_parts(&mut self, deadline: Option<UnixTime>) -> Result<(), Failure> {
        let Some(long) = self.long.take() else { return Ok(()) };
        let key = long.key.clone();
        match long.finish(deadline).map_err(|error| failure(&key, &error))? {
            Ending::Written => self.written += 1,
            Ending::Refused(text) => self.count_refused(&text),
            Ending::Kept => self.name_kept(&key),
        }
        Ok(())
    }

    fn count(&mut self, taken: &Taken) {
        self.written += taken.written;
        taken.kept.iter().for_each(|key| self.name_kept(key));
        taken.refused.iter().for_each(|text| self.count_refused(text));
        self.report();
    }

    fn name_kept(&self, key: &[u8]) {
        // Standard error has no buffer, and an escaped key would take a system call for each byte.
        let line = format!("skipped in database {}: \"{}\"\n", self.database, key.escape_ascii());
        Progress::erase();
        eprint!("{line}");
    }

    fn count_refused(&mut self, error: &str) {
        eprintln!("not imported: {error}");
        self.refused += 1;
    }

    /// Removes the parts of a value that will not be complete.
    pub fn abandon_parts(&mut self) -> Result<(), Failure> {
        let Some(long) = self.long.take() else { return Ok(()) };
        long.abandon().map_err(|error| failure(&long.key, &error))
    }

    /// Sends all items, and waits until they are counted.
    pub fn finish(&mut self) -> Result<(), Failure> {
        // The first round sends the last batches, and the second one takes their results.
        (0..2 * LANES).try_for_each(|turn| self.advance(turn % LANES))
    }

    /// Counts the batch that a lane has under way, and sends its next one.
    fn advance(&mut self, lane: usize) -> Result<(), Failure> {
        let taken = self.lanes[lane].advance(&self.destination, self.database)?;
        self.count(&taken);
        Ok(())
    }

    /// Sends one request after all earlier items, and waits for its result.
    fn send_alone(&mut self, request: Vec<u8>) -> Result<Taken, Failure> {
        self.finish()?;
        let lane = &mut self.lanes[0];
        (lane.next.bytes, lane.next.starts) = (request, vec![0]);
        lane.advance(&self.destination, self.database)?;
        lane.advance(&self.destination, self.database)
    }

    fn report(&mut self) {
        if let Some(progress) = &mut self.progress {
            progress.show(|| format!("{} keys", self.written));
        }
    }
}

fn failure(key: &[u8], error: &ClientError) -> Failure {
    Failure::refused(format!("{}: {error}", abridged(key)))
}

/// The limit in a reply to CONFIG GET, where 0 is none. `None` if the user may not read it.
fn limit_of(reply: &Reply) -> Option<usize> {
    let Reply::Array(pair) = reply else { return None };
    let Reply::Bulk(number) = pair.get(1)? else { return None };
    let bytes: usize = str::from_utf8(number).ok()?.parse().ok()?;
    Some(if bytes == 0 { usize::MAX } else { bytes })
}
