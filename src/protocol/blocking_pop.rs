//! A command that waits until one of its keys has an element: BLPOP, XREAD and their relatives.

use bytes::Bytes;

use crate::codec::Reader;
use crate::types::{Across, Awaited, Command, Key, ReadFrom, StreamSource, Value};
use crate::values::{Kind, StreamId};

/// A pop that waits until one of its keys has an element. XREAD is one that takes nothing away.
#[derive(Debug, PartialEq, Eq)]
pub struct BlockingPop {
    /// The stored names of the keys, in the order in which they are looked at.
    pub keys: Vec<Key>,
    /// What it waits for at each of them.
    pub awaited: Vec<Awaited>,
    /// The encoded command that pops. Its outcome is nil if no key has an element.
    pub command: Bytes,
    /// The most elements that it takes: 0 if it only reads.
    pub count: u64,
}

impl BlockingPop {
    /// The pop that repeats a command until it has an outcome.
    pub fn new(command: &Command<'_>) -> BlockingPop {
        let all = |keys: &[&[u8]], awaited: Awaited| {
            keys.iter().map(|key| (Key::from(*key), awaited.clone())).unzip()
        };
        let ((keys, awaited), count) = match command {
            Command::Across(Across::PopFirst { kind, keys, count, .. }) => {
                (all(keys, Awaited::Elements(*kind)), *count)
            }
            Command::Across(Across::MoveElement { from, .. }) => {
                (all(&[from.0], Awaited::Elements(Kind::List)), 1)
            }
            Command::Across(Across::Streams(read)) => {
                let group = read.reader.map(|reader| Bytes::copy_from_slice(reader.group));
                let awaited = |source: &StreamSource<'_>| match (&group, source.from) {
                    (Some(group), _) => Awaited::Undelivered(group.clone()),
                    (None, ReadFrom::Behind(id)) => Awaited::Behind(id),
                    // Its first outcome brings the id: see `behind`.
                    (None, ReadFrom::New | ReadFrom::Last) => Awaited::Behind(StreamId::MAX),
                };
                let sources = read.sources.iter().map(|it| (Key::from(it.key), awaited(it)));
                (sources.unzip(), if group.is_some() { read.count } else { 0 })
            }
            _ => Default::default(),
        };
        BlockingPop { keys, awaited, command: command.to_vec().into(), count }
    }

    /// The command that pops.
    pub fn decoded(&self) -> Command<'_> {
        Command::decode(&mut Reader::new(&self.command)).expect("this process has encoded it")
    }

    /// Its keys, and what it waits for at each.
    pub fn wants(&self) -> impl Iterator<Item = (&Key, &Awaited)> {
        self.keys.iter().zip(&self.awaited)
    }

    /// True for XREAD, which needs no entry in the log.
    pub fn only_reads(&self) -> bool {
        self.count == 0
    }

    /// True for XREADGROUP. Even an attempt that finds nothing makes the consumer.
    pub fn is_of_consumer(&self) -> bool {
        matches!(self.awaited.first(), Some(Awaited::Undelivered(_)))
    }

    /// The same XREAD behind these ids, which its first attempt has found for `$` and `+`.
    pub fn behind(&self, ids: &[Value]) -> BlockingPop {
        let mut command = self.decoded();
        if let Command::Across(Across::Streams(read)) = &mut command {
            for (source, id) in read.sources.iter_mut().zip(ids) {
                source.from = StreamId::parse(id, 0).map_or(source.from, ReadFrom::Behind);
            }
        }
        BlockingPop::new(&command)
    }
}
