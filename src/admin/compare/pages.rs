//! The keys of one database that need a comparison, a page at a time.

use std::collections::{BTreeSet, btree_set};

use nodesync_client::Reply;

use super::side::{Key, PAGE_KEYS, Pair, Request, Scan};
use crate::admin::Failure;

/// A walk through the selected database.
pub struct Pages {
    /// The number of keys at the first side. It is complete after the last page.
    pub keys: u64,
    next: Next,
}

/// The origin of the next page.
enum Next {
    FirstSide(Scan),
    SecondSide(Scan),
    Listed(btree_set::IntoIter<Key>),
}

impl Pages {
    /// The keys of the first side, and then those that only the second one has.
    pub fn all(pair: &Pair) -> Pages {
        Pages { keys: 0, next: Next::FirstSide(pair.sides[0].scan()) }
    }

    /// Only these keys.
    pub fn listed(pair: &mut Pair, keys: BTreeSet<Key>) -> Result<Pages, Failure> {
        Ok(Pages { keys: pair.sides[0].count_keys()?, next: Next::Listed(keys.into_iter()) })
    }

    /// The next keys; `None` after the last ones.
    pub fn next_page(&mut self, pair: &mut Pair) -> Result<Option<Vec<Key>>, Failure> {
        let [first, second] = &mut pair.sides;
        match &mut self.next {
            Next::FirstSide(scan) => {
                let Some(keys) = first.next_page(scan)? else {
                    self.next = Next::SecondSide(second.scan());
                    return self.next_page(pair);
                };
                self.keys += keys.len() as u64;
                Ok(Some(keys))
            }
            Next::SecondSide(scan) => {
                let Some(mut keys) = second.next_page(scan)? else { return Ok(None) };
                let requests: Vec<_> = keys.iter().map(|key| Request::new("EXISTS", key)).collect();
                let mut counts = first.ask_all(&requests)?.into_iter();
                keys.retain(|_| counts.next() != Some(Reply::Integer(1)));
                Ok(Some(keys))
            }
            Next::Listed(keys) => Ok((keys.len() > 0).then(|| keys.take(PAGE_KEYS).collect())),
        }
    }
}
