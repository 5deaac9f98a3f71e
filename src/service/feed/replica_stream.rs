//! Writes the change feed (the latest changes of keys, read in *pages* of whole log entries) as
//! Redis's replication stream, so that a Redis can be a replica of the cluster. Each log entry
//! becomes one MULTI … EXEC.
//!
//! The bytes of an entry depend only on its changes, so a node keeps no buffer of sent bytes. For a
//! replica that resumes, it writes the stream again from a [`Checkpoint`] (a log index with its
//! offset in the stream), and skips the bytes that the replica has.
//!
//! A replica does not report failures: it drops a whole transaction that has an unknown command,
//! and continues. So the stream ends before any command that the replica may not know.

use std::collections::VecDeque;
use std::io::Write;

use nodesync_base::types::{Database, Index};
use nodesync_base::values::{DEADLINE_MAX, Kind};
use nodesync_commands::rdb::{Format, LeftOut, Reason, replica_loss};
use nodesync_commands::{Delta, Event};
use nodesync_lua::{first_luau_line, first_server_line};
use nodesync_protocol::{Renames, Reply};
use nodesync_store::Change;

use super::FeedPage;
use super::commands::{PART_BYTES, ReplayCommands, is_built_partly};
use super::replicas::Checkpoint;

/// The stream of one replica.
#[derive(Debug)]
pub struct ReplicaStream {
    /// The RDB format that the replica reads, which also shows which commands it knows.
    format: Format,
    /// True if the replica's Lua has Valkey's global `server`.
    is_valkey: bool,
    /// The end of the latest page that is written whole.
    written: Checkpoint,
    /// The length of the stream so far.
    offset: u64,
    /// The length of the prefix that the replica has already.
    skipped: u64,
    /// The unwritten changes of the present page. `page_end` is the position after them.
    page: VecDeque<Change>,
    page_end: Index,
    /// The cursor of the next part within the first change of `page`.
    at: u64,
    /// True once the commands of that first change have included an XDEL.
    has_deleted: bool,
    multi: MultiState,
    renames: Renames,
}

/// Whether the stream is between a MULTI and its EXEC.
#[derive(Debug, PartialEq, Eq)]
enum MultiState {
    Closed,
    Open {
        /// The database of the transaction's latest SELECT.
        selected: Option<Database>,
    },
}

impl ReplicaStream {
    /// The stream from `start` on, for a replica that has the bytes up to `offset`.
    pub fn new(format: Format, start: Checkpoint, offset: u64) -> ReplicaStream {
        ReplicaStream {
            format,
            is_valkey: false,
            written: start,
            offset: start.offset,
            skipped: offset,
            page: VecDeque::new(),
            page_end: start.index,
            at: 0,
            has_deleted: false,
            multi: MultiState::Closed,
            renames: Renames::default(),
        }
    }

    /// Makes the stream use the node's renamed commands. As with Redis, a replica needs the
    /// `rename-command` lines of its master.
    pub fn with_renames(self, renames: Renames) -> ReplicaStream {
        ReplicaStream { renames, ..self }
    }

    /// Sets whether the replica is a Valkey, whose Lua has the global `server`.
    pub fn for_valkey(self, is_valkey: bool) -> ReplicaStream {
        ReplicaStream { is_valkey, ..self }
    }

    /// The end of the latest whole page.
    pub fn written(&self) -> Checkpoint {
        self.written
    }

    /// The offset of a replica that has received all bytes.
    pub fn offset(&self) -> u64 {
        self.offset.max(self.skipped)
    }

    /// True if the stream needs the page after [`ReplicaStream::written`].
    pub fn needs_page(&self) -> bool {
        self.page.is_empty()
    }

    /// Takes the next page, once [`ReplicaStream::needs_page`] is true.
    pub fn take_page(&mut self, page: FeedPage) {
        (self.page, self.page_end) = (page.changes.into(), page.next);
    }

    /// Appends the next part of the page, of about a megabyte.
    ///
    /// # Errors
    /// The reason why the replica cannot have the next change. The stream ends there.
    pub fn write_part(&mut self, out: &mut Vec<u8>) -> Result<(), String> {
        let end = self.offset + PART_BYTES as u64;
        while self.offset < end
            && let Some(change) = self.page.pop_front()
        {
            if self.multi == MultiState::Closed {
                self.multi = MultiState::Open { selected: None };
                self.put([&b"MULTI"[..]], out);
            }
            self.at = self.write_change(&change, out)?.unwrap_or(0);
            if self.at > 0 {
                self.page.push_front(change);
            } else if self.page.front().is_none_or(|next| next.index != change.index) {
                self.multi = MultiState::Closed;
                self.put([&b"EXEC"[..]], out);
            }
        }
        if self.page.is_empty() {
            self.written = Checkpoint { index: self.page_end, offset: self.offset };
        }
        Ok(())
    }

    /// Appends a PING between two pages. The caller must keep the checkpoint after it, because a
    /// stream that is written again has no PING.
    pub fn write_ping(&mut self, out: &mut Vec<u8>) {
        debug_assert!(self.needs_page());
        self.put([&b"PING"[..]], out);
        self.written.offset = self.offset;
    }

    /// Appends commands for a change. Returns the cursor of its next part, if it has one.
    fn write_change(&mut self, change: &Change, out: &mut Vec<u8>) -> Result<Option<u64>, String> {
        match (change.event, &change.value) {
            _ if change.event.hands_over() || change.flushed_slots().is_some() => {
                return Err("the cluster has several groups".into());
            }
            (Event::Module(_) | Event::Collection(Kind::TimeSeries, _), _) => {
                return Err(lacking(change, Reason::NotCoreChange(change.event.name())));
            }
            (Event::Clear, _) => self.put([&b"FLUSHALL"[..]], out),
            (Event::Library, Some(code))
                if let Some(reason) = library_loss(&change.key, code, self.is_valkey) =>
            {
                return Err(reason.to_string());
            }
            (Event::Library, Some(code)) => self.put([&b"FUNCTION"[..], b"LOAD", code], out),
            (Event::Library, None) => self.put([&b"FUNCTION"[..], b"DELETE", &change.key], out),
            _ if let Some(delta) = &change.delta => return self.write_delta(change, delta, out),
            _ => return self.write_key(change, out),
        }
        Ok(None)
    }

    /// Appends one command of a delta, which derives a change from the former values, and returns
    /// the cursor of the next command. Must not read the value of the change: the feed may have
    /// dropped the value by the time the stream is written again.
    fn write_delta(
        &mut self,
        change: &Change,
        delta: &Delta,
        out: &mut Vec<u8>,
    ) -> Result<Option<u64>, String> {
        let (database, key) = Database::split(&change.key);
        let (at, next) = (self.at as usize, self.at + 1);
        let number = |database: Database| database.0.to_string().into_bytes();
        match delta {
            Delta::Implied => {}
            Delta::Expiry => return self.write_key(change, out),
            Delta::Patch(pieces) => {
                let (offset, piece) = &pieces[at];
                self.select(database, out);
                self.put([&b"SETRANGE"[..], key, offset.to_string().as_bytes(), piece], out);
                return Ok((at + 1 < pieces.len()).then_some(next));
            }
            Delta::Move(from) | Delta::Copy(from) => {
                let ((source, from), to) = (Database::split(from), number(database));
                self.select(source, out);
                match delta {
                    Delta::Copy(_) => {
                        self.put([&b"COPY"[..], from, key, b"DB", &to, b"REPLACE"], out);
                    }
                    _ if source == database => self.put([&b"RENAME"[..], from, key], out),
                    _ => self.put([&b"MOVE"[..], from, &to], out),
                }
            }
            Delta::Swap { expired, .. } if let Some(expired) = expired.get(at) => {
                let (database, key) = Database::split(expired);
                self.select(database, out);
                self.put([&b"DEL"[..], key], out);
                return Ok(Some(next));
            }
            Delta::Swap { databases: [one, other], .. } => {
                self.put([&b"SWAPDB"[..], &number(*one), &number(*other)], out);
            }
        }
        Ok(None)
    }

    /// Appends commands for a change of a key or a database. Returns the cursor of the next part.
    fn write_key(&mut self, change: &Change, out: &mut Vec<u8>) -> Result<Option<u64>, String> {
        let object = change.value.as_ref().and_then(|it| it.object()).filter(|_| self.at == 0);
        if let Some(reason) = object.and_then(|object| replica_loss(object, self.format)) {
            return Err(lacking(change, reason));
        }
        if object.is_some_and(is_built_partly) {
            return Err(
                "a long stream has got a new key, and only a full copy has all of it".into()
            );
        }
        self.select(Database::of(&change.key), out);
        let mut commands = ReplayCommands::default();
        let next = commands.repeat(change, self.at);
        self.has_deleted &= self.at > 0;
        for mut command in commands.drain() {
            self.has_deleted |= word(&command[0]) == b"XDEL";
            // A trim with ACKED deletes single entries, and then sets the highest deleted id back.
            // XSETID ignores 0-0 there, so the replica gets the lowest id instead.
            if let [name, .., deleted] = &mut command[..]
                && self.has_deleted
                && (word(name), word(deleted)) == (b"XSETID", b"0-0")
            {
                *deleted = Reply::text("0-1");
            }
            match word(&command[0]) {
                b"HPEXPIREAT" | b"HPERSIST" if self.format == Format::Redis70 => {
                    return Err(lacking(change, Reason::ReplicaFieldExpiries));
                }
                // Redis's HPERSIST skips a field that has expired by the replica's own clock, and a
                // replica may be late. Its HPEXPIREAT has no such check.
                b"HPERSIST" => {
                    let (key, never) = (word(&command[1]), DEADLINE_MAX.to_string());
                    let mut words = vec![&b"HPEXPIREAT"[..], key, never.as_bytes()];
                    words.extend(command[2..].iter().map(word));
                    self.put(words, out);
                    self.put(command.iter().map(word), out);
                }
                b"XNACK" => return Err(lacking(change, Reason::ReleasedEntry)),
                // The IDMP state is not replicated, just as the full copy leaves it out.
                b"XCFGSET" => {}
                _ => self.put(command.iter().map(word), out),
            }
        }
        Ok(next)
    }

    /// Appends a SELECT if needed. Each transaction selects anew, so its bytes do not depend on
    /// earlier ones.
    fn select(&mut self, database: Database, out: &mut Vec<u8>) {
        if let MultiState::Open { selected } = &mut self.multi
            && selected.replace(database) != Some(database)
        {
            self.put([&b"SELECT"[..], database.0.to_string().as_bytes()], out);
        }
    }

    /// Appends one command, without the bytes that the replica has already.
    fn put<'w>(
        &mut self,
        words: impl IntoIterator<Item = &'w [u8], IntoIter: ExactSizeIterator>,
        out: &mut Vec<u8>,
    ) {
        const GROWS: &str = "a vector takes all bytes";
        let (words, start) = (words.into_iter(), out.len());
        write!(out, "*{}\r\n", words.len()).expect(GROWS);
        for (at, word) in words.enumerate() {
            let word = if at == 0 { self.renames.name_at_replica(word) } else { word };
            write!(out, "${}\r\n", word.len()).expect(GROWS);
            out.extend_from_slice(word);
            out.extend_from_slice(b"\r\n");
        }
        let len = (out.len() - start) as u64;
        let known = self.skipped.saturating_sub(self.offset).min(len);
        out.drain(start..start + known as usize);
        self.offset += len;
    }
}

/// The commands that the stream in this format may hold.
pub fn replica_commands(format: Format) -> impl Iterator<Item = &'static str> {
    const OF_ALL: &str = "APPEND COPY DEL EXEC FLUSHALL FLUSHDB FUNCTION HDEL HSET LINSERT LPOP \
        LPUSH LREM LSET LTRIM MOVE MULTI PERSIST PEXPIREAT PING RENAME RESTORE RPOP RPUSH SADD \
        SELECT SET SETRANGE SREM SWAPDB XACK XADD XCLAIM XDEL XGROUP XSETID XTRIM ZADD ZREM \
        ZREMRANGEBYRANK ZREMRANGEBYSCORE";
    let of_fields = if format == Format::Redis70 { "" } else { "HPERSIST HPEXPIREAT" };
    [OF_ALL, of_fields].into_iter().flat_map(str::split_whitespace)
}

/// The reason why a replica cannot load a library, if any. The replica would exit during its full
/// copy.
pub fn library_loss(name: &[u8], code: &[u8], is_valkey: bool) -> Option<Reason> {
    let name = || String::from_utf8_lossy(name).into_owned();
    if let Some(line) = first_luau_line(code) {
        return Some(Reason::LuauSyntax(name(), line));
    }
    let line = if is_valkey { None } else { first_server_line(code) };
    line.map(|line| Reason::ValkeyGlobal(name(), line))
}

fn lacking(change: &Change, reason: Reason) -> String {
    LeftOut::of_key(&change.key, reason).quoted()
}

fn word(reply: &Reply) -> &[u8] {
    match reply {
        Reply::Text(text) => text.as_bytes(),
        Reply::Bulk(bytes) => bytes,
        other => unreachable!("{other:?} is no word of a command"),
    }
}

#[cfg(test)]
mod tests {
    use nodesync_protocol::psync::CommandStream;
    use nodesync_store::Writer;
    use nodesync_store::testing::requests::{encoded, entry_at};

    use super::*;
    use crate::Feed;

    const START: Checkpoint = Checkpoint { index: 0, offset: 0 };

    fn feed_of(entries: &[&str]) -> Feed {
        limited_feed_of(usize::MAX, entries)
    }

    /// The feed of a node with a replica. The entries are ten milliseconds apart.
    fn limited_feed_of(bytes_max: usize, entries: &[&str]) -> Feed {
        let mut writer = Writer::new();
        let mut feed = Feed::of(bytes_max, &writer);
        writer.want_changes(true);
        writer.want_deltas(true);
        for (time, requests) in (10..).step_by(10).zip(entries) {
            writer.apply(&entry_at(&writer, encoded(requests), time), false).unwrap();
            feed.take_entry(&writer);
            assert!(feed.bytes() <= bytes_max);
        }
        feed
    }

    /// The bytes after `offset`, from pages of `count` changes, and the reason for an early end.
    fn stream(feed: &Feed, offset: u64, count: usize) -> (Vec<u8>, Result<(), String>) {
        let (mut stream, mut bytes) = (ReplicaStream::new(Format::Redis70, START, offset), vec![]);
        while stream.written().index < feed.latest() {
            if stream.needs_page() {
                stream.take_page(feed.replica_page(Some(stream.written().index), count).unwrap());
            }
            if let Err(reason) = stream.write_part(&mut bytes) {
                return (bytes, Err(reason));
            }
        }
        assert_eq!(stream.offset(), offset + bytes.len() as u64);
        (bytes, Ok(()))
    }

    /// The names of the commands of each whole transaction.
    fn transactions(bytes: &[u8]) -> Vec<String> {
        let mut parser = CommandStream::new(0, 0);
        parser.push(bytes);
        let units = std::iter::from_fn(|| parser.next_unit().unwrap());
        let names = units
            .map(|unit| Vec::from_iter(unit.commands.into_iter().map(|it| it.words[0].clone())));
        names.map(|names| String::from_utf8(names.join(&b' ')).unwrap()).collect()
    }

    #[test]
    fn the_bytes_depend_neither_on_the_pages_nor_on_the_offset_of_a_resumption() {
        let long = "SETRANGE a 2500000 x ; BITOP NOT b a";
        let feed = feed_of(&["SET a 1 ; RPUSH l x y", "DEL none", long, "LPOP l 2"]);
        let (all, _) = stream(&feed, 0, 100);
        assert_eq!(transactions(&all), ["SET RPUSH", "SETRANGE SET APPEND APPEND", "DEL"]);
        for offset in [0, 15, 100, 2_000_000, all.len() - 1, all.len()] {
            assert!(stream(&feed, offset as u64, 1).0 == all[offset..], "{offset}");
        }
    }

    #[test]
    fn the_bytes_stay_the_same_when_the_feed_drops_values() {
        let append = format!("APPEND a {}", "x".repeat(70_000));
        let entries = [
            "SETBIT a 8000000 1",
            &append,
            "BITFIELD a SET u8 0 1 GET u8 8 SET u8 800 1 ; EXPIRE a 900",
            "RENAME a b ; COPY b c ; SET d 1",
            "SWAPDB 0 1",
        ];
        let (all, _) = stream(&feed_of(&entries), 0, 100);
        let expected = ["SETRANGE", "SETRANGE SETRANGE", "SETRANGE SETRANGE PEXPIREAT"];
        assert_eq!(transactions(&all), [&expected[..], &["RENAME COPY SET", "SWAPDB"]].concat());
        for bytes_max in [200_000, 2_500_000, 5_000_000] {
            let feed = limited_feed_of(bytes_max, &entries);
            assert!(feed.page(Some(0), 1).is_err(), "CHANGES has lost the values");
            for offset in [0, 100, 68_000] {
                assert!(stream(&feed, offset as u64, 1).0 == all[offset..], "{bytes_max} {offset}");
            }
        }
    }

    #[test]
    fn a_replica_deletes_expired_keys_before_a_delta_would_use_or_move_them() {
        for (requests, expected) in [
            ("SETRANGE gone 900 x", "DEL SETRANGE"),
            ("RENAME kept gone", "DEL RENAME"),
            ("SWAPDB 0 1", "DEL SWAPDB"),
        ] {
            let (bytes, _) = stream(&feed_of(&["SET gone 1 PX 5 ; SET kept 1", requests]), 0, 100);
            assert_eq!(transactions(&bytes), ["SET SET", expected]);
        }
    }

    #[test]
    fn replicas_and_readers_of_values_each_keep_half_of_the_feed() {
        let entries = Vec::from_iter((0..2_000).map(|bit| format!("SETBIT a {} 1", 80_000 + bit)));
        let feed = limited_feed_of(100_000, &Vec::from_iter(entries.iter().map(String::as_str)));
        let bytes = |page: FeedPage| page.changes.iter().map(Change::bytes).sum::<usize>();
        let whole = feed.page(Some(feed.oldest()), usize::MAX).unwrap();
        assert!(whole.changes.iter().all(|change| change.text().is_some()));
        assert_eq!(whole.changes.len(), 4, "a fifth value of 10 KB would exceed the half");
        let oldest = feed.replica_page(Some(0), 1).unwrap_err().oldest;
        let short = bytes(feed.replica_page(Some(oldest), usize::MAX).unwrap());
        assert!(short > 49_000, "{short}");
        assert_eq!(feed.bytes(), short + bytes(whole));
    }

    #[test]
    fn a_stream_ends_within_the_transaction_that_a_replica_could_not_repeat() {
        for (requests, reason) in [
            ("SET a 2 ; JSON.SET doc $ 1", "'doc' in database 0: its change json.set is outside"),
            (
                "HSET h f v ; HEXPIRE h 9 FIELDS 1 f",
                "'h' in database 0: the expiries of its fields",
            ),
        ] {
            let (bytes, end) = stream(&feed_of(&["SET a 1", requests, "SET a 3"]), 0, 100);
            assert_eq!(transactions(&bytes), ["SET"]);
            assert!(end.as_ref().is_err_and(|text| text.starts_with(reason)), "{end:?}");
        }
    }
}
