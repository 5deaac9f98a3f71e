//! Good copies of single pages, from peers whose own copy of the collection is damaged elsewhere.
//!
//! A page counts only if it matches the summary of the lost one. So the peer may have any version
//! of the collection, and may be blocked.

use bytes::Bytes;
use nodesync_base::types::{NodeId, Record};
use nodesync_base::values::LostPage;
use nodesync_base::values::cold::BlockRef;
use nodesync_store::{GoodCopy, Store};

use super::message::{Request, Response};
use super::survey::Damage;

/// A round takes about this many bytes of pages. They stay in memory until its snapshot.
const ROUND_BYTES_MAX: usize = 16 << 20;

/// Asks each peer for one lost page of a key after the other, until it lacks one.
#[derive(Debug, Default)]
pub struct Mending {
    /// The keys with the peers to ask, the last one first.
    pub sources: Vec<(NodeId, Bytes)>,
    /// The length of the pages that have come.
    pub bytes: usize,
    /// The page of the latest call, and the step of its search.
    asked: Option<(LostPage, BlockRef)>,
    step: u32,
    /// The block of the latest page that this source has sent, …
    received: Option<BlockRef>,
    /// … and the distance from its place here to that at the peer.
    shift: i64,
}

impl Mending {
    /// The next call, if there is one. Counts the keys that have become whole in `healed`.
    pub fn request(
        &mut self,
        store: &Store,
        damage: &Damage,
        healed: &mut u64,
    ) -> Option<(NodeId, Request)> {
        loop {
            let (peer, key) = self.sources.last()?.clone();
            let record = store.stored(&key);
            if self.asked.is_none() {
                let is_lost = |block: &BlockRef| damage.has_failed(block) && block.check().is_err();
                let held = record.as_ref().and_then(Record::paged_collection);
                self.asked = held.and_then(|held| held.lost_page(&is_lost));
            }
            match (self.asked.clone(), record) {
                // The writer has refused the peer's entries.
                (Some((_, block)), _) if self.received.as_ref() == Some(&block) => {}
                (Some((mut page, _)), Some(record)) if self.bytes < ROUND_BYTES_MAX => {
                    page.first = page.first.saturating_add_signed(self.shift);
                    let (digest, step) = (record.digest(), self.step);
                    return Some((peer, Request::Page { key, digest, page, step }));
                }
                (None, Some(_)) => *healed += u64::from(self.received.is_some()),
                _ => {}
            }
            self.skip_source();
        }
    }

    /// True if the latest call was for a page.
    pub fn is_asking(&self) -> bool {
        self.asked.is_some()
    }

    /// Takes the response to that call.
    pub fn take(&mut self, response: Response) -> Option<GoodCopy> {
        match response {
            Response::Page { first, packed } => {
                let (page, block) = self.asked.take()?;
                (self.step, self.shift) = (0, first.wrapping_sub(page.first).cast_signed());
                self.received = Some(block.clone());
                self.bytes += packed.len();
                return Some(GoodCopy::Page(self.sources.last()?.1.clone(), block, packed));
            }
            Response::SearchOn => self.step += 1,
            _ => self.skip_source(),
        }
        None
    }

    fn skip_source(&mut self) {
        self.sources.pop();
        (self.asked, self.step, self.received, self.shift) = (None, 0, None, 0);
    }
}

/// Answers a peer's request for a page. `None` ends the search.
pub fn search(
    store: &Store,
    key: &[u8],
    digest: u64,
    page: &LostPage,
    step: u32,
) -> Option<Response> {
    let record = store.stored(key)?;
    let held = record.paged_collection()?;
    if let Some((first, packed)) = held.find_page(page, step) {
        return Some(Response::Page { first: first as u64, packed: packed.into() });
    }
    // A whole search is expensive, and only a blocked node stays far from its peers.
    let may_be_far = store.damage.blocked().is_some() && record.digest() != digest;
    (may_be_far && step < held.last_search_step()).then_some(Response::SearchOn)
}
