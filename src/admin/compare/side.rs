//! The two servers of a comparison. Each request goes to the master that owns its key.

use std::collections::BTreeSet;
use std::time::Duration;

use nodesync_base::types::KeyType;
use nodesync_base::types::groups::{SlotSet, key_slot};
use nodesync_client::{Connection, Options, Reply, encode};
use nodesync_node::config::ConnectionInfo;

use crate::admin::Failure;
use crate::admin::contents::{self, Libraries, ask, refuses, unexpected};
use crate::admin::indexes::{self, Indexes};
use crate::admin::reconnect;
use crate::admin::reply::{bytes, is_wrong_type, items, number, page, strings};
use crate::admin::servers::Servers;

/// The longest wait for the replies to one pipeline, which may hold a page of each of many values.
const TIMEOUT: Duration = Duration::from_secs(120);

/// About the number of keys that are compared at a time.
pub const PAGE_KEYS: usize = 512;

pub type Key = Vec<u8>;

/// A command on one key.
pub struct Request {
    slot: u16,
    words: Vec<Vec<u8>>,
}

impl Request {
    /// A command, or a command with its subcommand, and its key.
    pub fn new(name: &str, key: &[u8]) -> Request {
        let words = name.split(' ').map(Vec::from).chain([key.to_vec()]).collect();
        Request { slot: key_slot(key), words }
    }

    /// Appends arguments.
    pub fn with(mut self, arguments: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Request {
        self.words.extend(arguments.into_iter().map(|argument| argument.as_ref().to_vec()));
        self
    }
}

/// A server that holds some slots of a side, or all.
struct Master {
    address: String,
    slots: SlotSet,
    connection: Connection,
}

/// One of the two servers.
pub struct Side {
    /// The address that the operator has named.
    pub name: String,
    /// False before Redis 7.0, which lacks PEXPIRETIME.
    pub has_expire_time: bool,
    /// False before Redis 7.4 and Valkey 9.
    pub has_field_expiries: bool,
    servers: Servers,
    masters: Vec<Master>,
    /// The selected database.
    database: u32,
    /// False if it lacks the selected database. Then every reply is null.
    has_database: bool,
}

/// The place of a scan through all masters: the number of a master, and its cursor.
pub struct Scan(usize, Vec<u8>);

/// What a feed says about one database.
pub enum Changed {
    Keys(BTreeSet<Key>),
    /// The database was flushed.
    All,
    /// The feed no longer has those changes, for any database.
    Unknown,
}

impl Side {
    /// Connects to all masters.
    pub fn connect(info: &ConnectionInfo) -> Result<Side, Failure> {
        let name = info.first_reachable().to_owned();
        let servers = Servers::find(&name, Options { timeout: TIMEOUT, ..info.options.clone() })?;
        let mut masters = Vec::new();
        for (address, slots) in servers.shards() {
            let connection = open(&servers, &address)?;
            masters.push(Master { address, slots, connection });
        }
        // With a key, a node of a Redis Cluster would redirect. Any arity error proves the command.
        let mut knows = |command: &str| {
            let reply =
                masters[0].connection.call(&[command]).map_err(Failure::connection(&name))?;
            Ok::<_, Failure>(reply.error().is_none_or(|text| !text.contains("unknown command")))
        };
        let (has_expire_time, has_field_expiries) = (knows("PEXPIRETIME")?, knows("HPEXPIRETIME")?);
        let (database, has_database) = (0, true);
        Ok(Side {
            name,
            has_expire_time,
            has_field_expiries,
            servers,
            masters,
            database,
            has_database,
        })
    }

    /// Changes the longest wait for replies, also over later connections.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.servers.options.timeout = timeout;
        self.masters.iter_mut().for_each(|it| it.connection.set_timeout(timeout));
    }

    /// Replaces the connections that were closed while idle. A pipeline is not sent twice.
    fn reconnect(&mut self) -> Result<(), Failure> {
        let mut is_new = false;
        for Master { address, connection, .. } in &mut self.masters {
            let reopen = || open(&self.servers, address).ok().inspect(|_| is_new = true);
            reconnect::call(connection, &["PING"], reopen).map_err(Failure::connection(address))?;
        }
        let database = self.database;
        self.database = if is_new { 0 } else { database };
        self.select(database)
    }

    /// Database 0, and the others that have keys.
    pub fn databases(&mut self) -> Result<BTreeSet<u32>, Failure> {
        // After a strong read, a node's INFO lists all databases that have keys.
        self.count_keys()?;
        let mut databases = BTreeSet::new();
        for Master { address, connection, .. } in &mut self.masters {
            databases.extend(contents::databases(address, connection)?);
        }
        Ok(databases)
    }

    /// The libraries of all masters.
    pub fn libraries(&mut self) -> Result<Libraries, Failure> {
        let mut all = Libraries::new();
        for Master { address, connection, .. } in &mut self.masters {
            let libraries = contents::libraries(address, connection)?;
            all.extend(libraries.ok_or_else(|| refuses(address, "FUNCTION LIST"))?);
        }
        Ok(all)
    }

    /// The indexes of all masters, and their synonyms.
    pub fn indexes(&mut self) -> Result<(Indexes, Indexes), Failure> {
        let (mut all, mut synonyms) = (Indexes::new(), Indexes::new());
        for Master { address, connection, .. } in &mut self.masters {
            let listed = indexes::read(address, connection)?;
            let indexes::Listing { indexes, lowered } =
                listed.ok_or_else(|| refuses(address, "FT._LIST or FT.INFO"))?;
            for (name, commands) in indexes::synonyms(address, connection, &indexes)? {
                synonyms.insert(name, commands.concat());
            }
            for line in lowered {
                eprintln!("warning: {address}: {line} for the comparison");
            }
            all.extend(indexes);
        }
        Ok((all, synonyms))
    }

    fn select(&mut self, database: u32) -> Result<(), Failure> {
        // A proxy may refuse even SELECT 0.
        if std::mem::replace(&mut self.database, database) == database {
            return Ok(());
        }
        for Master { address, connection, .. } in &mut self.masters {
            let reply = connection.call(&["SELECT", &database.to_string()]);
            self.has_database = match reply.map_err(Failure::connection(address))?.error() {
                None => true,
                Some(text) if text.contains("out of range") || text.contains("cluster mode") => {
                    false
                }
                Some(text) => return Err(refuses(address, text)),
            };
        }
        Ok(())
    }

    /// The number of keys in the selected database, by a strong read.
    pub fn count_keys(&mut self) -> Result<u64, Failure> {
        let mut count = 0;
        for Master { address, connection, .. } in &mut self.masters {
            count += number(Some(&ask(address, connection, &["DBSIZE"])?)).unwrap_or(0);
        }
        Ok(count)
    }

    /// The index of the latest change in the feed of a cluster of one group.
    pub fn feed_index(&mut self) -> Result<u64, Failure> {
        // A node answers CHANGES from its own memory, which a strong read brings up to date.
        self.count_keys()?;
        let Master { address, connection, .. } = &mut self.masters[0];
        next_index(address, &ask(address, connection, &["CHANGES", "SINCE", "$"])?)
    }

    /// The keys of the selected database that have changed after an index of that feed.
    pub fn changed_since(&mut self, mut index: u64) -> Result<Changed, Failure> {
        let (end, mut keys) = (self.feed_index()?, BTreeSet::new());
        let Master { address, connection, .. } = &mut self.masters[0];
        while index < end {
            let reply = connection.call(&["CHANGES", "SINCE", &index.to_string()]);
            let reply = match reply.map_err(Failure::connection(address))? {
                Reply::Error(text) if text.starts_with("COMPACTED") => return Ok(Changed::Unknown),
                Reply::Error(text) => return Err(refuses(address, &text)),
                reply => reply,
            };
            for change in items(&reply).get(1).map(items).unwrap_or_default() {
                let Some(key) = bytes(items(change).get(2)) else { return Ok(Changed::All) };
                keys.insert(key.to_vec());
            }
            index = next_index(address, &reply)?;
        }
        Ok(Changed::Keys(keys))
    }

    /// The beginning of a scan of the selected database.
    pub fn scan(&self) -> Scan {
        Scan(if self.has_database { 0 } else { self.masters.len() }, b"0".to_vec())
    }

    /// The next keys; `None` after the last ones.
    pub fn next_page(&mut self, scan: &mut Scan) -> Result<Option<Vec<Key>>, Failure> {
        let Some(Master { address, connection, .. }) = self.masters.get_mut(scan.0) else {
            return Ok(None);
        };
        let count = PAGE_KEYS.to_string();
        let reply = ask(address, connection, &[&b"SCAN"[..], &scan.1, b"COUNT", count.as_bytes()])?;
        let (cursor, keys) = page(&reply);
        *scan = Scan(scan.0 + usize::from(cursor.is_none()), cursor.unwrap_or(b"0").to_vec());
        Ok(Some(strings(keys).map(Vec::from).collect()))
    }

    /// Fails if slots have moved since the beginning: the scans may have missed their keys.
    pub fn check_slots(&self) -> Result<(), Failure> {
        match self.servers.is_cluster().then(|| self.servers.has_changed()).transpose()? {
            Some(true) => Err(Failure::refused(format!("slots of {} have moved", self.name))),
            _ => Ok(()),
        }
    }

    /// The reply to one request.
    pub fn ask(&mut self, request: Request) -> Result<Reply, Failure> {
        self.send(std::slice::from_ref(&request))?;
        self.receive(&request)
    }

    /// The replies to a pipeline.
    pub fn ask_all(&mut self, requests: &[Request]) -> Result<Vec<Reply>, Failure> {
        self.send(requests)?;
        requests.iter().map(|request| self.receive(request)).collect()
    }

    fn send(&mut self, requests: &[Request]) -> Result<(), Failure> {
        for Master { address, slots, connection } in &mut self.masters {
            let mut bytes = Vec::new();
            let own = requests.iter().filter(|request| slots.get(request.slot));
            own.for_each(|request| encode(&request.words, &mut bytes));
            if self.has_database && !bytes.is_empty() {
                connection.send(&bytes).map_err(Failure::connection(address))?;
            }
        }
        Ok(())
    }

    /// The reply to the oldest unanswered request. Null if its key has changed meanwhile.
    fn receive(&mut self, request: &Request) -> Result<Reply, Failure> {
        if !self.has_database {
            return Ok(Reply::Nil);
        }
        let owner = self.masters.iter_mut().find(|master| master.slots.get(request.slot));
        let Master { address, connection, .. } = owner.expect("the masters own all slots");
        match connection.receive().map_err(Failure::connection(address))? {
            Reply::Error(text) if has_changed(&text) => Ok(Reply::Nil),
            // A cluster that is not upgraded yet has no TTLs of fields, as its null says.
            Reply::Error(text) if text.contains("upgraded") => Ok(Reply::Nil),
            Reply::Error(text) => Err(refuses(address, &text)),
            reply => Ok(reply),
        }
    }
}

/// A connection to a master whose reads are strong.
fn open(servers: &Servers, address: &str) -> Result<Connection, Failure> {
    let mut connection = servers.connect(address)?;
    // A node's sessions may be eventual. Redis does not know the command.
    connection.call(&["CONSISTENCY", "STRONG"]).map_err(Failure::connection(address))?;
    // A server that demands a login or is loading refuses this.
    ask(address, &mut connection, &["DBSIZE"])?;
    Ok(connection)
}

/// The index to continue from, in a reply to CHANGES.
fn next_index(address: &str, reply: &Reply) -> Result<u64, Failure> {
    number(items(reply).first()).ok_or_else(|| unexpected(address))
}

/// True for the error of a key that has been deleted or replaced since its type was read.
fn has_changed(error: &str) -> bool {
    is_wrong_type(error) || ["NOGROUP", "ERR no such key"].iter().any(|it| error.starts_with(it))
}

/// Both servers.
pub struct Pair {
    pub sides: [Side; 2],
    /// Expiries that differ by up to this time count as equal.
    pub tolerance_ms: u64,
    /// True if one side is a replica of the other. Redis does not replicate a consumer that has got
    /// no entry, nor the deliveries of a consumer that reads its pending entries again.
    pub is_replicated: bool,
    /// The number of filters and sketches whose items cannot be compared, and the first one.
    pub unverified: Option<(u64, Key)>,
    /// The first key of both sides whose type is outside Redis's core.
    pub outside_core: Option<(Key, KeyType)>,
    /// The first hash with a field that expires.
    pub expiring_fields: Option<Key>,
}

impl Pair {
    /// Readies both sides after a time in which they may have been idle.
    pub fn reconnect(&mut self) -> Result<(), Failure> {
        self.sides.iter_mut().try_for_each(Side::reconnect)
    }

    /// Selects a database at both sides.
    pub fn select(&mut self, database: u32) -> Result<(), Failure> {
        self.sides.iter_mut().try_for_each(|side| side.select(database))
    }

    /// Sends a pipeline to both sides. [`Pair::receive`] returns the replies one by one, so that
    /// they need not fit into memory together.
    pub fn send(&mut self, requests: &[Request]) -> Result<(), Failure> {
        self.sides.iter_mut().try_for_each(|side| side.send(requests))
    }

    /// Both replies to the oldest unanswered request.
    pub fn receive(&mut self, request: &Request) -> Result<[Reply; 2], Failure> {
        let [first, second] = &mut self.sides;
        Ok([first.receive(request)?, second.receive(request)?])
    }

    /// Both replies to one request.
    pub fn ask(&mut self, request: Request) -> Result<[Reply; 2], Failure> {
        self.send(std::slice::from_ref(&request))?;
        self.receive(&request)
    }

    /// The difference in words, if only this side has something.
    pub fn only_at(&self, side: usize) -> String {
        format!("only at {}", self.sides[side].name)
    }

    /// True if two expiries count as equal.
    pub fn are_close(&self, expiries: [Option<u64>; 2]) -> bool {
        match expiries {
            [Some(first), Some(second)] => first.abs_diff(second) <= self.tolerance_ms,
            [first, second] => first == second,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_that_has_been_replaced_is_no_refusal() {
        assert!(has_changed("Existing key has wrong Redis type"));
        assert!(has_changed("WRONGTYPE Operation against a key holding the wrong kind of value"));
        assert!(!has_changed("NOPERM No permissions to access a key"));
    }
}
