//! The feed as Redis's replication stream: each entry of the log is one MULTI … EXEC.
//!
//! The bytes of an entry depend on nothing but its changes. So a node keeps no backlog: it writes
//! the stream again from a [`Checkpoint`], and skips the bytes that the replica has.
//!
//! A replica does not say that it has failed. It drops a whole transaction that has an unknown
//! command, and goes on. So the stream ends before anything that the replica may lack.

use std::collections::VecDeque;
use std::io::Write;

use nodesync_base::types::{Database, Index};
use nodesync_base::values::{DEADLINE_MAX, Kind};
use nodesync_commands::Event;
use nodesync_commands::rdb::{Format, LeftOut, Reason, replica_loss};
use nodesync_protocol::Reply;
use nodesync_script::first_luau_line;
use nodesync_store::Change;

use super::Page;
use super::commands::{Commands, PART_BYTES, is_built_partly};
use super::replicas::Checkpoint;

/// The stream of one replica.
#[derive(Debug)]
pub struct ReplicaStream {
    /// The format that the replica reads, which stands for its commands too.
    format: Format,
    /// The end of the latest page that is written whole.
    written: Checkpoint,
    /// The length of the stream so far, …
    offset: u64,
    /// … and of its beginning, which the replica has already.
    skipped: u64,
    /// The rest of the present page, and the position after it.
    page: VecDeque<Change>,
    page_end: Index,
    /// The place of the next part within the first of these changes.
    at: u64,
    /// True once that change has had an XDEL.
    has_deleted: bool,
    /// Set from a MULTI to its EXEC, with the database that is selected in between.
    open: Option<Option<Database>>,
}

impl ReplicaStream {
    /// The stream from `start` on, for a replica that has the bytes up to `offset`.
    pub fn new(format: Format, start: Checkpoint, offset: u64) -> ReplicaStream {
        ReplicaStream {
            format,
            written: start,
            offset: start.offset,
            skipped: offset,
            page: VecDeque::new(),
            page_end: start.index,
            at: 0,
            has_deleted: false,
            open: None,
        }
    }

    /// The end of the latest whole page.
    pub fn written(&self) -> Checkpoint {
        self.written
    }

    /// The offset of a replica that has received all bytes.
    pub fn offset(&self) -> u64 {
        self.offset.max(self.skipped)
    }

    /// True if it needs the page after [`ReplicaStream::written`].
    pub fn needs_page(&self) -> bool {
        self.page.is_empty()
    }

    /// Takes that page.
    pub fn take_page(&mut self, page: Page) {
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
            if self.open.is_none() {
                self.open = Some(None);
                self.put([&b"MULTI"[..]], out);
            }
            self.at = self.write_change(&change, out)?.unwrap_or(0);
            if self.at > 0 {
                self.page.push_front(change);
            } else if self.page.front().is_none_or(|next| next.index != change.index) {
                self.open = None;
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

    /// Appends commands for a change. Returns the place of its next part, if it has one.
    fn write_change(&mut self, change: &Change, out: &mut Vec<u8>) -> Result<Option<u64>, String> {
        match (change.event, &change.value) {
            _ if change.event.hands_over() || change.flushed_slots().is_some() => {
                return Err("the cluster has several groups".into());
            }
            (Event::Module(_) | Event::Collection(Kind::TimeSeries, _), _) => {
                return Err(lacking(change, Reason::NotCoreChange(change.event.name())));
            }
            (Event::Clear, _) => self.put([&b"FLUSHALL"[..]], out),
            (Event::Library, Some(code)) if let Some(line) = first_luau_line(code) => {
                let name = String::from_utf8_lossy(&change.key).into_owned();
                return Err(Reason::LuauSyntax(name, line).to_string());
            }
            (Event::Library, Some(code)) => self.put([&b"FUNCTION"[..], b"LOAD", code], out),
            (Event::Library, None) => self.put([&b"FUNCTION"[..], b"DELETE", &change.key], out),
            _ => return self.write_key(change, out),
        }
        Ok(None)
    }

    /// Appends commands for a change of a key or a database, as [`Self::write_change`] does.
    fn write_key(&mut self, change: &Change, out: &mut Vec<u8>) -> Result<Option<u64>, String> {
        let object = change.value.as_ref().and_then(|it| it.object()).filter(|_| self.at == 0);
        if let Some(reason) = object.and_then(|it| replica_loss(it, self.format)) {
            return Err(lacking(change, reason));
        }
        if object.is_some_and(is_built_partly) {
            return Err(
                "a long stream has got a new key, and only a full copy has all of it".into()
            );
        }
        self.select(Database::of(&change.key), out);
        let mut commands = Commands::default();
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
                // The state of IDMP stays behind, as in the full copy.
                b"XCFGSET" => {}
                _ => self.put(command.iter().map(word), out),
            }
        }
        Ok(next)
    }

    /// Each transaction selects its database anew, so it does not depend on those before it.
    fn select(&mut self, database: Database, out: &mut Vec<u8>) {
        if self.open.as_mut().is_some_and(|it| it.replace(database) != Some(database)) {
            self.put([&b"SELECT"[..], database.0.to_string().as_bytes()], out);
        }
    }

    /// Appends one command, unless the replica has it.
    fn put<'w>(
        &mut self,
        words: impl IntoIterator<Item = &'w [u8], IntoIter: ExactSizeIterator>,
        out: &mut Vec<u8>,
    ) {
        const GROWS: &str = "a vector takes all bytes";
        let (words, start) = (words.into_iter(), out.len());
        write!(out, "*{}\r\n", words.len()).expect(GROWS);
        for word in words {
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

fn lacking(change: &Change, reason: Reason) -> String {
    LeftOut::of_key(&change.key, reason).to_string()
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
    use nodesync_store::testing::requests::run;

    use super::*;
    use crate::Feed;

    const START: Checkpoint = Checkpoint { index: 0, offset: 0 };

    fn feed_of(entries: &[&str]) -> Feed {
        let mut writer = Writer::new();
        writer.want_changes(true);
        let mut feed = Feed::of(usize::MAX, &writer);
        for requests in entries {
            run(&mut writer, requests);
            feed.take_entry(&writer);
        }
        feed
    }

    /// The bytes after `offset`, from pages of `count` changes, and the reason for an early end.
    fn stream(feed: &Feed, offset: u64, count: usize) -> (Vec<u8>, Result<(), String>) {
        let (mut stream, mut bytes) = (ReplicaStream::new(Format::Redis70, START, offset), vec![]);
        while stream.written().index < feed.latest() {
            if stream.needs_page() {
                stream.take_page(feed.page(Some(stream.written().index), count).unwrap());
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
        let names =
            units.map(|it| Vec::from_iter(it.commands.into_iter().map(|it| it.words[0].clone())));
        names.map(|names| String::from_utf8(names.join(&b' ')).unwrap()).collect()
    }

    #[test]
    fn the_bytes_depend_neither_on_the_pages_nor_on_the_offset_of_a_resumption() {
        let feed =
            feed_of(&["SET a 1 ; RPUSH l x y", "DEL none", "SETRANGE b 2500000 x", "LPOP l 2"]);
        let (all, _) = stream(&feed, 0, 100);
        assert_eq!(transactions(&all), ["SET RPUSH", "SET APPEND APPEND", "DEL"]);
        for offset in [0, 15, 100, 2_000_000, all.len() - 1, all.len()] {
            assert!(stream(&feed, offset as u64, 1).0 == all[offset..], "{offset}");
        }
    }

    #[test]
    fn a_stream_ends_within_the_transaction_that_a_replica_could_not_repeat() {
        for (requests, reason) in [
            ("SET a 2 ; JSON.SET doc $ 1", "doc: its change json.set is outside"),
            ("HSET h f v ; HEXPIRE h 9 FIELDS 1 f", "h: the expiries of its fields"),
        ] {
            let (bytes, end) = stream(&feed_of(&["SET a 1", requests, "SET a 3"]), 0, 100);
            assert_eq!(transactions(&bytes), ["SET"]);
            assert!(end.as_ref().is_err_and(|text| text.starts_with(reason)), "{end:?}");
        }
    }
}
