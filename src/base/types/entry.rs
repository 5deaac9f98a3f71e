//! Log entries and their one byte form, shared by WAL records and append messages.

use bytes::{BufMut, Bytes};

use super::{
    Founding, Index, LimitParts, LoggedWrites, MemoryLimit, NodeId, RequestId, Stamp, Term,
    UnixTime, Version,
};
use crate::codec::sharing::{self, SHARED_LEN_MIN, Share};
use crate::codec::{Malformed, Reader, put_bytes};

/// The commands of one client pipeline in one piece: they run in order, with no other command
/// between them, or none of them runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The id by which the state machine drops a second copy.
    pub id: RequestId,
    /// Every request of the same start of this node with a lower number is settled: a later copy of
    /// it is dropped.
    pub floor: u64,
    /// Encoded `Command`s, one after the other. The replica reads only
    /// a [control record](super::control) at their head.
    pub commands: Bytes,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// A new leader's first entry: commits the entries before it (Raft §5.4.2, §8).
    Noop,
    /// The first entry of a leader that knows no cluster id. The first of these in the log founds
    /// the cluster; a later one does nothing.
    Founding(Founding),
    /// Work for the state machine.
    Batch {
        /// The version of its writes, the time, and the memory limit.
        stamp: Stamp,
        /// The commands to run.
        proposal: Proposal,
    },
    /// Writes of eventual sessions. Each counts only if it is the newest of its key, so the same
    /// write may come any number of times.
    Merge(LoggedWrites),
    /// A checkpoint that the leader sets now and then: all replicas compare their states there, and
    /// forget the tombstones up to `floor`.
    Checkpoint {
        /// Writes up to this version to keys without a record are too late.
        floor: Version,
        /// How the tombstones go.
        purge: Purge,
    },
}

/// How a checkpoint forgets the tombstones up to its floor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purge {
    /// All at once, and without a trace. A transaction in doubt holds the floor back.
    Unbounded,
    /// At most this many, so that writes do not wait long. WATCH still notices their deletions.
    /// From feature level 9 on.
    Bounded(u32),
}

/// One entry of the replicated log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its position.
    pub index: Index,
    /// The term of the leader that appended it.
    pub term: Term,
    /// Its content.
    pub payload: Payload,
}

/// The place of a snapshot in the log: the state after applying the log up to `index`, whose entry
/// has the term `term`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotMeta {
    /// The last index that it includes.
    pub index: Index,
    /// The term of the entry there.
    pub term: Term,
}

impl Proposal {
    /// Bytes of an encoded proposal beside its commands.
    pub const OVERHEAD: usize = 4 + 8 + 8 + 8 + 4;

    /// Appends the byte form: node u32, boot u64, seq u64, floor u64, length u32, commands.
    pub fn encode(&self, out: &mut Vec<u8>, share: Share<'_>) {
        out.put_u32_le(self.id.node.0);
        out.put_u64_le(self.id.boot);
        out.put_u64_le(self.id.seq);
        out.put_u64_le(self.floor);
        let len = self.commands.len();
        if len < SHARED_LEN_MIN {
            return put_bytes(out, &self.commands);
        }
        out.put_u32_le(u32::try_from(len).expect("limits keep requests below 4 GiB"));
        share(out, &self.commands);
    }

    /// Reads one proposal; its commands stay a slice of `frame`, which `reader` must be reading.
    pub fn decode(reader: &mut Reader<'_>, frame: &Bytes) -> Result<Proposal, Malformed> {
        let node = NodeId(reader.u32("request node")?);
        let boot = reader.u64("request boot")?;
        let seq = reader.u64("request number")?;
        let floor = reader.u64("request floor")?;
        let commands = frame.slice_ref(reader.bytes("commands")?);
        Ok(Proposal { id: RequestId { node, boot, seq }, floor, commands })
    }
}

impl Payload {
    /// The highest version in it, and its time; zero for each that it lacks.
    #[inline]
    pub fn latest(&self) -> Stamp {
        let version = match self {
            Payload::Batch { stamp, .. } => return *stamp,
            Payload::Noop | Payload::Founding(_) => None,
            Payload::Merge(writes) => Some(writes.newest()),
            Payload::Checkpoint { floor, .. } => Some(*floor),
        };
        Stamp::new(version.unwrap_or_default(), UnixTime::default())
    }
}

impl Entry {
    // Kind 1 stays unused: programs older than the first release wrote it.
    const NOOP: u8 = 0;
    /// A batch without a time, from logs before format 3.
    const TIMELESS_BATCH: u8 = 2;
    const MERGE: u8 = 3;
    const CHECKPOINT: u8 = 4;
    const FOUNDING: u8 = 5;
    const BATCH: u8 = 6;
    /// A batch with a memory limit, from feature level 8 on.
    const LIMITED_BATCH: u8 = 7;
    /// A checkpoint with a bounded purge, from feature level 9 on.
    const BOUNDED_CHECKPOINT: u8 = 8;
    /// A batch whose memory limit also bounds loads, from feature level 9 on.
    const TIERED_BATCH: u8 = 9;
    /// A batch whose memory limit has a measurement of the processes, from feature level 10 on.
    const MEASURED_BATCH: u8 = 10;
    /// Such a batch whose limit also bounds loads.
    const MEASURED_TIERED_BATCH: u8 = 11;

    /// The smallest encoded entry, in bytes.
    pub const ENCODED_LEN_MIN: usize = 8 + 8 + 1;

    /// The length of the byte form, in bytes.
    pub fn encoded_len(&self) -> usize {
        Entry::ENCODED_LEN_MIN
            + match &self.payload {
                Payload::Noop => 0,
                Payload::Founding(_) => Founding::ENCODED_LEN,
                Payload::Batch { stamp, proposal } => {
                    let stamp_len = match Entry::kind_of_batch(stamp) {
                        Entry::TIMELESS_BATCH => 8,
                        Entry::BATCH => 8 + 8,
                        _ => 8 + 8 + stamp.memory.encoded_len(),
                    };
                    stamp_len + Proposal::OVERHEAD + proposal.commands.len()
                }
                Payload::Merge(writes) => writes.encoded_len(),
                Payload::Checkpoint { purge: Purge::Unbounded, .. } => 8,
                Payload::Checkpoint { purge: Purge::Bounded(_), .. } => 8 + 4,
            }
    }

    /// The oldest kind that can hold a stamp, so that an entry of an old log keeps its bytes.
    fn kind_of_batch(stamp: &Stamp) -> u8 {
        if stamp.memory.is_set() {
            match stamp.memory.parts() {
                LimitParts { is_tiered: false, has_process: false } => Entry::LIMITED_BATCH,
                LimitParts { is_tiered: true, has_process: false } => Entry::TIERED_BATCH,
                LimitParts { is_tiered: false, has_process: true } => Entry::MEASURED_BATCH,
                LimitParts { is_tiered: true, has_process: true } => Entry::MEASURED_TIERED_BATCH,
            }
        } else if stamp.time == UnixTime::default() {
            Entry::TIMELESS_BATCH
        } else {
            Entry::BATCH
        }
    }

    /// Appends the byte form: index u64, term u64, kind u8; then for a batch its version u64, its
    /// time u64 and memory limit (as far as its kind has them) and its proposal, for a merge its
    /// writes, for a checkpoint its floor u64 and the bound of its purge u32 (if it has one), for a
    /// founding its id u64 and time u64.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_sharing(out, &mut sharing::copy);
    }

    /// Appends the byte form, but passes long commands and values to `share`.
    pub fn encode_sharing(&self, out: &mut Vec<u8>, share: Share<'_>) {
        out.put_u64_le(self.index);
        out.put_u64_le(self.term);
        match &self.payload {
            Payload::Noop => out.put_u8(Entry::NOOP),
            Payload::Founding(founding) => {
                out.put_u8(Entry::FOUNDING);
                Founding::encode(Some(*founding), out);
            }
            Payload::Batch { stamp, proposal } => {
                let kind = Entry::kind_of_batch(stamp);
                out.put_u8(kind);
                out.put_u64_le(stamp.version.0);
                if kind != Entry::TIMELESS_BATCH {
                    out.put_u64_le(stamp.time.0);
                }
                if stamp.memory.is_set() {
                    stamp.memory.encode(out);
                }
                proposal.encode(out, share);
            }
            Payload::Merge(writes) => {
                out.put_u8(Entry::MERGE);
                writes.encode(out, share);
            }
            Payload::Checkpoint { floor, purge: Purge::Bounded(count) } => {
                out.put_u8(Entry::BOUNDED_CHECKPOINT);
                out.put_u64_le(floor.0);
                out.put_u32_le(*count);
            }
            Payload::Checkpoint { floor, purge: Purge::Unbounded } => {
                out.put_u8(Entry::CHECKPOINT);
                out.put_u64_le(floor.0);
            }
        }
    }

    /// Reads one entry; its commands, or its short writes, stay a slice of `frame`, which `reader`
    /// must be reading.
    pub fn decode(reader: &mut Reader<'_>, frame: &Bytes) -> Result<Entry, Malformed> {
        let index = reader.u64("entry index")?;
        let term = reader.u64("entry term")?;
        let payload = match reader.u8("entry kind")? {
            Entry::NOOP => Payload::Noop,
            Entry::FOUNDING => {
                let founding = Founding::decode(reader)?;
                Payload::Founding(founding.ok_or(Malformed("founding"))?)
            }
            kind @ (Entry::TIMELESS_BATCH
            | Entry::BATCH
            | Entry::LIMITED_BATCH
            | Entry::TIERED_BATCH
            | Entry::MEASURED_BATCH
            | Entry::MEASURED_TIERED_BATCH) => {
                let version = Version(reader.u64("stamp")?);
                let time = match kind {
                    Entry::TIMELESS_BATCH => 0,
                    _ => reader.u64("time")?,
                };
                if kind == Entry::BATCH && time == 0 {
                    return Err(Malformed("time"));
                }
                let is_tiered = matches!(kind, Entry::TIERED_BATCH | Entry::MEASURED_TIERED_BATCH);
                let has_process =
                    matches!(kind, Entry::MEASURED_BATCH | Entry::MEASURED_TIERED_BATCH);
                let memory = match kind {
                    Entry::TIMELESS_BATCH | Entry::BATCH => MemoryLimit::NONE,
                    _ => MemoryLimit::decode(reader, LimitParts { is_tiered, has_process })?,
                };
                let stamp = Stamp { version, time: UnixTime(time), memory };
                Payload::Batch { stamp, proposal: Proposal::decode(reader, frame)? }
            }
            Entry::MERGE => Payload::Merge(LoggedWrites::decode(reader, frame)?),
            Entry::CHECKPOINT => Payload::Checkpoint {
                floor: Version(reader.u64("floor")?),
                purge: Purge::Unbounded,
            },
            Entry::BOUNDED_CHECKPOINT => Payload::Checkpoint {
                floor: Version(reader.u64("floor")?),
                purge: Purge::Bounded(reader.u32("bound of the purge")?),
            },
            _ => return Err(Malformed("entry kind")),
        };
        Ok(Entry { index, term, payload })
    }
}
