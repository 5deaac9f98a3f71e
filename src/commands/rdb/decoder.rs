//! Reads a file, item by item.

use std::collections::VecDeque;
use std::io::Read;

use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Database, UnixTime};
use nodesync_search::Catalog;

use super::error::Error;
use super::format::{Family, opcodes};
use super::input::Input;
use super::item::{Content, Item, Key, LeftOut, Reason};
use super::modules::{skip_key_metadata, skip_module_data};
use super::own_data::CATALOG_FIELD;
use super::read_value::{Begun, CollectionReader, Encoding};

/// Files have a checksum from this version on.
const CHECKSUM_VERSION_MIN: u16 = 5;

/// True if a file with these first bytes is an RDB file, or an AOF file that begins with one. Six
/// bytes are enough.
pub fn is_rdb(beginning: &[u8]) -> bool {
    beginning.starts_with(b"REDIS") || beginning.starts_with(b"VALKEY")
}

/// The items of an RDB file.
///
/// It reads no byte beyond the checksum, so the commands of an AOF file or of a replication stream
/// may follow. Most of its reads are short: give it a `BufReader`. The checksum comes last, so the
/// items of a damaged file may be wrong before the error says so.
pub struct Decoder<R: Read> {
    input: Input<R>,
    part_len: usize,
    database: u64,
    /// The key whose value has further parts.
    unfinished: Option<(KeyHead, CollectionReader)>,
    /// The items that are read and not yet returned.
    ready: VecDeque<Item>,
    has_ended: bool,
}

/// What stands before the value of a key.
#[derive(Default)]
struct KeyHead {
    name: Vec<u8>,
    expiry: Option<UnixTime>,
    has_metadata: bool,
}

impl<R: Read> Decoder<R> {
    /// Reads the header. Values come whole, unless [`Decoder::in_parts`] is called.
    pub fn new(source: R) -> Result<Decoder<R>, Error> {
        let mut input = Input::of_file(source);
        let header: [u8; 9] = input.array()?;
        let (family, digits) = match &header {
            [b'R', b'E', b'D', b'I', b'S', digits @ ..] => (Family::Redis, &digits[..]),
            [b'V', b'A', b'L', b'K', b'E', b'Y', digits @ ..] => (Family::Valkey, &digits[..]),
            _ => return Err(Error::NotRdb),
        };
        let version = str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
        input.version = version.filter(|version| *version > 0).ok_or(Error::NotRdb)?;
        input.family = family;
        Ok(Decoder {
            input,
            part_len: usize::MAX,
            database: 0,
            unfinished: None,
            ready: VecDeque::new(),
            has_ended: false,
        })
    }

    /// Returns a long collection in parts of about `part_len` bytes, so that memory does not grow
    /// with it. A part ends only between two strings of the file, so it may be longer by one.
    pub fn in_parts(self, part_len: usize) -> Decoder<R> {
        Decoder { part_len, ..self }
    }

    /// The number of bytes that it has read, for progress and for the place of an error.
    pub fn position(&self) -> u64 {
        self.input.position()
    }

    /// The source. After the last item, its next byte is the first one after the RDB data.
    pub fn into_inner(self) -> R {
        self.input.into_inner()
    }

    /// Reads up to the next item, or a little more.
    fn advance(&mut self) -> Result<(), Error> {
        if let Some((head, reader)) = self.unfinished.take() {
            return self.read_part(head, reader);
        }
        let mut head = KeyHead::default();
        while self.ready.is_empty() && !self.has_ended {
            let input = &mut self.input;
            match (input.byte()?, input.family) {
                (opcodes::EOF, _) => self.read_end()?,
                (opcodes::SELECTDB, _) => self.database = input.length()?,
                (opcodes::EXPIRETIME, _) => {
                    let seconds = i32::from_le_bytes(input.array()?);
                    head.expiry = Some(expiry(i64::from(seconds) * 1000));
                }
                (opcodes::EXPIRETIME_MS, _) => head.expiry = Some(expiry(input.time()?)),
                // Hints for the sizes of tables, and for eviction.
                (opcodes::RESIZEDB, _) => input.skip_lengths(2)?,
                (opcodes::SLOT_INFO, _) => input.skip_lengths(3)?,
                (opcodes::IDLE, _) => input.skip_lengths(1)?,
                (opcodes::FREQ, _) => _ = input.byte()?,
                (opcodes::AUX, _) => self.ready.push_back(read_aux(input)?),
                (opcodes::FUNCTION2, _) => self.ready.push_back(Item::Library(input.string()?)),
                (opcodes::FUNCTION_PRE_GA, _) => self.skip_old_library()?,
                (opcodes::MODULE_AUX, _) => {
                    let left_out = |reason| Item::LeftOut(LeftOut { key: None, reason });
                    self.ready.extend(skip_module_data(input)?.map(left_out));
                }
                (opcodes::KEY_META, Family::Redis) => {
                    skip_key_metadata(input)?;
                    head.has_metadata = true;
                }
                // The file has some keys of these slots, and their owner has all of them.
                (opcodes::SLOT_IMPORT, Family::Valkey) => {
                    let text = "the server was importing slots: let that end, and save again";
                    return Err(Error::Unsupported(text.into()));
                }
                (type_number, _) => return self.read_key(type_number, head),
            }
        }
        Ok(())
    }

    fn read_end(&mut self) -> Result<(), Error> {
        self.has_ended = true;
        if self.input.version < CHECKSUM_VERSION_MIN {
            return Ok(());
        }
        let computed = self.input.take_checksum();
        match u64::from_le_bytes(self.input.array()?) {
            // `rdbchecksum no` writes a zero.
            stated if stated == 0 || stated == computed => Ok(()),
            _ => Err(Error::Checksum),
        }
    }

    /// Skips the name, the engine, the optional description and the code.
    fn skip_old_library(&mut self) -> Result<(), Error> {
        self.input.skip_string()?;
        self.input.skip_string()?;
        if self.input.length()? != 0 {
            self.input.skip_string()?;
        }
        self.input.skip_string()?;
        self.ready.push_back(Item::LeftOut(LeftOut { key: None, reason: Reason::OldLibrary }));
        Ok(())
    }

    fn read_key(&mut self, type_number: u8, mut head: KeyHead) -> Result<(), Error> {
        // An unknown opcode has no key after it, so it must be named before one is read.
        let encoding = Encoding::of(type_number, &self.input)?;
        head.name = self.input.string()?;
        match encoding.begin(&mut self.input)? {
            Begun::Skipped(reason) => self.leave_out(&head.name, reason),
            Begun::Whole(value) => match self.place(&head.name) {
                Ok(database) => self.end_key(database, head, value, None),
                Err(reason) => self.leave_out(&head.name, reason),
            },
            Begun::Collection(reader) => self.read_part(head, reader)?,
        }
        Ok(())
    }

    fn read_part(&mut self, head: KeyHead, mut reader: CollectionReader) -> Result<(), Error> {
        let part = reader.next_part(&mut self.input, self.part_len)?;
        match (self.place(&head.name), part) {
            (Ok(database), Some(part)) if reader.has_more() => {
                let (name, value) = (head.name.clone(), Content::Collection(part));
                let key = Key { database, name, expiry: head.expiry, value, has_more: true };
                self.ready.push_back(Item::Key(key));
                self.unfinished = Some((head, reader));
            }
            (Ok(database), Some(part)) => {
                self.end_key(database, head, Content::Collection(part), reader.loss());
            }
            (Err(_), Some(_)) if reader.has_more() => self.unfinished = Some((head, reader)),
            (Err(reason), Some(_)) => self.leave_out(&head.name, reason),
            // Old versions have saved empty collections, which Redis skips too.
            (_, None) => {}
        }
        Ok(())
    }

    /// The database of a key, if NodeSync can hold the key there.
    fn place(&self, name: &[u8]) -> Result<Database, Reason> {
        if Database::is_reserved(name) {
            return Err(Reason::ReservedKey);
        }
        u8::try_from(self.database).map(Database).map_err(|_| Reason::Database)
    }

    /// Queues a whole value or its last part, and then what is missing of it.
    fn end_key(&mut self, database: Database, head: KeyHead, value: Content, loss: Option<Reason>) {
        let KeyHead { name, expiry, has_metadata } = head;
        for reason in loss.into_iter().chain(has_metadata.then_some(Reason::KeyMetadata)) {
            self.leave_out(&name, reason);
        }
        self.ready.push_front(Item::Key(Key { database, name, expiry, value, has_more: false }));
    }

    fn leave_out(&mut self, name: &[u8], reason: Reason) {
        let key = Some((self.database, name.to_vec()));
        self.ready.push_back(Item::LeftOut(LeftOut { key, reason }));
    }
}

fn read_aux(input: &mut Input<impl Read>) -> Result<Item, Error> {
    let (name, value) = (input.string()?, input.string()?);
    if name != CATALOG_FIELD {
        return Ok(Item::Aux { name, value });
    }
    Catalog::from_bytes(&value).map(Item::Catalog).map_err(|_| Error::Damaged("catalog of indexes"))
}

/// An expiry of a file. RESTORE takes 0 for none, so the earliest one is 1.
fn expiry(millis: i64) -> UnixTime {
    UnixTime(millis.max(1).cast_unsigned())
}

impl<R: Read> Iterator for Decoder<R> {
    type Item = Result<Item, Error>;

    fn next(&mut self) -> Option<Result<Item, Error>> {
        while self.ready.is_empty() && !self.has_ended {
            if let Err(error) = self.advance() {
                self.has_ended = true;
                return Some(Err(error));
            }
        }
        self.ready.pop_front().map(Ok)
    }
}
