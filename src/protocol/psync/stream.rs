//! Parses a Redis replication stream or an AOF file into commands, and tracks the offset from which
//! a replica can resume. The *source* is the Redis that has written the commands. Forms that only a
//! source may use, such as RESTORE-ASKING, are rewritten to those that clients may send.
//!
//! Both are sequences of RESP arrays. SELECT names the database of the next commands, and MULTI and
//! EXEC enclose atomic commands. A [`Unit`] is one command or one whole transaction.
//!
//! A [`CommandStream`] gets bytes in pieces of any size, and looks at each byte once. It reserves
//! no memory for an announced length.

use std::io::{self, ErrorKind, Read};
use std::mem;

/// The most memory of one command or transaction, in bytes: Redis's `client-query-buffer-limit`.
const UNIT_BYTES_MAX: usize = 1 << 30;

/// The longest line with a length or an annotation.
const LINE_BYTES_MAX: usize = 1024;

/// The most bytes of one read.
pub(super) const READ_BYTES: usize = 64 << 10;

/// The internal commands by which a source replicates changes of search indexes, each with its
/// public name.
const SEARCH_NAMES: [(&str, &str); 6] = [
    ("ft._createifnx", "FT.CREATE"),
    ("ft._alterifnx", "FT.ALTER"),
    ("ft._dropindexifx", "FT.DROPINDEX"),
    ("ft._dropifx", "FT.DROP"),
    ("ft._aliasaddifnx", "FT.ALIASADD"),
    ("ft._aliasdelifx", "FT.ALIASDEL"),
];

/// Bytes that Redis would not send or write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

/// A command that the source has executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The database that was selected.
    pub database: u32,
    /// The command's name and arguments. Never empty.
    pub words: Vec<Vec<u8>>,
    /// The producer and message ids of XADD's IDMP, or the producer id of IDMPAUTO.
    ///
    /// They are removed from `words`, because only a source may combine them with an explicit entry
    /// id.
    pub idmp: Option<(Vec<u8>, Option<Vec<u8>>)>,
    /// True for a RESTORE by which another master of a Redis Cluster has handed a key over.
    pub is_migration: bool,
}

impl Command {
    /// Rewrites a replicated command to a form that clients may send. Redis accepts a few more
    /// forms from its master.
    pub fn new(database: u32, words: Vec<Vec<u8>>) -> Command {
        let mut command = Command { database, words, idmp: None, is_migration: false };
        if command.is(0, "restore-asking") {
            (command.words[0], command.is_migration) = (b"RESTORE".to_vec(), true);
        } else if command.is(0, "xadd") || command.is(0, "xtrim") {
            command.remove_stream_options();
        } else {
            command.rename_search_command();
        }
        command
    }

    /// Replaces an internal search command with its public equivalent.
    fn rename_search_command(&mut self) {
        // Redis 8 puts an underscore before the names of these commands.
        if let Some(name) = self.words.first_mut()
            && name.get(..4).is_some_and(|prefix| prefix.eq_ignore_ascii_case(b"_ft."))
        {
            name.remove(0);
        }
        if let Some((_, name)) = SEARCH_NAMES.iter().find(|(own, _)| self.is(0, own)) {
            self.words[0] = name.as_bytes().to_vec();
        }
        if self.is(2, "_forcekeepdocs") && (self.is(0, "ft.dropindex") || self.is(0, "ft.drop")) {
            // The source has sent a DEL for each document that goes with the index.
            self.words = vec![b"FT.DROPINDEX".to_vec(), self.words.swap_remove(1)];
        }
    }

    /// Removes the options IDMP and LIMIT from XADD and XTRIM.
    ///
    /// LIMIT has had its effect already: the source has replaced `~` with `=` and the exact
    /// threshold.
    fn remove_stream_options(&mut self) {
        let mut index = 2;
        loop {
            let is_any = |words: &[&str]| words.iter().any(|word| self.is(index, word));
            let has = |count: usize| index + count < self.words.len();
            if is_any(&["nomkstream", "keepref", "delref", "acked"]) {
                index += 1;
            } else if is_any(&["maxlen", "minid"]) && self.is(index + 1, "=") {
                index += 3;
            } else if is_any(&["maxlen", "minid"]) {
                index += 2;
            } else if is_any(&["limit"]) && has(1) {
                self.words.drain(index..index + 2);
            } else if is_any(&["idmpauto"]) && has(1) || is_any(&["idmp"]) && has(2) {
                let end = if is_any(&["idmp"]) { index + 3 } else { index + 2 };
                let mut names = self.words.drain(index..end).skip(1);
                self.idmp = names.next().map(|producer| (producer, names.next()));
            } else {
                return;
            }
        }
    }

    /// True if word `index` exists and is `word`, in upper or lower case.
    pub fn is(&self, index: usize, word: &str) -> bool {
        self.words.get(index).is_some_and(|own| own.eq_ignore_ascii_case(word.as_bytes()))
    }
}

/// The smallest part of a stream after which a replica may stop: one command, or one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unit {
    /// The commands, to be applied atomically. SELECT, MULTI, EXEC, PING and REPLCONF are left out,
    /// so the list may be empty.
    pub commands: Vec<Command>,
    /// True if the source asks for an acknowledgement (`REPLCONF GETACK`): a client is in WAIT.
    pub wants_ack: bool,
}

/// Maps a new name of `rename-command` to the command's original name.
type OriginalName = fn(&[u8]) -> Option<&'static str>;

/// Parses bytes into [`Unit`]s. Do not use a stream after an error.
#[derive(Debug)]
pub struct CommandStream {
    /// The bytes from `start` on are not parsed yet.
    buffer: Vec<u8>,
    start: usize,
    /// The offset and the selected database after the last whole unit.
    offset: u64,
    database: u32,
    /// The offset and the selected database after the last parsed byte.
    parsed: u64,
    selected: u32,
    /// The words of the current command, and the number that it lacks.
    words: Vec<Vec<u8>>,
    missing_words: usize,
    /// The length of the next word, once its line is parsed.
    word_len: Option<usize>,
    unit: Unit,
    unit_bytes: usize,
    is_in_transaction: bool,
    original_name: OriginalName,
}

impl CommandStream {
    /// A stream whose next byte follows `offset` bytes, with this database selected. A source that
    /// continues a stream does not repeat its SELECT.
    pub fn new(offset: u64, database: u32) -> CommandStream {
        CommandStream {
            buffer: Vec::new(),
            start: 0,
            offset,
            database,
            parsed: offset,
            selected: database,
            words: Vec::new(),
            missing_words: 0,
            word_len: None,
            unit: Unit::default(),
            unit_bytes: 0,
            is_in_transaction: false,
            original_name: |_| None,
        }
    }

    /// Makes the stream translate the names of a Redis with `rename-command` to the original names.
    pub fn with_renames(self, original_name: OriginalName) -> CommandStream {
        CommandStream { original_name, ..self }
    }

    /// The offset after the last unit that was returned.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The database that is selected at [`CommandStream::offset`].
    pub fn database(&self) -> u32 {
        self.database
    }

    /// The offset after the last byte that was pushed. If it is above [`CommandStream::offset`] at
    /// the end of a file, the file ends inside of a command or a transaction.
    pub fn received(&self) -> u64 {
        self.parsed + (self.buffer.len() - self.start) as u64
    }

    /// Adds the next bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        // Compact only once half of the buffer is parsed, so that the copying stays linear.
        if self.start * 2 >= self.buffer.len() {
            self.buffer.drain(..mem::take(&mut self.start));
            self.buffer.shrink_to(4 * READ_BYTES.max(self.buffer.len()));
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// The next unit of a file; `None` at its end.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidData`] for [`Malformed`] bytes, and the errors of `input`.
    pub fn read_unit(&mut self, input: &mut impl Read) -> io::Result<Option<Unit>> {
        loop {
            let unit =
                self.next_unit().map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
            if unit.is_some() {
                return Ok(unit);
            }
            let mut piece = Vec::with_capacity(READ_BYTES);
            if input.take(READ_BYTES as u64).read_to_end(&mut piece)? == 0 {
                return Ok(None);
            }
            self.push(&piece);
        }
    }

    /// The next unit; `None` if its last byte has not come yet.
    pub fn next_unit(&mut self) -> Result<Option<Unit>, Malformed> {
        while let Some(mut words) = self.next_words()? {
            // Redis propagates a renamed command by its new name. Commands that Redis generates
            // itself, such as the DEL of an expired key, have their original names.
            if let Some(called) = words.first_mut()
                && let Some(name) = (self.original_name)(called)
            {
                *called = name.as_bytes().to_vec();
            }
            self.take(Command::new(self.selected, words))?;
            if !self.is_in_transaction {
                (self.offset, self.database, self.unit_bytes) = (self.parsed, self.selected, 0);
                return Ok(Some(mem::take(&mut self.unit)));
            }
        }
        Ok(None)
    }

    fn take(&mut self, command: Command) -> Result<(), Malformed> {
        if command.is(0, "select") {
            let number = command.words.get(1).and_then(|word| number(word));
            self.selected = number.ok_or(Malformed("SELECT without a number"))?;
        } else if command.is(0, "multi") {
            if mem::replace(&mut self.is_in_transaction, true) {
                return Err(Malformed("MULTI inside of MULTI"));
            }
        } else if command.is(0, "exec") {
            if !mem::take(&mut self.is_in_transaction) {
                return Err(Malformed("EXEC without MULTI"));
            }
        } else if command.is(0, "replconf") {
            self.unit.wants_ack |= command.is(1, "getack");
        } else if !command.words.is_empty() && !command.is(0, "ping") {
            self.unit.commands.push(command);
        }
        Ok(())
    }

    /// The words of the next command. An empty line and an annotation have none.
    fn next_words(&mut self) -> Result<Option<Vec<Vec<u8>>>, Malformed> {
        if self.missing_words == 0 {
            self.missing_words = match self.line()? {
                None => return Ok(None),
                Some([b'*', count @ ..]) => number(count).ok_or(Malformed("a wrong count"))?,
                // An AOF file may have annotations, such as `#TS:1700000000`.
                Some([] | [b'#', ..]) => 0,
                Some(_) => return Err(Malformed("a command that is no array")),
            };
        }
        while self.missing_words > 0 {
            let Some(word) = self.next_word()? else { return Ok(None) };
            self.words.push(word);
            self.missing_words -= 1;
        }
        Ok(Some(mem::take(&mut self.words)))
    }

    fn next_word(&mut self) -> Result<Option<Vec<u8>>, Malformed> {
        let len = match self.word_len {
            Some(len) => len,
            None => {
                let len: usize = match self.line()? {
                    None => return Ok(None),
                    Some([b'$', len @ ..]) => number(len).ok_or(Malformed("a wrong length"))?,
                    Some(_) => return Err(Malformed("an argument that is no bulk string")),
                };
                self.unit_bytes = (self.unit_bytes + size_of::<Vec<u8>>()).saturating_add(len);
                if self.unit_bytes > UNIT_BYTES_MAX {
                    return Err(Malformed("a command or a transaction of more than 1 GiB"));
                }
                *self.word_len.insert(len)
            }
        };
        let Some(framed) = self.buffer[self.start..].get(..len + 2) else { return Ok(None) };
        let word = framed.strip_suffix(b"\r\n").ok_or(Malformed("an argument without its end"))?;
        let word = word.to_vec();
        self.advance(len + 2);
        self.word_len = None;
        Ok(Some(word))
    }

    /// Takes the next line, without its end.
    fn line(&mut self) -> Result<Option<&[u8]>, Malformed> {
        let (start, unparsed) = (self.start, &self.buffer[self.start..]);
        let Some(len) = unparsed.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
            let is_too_long = unparsed.len() >= LINE_BYTES_MAX;
            return if is_too_long { Err(Malformed("a line without an end")) } else { Ok(None) };
        };
        self.advance(len + 1);
        let line = &self.buffer[start..start + len];
        Ok(Some(line.strip_suffix(b"\r").unwrap_or(line)))
    }

    fn advance(&mut self, bytes: usize) {
        self.start += bytes;
        self.parsed += bytes as u64;
    }
}

/// The decimal number in these bytes.
pub(super) fn number<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}
