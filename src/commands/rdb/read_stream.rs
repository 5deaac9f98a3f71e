//! Reads a stream: nodes of entries, the head, the groups, and the state of IDMP.
//!
//! | version | Redis | adds |
//! |---|---|---|
//! | 1 | 5.0 | |
//! | 2 | 7.0 | the counts of added and of read entries, the first and the last deleted id |
//! | 3 | 7.2 | the time at which a consumer was active |
//! | 4 | 8.6 | IDMP |
//! | 5 | 8.8 | the pending entries that XNACK has released |

use std::borrow::Cow;
use std::io::Read;
use std::mem;

use nodesync_base::values::{
    Collection, Consumer, Group, Head, Kind, Pending, STREAM_NAME_LEN_MAX, StreamId,
};

use super::error::Error;
use super::format::entry_flags;
use super::input::Input;
use super::listpack::{self, Element};

/// Reads a stream in parts.
pub struct StreamReader {
    version: u8,
    unread_nodes: u64,
    node: Node,
    /// The number of entries so far, and the ids of the first and the latest.
    count: u64,
    first: StreamId,
    last: StreamId,
    part: Collection,
    /// True if a group, a consumer or a producer is left out.
    pub has_long_name: bool,
}

/// A listpack of entries. Their ids count from that of the node, and most share its field names.
#[derive(Default)]
struct Node {
    id: StreamId,
    body: Vec<u8>,
    /// The offset of the shared names in the body, and their number.
    names_at: usize,
    name_count: u64,
    /// The offset of the next entry.
    at: usize,
}

/// An entry, with names and values in turn.
struct NodeEntry<'a> {
    id: StreamId,
    words: Vec<Cow<'a, [u8]>>,
}

fn damaged() -> Error {
    Error::Damaged("entry of a stream")
}

fn element<'a>(rest: &mut &'a [u8]) -> Result<Element<'a>, Error> {
    listpack::take(rest).ok_or_else(damaged)
}

fn integer(rest: &mut &[u8]) -> Result<i64, Error> {
    element(rest)?.integer().ok_or_else(damaged)
}

impl Node {
    fn read(input: &mut Input<impl Read>) -> Result<Node, Error> {
        let id = raw_id(input.string()?.try_into().map_err(|_| damaged())?);
        let body = listpack::body(&input.string()?)?.to_vec();
        let mut rest = &body[..];
        let (_live, _deleted) = (integer(&mut rest)?, integer(&mut rest)?);
        let name_count = integer(&mut rest)?.cast_unsigned();
        let names_at = body.len() - rest.len();
        // A zero ends the names.
        (0..=name_count).try_for_each(|_| element(&mut rest).map(drop))?;
        let at = body.len() - rest.len();
        Ok(Node { id, body, names_at, name_count, at })
    }

    /// The next entry that is not deleted.
    fn next_entry(&mut self) -> Result<Option<NodeEntry<'_>>, Error> {
        while self.at < self.body.len() {
            let (mut rest, mut names) = (&self.body[self.at..], &self.body[self.names_at..]);
            let flags = integer(&mut rest)?;
            let ms = self.id.ms.wrapping_add_signed(integer(&mut rest)?);
            let seq = self.id.seq.wrapping_add_signed(integer(&mut rest)?);
            let shares_names = flags & entry_flags::SAME_FIELDS != 0;
            let count = if shares_names { self.name_count } else { integer(&mut rest)? as u64 };
            let mut words = Vec::new();
            for _ in 0..count {
                let name = if shares_names { element(&mut names) } else { element(&mut rest) };
                words.extend([name?.bytes(), element(&mut rest)?.bytes()]);
            }
            // The number of the entry's elements serves only to read backwards.
            integer(&mut rest)?;
            self.at = self.body.len() - rest.len();
            if flags & entry_flags::DELETED == 0 {
                return Ok(Some(NodeEntry { id: StreamId { ms, seq }, words }));
            }
        }
        Ok(None)
    }
}

impl StreamReader {
    pub fn begin(input: &mut Input<impl Read>, version: u8) -> Result<StreamReader, Error> {
        Ok(StreamReader {
            version,
            unread_nodes: input.length()?,
            node: Node::default(),
            count: 0,
            first: StreamId::MAX,
            last: StreamId::MIN,
            part: Collection::new(Kind::Stream),
            has_long_name: false,
        })
    }

    /// True if another part follows the latest one.
    pub fn has_more(&self) -> bool {
        !self.part.is_empty()
    }

    /// Reads entries up to `part_len` bytes. The last part also has all that follows them.
    pub fn next_part(
        &mut self,
        input: &mut Input<impl Read>,
        part_len: usize,
    ) -> Result<Collection, Error> {
        loop {
            let Some(NodeEntry { id, words }) = self.node.next_entry()? else {
                if self.unread_nodes == 0 {
                    self.read_end(input)?;
                    return Ok(mem::replace(&mut self.part, Collection::new(Kind::Stream)));
                }
                self.unread_nodes -= 1;
                self.node = Node::read(input)?;
                continue;
            };
            if self.count > 0 && id <= self.last {
                return Err(Error::Damaged("order of a stream"));
            }
            // A part ends only before another entry, so that the last part has one too.
            let mut full = None;
            if self.part.as_ref().len() >= part_len.max(1) {
                let head = Head { last: self.last, added: self.count, ..Head::default() };
                self.part.stream_mut().set_head(head);
                full = Some(mem::replace(&mut self.part, Collection::new(Kind::Stream)));
            }
            let words: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
            self.part.stream_mut().add(id, &words);
            (self.count, self.first, self.last) = (self.count + 1, self.first.min(id), id);
            // Entries that share a long name take far more memory here than in the node.
            input.check_value_len(self.part.as_ref().len())?;
            if let Some(full) = full {
                return Ok(full);
            }
        }
    }

    /// Reads all that follows the entries.
    fn read_end(&mut self, input: &mut Input<impl Read>) -> Result<(), Error> {
        if input.length()? != self.count {
            return Err(Error::Damaged("length of a stream"));
        }
        let last = read_id(input)?.max(self.last);
        let mut head = Head { last, added: self.count, ..Head::default() };
        if self.version >= 2 {
            let _first = read_id(input)?;
            head.deleted = read_id(input)?;
            head.added = input.length()?.max(self.count);
        }
        for _ in 0..input.length()? {
            self.read_group(input, &head)?;
        }
        if self.version >= 4 {
            (head.once_seconds, head.once_count) = (input.length()?, input.length()?);
            self.read_producers(input, &head)?;
            (head.once_added, head.duplicates) = (input.length()?, input.length()?);
        }
        self.part.stream_mut().set_head(head);
        Ok(())
    }

    /// Reads a name. `None` if it is longer than NodeSync allows.
    fn read_name(&mut self, input: &mut Input<impl Read>) -> Result<Option<Vec<u8>>, Error> {
        // Each row repeats such names, so the limit is checked as often as one is read.
        input.check_value_len(self.part.as_ref().len())?;
        let name = Some(input.string()?).filter(|name| name.len() <= STREAM_NAME_LEN_MAX);
        self.has_long_name |= name.is_none();
        Ok(name)
    }

    fn read_group(&mut self, input: &mut Input<impl Read>, head: &Head) -> Result<(), Error> {
        let (name, last) = (self.read_name(input)?, read_id(input)?);
        let read = match self.version {
            // An unknown count is written as -1.
            2.. => Some(input.length()?).filter(|read| read.cast_signed() >= 0),
            // The first version has no count. Redis derives it at both ends of the stream.
            _ if last == head.last || self.count == 0 => Some(self.count),
            _ => (last <= self.first).then_some(u64::from(last == self.first)),
        };
        if let Some(name) = &name {
            self.part.stream_mut().set_group(name, Group { last, read });
        }
        for _ in 0..input.length()? {
            let (id, time) = (raw_id(input.array()?), input.time()?.max(0).cast_unsigned());
            let pending = Pending { owner: None, time, count: input.length()? };
            if let Some(name) = &name {
                self.part.stream_mut().set_pending(name, id, pending);
                input.check_value_len(self.part.as_ref().len())?;
            }
        }
        for _ in 0..input.length()? {
            self.read_consumer(input, name.as_deref())?;
        }
        // These are the pending entries that no consumer has named, in an order that we lack.
        for _ in 0..if self.version >= 5 { input.length()? } else { 0 } {
            let _id: [u8; 16] = input.array()?;
        }
        Ok(())
    }

    fn read_consumer(
        &mut self,
        input: &mut Input<impl Read>,
        group: Option<&[u8]>,
    ) -> Result<(), Error> {
        let name = self.read_name(input)?;
        let seen = input.time()?.max(0).cast_unsigned();
        // -1 says never. Where the time is missing, Redis takes the other one too.
        let active = if self.version >= 3 { input.time()?.try_into().ok() } else { Some(seen) };
        let names = group.zip(name.as_deref());
        if let Some((group, name)) = names {
            self.part.stream_mut().set_consumer(group, name, Consumer { seen, active });
        }
        for _ in 0..input.length()? {
            let id = raw_id(input.array()?);
            let Some((group, name)) = names else { continue };
            let mut stream = self.part.stream_mut();
            let Some(Pending { owner: None, time, count }) = stream.as_ref().pending(group, id)
            else {
                return Err(Error::Damaged("pending entry of a consumer"));
            };
            stream.set_pending(group, id, Pending { owner: Some(name), time, count });
            input.check_value_len(self.part.as_ref().len())?;
        }
        Ok(())
    }

    fn read_producers(&mut self, input: &mut Input<impl Read>, head: &Head) -> Result<(), Error> {
        for _ in 0..input.length()? {
            let producer = self.read_name(input)?;
            for _ in 0..input.length()? {
                let (message, id) = (self.read_name(input)?, read_id(input)?);
                if let Some(names) = producer.as_deref().zip(message.as_deref()) {
                    self.part.stream_mut().remember(head, names, id);
                }
            }
        }
        Ok(())
    }
}

fn read_id(input: &mut Input<impl Read>) -> Result<StreamId, Error> {
    Ok(StreamId { ms: input.length()?, seq: input.length()? })
}

/// The id in the form in which Redis's radix trees have it as a key.
fn raw_id(bytes: [u8; 16]) -> StreamId {
    let number = u128::from_be_bytes(bytes);
    StreamId { ms: (number >> 64) as u64, seq: number as u64 }
}
