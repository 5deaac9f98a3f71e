//! Reads the value of one key, in any encoding.

use std::io::Read;
use std::mem;

use nodesync_base::values::{Collection, CollectionBuilder, Entry, Kind, Score};

use super::error::Error;
use super::format::{Family, types};
use super::input::Input;
use super::item::{Content, Reason};
use super::listpack::Element;
use super::modules::read_module_value;
use super::own_data::{OWN_ID, read_own_value};
use super::packed::{Packed, Packing};
use super::read_stream::StreamReader;
use super::series::{SERIES_ENCODING, SERIES_ID, SeriesReader};
use super::suggestions::{SUGGESTIONS_ID, read_suggestions};

/// What a type number stands for.
#[derive(Clone, Copy)]
pub enum Encoding {
    String,
    Elements(Kind, Layout),
    /// A stream with the version of its encoding, from 1 to 5.
    Stream(u8),
    Module,
    Array,
}

/// How a list, a hash, a set or a sorted set is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// A count, and a string for each element, or two for each field.
    Strings,
    /// A count, and each member with its score as text.
    TextScores,
    /// A count, and each member with its score as a float.
    BinaryScores,
    /// A count, and each field after its expiry. With `has_base`, the earliest expiry stands
    /// first, and the others count from it.
    ExpiryFirst { has_base: bool },
    /// A count, and each field before its expiry.
    ExpiryLast,
    /// One string with all elements.
    Packed(Packing),
    /// One listpack in which each field has an expiry. With `has_base`, the earliest stands first.
    PackedExpiries { has_base: bool },
    /// A count of ziplists.
    Quicklist,
    /// A count of nodes, each a listpack or one long element.
    Quicklist2,
}

impl Encoding {
    /// The encoding with this number in the family of `input`.
    pub fn of(number: u8, input: &Input<impl Read>) -> Result<Encoding, Error> {
        use Encoding::{Elements, Stream};
        use Kind::{Hash, List, Set, SortedSet};
        use Packing::{Intset, Listpack, Ziplist, Zipmap};
        Ok(match (number, input.family) {
            (types::STRING, _) => Encoding::String,
            (types::LIST, _) => Elements(List, Layout::Strings),
            (types::SET, _) => Elements(Set, Layout::Strings),
            (types::ZSET, _) => Elements(SortedSet, Layout::TextScores),
            (types::HASH, _) => Elements(Hash, Layout::Strings),
            (types::ZSET_2, _) => Elements(SortedSet, Layout::BinaryScores),
            (types::MODULE_2, _) => Encoding::Module,
            (types::HASH_ZIPMAP, _) => Elements(Hash, Layout::Packed(Zipmap)),
            (types::LIST_ZIPLIST, _) => Elements(List, Layout::Packed(Ziplist)),
            (types::SET_INTSET, _) => Elements(Set, Layout::Packed(Intset)),
            (types::ZSET_ZIPLIST, _) => Elements(SortedSet, Layout::Packed(Ziplist)),
            (types::HASH_ZIPLIST, _) => Elements(Hash, Layout::Packed(Ziplist)),
            (types::LIST_QUICKLIST, _) => Elements(List, Layout::Quicklist),
            (types::STREAM_LISTPACKS, _) => Stream(1),
            (types::HASH_LISTPACK, _) => Elements(Hash, Layout::Packed(Listpack)),
            (types::ZSET_LISTPACK, _) => Elements(SortedSet, Layout::Packed(Listpack)),
            (types::LIST_QUICKLIST_2, _) => Elements(List, Layout::Quicklist2),
            (types::STREAM_LISTPACKS_2, _) => Stream(2),
            (types::SET_LISTPACK, _) => Elements(Set, Layout::Packed(Listpack)),
            (types::STREAM_LISTPACKS_3, _) => Stream(3),
            (types::HASH_2, Family::Valkey) => Elements(Hash, Layout::ExpiryLast),
            (types::HASH_METADATA_PRE_GA | types::HASH_METADATA, Family::Redis) => {
                Elements(Hash, Layout::ExpiryFirst { has_base: number == types::HASH_METADATA })
            }
            (types::HASH_LISTPACK_EX_PRE_GA | types::HASH_LISTPACK_EX, Family::Redis) => {
                let has_base = number == types::HASH_LISTPACK_EX;
                Elements(Hash, Layout::PackedExpiries { has_base })
            }
            (types::STREAM_LISTPACKS_4, Family::Redis) => Stream(4),
            (types::STREAM_LISTPACKS_5, Family::Redis) => Stream(5),
            (types::ARRAY, Family::Redis) => Encoding::Array,
            _ => return Err(Error::UnknownType { number, version: input.version }),
        })
    }

    /// Reads a value, or the beginning of a collection.
    pub fn begin(self, input: &mut Input<impl Read>) -> Result<Begun, Error> {
        Ok(match self {
            Encoding::String => match input.string_unless_long()? {
                Some(string) => Begun::Whole(Content::String(string)),
                None => Begun::Skipped(Reason::LongString),
            },
            Encoding::Elements(kind, layout) => {
                let reader = ElementReader::begin(input, kind, layout)?;
                Begun::Collection(CollectionReader::Elements(reader))
            }
            Encoding::Stream(version) => {
                let reader = StreamReader::begin(input, version)?;
                Begun::Collection(CollectionReader::Stream(Box::new(reader)))
            }
            Encoding::Module => match input.length()? {
                id if id == SERIES_ID | SERIES_ENCODING => Begun::Collection(
                    CollectionReader::Series(Box::new(SeriesReader::begin(input)?)),
                ),
                SUGGESTIONS_ID => match read_suggestions(input)? {
                    Ok(set) => Begun::Whole(Content::Suggestions(set)),
                    Err(reason) => Begun::Skipped(reason),
                },
                // DUMP has another payload for these values, and this reader keeps no limit.
                OWN_ID if input.value_len_max.is_none() => Begun::Whole(read_own_value(input)?),
                id => match read_module_value(id, input)? {
                    Ok(document) => Begun::Whole(Content::Json(document)),
                    Err(reason) => Begun::Skipped(reason),
                },
            },
            Encoding::Array => skip_array(input).map(|()| Begun::Skipped(Reason::Array))?,
        })
    }
}

/// A value whose reading has begun.
pub enum Begun {
    /// A string or a document, which is read to its end.
    Whole(Content),
    Collection(CollectionReader),
    /// NodeSync cannot hold it, and the input is past it.
    Skipped(Reason),
}

/// Reads a collection in parts.
pub enum CollectionReader {
    Elements(ElementReader),
    Stream(Box<StreamReader>),
    Series(Box<SeriesReader>),
}

impl CollectionReader {
    /// Reads the next part, which ends at `part_len` bytes or soon after. `None` for a collection
    /// without elements.
    pub fn next_part(
        &mut self,
        input: &mut Input<impl Read>,
        part_len: usize,
    ) -> Result<Option<Collection>, Error> {
        match self {
            CollectionReader::Elements(reader) => reader.next_part(input, part_len),
            CollectionReader::Stream(reader) => reader.next_part(input, part_len).map(Some),
            CollectionReader::Series(reader) => reader.next_part(input, part_len).map(Some),
        }
    }

    /// True if another part follows the latest one.
    pub fn has_more(&self) -> bool {
        match self {
            CollectionReader::Elements(reader) => !reader.part.is_empty(),
            CollectionReader::Stream(reader) => reader.has_more(),
            CollectionReader::Series(reader) => reader.has_more(),
        }
    }

    /// What the parts lack, once all are read.
    pub fn loss(&self) -> Option<Reason> {
        matches!(self, CollectionReader::Stream(reader) if reader.has_long_name)
            .then_some(Reason::LongName)
    }
}

/// Reads a list, a hash, a set or a sorted set.
pub struct ElementReader {
    kind: Kind,
    layout: Layout,
    /// The number of elements, or of packed strings, that are not read yet.
    unread: u64,
    /// The earliest expiry of a field, if the others count from it.
    base: Option<u64>,
    part: CollectionBuilder,
    first: Vec<u8>,
    second: Vec<u8>,
}

impl ElementReader {
    fn begin(input: &mut Input<impl Read>, kind: Kind, layout: Layout) -> Result<Self, Error> {
        let base = match layout {
            Layout::ExpiryFirst { has_base: true } | Layout::PackedExpiries { has_base: true } => {
                Some(input.time()?.cast_unsigned())
            }
            _ => None,
        };
        let unread = match layout {
            Layout::Packed(_) | Layout::PackedExpiries { .. } => 1,
            _ => input.length()?,
        };
        let (part, first, second) = (CollectionBuilder::new(kind), Vec::new(), Vec::new());
        Ok(ElementReader { kind, layout, unread, base, part, first, second })
    }

    fn next_part(
        &mut self,
        input: &mut Input<impl Read>,
        part_len: usize,
    ) -> Result<Option<Collection>, Error> {
        self.fill(input, part_len.max(1))?;
        let part = mem::replace(&mut self.part, CollectionBuilder::new(self.kind));
        // The remaining nodes of a list may be empty, so only an element proves another part.
        self.fill(input, 1)?;
        if part.is_empty() {
            return Ok(None);
        }
        part.build().map(Some).map_err(|_| Error::Damaged("collection, in which a name repeats"))
    }

    /// Reads until the part has `len` bytes, or the collection ends.
    fn fill(&mut self, input: &mut Input<impl Read>, len: usize) -> Result<(), Error> {
        while self.unread > 0 && self.part.len() < len {
            self.unread -= 1;
            match self.layout {
                Layout::Packed(packing) => self.read_packed(input, packing)?,
                Layout::PackedExpiries { .. } => self.read_packed(input, Packing::Listpack)?,
                Layout::Quicklist => self.read_packed(input, Packing::Ziplist)?,
                // `QUICKLIST_NODE_CONTAINER_PLAIN` and `QUICKLIST_NODE_CONTAINER_PACKED`.
                Layout::Quicklist2 => match input.length()? {
                    1 => self.read_one(input)?,
                    2 => self.read_packed(input, Packing::Listpack)?,
                    _ => return Err(Error::Damaged("node of a list")),
                },
                _ => self.read_one(input)?,
            }
            input.check_value_len(self.part.len())?;
        }
        Ok(())
    }

    /// Reads an element, a member with its score, or a field with its value and its expiry.
    fn read_one(&mut self, input: &mut Input<impl Read>) -> Result<(), Error> {
        let mut expiry = None;
        if matches!(self.layout, Layout::ExpiryFirst { .. }) {
            // 0 is no expiry, so a distance from the base is written one higher.
            let stated = Some(input.length()?).filter(|stated| *stated > 0);
            expiry = stated.map(|it| self.base.map_or(it, |base| base.saturating_add(it - 1)));
        }
        input.string_into(&mut self.first)?;
        let score = match self.layout {
            Layout::BinaryScores => Some(score(Some(f64::from_le_bytes(input.array()?)))?),
            Layout::TextScores => Some(read_text_score(input)?),
            _ => None,
        };
        if self.kind == Kind::Hash {
            input.string_into(&mut self.second)?;
        }
        if self.layout == Layout::ExpiryLast {
            // -1 is no expiry.
            expiry = u64::try_from(input.time()?).ok();
        }
        match score {
            Some(score) => self.part.push(Entry::two(&self.first, &score.pack())),
            None => self.part.push(Entry::two(&self.first, &self.second)),
        }
        if let Some(expiry) = expiry {
            self.part.expire(&self.first, expiry);
        }
        Ok(())
    }

    fn read_packed(&mut self, input: &mut Input<impl Read>, packing: Packing) -> Result<(), Error> {
        input.string_into(&mut self.first)?;
        let mut packed = Packed::new(packing, &self.first)?;
        while !packed.is_empty() {
            let name = packed.element()?.bytes();
            match self.kind {
                Kind::Hash => self.part.push(Entry::two(&name, &packed.element()?.bytes())),
                Kind::SortedSet => {
                    let number = match packed.element()? {
                        Element::Integer(number) => Some(number as f64),
                        Element::Bytes(text) => parse_float(text),
                    };
                    self.part.push(Entry::two(&name, &score(number)?.pack()));
                }
                _ => self.part.push(Entry::one(&name)),
            }
            if matches!(self.layout, Layout::PackedExpiries { .. }) {
                match packed.element()?.integer() {
                    Some(0) => {}
                    Some(expiry @ 1..) => self.part.expire(&name, expiry.cast_unsigned()),
                    _ => return Err(Error::Damaged("expiry of a field")),
                }
            }
        }
        Ok(())
    }
}

fn parse_float(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn score(number: Option<f64>) -> Result<Score, Error> {
    number.and_then(Score::new).ok_or(Error::Damaged("score"))
}

/// Reads a score up to RDB 7: the length of its text, of which the highest three mean others.
fn read_text_score(input: &mut Input<impl Read>) -> Result<Score, Error> {
    match input.byte()? {
        255 => Ok(Score::MIN),
        254 => Ok(Score::MAX),
        253 => score(None),
        len => {
            let text: Vec<u8> = (0..len).map(|_| input.byte()).collect::<Result<_, _>>()?;
            score(parse_float(&text))
        }
    }
}

/// Skips the count, the optional cursor, and each element with its index and its type.
fn skip_array(input: &mut Input<impl Read>) -> Result<(), Error> {
    let count = input.length()?;
    if input.length()? != 0 {
        input.skip_lengths(1)?;
    }
    for _ in 0..count {
        input.skip_lengths(1)?;
        match input.length()? {
            // A long string or a short one.
            0 | 3 => input.skip_string()?,
            // An integer or a float.
            1 | 2 => _ = input.array::<8>()?,
            _ => return Err(Error::Damaged("element of an array")),
        }
    }
    Ok(())
}
