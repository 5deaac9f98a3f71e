//! Copies the keys of one running Redis or Valkey server.
//!
//! A short value comes in one reply, and so as it was at one moment. A long one comes in parts
//! while the server watches its key. If the key has changed in the end, the copy begins anew.

mod series;
mod streams;

use std::fmt;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::dump::{Dumped, unpack};
use nodesync_base::types::{UnixTime, VALUE_LEN_MAX};
use nodesync_base::values::json::Json;
use nodesync_base::values::{Collection, DEADLINE_MAX, Kind, Object, ObjectType, ValueType};
use nodesync_client::{Connection, Reply};
use nodesync_commands::rdb;

use super::found::Found;
use super::target::Target;
use crate::admin::reply::is_wrong_type;
use crate::admin::transfer::{Content, Item, PART_BYTES, add, add_to_catalog, expire};
use crate::admin::{Failure, contents, indexes};

/// A collection of up to this many elements is short. The server needs some milliseconds for it.
const SHORT_MAX: i64 = 20_000;

/// Short collections that are read together take at most this much of the server's memory.
const BATCH_BYTES_MAX: i64 = 64 << 20;

/// A server needs at most this many bytes of memory for each byte of a long RESTORE payload.
const MEMORY_PER_PAYLOAD_BYTE: usize = 4;

/// The elements in the first part of a long one, whose size tells how many the next may have.
const FIRST_PART_COUNT: usize = 16;

/// The most elements in a part of a long one.
const PART_COUNT_MAX: usize = 10_000;

/// A key that changes during this many attempts is left out.
const ATTEMPTS_MAX: usize = 5;

type Key = Vec<u8>;

/// A copy that is under way.
pub struct Copying<'a> {
    address: &'a str,
    source: Connection,
    target: &'a mut Target,
    /// False once the server has turned out not to know deadlines of fields.
    knows_field_deadlines: bool,
    /// True if the server answers PEXPIRETIME; `None` until there is a key to try it with.
    has_expiretime: Option<bool>,
    found: &'a mut Found,
}

/// What PEXPIRETIME or PTTL says of a key.
enum Expiry {
    /// The key has expired or was deleted since its value was read.
    Gone,
    /// The key exists, with or without a deadline.
    Live(Option<UnixTime>),
}

/// The result of one attempt to copy a long value.
enum Attempt {
    Copied,
    /// The key does not exist any more.
    Gone,
    Changed,
}

impl<'a> Copying<'a> {
    /// A copy from the server at `address`, which adds to `found`.
    pub fn new(
        address: &'a str,
        source: Connection,
        target: &'a mut Target,
        found: &'a mut Found,
    ) -> Copying<'a> {
        Copying {
            address,
            source,
            target,
            knows_field_deadlines: true,
            has_expiretime: None,
            found,
        }
    }

    /// Copies each database into the one with its number.
    pub fn run_all(&mut self) -> Result<(), Failure> {
        for database in contents::databases(self.address, &mut self.source)? {
            self.target.select(database)?;
            self.run(database)?;
        }
        Ok(())
    }

    /// Copies all keys of a database. Database 0 must come first.
    pub fn run(&mut self, database: u32) -> Result<(), Failure> {
        // A node of Redis Cluster refuses SELECT.
        if database > 0 {
            self.ask(&["SELECT", &database.to_string()])?;
        }
        let mut cursor = b"0".to_vec();
        loop {
            let page = self.ask(&[&b"SCAN"[..], &cursor, b"COUNT", b"512"])?;
            let (next, keys) = self.page(page)?;
            let keys = keys.into_iter().map(|key| self.bulk(key)).collect::<Result<Vec<_>, _>>()?;
            if let (None, Some(key)) = (self.has_expiretime, keys.first()) {
                let replies = self.ask_all(&[words("PEXPIRETIME", key)])?;
                self.has_expiretime = Some(matches!(replies[..], [Reply::Integer(_)]));
            }
            let others = self.copy_texts(keys, "GET", |text| Ok(Content::Text(text.to_vec())))?;
            self.copy_others(&others)?;
            if next == b"0" {
                return Ok(());
            }
            cursor = next;
        }
    }

    /// Reads the definitions of the server's indexes.
    pub fn read_indexes(&mut self) -> Result<(), Failure> {
        let Some(indexes::Listing { indexes: listed, lowered }) =
            indexes::read(self.address, &mut self.source)?
        else {
            eprintln!("{} does not list its indexes: they are left out", self.address);
            return Ok(());
        };
        if !listed.is_empty() {
            let (address, unseen) = (self.address, indexes::UNSEEN);
            eprintln!("warning: FT.INFO of {address} does not show {unseen}: these are left out");
        }
        for line in lowered {
            eprintln!("warning: {line}");
        }
        let synonyms = indexes::synonyms(self.address, &mut self.source, &listed)?;
        for (name, words) in listed {
            // Each master of a cluster has its own copy.
            if self.found.catalog.get(&name).is_none()
                && let Err(error) =
                    indexes::parse(&words).and_then(|it| self.found.catalog.create(it))
            {
                self.found.leave_out(format_args!("the index {}: {error}", name.escape_ascii()));
            }
        }
        for (name, commands) in synonyms {
            for command in commands {
                if let Some(Err(error)) = add_to_catalog(&command, &mut self.found.catalog) {
                    let name = name.escape_ascii();
                    self.found.leave_out(format_args!("the synonyms of the index {name}: {error}"));
                    break;
                }
            }
        }
        Ok(())
    }

    /// Reads the server's libraries of functions.
    pub fn read_libraries(&mut self) -> Result<(), Failure> {
        let Some(libraries) = contents::libraries(self.address, &mut self.source)? else {
            eprintln!("{} does not list its functions: they are left out", self.address);
            return Ok(());
        };
        for code in libraries.into_values() {
            // Each master of a cluster has its own copy.
            if !self.found.libraries.contains(&code) {
                self.found.libraries.push(code);
            }
        }
        Ok(())
    }

    /// Copies the values that `command` returns as one text; returns the keys of other types.
    /// `convert` gives the value of a text, or the reason why its key is left out.
    fn copy_texts(
        &mut self,
        keys: Vec<Key>,
        command: &str,
        convert: fn(&[u8]) -> Result<Content, String>,
    ) -> Result<Vec<Key>, Failure> {
        let ask = |key: &Key| [words(command, key), self.expiry_request(key)];
        let replies = self.ask_all(&keys.iter().flat_map(ask).collect::<Vec<_>>())?;
        let (mut others, asked_at) = (Vec::new(), now());
        for (key, answers) in keys.into_iter().zip(replies.chunks(2)) {
            match answers {
                [Reply::Bulk(text), left] => match (self.expiry(left, asked_at)?, convert(text)) {
                    (Expiry::Gone, _) => {}
                    (Expiry::Live(deadline), Ok(value)) => {
                        self.target.add(&Item { key, value, deadline, has_more: false })?;
                        self.found.keys += 1;
                    }
                    (_, Err(reason)) => self.found.skipped.add(reason, &key),
                },
                // The key was deleted or has expired meanwhile.
                [Reply::Nil, _] => {}
                [Reply::Error(text), _] if is_wrong_type(text) => others.push(key),
                [Reply::Error(text), _] => return Err(self.refused(text)),
                _ => return Err(self.strange()),
            }
        }
        Ok(others)
    }

    fn copy_others(&mut self, keys: &[Key]) -> Result<(), Failure> {
        let types: Vec<_> = keys.iter().map(|key| words("TYPE", key)).collect();
        let (mut known, mut documents) = (Vec::new(), Vec::new());
        for (key, name) in keys.iter().zip(self.ask_all(&types)?) {
            let Reply::Simple(name) = name else { return Err(self.strange()) };
            match Kind::ALL.into_iter().find(|kind| kind.name() == name) {
                Some(Kind::TimeSeries) => self.copy_long(key)?,
                Some(kind) => known.push((key, kind)),
                // The key was deleted meanwhile.
                None if name == "none" => {}
                None if name == Json::NAME => documents.push(key.clone()),
                None if ObjectType::named(&name).is_some() && self.copy_dumped(key)? => {}
                None => self.found.skipped.add(format!("of the type {name}"), key),
            }
        }
        // Not by DUMP, whose encoding changes between versions of Redis.
        for key in self.copy_texts(documents, "JSON.GET", document)? {
            self.found.skipped.add("changed in type: stop the writers".into(), &key);
        }
        let measure = |(key, kind): &(&Key, Kind)| {
            [words(count(*kind), key), vec!["MEMORY".into(), "USAGE".into(), key.to_vec()]]
        };
        let sizes = self.ask_all(&known.iter().flat_map(measure).collect::<Vec<_>>())?;
        let short_bytes_max = self.short_bytes_max();
        let (mut short, mut total_count, mut total_bytes) = (Vec::new(), 0, 0);
        for ((key, kind), [count, bytes]) in known.into_iter().zip(sizes.as_chunks().0) {
            // A proxy may not know MEMORY. Then the count alone decides.
            let bytes = if let Reply::Integer(bytes) = bytes { *bytes } else { 0 };
            match *count {
                // No single reply has all of a stream.
                Reply::Integer(count @ ..=SHORT_MAX)
                    if kind != Kind::Stream && bytes <= short_bytes_max =>
                {
                    if total_count + count > SHORT_MAX || total_bytes + bytes > BATCH_BYTES_MAX {
                        self.copy_short(&std::mem::take(&mut short))?;
                        (total_count, total_bytes) = (0, 0);
                    }
                    (total_count, total_bytes) = (total_count + count, total_bytes + bytes);
                    short.push((key, kind));
                }
                _ => self.copy_long(key)?,
            }
        }
        self.copy_short(&short)
    }

    /// Copies an object by DUMP. False if the server has another format than NodeSync, or refuses.
    fn copy_dumped(&mut self, key: &Key) -> Result<bool, Failure> {
        let replies = self.ask_all(&[words("DUMP", key), self.expiry_request(key)])?;
        let [Reply::Bulk(payload), left] = &replies[..] else {
            // Nil: the key was deleted or has expired meanwhile.
            return Ok(replies.first() == Some(&Reply::Nil));
        };
        let object = match unpack(payload) {
            Some(Dumped::Object(of, encoded)) if let Ok(object) = of.decode(encoded) => object,
            None if let Ok(rdb::Content::Suggestions(set)) =
                rdb::payload::restore(payload, usize::MAX) =>
            {
                Object::Suggestions(set)
            }
            _ => return Ok(false),
        };
        if let Expiry::Live(deadline) = self.expiry(left, now())? {
            let (key, value) = (key.clone(), Content::Object(object));
            self.target.add(&Item { key, value, deadline, has_more: false })?;
            self.found.keys += 1;
        }
        Ok(true)
    }

    /// The most memory that a short collection takes in the server. One reply must hold it. Within
    /// that bound, a collection that may fit into one RESTORE is short: parts need more rights.
    fn short_bytes_max(&self) -> i64 {
        let restorable = self.target.value_bytes_max.saturating_mul(MEMORY_PER_PAYLOAD_BYTE);
        (restorable.min(VALUE_LEN_MAX) as i64).max(BATCH_BYTES_MAX)
    }

    fn copy_short(&mut self, keys: &[(&Key, Kind)]) -> Result<(), Failure> {
        let all = |(key, kind): &(&Key, Kind)| {
            let (name, options): (_, &[&str]) = match kind {
                Kind::List => ("LRANGE", &["0", "-1"]),
                Kind::Hash => ("HGETALL", &[]),
                Kind::Stream | Kind::TimeSeries => unreachable!("a table has no elements"),
                Kind::Set => ("SMEMBERS", &[]),
                Kind::SortedSet => ("ZRANGE", &["0", "-1", "WITHSCORES"]),
            };
            let mut all = words(name, key);
            all.extend(options.iter().map(|word| word.as_bytes().to_vec()));
            [all, self.expiry_request(key)]
        };
        let replies = self.ask_all(&keys.iter().flat_map(all).collect::<Vec<_>>())?;
        let (mut replies, mut found, mut lefts) = (replies.into_iter(), Vec::new(), Vec::new());
        let asked_at = now();
        for (key, kind) in keys {
            match (replies.next(), replies.next()) {
                // The key was deleted or has expired meanwhile.
                (Some(Reply::Array(items)), _) if items.is_empty() => {}
                (Some(Reply::Array(items)), Some(left)) => {
                    if let Expiry::Live(deadline) = self.expiry(&left, asked_at)? {
                        found.push((*key, self.elements(*kind, items)?));
                        lefts.push(deadline);
                    }
                }
                // It has got another type.
                _ => self.copy_long(key)?,
            }
        }
        self.add_field_deadlines(&mut found)?;
        for ((key, elements), deadline) in found.into_iter().zip(lefts) {
            if !elements.is_empty() {
                let (key, value) = (key.clone(), Content::Elements(elements));
                self.target.add(&Item { key, value, deadline, has_more: false })?;
                self.found.keys += 1;
            }
        }
        Ok(())
    }

    /// Asks for the deadlines of the fields of the hashes among these values. Removes the fields
    /// that have gone meanwhile: they may have expired, and must not stay for ever.
    fn add_field_deadlines(&mut self, values: &mut [(&Key, Collection)]) -> Result<(), Failure> {
        let is_hash = |value: &&mut (&Key, Collection)| value.1.as_ref().kind() == Kind::Hash;
        let hashes: Vec<_> = values.iter_mut().filter(is_hash).collect();
        if hashes.is_empty() || !self.knows_field_deadlines {
            return Ok(());
        }
        let ask = |(key, hash): &(&Key, Collection)| {
            let mut ask = words("HPEXPIRETIME", key);
            ask.extend(["FIELDS".into(), hash.as_ref().count().to_string().into()]);
            ask.extend(hash.as_ref().from(0).map(|entry| entry.first.to_vec()));
            ask
        };
        let asked: Vec<_> = hashes.iter().map(|hash| ask(hash)).collect();
        for (((_, hash), words), reply) in hashes.into_iter().zip(&asked).zip(self.ask_all(&asked)?)
        {
            let times = match reply {
                Reply::Array(times) if times.len() == words.len() - 4 => times,
                // It has got another type since it was read.
                Reply::Error(text) if text.starts_with("WRONGTYPE") => continue,
                // Redis before 7.4, Valkey before 9, and a cluster that is not upgraded yet.
                Reply::Error(text)
                    if text.contains("unknown command") || text.contains("upgraded") =>
                {
                    self.knows_field_deadlines = false;
                    continue;
                }
                Reply::Error(text) => return Err(self.refused(&text)),
                _ => return Err(self.strange()),
            };
            for (field, time) in words[4..].iter().zip(times) {
                match time {
                    Reply::Integer(-1) => {}
                    Reply::Integer(-2) => _ = hash.remove(field),
                    // Valkey takes later deadlines than Redis does.
                    Reply::Integer(at @ 0..) => {
                        expire(hash, field, at.cast_unsigned().min(DEADLINE_MAX));
                    }
                    _ => return Err(self.strange()),
                }
            }
        }
        Ok(())
    }

    fn copy_long(&mut self, key: &Key) -> Result<(), Failure> {
        for _ in 0..ATTEMPTS_MAX {
            match self.try_long(key)? {
                Attempt::Copied => {
                    self.found.keys += 1;
                    return Ok(());
                }
                Attempt::Gone => return self.target.abandon_parts(),
                Attempt::Changed => self.target.abandon_parts()?,
            }
        }
        let reason = format!("changed during each of {ATTEMPTS_MAX} attempts: stop the writers");
        self.found.skipped.add(reason, key);
        Ok(())
    }

    fn try_long(&mut self, key: &Key) -> Result<Attempt, Failure> {
        self.ask(&[b"WATCH", &key[..]])?;
        let name = match self.ask(&[b"TYPE", &key[..]])? {
            Reply::Simple(name) if name == "none" => return Ok(Attempt::Gone),
            Reply::Simple(name) => name,
            _ => return Err(self.strange()),
        };
        let Some(kind) = Kind::ALL.into_iter().find(|kind| kind.name() == name) else {
            return Ok(Attempt::Changed);
        };
        match kind {
            Kind::Stream => return self.try_stream(key),
            Kind::TimeSeries => return self.try_series(key),
            _ => {}
        }
        let (mut place, mut count) = (b"0".to_vec(), FIRST_PART_COUNT);
        loop {
            let (next, items) = self.part(kind, key, &place, count)?;
            if !items.is_empty() {
                let mut parts = [(key, self.elements(kind, items)?)];
                self.add_field_deadlines(&mut parts)?;
                let [(_, part)] = parts;
                let held = part.as_ref();
                count = (PART_BYTES * held.count() / held.len().max(1)).clamp(1, PART_COUNT_MAX);
                if !part.is_empty() {
                    self.target.add_part(key, &Content::Elements(part))?;
                }
            }
            if next == b"0" {
                break;
            }
            place = next;
        }
        match self.end_watch(key)? {
            None => Ok(Attempt::Changed),
            Some(Expiry::Gone) => Ok(Attempt::Gone),
            Some(Expiry::Live(deadline)) => {
                self.target.end_parts(deadline).map(|()| Attempt::Copied)
            }
        }
    }

    /// The expiry of the watched key, or `None` if the key has changed.
    fn end_watch(&mut self, key: &Key) -> Result<Option<Expiry>, Failure> {
        self.ask(&["MULTI"])?;
        self.ask(&self.expiry_request(key))?;
        match self.ask(&["EXEC"])? {
            Reply::Array(left) if left.len() == 1 => self.expiry(&left[0], now()).map(Some),
            Reply::Nil => Ok(None),
            _ => Err(self.strange()),
        }
    }

    /// The request for a key's expiry. Before Redis 7 there is only PTTL, whose result is off by
    /// the time that its reply takes.
    fn expiry_request(&self, key: &[u8]) -> Vec<Vec<u8>> {
        words(if self.has_expiretime == Some(true) { "PEXPIRETIME" } else { "PTTL" }, key)
    }

    /// Reads the reply to that request, which came at `asked_at`. Only -1 means no expiry.
    fn expiry(&self, left: &Reply, asked_at: UnixTime) -> Result<Expiry, Failure> {
        match *left {
            Reply::Integer(-2) => Ok(Expiry::Gone),
            Reply::Integer(-1) => Ok(Expiry::Live(None)),
            Reply::Integer(millis @ 0..) => {
                let base = if self.has_expiretime == Some(true) { 0 } else { asked_at.0 };
                // The delay of a reply to PTTL must not push the latest expiry out of range.
                let at = millis.saturating_add_unsigned(base);
                Ok(Expiry::Live(Some(UnixTime(at.cast_unsigned()))))
            }
            Reply::Error(ref text) => Err(self.refused(text)),
            _ => Err(self.strange()),
        }
    }

    /// About `count` elements from a place on, and the next place, `0` at the end.
    fn part(
        &mut self,
        kind: Kind,
        key: &Key,
        place: &[u8],
        count: usize,
    ) -> Result<(Vec<u8>, Vec<Reply>), Failure> {
        let count_word = count.to_string();
        let name = match kind {
            Kind::List => {
                let place = std::str::from_utf8(place).ok().and_then(|place| place.parse().ok());
                let start: usize = place.ok_or_else(|| self.strange())?;
                let (first, last) = (start.to_string(), (start + count - 1).to_string());
                let part = self.ask(&[b"LRANGE", &key[..], first.as_bytes(), last.as_bytes()])?;
                let Reply::Array(items) = part else { return Err(self.strange()) };
                let next = if items.len() < count { 0 } else { start + count };
                return Ok((next.to_string().into_bytes(), items));
            }
            Kind::Hash => "HSCAN",
            Kind::Stream | Kind::TimeSeries => unreachable!("a table has no elements"),
            Kind::Set => "SSCAN",
            Kind::SortedSet => "ZSCAN",
        };
        let part = [name.as_bytes(), key, place, b"COUNT", count_word.as_bytes()];
        let part = self.ask(&part)?;
        self.page(part)
    }

    /// The elements in a reply.
    fn elements(&self, kind: Kind, items: Vec<Reply>) -> Result<Collection, Failure> {
        let (mut elements, mut items) = (Collection::new(kind), items.into_iter());
        while let Some(first) = items.next() {
            let second = match kind {
                Kind::List | Kind::Set | Kind::Stream | Kind::TimeSeries => Vec::new(),
                Kind::Hash | Kind::SortedSet => self.bulk(items.next().unwrap_or(Reply::Nil))?,
            };
            if !add(&mut elements, &self.bulk(first)?, &second) {
                return Err(self.strange());
            }
        }
        Ok(elements)
    }

    /// A cursor and a list.
    fn page(&self, reply: Reply) -> Result<(Vec<u8>, Vec<Reply>), Failure> {
        let Reply::Array(mut page) = reply else { return Err(self.strange()) };
        match (page.pop(), page.pop()) {
            (Some(Reply::Array(items)), Some(Reply::Bulk(next))) => Ok((next, items)),
            _ => Err(self.strange()),
        }
    }

    fn bulk(&self, reply: Reply) -> Result<Vec<u8>, Failure> {
        if let Reply::Bulk(bytes) = reply { Ok(bytes) } else { Err(self.strange()) }
    }

    /// Asks the server; an error reply is a failure.
    fn ask<W: AsRef<[u8]>>(&mut self, words: &[W]) -> Result<Reply, Failure> {
        contents::ask(self.address, &mut self.source, words)
    }

    fn ask_all(&mut self, requests: &[Vec<Vec<u8>>]) -> Result<Vec<Reply>, Failure> {
        self.source.pipeline(requests).map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &dyn fmt::Display) -> Failure {
        Failure::io(format!("{}: {error}", self.address))
    }

    fn refused(&self, text: &str) -> Failure {
        contents::refuses(self.address, text)
    }

    fn strange(&self) -> Failure {
        contents::unexpected(self.address)
    }
}

/// The value for a reply to JSON.GET, or the reason why the cluster cannot hold it.
fn document(text: &[u8]) -> Result<Content, String> {
    // The error names a place in the text, so it would not let the report count these keys as one.
    let document = Json::parse(text).map_err(|_| "with JSON beyond NodeSync's limits")?;
    Ok(Content::Object(Object::Json(document)))
}

/// The command that counts the elements of a key.
fn count(kind: Kind) -> &'static str {
    match kind {
        Kind::List => "LLEN",
        Kind::Hash => "HLEN",
        Kind::Stream => "XLEN",
        Kind::TimeSeries => unreachable!("a series is copied by ranges"),
        Kind::Set => "SCARD",
        Kind::SortedSet => "ZCARD",
    }
}

/// A command with its key.
fn words(name: &str, key: &[u8]) -> Vec<Vec<u8>> {
    vec![name.as_bytes().to_vec(), key.to_vec()]
}

fn now() -> UnixTime {
    UnixTime(wall_micros() / 1000)
}
