//! A model of the Redis that a cluster follows, and of the thread that follows it.
//!
//! The source has a few strings in two databases. Its stream has the forms of a real one: SELECT
//! only when the database changes, MULTI, absolute expiries, a DEL for each expiry, and PING.
//! The features of a run add values of other types (`source_objects.rs`), and a function.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::{Database, UnixTime};
use nodesync_commands::rdb::{Content, Item, Key};
use nodesync_protocol::psync::{Position, Resync};
use nodesync_service::{Follower, RequestHandle};

use super::client_loop::LoopInbox;
use super::source_objects::{OBJECT_KEYS, SourceObjects};
use crate::features::{Feature, Features};

/// A key: its database and its name.
pub type Name = (u8, &'static str);

/// Both keys always have the same value. A full copy has one at its beginning, one at its end.
pub const PAIR: [Name; 2] = [(0, "a-first"), (0, "z-last")];

/// Counters, which show a repeated or a skipped write, and one in the wrong database.
pub const COUNTERS: [Name; 2] = [(0, "count"), (1, "count")];

/// Keys that live for moments, unless the source extends their lives.
pub const LEASES: [Name; 3] = [(0, "lease-a"), (0, "lease-b"), (1, "lease-a")];

/// The source's library in runs with functions. Its function reads both keys of [`PAIR`].
const LIBRARY: &str = "#!lua name=source\nredis.register_function{function_name='pair', \
    flags={'no-writes'}, callback=function() return redis.call('MGET', 'a-first', 'z-last') end}";

/// The values and expiries of all keys. A digest stands for a value that is no string.
pub type Data = BTreeMap<Name, (u64, Option<UnixTime>)>;

/// A call of a client of the following cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceCall {
    ReplicaOf,
    StrongWrite,
    EventualWrite,
    StrongRead,
    Function,
    EventualRead,
}

/// The source, with all states that it has had.
#[derive(Debug)]
pub struct SourceModel {
    pub rng: Rng,
    pub data: Data,
    features: Features,
    objects: SourceObjects,
    /// The number in its replication id, and the offset at which that has followed the one before.
    /// `None` if the source has forgotten that one.
    id: (u64, Option<u64>),
    /// All bytes of its stream, of which only the last `backlog_bytes` can be sent again.
    pub stream: Vec<u8>,
    backlog_bytes: u64,
    selected: Option<u8>,
    /// The data at each offset at which a command or a transaction ends.
    pub history: BTreeMap<u64, Data>,
    /// Grows when its connections break.
    pub generation: u64,
    /// It refuses connections until then.
    pub down_until: Now,
    /// True once its clients and those of the cluster have stopped.
    pub is_quiet: bool,
}

/// A connection to the source.
#[derive(Debug)]
pub struct SourceConnection {
    pub generation: u64,
    /// The rest of the full copy.
    pub items: VecDeque<Item>,
    /// The offset up to which the stream has arrived.
    pub received: usize,
}

/// The follow thread of a leader.
#[derive(Debug)]
pub struct FollowThread {
    pub follower: Follower,
    pub inbox: Arc<LoopInbox>,
    /// The proposal that it is about to make, without another look whether its node leads.
    pub proposal: Option<Bytes>,
    /// The proposal that it waits for, and until when.
    pub request: Option<(RequestHandle, Now)>,
    pub connection: Option<SourceConnection>,
}

impl SourceModel {
    /// A source that has data, and has sent nothing yet.
    pub fn new(mut rng: Rng, features: Features) -> SourceModel {
        let data: Data = PAIR.into_iter().chain(COUNTERS).map(|name| (name, (1, None))).collect();
        SourceModel {
            backlog_bytes: [300, 5_000, 1 << 20][rng.below(3) as usize],
            rng,
            history: BTreeMap::from([(0, data.clone())]),
            data,
            features,
            objects: SourceObjects::new(),
            id: (1, None),
            stream: Vec::new(),
            selected: None,
            generation: 0,
            down_until: Now(0),
            is_quiet: false,
        }
    }

    /// The offset of the end of its stream.
    pub fn offset(&self) -> u64 {
        self.stream.len() as u64
    }

    /// Executes a command of a client, or removes a key that has expired at `time`.
    pub fn execute(&mut self, time: UnixTime) {
        let lease = LEASES[self.rng.below(LEASES.len() as u64) as usize];
        let expiry = UnixTime(time.0 + 20 + self.rng.below(200));
        match (self.rng.below(8), self.data.get_mut(&lease)) {
            (0, _) => self.send(None, "PING"),
            (1, _) => {
                self.send(None, "MULTI");
                [PAIR[0], COUNTERS[1], PAIR[1]].into_iter().for_each(|name| self.increment(name));
                self.send(None, "EXEC");
            }
            (choice @ (2 | 3), _) => self.increment(COUNTERS[choice as usize - 2]),
            (_, None) => {
                self.data.insert(lease, (1, Some(expiry)));
                self.send(Some(lease.0), &format!("SET {} 1 PXAT {}", lease.1, expiry.0));
            }
            (_, Some((_, Some(former)))) if *former < time => {
                self.data.remove(&lease);
                self.send(Some(lease.0), &format!("DEL {}", lease.1));
            }
            (4, Some(_)) => self.increment(lease),
            // If this comes late, the former expiry has passed in the cluster.
            (_, Some((_, former))) => {
                *former = Some(expiry);
                self.send(Some(lease.0), &format!("PEXPIREAT {} {}", lease.1, expiry.0));
            }
        }
        self.history.insert(self.offset(), self.data.clone());
        for key in OBJECT_KEYS {
            if self.features.has(key.feature) && self.rng.chance(1, 6) {
                let (line, digest) = self.objects.write(key, expiry);
                self.data.insert((0, key.name), (digest, None));
                self.send(Some(0), &line);
                self.history.insert(self.offset(), self.data.clone());
            }
        }
    }

    fn increment(&mut self, name: Name) {
        self.data.entry(name).or_default().0 += 1;
        self.send(Some(name.0), &format!("INCR {}", name.1));
    }

    fn send(&mut self, database: Option<u8>, line: &str) {
        if let Some(database) = database.filter(|it| self.selected.replace(*it) != Some(*it)) {
            // Outside of a transaction, a replica may rest between SELECT and the command.
            let before = self.history.get(&self.offset()).cloned();
            self.send(None, &format!("SELECT {database}"));
            self.history.extend(before.map(|data| (self.stream.len() as u64, data)));
        }
        self.stream.extend(format!("*{}\r\n", line.split(' ').count()).bytes());
        for word in line.split(' ') {
            self.stream.extend(format!("${}\r\n{word}\r\n", word.len()).bytes());
        }
    }

    /// Gets a new replication id, as a promoted replica does. After a restart the former one is
    /// forgotten.
    pub fn change_id(&mut self, keeps_former: bool) {
        self.id = (self.id.0 + 1, keeps_former.then(|| self.offset()));
    }

    /// Answers PSYNC.
    pub fn psync(&mut self, from: Option<&Position>) -> (Resync, SourceConnection) {
        let id = format!("{:040x}", self.id.0);
        let former = format!("{:040x}", self.id.0 - 1);
        let is_kept = |from: &&Position| {
            let is_former = from.id == former && self.id.1.is_some_and(|end| from.offset <= end);
            (from.id == id || is_former) && self.offset() - from.offset <= self.backlog_bytes
        };
        let (resync, items) = match from.filter(is_kept) {
            Some(from) => (Resync::Partial(Position { id, offset: from.offset }), VecDeque::new()),
            None => (Resync::Full(Position { id, offset: self.offset() }), self.full_copy()),
        };
        let (Resync::Partial(start) | Resync::Full(start)) = &resync;
        let received = start.offset as usize;
        (resync, SourceConnection { generation: self.generation, items, received })
    }

    fn full_copy(&mut self) -> VecDeque<Item> {
        let key = |(&(database, name), &(value, expiry)): (&Name, &(u64, Option<UnixTime>))| {
            let database = Database(database);
            let value = Content::String(value.to_string().into());
            Item::Key(Key { database, name: name.into(), expiry, value, has_more: false })
        };
        let strings =
            self.data.iter().filter(|(name, _)| OBJECT_KEYS.iter().all(|it| it.name != name.1));
        let mut items: VecDeque<Item> = strings.map(key).chain(self.objects.items()).collect();
        if self.features.has(Feature::Functions) {
            items.push_front(Item::Library(LIBRARY.into()));
        }
        // A master repeats SELECT after a copy. A replica cannot, and names the database instead.
        self.selected = self.selected.filter(|_| self.rng.chance(1, 2));
        if let Some(database) = self.selected {
            let name = "repl-stream-db".into();
            let value = database.to_string().into();
            items.push_front(Item::Aux { name, value });
        }
        items
    }
}
