//! Reads the text forms.

use std::io::{self, BufRead, ErrorKind, Read};

use nodesync_base::codec::StreamReader;
use nodesync_base::types::UnixTime;
use nodesync_base::values::json::parse;
use nodesync_base::values::{CHUNK_LEN, Collection, Kind, ObjectType};
use nodesync_search::Catalog;
use serde_json::{Deserializer, Map, Value};

use super::long_string::ValueExtractor;
use super::streams::step_of;
use super::{Content, Item, PART_BYTES, Steps, add, catalog, fields, json, series};

/// The longest key or value of any node, in bytes: see
/// [`VALUE_LEN_MAX`](nodesync_base::types::VALUE_LEN_MAX).
const WORD_BYTES_MAX: usize = nodesync_base::types::VALUE_LEN_MAX;

const NO_MORE: &str = "the value before has `more`, but its rest is missing: is the file cut off?";

const NO_END: &str = "the list has no end: is the file cut off?";

const NO_ITEM: &str =
    "neither an object, such as {\"key\":\"k\",\"value\":\"v\"}, nor a command in RESP";

/// The most words of a command, as in Redis.
const WORDS_MAX: usize = 1 << 20;

/// Skips the byte order mark of UTF-8. Fails at the marks of UTF-16 and gzip.
pub fn skip_byte_order_mark(input: &mut impl BufRead) -> io::Result<()> {
    let text = match input.fill_buf()? {
        [0xef, 0xbb, 0xbf, ..] => {
            input.consume(3);
            return Ok(());
        }
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "this file is in UTF-16: save it in UTF-8",
        [0x1f, 0x8b, ..] => "this file is compressed: `zcat FILE | nodesync import … -`",
        _ => return Ok(()),
    };
    Err(invalid(text))
}

/// Reads items in either form, which the first byte of each item shows. It also accepts what other
/// programs write: blank lines between items, objects over many lines, and a JSON list of objects.
pub struct Items<R> {
    input: Numbered<R>,
    /// True after the `[` of a list.
    is_in_list: bool,
    is_at_begin: bool,
    /// A command that was read already, to see whether it belongs to the value before it.
    ahead: Option<Vec<Vec<u8>>>,
    /// The key whose value the next commands make.
    begun: Option<Vec<u8>>,
    /// Database, key and type of a value of which the next item has more.
    open: Option<(u32, Vec<u8>, ObjectType)>,
    /// The pieces of that value so far, if it comes as its encoding.
    pieces: Vec<Vec<u8>>,
    /// The value of the latest object, if it was read apart from the other fields.
    extracted: Option<Vec<Vec<u8>>>,
    /// The database of commands, which SELECT changes.
    selected: u32,
    /// The database of the latest item.
    database: u32,
    /// The code of the libraries of functions that it has passed. They are no items.
    pub libraries: Vec<Vec<u8>>,
    /// The same for indexes and their aliases.
    pub catalog: Catalog,
    /// True after the error for a whole command that no export has in that place.
    pub has_foreign_command: bool,
}

impl<R: BufRead> Items<R> {
    /// The items of `input`.
    pub fn new(input: R) -> Items<R> {
        let input = Numbered { input, line: 1 };
        Items {
            input,
            is_in_list: false,
            is_at_begin: true,
            ahead: None,
            begun: None,
            open: None,
            pieces: Vec::new(),
            extracted: None,
            selected: 0,
            database: 0,
            libraries: Vec::new(),
            catalog: Catalog::default(),
            has_foreign_command: false,
        }
    }

    /// The database of the latest item.
    pub fn database(&self) -> u32 {
        self.database
    }

    /// The next item, or `None` after the last one.
    ///
    /// # Errors
    /// The input fails, or has something else than an item here.
    pub fn next(&mut self) -> io::Result<Option<Item>> {
        if std::mem::take(&mut self.is_at_begin) {
            self.begin()?;
        }
        loop {
            let first = match self.ahead.is_some() {
                true => Some(b'*'),
                false => self.next_byte()?,
            };
            let line = self.input.line;
            let item = match first {
                None if self.open.is_some() => Err(invalid(NO_MORE)),
                None if self.is_in_list => Err(invalid(NO_END)),
                None => return Ok(None),
                Some(b'*') => match self.select() {
                    Ok(true) => continue,
                    Ok(false) => self.command(),
                    Err(error) => Err(error),
                },
                Some(b'{') => {
                    match self.object().and_then(|object| self.item_of(&object)).transpose() {
                        Some(item) => item,
                        None => continue,
                    }
                }
                Some(_) => Err(invalid(NO_ITEM)),
            };
            let item = item.and_then(|item| self.continues(&item).map(|()| item));
            let Some(item) = item.and_then(|item| self.joined(item)).transpose() else { continue };
            return item.map(Some).map_err(|error| match error.kind() {
                ErrorKind::InvalidData | ErrorKind::UnexpectedEof => {
                    io::Error::new(ErrorKind::InvalidData, format!("line {line}: {error}"))
                }
                _ => error,
            });
        }
    }

    /// The item, or for a piece of an encoding the whole value; `None` until its last piece.
    fn joined(&mut self, item: Item) -> io::Result<Option<Item>> {
        let Content::Piece(of, piece) = &item.value else { return Ok(Some(item)) };
        self.pieces.extend(piece.chunks(CHUNK_LEN).map(<[u8]>::to_vec));
        if item.has_more {
            return Ok(None);
        }
        let pieces = std::mem::take(&mut self.pieces);
        let object = if *of == ObjectType::Json {
            let text = pieces.concat();
            drop(pieces);
            let encoded = parse(&text).map_err(invalid)?;
            drop(text);
            of.decode(&encoded)
        } else {
            // Each piece is freed once it is read, so the value is not held twice.
            let mut pieces = pieces.into_iter();
            let next_piece = |buffer: &mut Vec<u8>| {
                io::Result::Ok(pieces.next().inspect(|it| buffer.extend_from_slice(it)).is_some())
            };
            StreamReader::over(next_piece, |input| of.read(input))?
        };
        let object = object.map_err(invalid)?;
        Ok(Some(Item { value: Content::Object(object), ..item }))
    }

    /// Takes the next command if it is a SELECT, loads a library, or makes an index or an alias.
    fn select(&mut self) -> io::Result<bool> {
        let words = match self.ahead.take() {
            Some(words) => words,
            None => self.words()?,
        };
        match &words[..] {
            [name, number] if name.eq_ignore_ascii_case(b"select") => {
                let number = std::str::from_utf8(number).ok().and_then(|text| text.parse().ok());
                self.selected =
                    number.ok_or_else(|| invalid("SELECT takes a database's number"))?;
            }
            [head @ .., code]
                if head.len() == 3
                    && head[0].eq_ignore_ascii_case(b"function")
                    && head.join(&b' ').eq_ignore_ascii_case(b"function load replace") =>
            {
                self.libraries.push(code.clone());
            }
            _ if let Some(added) = catalog::add(&words, &mut self.catalog) => {
                added.map_err(invalid)?
            }
            _ => self.ahead = Some(words),
        }
        self.database = self.selected;
        Ok(self.ahead.is_none())
    }

    /// Checks that an item has more of the value before it, if that is not complete.
    fn continues(&mut self, item: &Item) -> io::Result<()> {
        let kind = match &item.value {
            Content::Text(_) | Content::LongText(_) | Content::Object(_) => None,
            Content::Elements(elements) => Some(elements.as_ref().kind().into()),
            Content::Stream(_) => Some(Kind::Stream.into()),
            Content::Piece(of, _) => Some(*of),
        };
        if let Some((database, key, open)) = self.open.take()
            && (database != self.database || key != item.key || Some(open) != kind)
        {
            return Err(invalid(NO_MORE));
        }
        self.open =
            kind.filter(|_| item.has_more).map(|kind| (self.database, item.key.clone(), kind));
        Ok(())
    }

    /// Skips the byte order mark of UTF-8. Reports known file formats that cannot be imported.
    fn begin(&mut self) -> io::Result<()> {
        if self.input.fill_buf()?.starts_with(b"N") {
            let text = "this is a backup: `nodesync export --backup FILE` makes an export of it";
            return Err(invalid(text));
        }
        skip_byte_order_mark(&mut self.input)
    }

    /// The first byte of the next item, without taking it.
    fn next_byte(&mut self) -> io::Result<Option<u8>> {
        loop {
            let first = self.input.fill_buf()?.first().copied();
            match first {
                Some(b'[') if !self.is_in_list => self.is_in_list = true,
                Some(b']') if self.is_in_list => self.is_in_list = false,
                Some(b',') if self.is_in_list => {}
                Some(byte) if byte.is_ascii_whitespace() => {}
                first => return Ok(first),
            }
            self.input.consume(1);
        }
    }

    fn object(&mut self) -> io::Result<Map<String, Value>> {
        // Fast path: nearly always the whole object is in the buffer.
        let mut buffered = Deserializer::from_slice(self.input.fill_buf()?).into_iter();
        if let Some(Ok(object)) = buffered.next() {
            let len = buffered.byte_offset();
            self.input.consume(len);
            return Ok(object);
        }
        let begin = self.input.line;
        // The deserializer stops right after the end of the object.
        let mut extractor = ValueExtractor::new(&mut self.input);
        let json = Deserializer::from_reader(&mut extractor);
        let object = json.into_iter::<Map<String, Value>>().next();
        let ValueExtractor { pieces, skipped_len, .. } = extractor;
        self.extracted = pieces;
        object.expect("its first byte is there").map_err(|error| {
            let (text, line) = (error.to_string(), begin + error.line() as u64 - 1);
            let place = format!(" at line {} column {}", error.line(), error.column());
            let text = text.strip_suffix(&place).unwrap_or(&text);
            match error.is_io() {
                true => io::Error::from(error),
                false if error.is_eof() => invalid("the object has no end: is the file cut off?"),
                false => invalid(format!(
                    "invalid JSON: {text}, at line {line}, byte {}",
                    error.column() + if line == begin { skipped_len } else { 0 }
                )),
            }
        })
    }

    /// The item in an object; `None` if it is a library, an index or an alias.
    fn item_of(&mut self, object: &Map<String, Value>) -> io::Result<Option<Item>> {
        let extracted = self.extracted.take();
        if let Some(code) = json::library_of(object) {
            self.libraries.push(code.map_err(invalid)?);
            return Ok(None);
        }
        if let Some(command) = catalog::command_of(object) {
            let added = catalog::add(&command.map_err(invalid)?, &mut self.catalog);
            return added.transpose().map(|_| None).map_err(invalid);
        }
        self.database = json::database_of(object).map_err(invalid)?;
        let mut item = json::item_of(object).map_err(invalid)?;
        // If the object repeats its `value`, the later one counts.
        let extracted = extracted.filter(|_| item.value.encoded_len() == 0);
        match (&mut item.value, extracted) {
            (Content::Text(_), Some(pieces)) if pieces.len() > PART_BYTES / CHUNK_LEN => {
                item.value = Content::LongText(pieces);
            }
            (Content::Text(bytes) | Content::Piece(_, bytes), Some(pieces)) => {
                *bytes = pieces.concat()
            }
            _ => {}
        }
        Ok(Some(item))
    }

    /// An item from the next commands.
    fn command(&mut self) -> io::Result<Item> {
        const KNOWN: &str = "only SET key value [PXAT ms] is known, and DEL key with the RPUSH, \
                             HSET, SADD, ZADD or XADD that make its new value";
        let words = match self.ahead.take() {
            Some(words) => words,
            None => self.words()?,
        };
        let is = |at: usize, name: &str| {
            words.get(at).is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
        };
        match words.len() {
            3 if is(0, "set") && self.begun.is_none() => {}
            5 if is(0, "set") && self.begun.is_none() && is(3, "pxat") => {}
            2 if is(0, "del") && self.begun.is_none() && self.next_byte()? == Some(b'*') => {
                self.begun = words.into_iter().nth(1);
                return self.command();
            }
            _ if self.is_step(&words) => return self.steps(words),
            _ if self.begins_series_part(&words) => {
                return self.series_part(&words)?.ok_or_else(|| self.foreign(KNOWN));
            }
            _ if let Some(of) = self.type_built_by(&words) => return self.replayed(of, words),
            _ if self.begun.as_ref() == words.get(1) && words.len() > 2 => {
                return self.elements(&words)?.ok_or_else(|| self.foreign(KNOWN));
            }
            _ => return Err(self.foreign(KNOWN)),
        }
        let deadline = words.get(4).map(|at| unix_time(at)).transpose()?;
        let mut words = words.into_iter().skip(1);
        let (key, value) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        Ok(Item::text(key, value, deadline))
    }

    /// The error for a command that only an AOF may have.
    fn foreign(&mut self, text: &str) -> io::Error {
        self.has_foreign_command = true;
        invalid(format!("{text} (an AOF from a pipe must begin with SELECT: name its file)"))
    }

    /// The `ValueType` that a command builds at the key whose value has begun.
    fn type_built_by(&self, words: &[Vec<u8>]) -> Option<ObjectType> {
        let has_key = self.begun.is_some() && self.begun.as_ref() == words.get(1);
        ObjectType::all().find(|of| has_key && of.replays(&words[0]))
    }

    /// A whole value of such a type, from this command and those after it.
    fn replayed(&mut self, of: ObjectType, first: Vec<Vec<u8>>) -> io::Result<Item> {
        let mut next: io::Result<Option<Vec<Vec<u8>>>> = Ok(Some(first));
        let object = of.replay(&mut std::iter::from_fn(|| {
            let words =
                next.as_mut().ok()?.take_if(|words| self.type_built_by(words) == Some(of))?;
            // Only an AOF has JSON.SET with a path or an option.
            let is_whole = words.len() == 4 && matches!(&words[2][..], b"$" | b".");
            self.has_foreign_command |= of == ObjectType::Json && !is_whole;
            next = self.next_command();
            Some(words)
        }));
        let (next, value) = (next?, Content::Object(object.map_err(invalid)?));
        let key = self.begun.clone().unwrap_or_default();
        let deadline = self.end_part(&key, next, false)?;
        Ok(Item { key, value, deadline, has_more: false })
    }

    /// True for a command that builds a stream at the key whose value has begun.
    fn is_step(&self, words: &[Vec<u8>]) -> bool {
        step_of(words).is_some_and(|(key, _)| Some(key) == self.begun.as_deref())
    }

    /// A part of a stream, from this command and those behind it.
    fn steps(&mut self, first: Vec<Vec<u8>>) -> io::Result<Item> {
        let (mut steps, mut next) = (Steps::default(), Some(first));
        while let Some(words) = next.take_if(|words| self.is_step(words) && !steps.is_full()) {
            step_of(&words).iter().for_each(|(_, step)| steps.push(step));
            next = self.next_command()?;
        }
        let has_more = next.as_ref().is_some_and(|words| self.is_step(words));
        let key = self.begun.clone().unwrap_or_default();
        let deadline = self.end_part(&key, next, has_more)?;
        Ok(Item { key, value: Content::Stream(steps), deadline, has_more })
    }

    /// True for a command that begins or continues a time series at the key whose value has begun.
    fn begins_series_part(&self, words: &[Vec<u8>]) -> bool {
        self.begun.as_ref().is_some_and(|key| match self.open {
            Some(_) => series::continues(words, key),
            None => words[0] == b"TS.CREATE" && words.get(1) == Some(key),
        })
    }

    /// A part of a time series, from this command and those after it. `None` if no export has one
    /// of them.
    fn series_part(&mut self, first: &[Vec<u8>]) -> io::Result<Option<Item>> {
        let Some(mut part) = series::begin(first) else { return Ok(None) };
        let (key, mut next) = (first[1].clone(), self.next_command()?);
        while let Some(words) =
            next.take_if(|words| series::continues(words, &key) && part.as_ref().len() < PART_BYTES)
        {
            if series::replay(&mut part, &words).is_none() {
                return Ok(None);
            }
            next = self.next_command()?;
        }
        let has_more = next.as_ref().is_some_and(|words| series::continues(words, &key));
        let deadline = self.end_part(&key, next, has_more)?;
        Ok(Some(Item { key, value: Content::Elements(part), deadline, has_more }))
    }

    /// Takes the command behind a part of a value. Returns the deadline if it has that.
    fn end_part(
        &mut self,
        key: &Vec<u8>,
        next: Option<Vec<Vec<u8>>>,
        has_more: bool,
    ) -> io::Result<Option<UnixTime>> {
        self.begun.take_if(|_| !has_more);
        match next.as_deref() {
            Some([name, of, at, ..]) if name.eq_ignore_ascii_case(b"pexpireat") && of == key => {
                unix_time(at).map(Some)
            }
            _ => {
                self.ahead = next;
                Ok(None)
            }
        }
    }

    /// A part of a collection, from the command that adds it. `None` if that is another command.
    fn elements(&mut self, words: &[Vec<u8>]) -> io::Result<Option<Item>> {
        let adds = |kind: &Kind| words[0].eq_ignore_ascii_case(kind.adding_command().as_bytes());
        let Some(kind) = Kind::PLAIN.into_iter().find(adds) else { return Ok(None) };
        let (mut elements, arguments) = (Collection::new(kind), &words[2..]);
        let width = if matches!(kind, Kind::List | Kind::Set) { 1 } else { 2 };
        for entry in arguments.chunks(width) {
            let is_sound = match (kind, entry) {
                (Kind::SortedSet, [score, member]) => add(&mut elements, member, score),
                (_, [first]) if width == 1 => add(&mut elements, first, &[]),
                (Kind::Hash, [field, value]) => add(&mut elements, field, value),
                _ => false,
            };
            if !is_sound {
                return Ok(None);
            }
        }
        // More elements may follow, or the deadline.
        let next = self.after_deadlines(&words[1], &mut elements)?;
        let adds_more = |next: &Vec<Vec<u8>>| {
            next[0].eq_ignore_ascii_case(&words[0]) && next.get(1) == words.get(1)
        };
        let (key, has_more) = (words[1].clone(), next.as_ref().is_some_and(adds_more));
        let deadline = self.end_part(&key, next, has_more)?;
        Ok(Some(Item { key, value: Content::Elements(elements), deadline, has_more }))
    }

    /// Reads the commands that give fields of this part of a value their deadlines. Returns the
    /// command behind them.
    fn after_deadlines(
        &mut self,
        key: &Vec<u8>,
        part: &mut Collection,
    ) -> io::Result<Option<Vec<Vec<u8>>>> {
        while self.next_byte()? == Some(b'*') {
            let words = self.words()?;
            let expires = words[0].eq_ignore_ascii_case(b"hpexpireat") && words.get(1) == Some(key);
            if !expires || part.as_ref().kind() != Kind::Hash {
                return Ok(Some(words));
            }
            if !fields::expire_as_told(part, &words[2..]) {
                return Err(
                    self.foreign("HPEXPIREAT takes a time and fields of the HSET before it")
                );
            }
        }
        Ok(None)
    }

    /// The words of the next command, unless something else follows.
    fn next_command(&mut self) -> io::Result<Option<Vec<Vec<u8>>>> {
        if self.next_byte()? == Some(b'*') { self.words().map(Some) } else { Ok(None) }
    }

    fn words(&mut self) -> io::Result<Vec<Vec<u8>>> {
        let count = self.length(b'*', WORDS_MAX)?;
        // Allocate for the words that come, not for the announced number.
        let words: Vec<_> = (0..count).map(|_| self.word()).collect::<io::Result<_>>()?;
        if words.is_empty() { Err(invalid("an empty command")) } else { Ok(words) }
    }

    /// A length of RESP, at most `max`.
    fn length(&mut self, marker: u8, max: usize) -> io::Result<usize> {
        let mut line = Vec::new();
        (&mut self.input).take(24).read_until(b'\n', &mut line)?;
        let digits = line.strip_prefix(&[marker]).and_then(|rest| rest.strip_suffix(b"\r\n"));
        let digits = digits.and_then(|digits| std::str::from_utf8(digits).ok());
        let length = digits.and_then(|digits| digits.parse().ok());
        length.filter(|length| *length <= max).ok_or_else(|| invalid("a wrong length"))
    }

    fn word(&mut self) -> io::Result<Vec<u8>> {
        let length = self.length(b'$', WORD_BYTES_MAX)?;
        let (mut word, mut input) = (Vec::new(), (&mut self.input).take(length as u64 + 2));
        // Trust the announced length only after many bytes. Doubling would hold the word twice.
        if (&mut input).take(PART_BYTES as u64).read_to_end(&mut word)? == PART_BYTES {
            word.try_reserve_exact(length + 2 - PART_BYTES).map_err(io::Error::other)?;
            input.read_to_end(&mut word)?;
        }
        if word.len() != length + 2 || !word.ends_with(b"\r\n") {
            return Err(invalid("an argument without its end"));
        }
        word.truncate(length);
        Ok(word)
    }
}

/// An input that counts its lines, for error messages.
struct Numbered<R> {
    input: R,
    line: u64,
}

impl<R: BufRead> Read for Numbered<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let len = self.input.read(bytes)?;
        self.line += lines(&bytes[..len]);
        Ok(len)
    }
}

impl<R: BufRead> BufRead for Numbered<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.input.fill_buf()
    }

    fn consume(&mut self, len: usize) {
        // The taken bytes are still in the buffer: count their line ends.
        let taken = self.input.fill_buf().map_or(&[][..], |bytes| &bytes[..len]);
        self.line += lines(taken);
        self.input.consume(len);
    }
}

/// The number of line ends.
fn lines(bytes: &[u8]) -> u64 {
    bytes.iter().filter(|byte| **byte == b'\n').count() as u64
}

/// A time in a command, in milliseconds since 1970.
fn unix_time(text: &[u8]) -> io::Result<UnixTime> {
    let text = std::str::from_utf8(text).map_err(invalid)?;
    text.parse().map(UnixTime).map_err(invalid)
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use nodesync_base::types::{Database, Record, Version};

    use super::*;
    use crate::admin::transfer::{Form, write};

    /// Reads all items of a text, as a whole and in small pieces. Both must be the same.
    fn items(text: &[u8]) -> Result<Vec<Item>, String> {
        let whole = items_of(text);
        assert_eq!(items_of(BufReader::with_capacity(16, text)), whole);
        whole
    }

    fn items_of(input: impl BufRead) -> Result<Vec<Item>, String> {
        let (mut items, mut read) = (Items::new(input), Vec::new());
        while let Some(item) = items.next().map_err(|error| error.to_string())? {
            read.push(item);
        }
        Ok(read)
    }

    const DEADLINE: Option<UnixTime> = Some(UnixTime(1_800_000_000_000));

    fn written(records: &[Record], form: Form) -> Vec<u8> {
        let (mut out, mut selected) = (Vec::new(), Database::ZERO);
        assert!(records.iter().all(|record| write(record, form, &mut selected, &mut out).unwrap()));
        out
    }

    fn collection(kind: Kind, elements: &[(&[u8], &[u8])]) -> Collection {
        let mut collection = Collection::new(kind);
        assert!(elements.iter().all(|(first, second)| add(&mut collection, first, second)));
        collection
    }

    #[test]
    fn strings_read_back_in_both_forms() {
        let all = [
            (&b"text"[..], "\"line\"\r\nä".as_bytes(), None),
            (b"", b"", DEADLINE),
            (b"\xff\x00", b"*3\r\n", None),
        ];
        let record = |(key, value, deadline)| {
            Record::expiring(Version::default(), key, Some(value), deadline)
        };
        let item = |(key, value, deadline): (&[u8], &[u8], _)| {
            Item::text(key.into(), value.into(), deadline)
        };
        for form in [Form::Json, Form::Resp] {
            let out = written(&all.map(record), form);
            assert_eq!(items(&out).unwrap(), all.map(item), "{}", String::from_utf8_lossy(&out));
        }
        let line = written(&[record(all[2])], Form::Json);
        assert_eq!(line, b"{\"key_base64\":\"/wA=\",\"value\":\"*3\\r\\n\"}\n");
    }

    #[test]
    fn deadlines_of_fields_read_back_in_both_forms_and_in_parts() {
        for (count, first) in [(3_u64, &b"text"[..]), (3, b"\xff"), (3_000, b"text")] {
            let mut hash = collection(Kind::Hash, &[(first, b"stays")]);
            for number in 0..count {
                let name = [first, number.to_string().as_bytes()].concat();
                add(&mut hash, &name, &vec![b'v'; count.min(200) as usize]);
                hash.set_deadline(&name, Some(1_800_000_000_000 + number / 2));
            }
            let records = [Record::of_collection(Version::default(), b"h", hash.clone(), DEADLINE)];
            for form in [Form::Json, Form::Resp] {
                let (read, mut joined) =
                    (items(&written(&records, form)).unwrap(), Collection::new(Kind::Hash));
                assert_eq!((read.len() > 1, read[read.len() - 1].deadline), (count > 3, DEADLINE));
                for item in &read {
                    let Content::Elements(part) = &item.value else { panic!("{item:?}") };
                    for entry in part.as_ref().from(0) {
                        joined.put(entry);
                        joined.set_deadline(entry.first, part.as_ref().deadline(entry.first));
                    }
                }
                assert_eq!(joined.as_ref().digest(), hash.as_ref().digest());
            }
        }
        let line = r#"{"key":"h","type":"hash","value":{"a":"1"},"fields_expire_at_ms":"#;
        for wrong in [r#"{"b":1800000000000}"#, r#"{"a":1800000000}"#, "[]"] {
            assert!(items(format!("{line}{wrong}}}").as_bytes()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn collections_read_back_in_both_forms() {
        let scores = [&b"1"[..], b"0", b"0.1", b"1e+300", b"-inf", b"1700000000000.5"];
        let names: Vec<Vec<u8>> = (0..9).map(|number| vec![b'a' + number]).collect();
        let scored: Vec<_> =
            scores.iter().zip(&names).map(|(score, name)| (&name[..], *score)).collect();
        let all = [
            (b"list", collection(Kind::List, &[(b"2", b""), (b"1", b""), (b"2", b"")]), None),
            (b"hash", collection(Kind::Hash, &[(b"f", b"v"), ("ä".as_bytes(), b"")]), DEADLINE),
            (b"sets", collection(Kind::Set, &[(b"\xff", b""), (b"text", b"")]), None),
            (b"zset", collection(Kind::SortedSet, &scored), DEADLINE),
        ];
        let records = all.each_ref().map(|(key, elements, deadline)| {
            Record::of_collection(Version::default(), *key, elements.clone(), *deadline)
        });
        let expected = all.map(|(key, elements, deadline)| {
            let value = Content::Elements(elements);
            Item { key: key.into(), value, deadline, has_more: false }
        });
        for form in [Form::Json, Form::Resp] {
            let out = written(&records, form);
            assert_eq!(items(&out).unwrap(), expected, "{}", String::from_utf8_lossy(&out));
        }
        let lines = String::from_utf8(written(&records, Form::Json)).unwrap();
        let lines: Vec<&str> = lines.lines().collect();
        assert_eq!(lines[0], r#"{"key":"list","type":"list","value":["2","1","2"]}"#);
        assert_eq!(lines[2], r#"{"key":"sets","type":"set","value_base64":["/w==","dGV4dA=="]}"#);
        assert!(lines[3].contains(r#"["e","-inf"],["b",0],["c",0.1],["a",1],"#), "{}", lines[3]);
    }

    #[test]
    fn a_long_value_comes_in_parts() {
        let names: Vec<Vec<u8>> =
            (0..200_u32).map(|number| vec![b'x'; 5_000 + number as usize]).collect();
        let elements: Vec<_> = names.iter().map(|name| (&name[..], &b"7"[..])).collect();
        for kind in Kind::PLAIN {
            let whole = collection(kind, &elements);
            let record = Record::of_collection(Version::default(), b"k", whole.clone(), DEADLINE);
            for form in [Form::Json, Form::Resp] {
                let parts = items(&written(&[record.clone(), record.clone()], form)).unwrap();
                assert_eq!(parts.len(), 8, "{form:?}");
                let mut joined = Collection::new(kind);
                for (number, part) in parts[..4].iter().enumerate() {
                    assert_eq!((part.has_more, part.deadline.is_none()), (number < 3, number < 3));
                    let Content::Elements(part) = &part.value else { panic!("{part:?}") };
                    for entry in part.as_ref().from(0) {
                        add(&mut joined, entry.first, b"7");
                    }
                }
                assert_eq!(joined.as_ref().digest(), whole.as_ref().digest(), "{form:?}");
            }
        }
    }

    #[test]
    fn objects_may_stand_as_other_programs_write_them() {
        let item = |key: &str| Item::text(key.into(), b"v".into(), None);
        let (a, b) =
            (r#"{"key":"a","value":"v"}"#, "{\r\n  \"key\": \"b\",\n  \"value\": \"v\"\n}");
        for text in [
            format!("{a}\n\n{b}\n\n"),
            format!("\u{feff}{a}\r\n \t\r\n{b}"),
            format!("[\n  {a},\n  {b}\n]\n"),
            format!("[{a},{b}]"),
            format!("{a}{b}"),
        ] {
            assert_eq!(items(text.as_bytes()).unwrap(), [item("a"), item("b")], "{text}");
        }
        assert_eq!(items(b" \n").unwrap(), []);
    }

    #[test]
    fn other_input_is_refused_with_its_line_and_a_remedy() {
        let good = "\n{\"key\": \"a\",\n \"value\": \"v\"}\n";
        for (bad, why) in [
            (r#"{"key": "a"}"#, "it has no `value`"),
            (r#"{"key": "a", "value": 12}"#, r#"write "value":"12""#),
            (r#"{"key": 1.50, "value": ""}"#, r#"write "key":"1.5""#),
            (r#"{"key": "a", "value": ["b"]}"#, "`value` must be a string"),
            (r#"{"key": "a", "value": "b", "ttl": 60}"#, "write the expiry as `expires_at_ms`"),
            (r#"{"key": "a", "value": "b", "id": 1}"#, "no field `id`: the fields are key, "),
            (r#"{"key": "a", "value": "b", "db": "1"}"#, "`db` is the number of a database"),
            ("*2\r\n$6\r\nSELECT\r\n$1\r\nx\r\n", "SELECT takes"),
            (r#"{"key": "a", "value": "b", "type": "json"}"#, "list, hash, set, zset, stream"),
            (r#"{"key": "a", "value": [{"id": "1"}], "type": "stream"}"#, "has entries such as"),
            (r#"{"key": "a", "value": {}, "type": "list"}"#, "`value` of a list is a list"),
            (r#"{"key": "a", "value": {"f": 1}, "type": "hash"}"#, r#"write "1""#),
            (r#"{"key": "a", "value": [], "type": "set"}"#, "does not exist"),
            (r#"{"key": "a", "value": ["m"], "type": "zset"}"#, r#"pairs such as ["member",1.5]"#),
            (r#"{"key": "a", "value": [["m", "x"]], "type": "zset"}"#, "pairs such as"),
            (r#"{"key": "a", "value": "b", "more": true}"#, "a string is whole"),
            (r#"{"key": "a", "value": ["b"], "type": "set", "more": true}"#, ""),
            (r#"{"key": "a", "value": "b", "expires_at_ms": "soon"}"#, "counts milliseconds"),
            (r#"{"key": "a", "value": "b", "expires_at_ms": 1766025060}"#, "counts milliseconds"),
            (r#"{"key": "a", "value_base64": "?"}"#, "`value_base64`: Invalid"),
            (r#"{"key": "a", "value": "b"#, "cut off"),
            ("{\"key\": \"a\"\n\"value\": \"b\"}", "at line 5, byte 1"),
            ("key,value\n", "neither an object"),
            ("[{\"key\": \"a\", \"value\": \"b\"}", ""),
            ("*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n", "only SET key value"),
            ("*3\r\n$5\r\nRPUSH\r\n$1\r\nk\r\n$1\r\ne\r\n", "only SET key value"),
            ("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nv\r\n", "without its end"),
            ("*9999999\r\n", "wrong length"),
            ("*3\r\n$99999999999\r\n", "wrong length"),
        ] {
            let error = items(format!("{good}{bad}").as_bytes()).unwrap_err();
            assert!(error.starts_with("line 4: ") && error.contains(why), "{bad:?}: {error}");
        }
        for (bytes, why) in [
            (&b"\xff\xfe{\0"[..], "UTF-16"),
            (b"\x1f\x8b\x08", "compressed"),
            (b"NSIMG", "export --backup"),
        ] {
            let error = items(bytes).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
