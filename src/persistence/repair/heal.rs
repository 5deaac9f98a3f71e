//! Good copies of single keys. A copy counts only if it has the digest of the damaged record, so it
//! may come from any peer, however far that peer has applied the log.

use std::mem;

use bytes::Bytes;
use nodesync_base::codec::Reader;
use nodesync_base::types::{NodeId, Record};
use nodesync_base::values::cold;
use nodesync_store::Store;

use super::mend::Mending;
use super::message::{KeyCopy, Request, Response};
use super::survey::KeyList;

/// A message holds a record of at most this many pieces. A longer one would delay heartbeats.
pub const RECORD_PIECES_MAX: usize = 12;

/// The most keys of one request.
const KEYS_MAX: usize = 256;

/// Asks one peer after the other for the keys that are still damaged.
#[derive(Debug, Default)]
pub struct Healing {
    /// The current peer, and those after it.
    peers: Vec<NodeId>,
    /// The keys for the current peer, the last one first.
    unasked: Vec<Bytes>,
    /// The keys for the next peer.
    unhealed: Vec<Bytes>,
    /// The keys for which a peer has answered [`KeyCopy::InState`].
    pub in_state: KeyList,
    /// The number of healed keys.
    pub healed: u64,
    /// The calls for single pages, which follow those for whole keys.
    pub pages: Box<Mending>,
}

impl Healing {
    pub fn new(keys: Vec<Bytes>, peers: Vec<NodeId>) -> Healing {
        Healing { peers, unasked: keys, ..Healing::default() }
    }

    /// The next call. `None` once all keys are healed, or all peers are asked.
    pub fn request(&mut self, store: &Store, piece_bytes: usize) -> Option<(NodeId, Request)> {
        if self.unasked.is_empty() {
            self.skip_peer();
        }
        let (peer, mut keys, mut len) = (*self.peers.first()?, Vec::new(), 0);
        for key in self.unasked.iter().rev().take(KEYS_MAX) {
            keys.push((key.clone(), store.stored(key).map_or(0, |record| record.digest())));
            len += key.len();
            if len >= piece_bytes {
                break;
            }
        }
        (!keys.is_empty()).then_some((peer, Request::Keys(keys)))
    }

    /// Takes the response to the latest call, and returns its records.
    pub fn take(&mut self, response: Response) -> Vec<Record> {
        let mut good = Vec::new();
        let copies = if let Response::Copies(copies) = response { copies } else { Vec::new() };
        if copies.is_empty() {
            self.skip_peer();
        }
        for copy in copies {
            let Some(key) = self.unasked.pop() else { break };
            match copy {
                KeyCopy::Good(bytes) => match Record::decode(&mut Reader::new(&bytes)) {
                    Ok(record) => good.push(record),
                    Err(_) => self.unhealed.push(key),
                },
                KeyCopy::InState => {
                    self.in_state.insert(key.clone());
                    self.unhealed.push(key);
                }
                KeyCopy::Damaged => {
                    self.pages.sources.extend(self.peers.first().map(|peer| (*peer, key.clone())));
                    self.unhealed.push(key);
                }
            }
        }
        good
    }

    /// Makes no further call.
    pub fn give_up(&mut self) {
        self.peers.clear();
        self.pages.sources.clear();
    }

    fn skip_peer(&mut self) {
        self.unasked.extend(mem::take(&mut self.unhealed));
        self.peers.drain(..self.peers.len().min(1));
    }
}

/// Answers a peer's request for keys. `damaged` are this node's own.
pub fn copies(
    store: &Store,
    damaged: &KeyList,
    keys: &[(Bytes, u64)],
    piece_bytes: usize,
) -> Response {
    let (mut copies, mut len) = (Vec::new(), 0);
    for (key, digest) in keys {
        let fits = |record: &Record| record.encoded_len() <= RECORD_PIECES_MAX * piece_bytes;
        let mut bytes = Vec::new();
        copies.push(match store.stored(key).filter(|it| fits(it) && it.digest() == *digest) {
            Some(record) if cold::catch(|| record.encode(&mut bytes)).is_ok() => {
                len += bytes.len();
                KeyCopy::Good(bytes.into())
            }
            None if !damaged.contains(key) => KeyCopy::InState,
            _ => KeyCopy::Damaged,
        });
        if len >= piece_bytes {
            break;
        }
    }
    Response::Copies(copies)
}
