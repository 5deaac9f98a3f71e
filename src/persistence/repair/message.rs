//! The requests and responses of repair, and their byte forms.

use bytes::Bytes;
use nodesync_base::codec::byte_form;
use nodesync_base::types::{Index, Record, Term};
use nodesync_base::values::LostPage;
use xxhash_rust::xxh3::xxh3_64;

/// The most buckets of a comparison. Their sums take 64 MB.
pub const BUCKETS_MAX: usize = 1 << 23;

/// The content of a frame. A node numbers its calls in ascending order, also across restarts.
#[derive(Debug)]
pub enum RepairMessage {
    /// A call, with its number.
    Request(u64, Request),
    /// The response to the call with this number.
    Response(u64, Response),
    /// The sender has given up the comparison whose latest call had this number.
    Close(u64),
    /// All members have promised not to run this entry.
    Void(Index),
}

#[derive(Debug)]
pub enum Request {
    /// Asks for the records with these keys and digests: [`Response::Copies`].
    Keys(Vec<(Bytes, u64)>),
    /// Begins a comparison with a state of at least this index: [`Response::Opened`]. The differing
    /// records may take `bytes_max`.
    Open { index_min: Index, buckets: u32, bytes_max: u64 },
    /// The sums of the next buckets: [`Response::Differences`].
    Sums(Vec<u64>),
    /// The digests of the next records in differing buckets: [`Response::Differences`].
    Digests(Vec<u64>),
    /// Asks for the next [`Response::Piece`].
    Read,
    /// Asks for a [`Response::Vote`] on an entry, and if it `is_binding` for a promise.
    Vote { index: Index, epoch: u64, is_binding: bool },
    /// Asks for a step of the search for a page of the record with this digest: [`Response::Page`],
    /// [`Response::SearchOn`] or [`Response::Refused`].
    Page { key: Bytes, digest: u64, page: LostPage, step: u32 },
}

#[derive(Debug)]
pub enum Response {
    /// One for each of the first keys, and at least one.
    Copies(Vec<KeyCopy>),
    /// The position of the state, and the size of its data.
    Opened { index: Index, term: Term, bytes: u64 },
    /// A bit for each number of the request. It is set if the sender's state differs.
    Differences(Bytes),
    /// A piece of the image that has only the differing records.
    Piece { data: Bytes, is_last: bool },
    /// The comparison or the search has ended, for this reason.
    Refused(String),
    /// The sender's vote on the entry.
    Vote(Vote),
    /// The entries of the page, and the number that the first one has at the sender.
    Page { first: u64, packed: Bytes },
    /// The next step may find the page.
    SearchOn,
}

/// A member's answer to the question whether an entry may be void, from the weakest on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Vote {
    /// It has run the entry, or cannot rule that out.
    Unable,
    /// It has yet to try the entry.
    Behind,
    /// It is blocked at or before the entry.
    Willing,
    /// Its promise not to run the entry is durable.
    Promised,
    /// It knows that all members have promised.
    Void,
}

/// A peer's answer about one key.
#[derive(Debug)]
pub enum KeyCopy {
    /// The encoded record.
    Good(Bytes),
    /// Its record differs, or is too long for a message. Only its whole state can help.
    InState,
    /// Its own copy is damaged.
    Damaged,
}

byte_form!(enum RepairMessage {
    0 Request(id, request), 1 Response(id, response), 2 Close(id), 3 Void(index)
});
byte_form!(enum Request {
    0 Keys(keys), 1 Open { index_min, buckets, bytes_max }, 2 Sums(sums), 3 Digests(all), 4 Read,
    5 Vote { index, epoch, is_binding }, 6 Page { key, digest, page, step }
});
byte_form!(enum Response {
    0 Copies(copies), 1 Opened { index, term, bytes }, 2 Differences(bits),
    3 Piece { data, is_last }, 4 Refused(reason), 5 Vote(vote), 6 Page { first, packed }, 7 SearchOn
});
byte_form!(enum Vote { 0 Unable, 1 Behind, 2 Willing, 3 Promised, 4 Void });
byte_form!(enum KeyCopy { 0 Good(record), 1 InState, 2 Damaged });

/// The bucket of a record. Slots would not do: hash tags may put all keys into one.
pub fn bucket_of(record: &Record, buckets: usize) -> usize {
    (xxh3_64(record.key()) % buckets as u64) as usize
}

/// The sum of the digests in each bucket. A digest covers key, version, expiry and value.
pub fn bucket_sums(records: &mut dyn Iterator<Item = &Record>, buckets: usize) -> Vec<u64> {
    let mut sums = vec![0_u64; buckets];
    for record in records {
        let sum = &mut sums[bucket_of(record, buckets)];
        *sum = sum.wrapping_add(record.digest());
    }
    sums
}

/// Packs flags, from the lowest bit of the first byte on.
pub fn pack(flags: &[bool]) -> Bytes {
    let byte = |eight: &[bool]| eight.iter().rev().fold(0, |byte, it| byte << 1 | u8::from(*it));
    flags.chunks(8).map(byte).collect()
}

/// Reads a packed flag. A missing one counts as a difference.
pub fn is_set(bits: &[u8], at: usize) -> bool {
    bits.get(at / 8).is_none_or(|byte| byte >> (at % 8) & 1 == 1)
}
