//! `--eviction`: one client keeps a cache in database 1 fuller than the nodes' limit allows.
//!
//! A key of the cache has its latest value or none, an evicted value never returns, and the cache
//! stays within the limit. All other clients use database 0, where an eviction is a lost write.

use std::ops::Range;
use std::time::Duration;

use nodesync_base::rng::Rng;
use nodesync_client::Reply;

use crate::tools::verify::ending;
use crate::tools::verify::history::Fate;
use crate::tools::verify::rover::Rover;
use crate::tools::verify::workload::Board;
use crate::tools::watch::Watch;

/// The length of each value in the cache.
const VALUE_BYTES: usize = 16 << 10;
const DATABASE: u32 = 1;
/// The pause between two requests. It bounds the growth of the archive.
const PAUSE: Duration = Duration::from_millis(20);
/// The keys of one pipeline, before and after the load.
const BATCH_KEYS: usize = 16;

/// The limit of a group's data. The keys of the other clients must fit, and grow with the run.
pub fn limit_bytes(time: Duration) -> usize {
    (8 + time.as_secs() as usize / 15).min(32) << 20
}

/// The flags that make a node evict at this limit.
pub fn node_flags(limit_bytes: usize, has_tiering: bool) -> [String; 2] {
    let limit = if has_tiering { "maxdisk" } else { "maxmemory" };
    [format!("--{limit}={limit_bytes}"), format!("--maxmemory-policy={DATABASE}:allkeys-lru")]
}

/// A value begins with its version. The rest is random, so that it takes its length on disk too.
fn value_of(version: u64) -> Vec<u8> {
    let mut rng = Rng::new(version);
    let words = std::iter::once(version).chain(std::iter::repeat_with(|| rng.bits()));
    words.flat_map(u64::to_le_bytes).take(VALUE_BYTES).collect()
}

/// The versions that a key may have.
#[derive(Clone, Default)]
struct CachedKey {
    latest: Option<u64>,
    /// Each write with an unknown fate may take effect once, at any time.
    unknown: Vec<u64>,
}

impl CachedKey {
    /// Checks the result of a read. Returns true if it shows an eviction.
    fn observe(&mut self, value: Option<&[u8]>) -> Result<bool, String> {
        let Some(value) = value else { return Ok(self.latest.take().is_some()) };
        let version = value.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        if value != value_of(version) {
            return Err("its value was never written".into());
        }
        if self.latest != Some(version) && !self.unknown.contains(&version) {
            return Err(format!("version {version} is back after its eviction or replacement"));
        }
        self.unknown.retain(|other| *other != version);
        self.latest = Some(version);
        Ok(false)
    }
}

/// The only client of the cache.
pub struct CacheClient<'a> {
    rover: Rover<'a>,
    keys: Vec<CachedKey>,
    /// The number of values that fit into all groups.
    capacity: usize,
    versions: u64,
    /// The evictions that reads have shown since the cache was filled.
    pub evictions: u64,
    /// The values that reads have found during the load. An empty cache breaks no other check.
    pub hits: u64,
}

impl<'a> CacheClient<'a> {
    /// A client with a quarter more keys than fit.
    pub fn new(board: &'a Board, limit_bytes: usize, rng: Rng) -> CacheClient<'a> {
        let capacity = board.groups * limit_bytes / VALUE_BYTES;
        let keys = vec![CachedKey::default(); capacity + capacity / 4];
        let rover = Rover::new(board, DATABASE, rng);
        CacheClient { rover, keys, capacity, versions: 0, evictions: 0, hits: 0 }
    }

    /// Writes all keys, so that the load meets full nodes from its beginning.
    pub fn fill(&mut self, watch: &Watch) -> Result<(), String> {
        self.in_batches(watch, Self::write)?;
        self.read_all(watch)?;
        self.evictions = 0;
        Ok(())
    }

    /// Works until the board says stop.
    pub fn run(&mut self) {
        while !self.rover.board.stopped() {
            let key = self.rover.rng.below(self.keys.len() as u64) as usize;
            let is_read = self.read(key..key + 1).is_ok();
            let is_miss = is_read && self.keys[key].latest.is_none();
            self.hits += u64::from(is_read && !is_miss);
            if is_miss || self.rover.rng.chance(1, 8) {
                // A fault may leave a request without a result.
                let _ = self.write(key..key + 1).and_then(|()| self.read(key..key + 1));
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Checks each key, and the size of the cache.
    pub fn read_all(&mut self, watch: &Watch) -> Result<(), String> {
        self.in_batches(watch, Self::read)?;
        let held = self.keys.iter().filter(|key| key.latest.is_some()).count();
        if held > self.capacity {
            return Err(format!("the cache holds {held} values, but only {} fit", self.capacity));
        }
        Ok(())
    }

    fn in_batches(
        &mut self,
        watch: &Watch,
        step: fn(&mut Self, Range<usize>) -> Result<(), String>,
    ) -> Result<(), String> {
        for first in (0..self.keys.len()).step_by(BATCH_KEYS) {
            let end = self.keys.len().min(first + BATCH_KEYS);
            ending::within(watch, ending::RECOVERY, || step(self, first..end))?;
        }
        Ok(())
    }

    /// Fails unless all writes are acknowledged.
    fn write(&mut self, keys: Range<usize>) -> Result<(), String> {
        let (first, mut requests) = (self.versions, Vec::new());
        for key in keys.clone() {
            requests.push(vec![b"SET".to_vec(), key.to_string().into(), value_of(self.versions)]);
            self.keys[key].unknown.push(self.versions);
            self.versions += 1;
        }
        let replies = self.ask(&requests)?;
        let result = first_error(&replies);
        for ((key, version), reply) in keys.zip(first..).zip(replies) {
            match Fate::of(Ok(reply), |reply| reply.is_ok().then_some(())) {
                Fate::Done(()) => self.keys[key].latest = Some(version),
                Fate::Refused => {}
                Fate::Unknown => continue,
                Fate::Unexpected(text) => self.rover.report(&format!("cached key {key}: {text}")),
            }
            self.keys[key].unknown.pop();
        }
        result
    }

    /// Fails unless all reads have a result.
    fn read(&mut self, keys: Range<usize>) -> Result<(), String> {
        let get = |key: usize| vec![b"GET".to_vec(), key.to_string().into()];
        let replies = self.ask(&keys.clone().map(get).collect::<Vec<_>>())?;
        let result = first_error(&replies);
        for (key, reply) in keys.zip(replies) {
            let observed = Fate::of(Ok(reply), |reply| match reply {
                Reply::Bulk(value) => Some(self.keys[key].observe(Some(value))),
                Reply::Nil => Some(self.keys[key].observe(None)),
                _ => None,
            });
            match observed {
                Fate::Done(Ok(is_evicted)) => self.evictions += u64::from(is_evicted),
                Fate::Done(Err(text)) | Fate::Unexpected(text) => {
                    self.rover.report(&format!("cached key {key}: {text}"));
                }
                Fate::Refused | Fate::Unknown => {}
            }
        }
        result
    }

    fn ask(&mut self, requests: &[Vec<Vec<u8>>]) -> Result<Vec<Reply>, String> {
        self.rover.move_on();
        match self.rover.ask(|client| client.pipeline(requests).map(Reply::Array)) {
            Some(Ok(Reply::Array(replies))) => Ok(replies),
            other => Err(format!("the cache does not answer: {other:?}")),
        }
    }
}

fn first_error(replies: &[Reply]) -> Result<(), String> {
    replies.iter().find_map(Reply::error).map_or(Ok(()), |text| Err(format!("the cache: {text}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_may_vanish_but_neither_change_nor_return() {
        let mut key = CachedKey { latest: Some(3), unknown: vec![2] };
        assert!(key.observe(Some(&value_of(1))).is_err());
        assert!(key.observe(Some(&value_of(3)[..100])).is_err());
        for version in [3, 2] {
            assert_eq!(key.observe(Some(&value_of(version))), Ok(false));
            assert_eq!((key.observe(None), key.observe(None)), (Ok(true), Ok(false)));
            assert!(key.observe(Some(&value_of(version))).is_err());
        }
    }
}
