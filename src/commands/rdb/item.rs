//! What a file holds, and what is left out on the way from or into one.

use std::fmt;

use nodesync_base::types::{Database, UnixTime, abridged};
use nodesync_base::values::json::{CborError, Json};
use nodesync_base::values::suggestions::Suggestions;
use nodesync_base::values::{Collection, Object, STREAM_NAME_LEN_MAX};
use nodesync_search::Catalog;

/// One thing in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A key with its value, or with a part of it.
    Key(Key),
    /// The code of a library of functions.
    Library(Vec<u8>),
    /// The indexes and dictionaries that a node has saved.
    Catalog(Catalog),
    /// A fact about the file, such as `redis-ver`, `repl-id` or `repl-stream-db`.
    Aux {
        /// Its name.
        name: Vec<u8>,
        /// Its value; a number is in decimal.
        value: Vec<u8>,
    },
    /// Data that NodeSync cannot hold. It never stands between the parts of a value.
    LeftOut(LeftOut),
}

impl Item {
    /// The database in which the stream after a full copy begins, if this item names it. A source
    /// that is a replica passes its master's stream on, and adds no SELECT.
    pub fn stream_database(&self) -> Option<u32> {
        let Item::Aux { name, value } = self else { return None };
        str::from_utf8(value).ok().filter(|_| name == b"repl-stream-db")?.parse().ok()
    }
}

/// A key with its value, or with a part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// Its database.
    pub database: Database,
    /// The key as clients know it.
    pub name: Vec<u8>,
    /// Its expiry, which may have passed. Each part has it.
    pub expiry: Option<UnixTime>,
    /// The value, or the next elements of it.
    pub value: Content,
    /// True if the next item is a further part of this value.
    pub has_more: bool,
}

/// A value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A string, which never comes in parts.
    String(Vec<u8>),
    /// A collection, which is never empty. Expired fields of a hash are still in it.
    ///
    /// Each part of a stream in several parts has entries, and the last one has the groups. So the
    /// [steps](nodesync_base::values::StreamRef::steps) of all parts in turn build the stream. The
    /// first part of a time series has its labels, and the last one its rules.
    Collection(Collection),
    /// A JSON document, which never comes in parts.
    Json(Json),
    /// Suggestions, which never come in parts.
    Suggestions(Suggestions),
    /// A filter or a sketch that a node has saved. It never comes in parts.
    Own(Object),
}

/// Data that a decoder or an encoder has left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftOut {
    /// The number of the database and the key; `None` for data that belongs to no key.
    pub key: Option<(u64, Vec<u8>)>,
    /// What is missing, and why.
    pub reason: Reason,
}

/// Why data is left out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// The value has the type of a module, such as `MBbloom--`.
    #[error("its type {0} belongs to a module")]
    ModuleValue(String),
    /// The value is a JSON document in this encoding, which is neither text nor CBOR.
    #[error(
        "it is a JSON document in the binary encoding {0}, which NodeSync does not read: \
         `nodesync import --from-redis` without --follow copies it as text"
    )]
    JsonEncoding(u64),
    /// The text of a JSON document has this mistake, or exceeds this limit.
    #[error("its JSON text is refused: {0}")]
    JsonText(String),
    /// The CBOR of a JSON document is invalid, or exceeds a limit.
    #[error("its JSON document is refused: {0}")]
    JsonCbor(CborError),
    /// The value is a JSON document, and the file is for a server that would refuse all of it.
    #[error("a JSON document, which needs Redis 8 or a JSON module")]
    NoJsonModule,
    /// The value is a time series in this encoding.
    #[error(
        "it is a time series in the encoding {0}, and NodeSync reads only 8: `nodesync import \
         --from-redis` without --follow copies it"
    )]
    SeriesEncoding(u64),
    /// The value is a time series, and the file is for a server that would refuse all of it.
    #[error("a time series, which needs Redis 8 or its module")]
    NoSeriesModule,
    /// The value holds suggestions, and the file is for a server that would refuse all of it.
    #[error("suggestions, which need Redis 8 or its module of search")]
    NoSearchModule,
    /// One of the value's suggestions is beyond the limits.
    #[error("one of its suggestions is no UTF-8, has no score, or has a payload above 512 KB")]
    Suggestion,
    /// The time series is written without these rules.
    #[error("its rules with countNaN or countAll, which NodeSync does not write into RDB")]
    NewerRule,
    /// The module of search has saved this many indexes, in a form without a public description.
    #[error(
        "the definitions of indexes ({0}) with any aliases and synonyms, which NodeSync does not \
         read from RDB: use FT.CREATE, `nodesync migrate --indexes`, or `nodesync import \
         --from-redis` without --follow"
    )]
    Indexes(u64),
    /// The module of search has saved the words of FT.DICTADD.
    #[error(
        "the dictionaries of FT.DICTADD, which NodeSync does not read from RDB: add them again"
    )]
    Dictionaries,
    /// The cluster has indexes, and RDB has no form for them that NodeSync could write.
    #[error("RDB has no form for NodeSync's indexes")]
    OwnIndexes,
    /// A module has saved data of its own.
    #[error("data of the module type {0}")]
    ModuleData(String),
    /// A module has attached data to the key. The key itself is there.
    #[error("the metadata that a module has attached to it")]
    KeyMetadata,
    /// The value is an array of Redis 8.8.
    #[error("NodeSync has no arrays")]
    Array,
    /// The string is longer than any node allows.
    #[error("its value is longer than 512 MiB")]
    LongString,
    /// The number of the database is too high.
    #[error("NodeSync has at most {} databases", Database::COUNT_MAX)]
    Database,
    /// The key begins with the bytes that mark a database in stored names.
    #[error("its name begins with bytes that NodeSync reserves")]
    ReservedKey,
    /// A group, a consumer or a producer of a stream is missing. The stream itself is there.
    #[error("a group, consumer or producer whose name exceeds {STREAM_NAME_LEN_MAX} bytes")]
    LongName,
    /// A library has the format of Redis 7.0's release candidates.
    #[error("a library of functions from a release candidate of Redis 7.0")]
    OldLibrary,
    /// The value has a type that RDB lacks, with this name.
    #[error("RDB has no form for NodeSync's {0}")]
    OwnType(&'static str),
    /// The value has the type with this name, which a replica may lack.
    #[error("its type {0} is outside Redis's core")]
    NotCore(&'static str),
    /// The key has had a change with this event, which only a module knows.
    #[error("its change {0} is outside Redis's core")]
    NotCoreChange(&'static str),
    /// The library with this name does not parse as Lua 5.1, from this line on.
    #[error("the library {0} has syntax of Luau in line {1}, which Redis cannot load")]
    LuauSyntax(String, usize),
    /// The library with this name uses Valkey's global `server` while it loads, in this line.
    #[error("the library {0} uses `server` in line {1}, which only Valkey has: write `redis`")]
    ValkeyGlobal(String, usize),
    /// The hash is written, but its fields no longer expire.
    #[error("the expiries of its fields, which need Redis 7.4 or Valkey 9")]
    FieldExpiries,
    /// The hash has fields that expire, and the replica has not shown that it knows them.
    #[error(
        "the expiries of its fields, for which a replica needs Valkey 9, or Redis 8 with \
         repl-rdb-channel"
    )]
    ReplicaFieldExpiries,
    /// The stream is written without its IDMP state, and XNACK's entries get a consumer.
    #[error("the state of IDMP or XNACK, which needs Redis 8.8")]
    StreamState,
    /// The stream has a pending entry without a consumer.
    #[error("XNACK has released one of its entries, which only Redis 8.8 can hold")]
    ReleasedEntry,
    /// The stream is written whole, in a form that newer servers misread.
    #[error(
        "an entry has a string of a length, such as 16,378 bytes, that Redis 7 reads from this \
         format, but Redis 8.8 and Valkey 9.1 only from their own"
    )]
    DisputedLength,
}

impl LeftOut {
    /// Data of the key with this stored name.
    pub fn of_key(name: &[u8], reason: Reason) -> LeftOut {
        let (database, key) = Database::split(name);
        LeftOut { key: Some((database.0.into(), key.to_vec())), reason }
    }

    /// The text for an error of a node, such as `'cart:7' in database 2: NodeSync has no arrays`.
    /// INFO finds the key in this form, and leaves it out.
    pub fn quoted(&self) -> String {
        let Some((database, key)) = &self.key else { return self.reason.to_string() };
        format!("'{}' in database {database}: {}", abridged(key), self.reason)
    }
}

/// Such as `cart:7 (database 2): NodeSync has no arrays`.
impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.key {
            None => {}
            Some((0, key)) => write!(f, "{}: ", abridged(key))?,
            Some((database, key)) => write!(f, "{} (database {database}): ", abridged(key))?,
        }
        self.reason.fmt(f)
    }
}
