//! t-digests, which estimate quantiles (Dunning and Ertl, "Computing Extremely Accurate Quantiles
//! Using t-Digests", 2019).
//!
//! A t-digest keeps sorted centroids, which are heavy near the median and single values at both
//! ends. New values wait in a buffer. When that is full, it is merged into the centroids. A read
//! must not change the value, so it merges a copy, and caches the result until the next write.
//!
//! The encoding:
//!
//! | field | |
//! |---|---|
//! | compression u32, compressions u64 | the argument of TDIGEST.CREATE; the merges so far |
//! | count u32, and for each centroid mean f64, weight u64 | in the order of the means |
//! | for each buffered value f64 | in the order of their arrival |
//!
//! **The capacity and each step of a merge are a part of the format**: replicas must agree in every
//! bit.

mod cache;
mod centroids;
mod distribution;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use distribution::Distribution;

use super::{Chunks, CommandWords, Score, ValueType, steps};
use crate::codec::pieces::{self, Pieces};
use crate::codec::{ByteForm, Malformed, Reader, StreamReader, put_count};
use cache::Cache;
use centroids::{Centroid, centroids_max, compress};

/// The highest compression. A merge then sorts 60,010 nodes, in a few milliseconds.
pub const COMPRESSION_MAX: u32 = 10_000;

/// The most values, so that a reply can hold their number.
const OBSERVATIONS_MAX: u64 = i64::MAX as u64;

const HEADER_LEN: usize = 4 + 8 + 4;
const CENTROID_LEN: usize = 16;
const VALUE_LEN: usize = 8;

/// Each add copies the last page of the buffer, so pages are small.
const PAGE_LEN: usize = 1 << 10;
const GROUP_LEN: usize = 64;

/// The nodes (centroids and buffered values) that fill a t-digest, as in Redis. At least two
/// thirds of them are buffered values, so each add pays for sorting one and a half nodes.
pub const fn capacity(compression: u32) -> usize {
    6 * compression as usize + 10
}

/// Why values were not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// One of them is infinite.
    Infinite,
    /// There would be 2^63 or more.
    Overflow,
    /// The compression is 0, or above [`COMPRESSION_MAX`].
    Compression,
}

/// A t-digest.
#[derive(Clone)]
pub struct TDigest(Box<Parts>);

/// On the heap, so that the value stays as small as a collection.
#[derive(Clone)]
struct Parts {
    compression: u32,
    compressions: u64,
    centroids: Arc<[Centroid]>,
    buffer: Chunks<PAGE_LEN, GROUP_LEN>,
    /// The weight of all centroids.
    merged_weight: u64,
    /// The minimum and the maximum.
    extremes: Option<(f64, f64)>,
    /// A chain of hashes: of each centroid, then of each buffered value.
    digest: u64,
    cache: Cache,
}

fn centroid_bytes(centroid: &Centroid) -> [[u8; 8]; 2] {
    [centroid.mean.to_le_bytes(), centroid.weight.to_le_bytes()]
}

/// The number with these bytes, if a t-digest may hold it.
fn finite(bytes: [u8; VALUE_LEN]) -> Result<f64, Malformed> {
    let number = f64::from_le_bytes(bytes);
    let is_valid = number.is_finite() && number.to_bits() != (-0.0_f64).to_bits();
    is_valid.then_some(number).ok_or(Malformed("value of a t-digest"))
}

/// The number of values after `more` have been added to `count`.
fn observations_after(count: u64, more: u64) -> Result<u64, Refused> {
    count.checked_add(more).filter(|sum| *sum <= OBSERVATIONS_MAX).ok_or(Refused::Overflow)
}

impl TDigest {
    /// An empty t-digest.
    pub fn new(compression: u32) -> Result<TDigest, Refused> {
        let is_valid = (1..=COMPRESSION_MAX).contains(&compression);
        is_valid.then(|| TDigest::of_centroids(compression, 0, &[])).ok_or(Refused::Compression)
    }

    /// A t-digest of sorted centroids, with an empty buffer.
    fn of_centroids(compression: u32, compressions: u64, centroids: &[Centroid]) -> TDigest {
        let chain = |digest, it| xxh3_64_with_seed(centroid_bytes(it).as_flattened(), digest);
        TDigest(Box::new(Parts {
            compression,
            compressions,
            centroids: centroids.into(),
            buffer: Chunks::default(),
            merged_weight: centroids.iter().map(|it| it.weight).sum(),
            extremes: centroids.first().zip(centroids.last()).map(|(a, b)| (a.mean, b.mean)),
            digest: centroids.iter().fold(0, chain),
            cache: Cache::default(),
        }))
    }

    /// A t-digest of the values of all sources.
    pub fn merged(compression: u32, sources: &[&TDigest]) -> Result<TDigest, Refused> {
        let empty = TDigest::new(compression)?;
        let count = |count, source: &&TDigest| observations_after(count, source.observations());
        if sources.iter().try_fold(0, count)? == 0 {
            return Ok(empty);
        }
        let (mut nodes, mut compressions) = (Vec::new(), 1);
        for source in sources {
            // The memory must not grow with the number of sources.
            if nodes.len() >= capacity(compression) {
                compress(&mut nodes, compression);
                compressions += 1;
            }
            source.append_nodes(&mut nodes);
        }
        compress(&mut nodes, compression);
        Ok(TDigest::of_centroids(compression, compressions, &nodes))
    }

    /// Removes all values.
    pub fn reset(&mut self) {
        *self = TDigest::of_centroids(self.0.compression, 0, &[]);
    }

    /// Adds all values or none. The result is that of adding them one by one.
    pub fn add(&mut self, mut values: &[Score]) -> Result<(), Refused> {
        if values.iter().any(|value| value.get().is_infinite()) {
            return Err(Refused::Infinite);
        }
        observations_after(self.observations(), values.len() as u64)?;
        while !values.is_empty() {
            if self.vacancies() == 0 {
                let compressions = self.0.compressions.saturating_add(1).min(OBSERVATIONS_MAX);
                *self = TDigest::of_centroids(self.0.compression, compressions, &self.compressed());
            }
            let (part, rest) = values.split_at(values.len().min(self.vacancies()));
            let part: Vec<_> = part.iter().map(|value| value.get().to_le_bytes()).collect();
            self.buffer(&part);
            values = rest;
        }
        Ok(())
    }

    /// Appends values to the buffer, and keeps the extremes and the digest current.
    fn buffer(&mut self, values: &[[u8; VALUE_LEN]]) {
        steps::count(values.len());
        let Parts { buffer, extremes, digest, cache, .. } = &mut *self.0;
        *cache = Cache::default();
        let end = buffer.len();
        buffer.grow(end + values.len() * VALUE_LEN);
        buffer.write(end, values.as_flattened());
        for bytes in values {
            let value = f64::from_le_bytes(*bytes);
            let (min, max) = extremes.unwrap_or((value, value));
            *extremes = Some((min.min(value), max.max(value)));
            *digest = xxh3_64_with_seed(bytes, *digest);
        }
    }

    /// Appends its centroids, and a centroid for each buffered value.
    fn append_nodes(&self, nodes: &mut Vec<Centroid>) {
        nodes.reserve(self.count());
        nodes.extend_from_slice(&self.0.centroids);
        let values = self.0.buffer.pieces(0).flat_map(|page| page.as_chunks::<VALUE_LEN>().0);
        nodes.extend(values.map(|bytes| Centroid { mean: f64::from_le_bytes(*bytes), weight: 1 }));
    }

    /// Its centroids with the buffer merged into them.
    fn compressed(&self) -> Vec<Centroid> {
        let mut nodes = Vec::new();
        self.append_nodes(&mut nodes);
        if !self.0.buffer.is_empty() {
            compress(&mut nodes, self.0.compression);
        }
        nodes
    }

    /// The distribution of its values; `None` if it has none. It may take a merge to find it.
    pub fn distribution(&self) -> Option<Arc<Distribution>> {
        self.0.cache.get_or(|| Distribution::of(self.compressed()))
    }

    /// The exact minimum and maximum; `None` if it has no values.
    pub fn extremes(&self) -> Option<(f64, f64)> {
        self.0.extremes
    }

    /// The compression with which it was created.
    pub fn compression(&self) -> u32 {
        self.0.compression
    }

    /// The number of merges that have made its centroids.
    pub fn compressions(&self) -> u64 {
        self.0.compressions
    }

    /// The number of its values.
    pub fn observations(&self) -> u64 {
        self.0.merged_weight + self.buffered() as u64
    }

    /// The number of values in the buffer.
    pub fn buffered(&self) -> usize {
        self.0.buffer.len() / VALUE_LEN
    }

    /// The number of values that it takes without a merge.
    pub fn vacancies(&self) -> usize {
        capacity(self.0.compression) - self.count()
    }

    /// The most memory that this many new values add. A merge frees more than it takes.
    pub fn growth(count: usize) -> u64 {
        (count.min(capacity(COMPRESSION_MAX)) * (VALUE_LEN + 1)) as u64
    }

    /// The most memory of a t-digest that a merge of this many nodes has made.
    pub fn memory_of_merged(count: u64) -> u64 {
        let count = count.min(centroids_max(COMPRESSION_MAX) as u64);
        TDigest::memory_bound(HEADER_LEN as u64 + count * CENTROID_LEN as u64)
    }

    fn header(&self) -> Vec<u8> {
        let mut header = Vec::with_capacity(HEADER_LEN);
        (self.0.compression, self.0.compressions).put(&mut header);
        put_count(&mut header, self.0.centroids.len());
        header
    }
}

impl ValueType for TDigest {
    const NAME: &'static str = "TDIS-TYPE";
    const TAG: u8 = 10;
    const LEVEL: u8 = 8;
    const REWRITE_COMMANDS: &'static [&'static str] = &["TDIGEST.LOAD"];

    fn encoded_len(&self) -> usize {
        HEADER_LEN + self.0.centroids.len() * CENTROID_LEN + self.0.buffer.len()
    }

    fn pieces(&self) -> Pieces<'_> {
        let mut header = self.header();
        let centroids: Vec<_> = self.0.centroids.iter().map(centroid_bytes).collect();
        header.extend_from_slice(centroids.as_flattened().as_flattened());
        pieces::with_header(header, self.0.buffer.pieces(0))
    }

    fn read(input: &mut StreamReader<'_>) -> Result<TDigest, Malformed> {
        // The highest compression keeps the encoding below a megabyte.
        let bytes = input.take_rest();
        let (mut reader, malformed) = (Reader::new(bytes), Malformed("t-digest"));
        let (compression, compressions) = <(u32, u64)>::take(&mut reader)?;
        TDigest::new(compression).map_err(|_| malformed)?;
        let count = reader.count(CENTROID_LEN, "centroids of a t-digest")?;
        let (values, rest) = reader.rest()[count * CENTROID_LEN..].as_chunks::<VALUE_LEN>();
        let fits =
            count <= centroids_max(compression) && count + values.len() <= capacity(compression);
        if !fits || !rest.is_empty() || compressions > OBSERVATIONS_MAX {
            return Err(malformed);
        }
        let (mut centroids, mut observations) = (Vec::with_capacity(count), values.len() as u64);
        for _ in 0..count {
            let (mean, weight) = <([u8; VALUE_LEN], u64)>::take(&mut reader)?;
            observations = observations_after(observations, weight).map_err(|_| malformed)?;
            centroids.push(Centroid { mean: finite(mean)?, weight });
        }
        let are_weighted = centroids.iter().all(|it| it.weight > 0);
        if !are_weighted || !centroids.is_sorted_by(|a, b| a.mean <= b.mean) {
            return Err(malformed);
        }
        values.iter().try_for_each(|value| finite(*value).map(drop))?;
        let mut decoded = TDigest::of_centroids(compression, compressions, &centroids);
        decoded.buffer(values);
        Ok(decoded)
    }

    fn digest(&self) -> u64 {
        let header = [self.0.compression.into(), self.0.compressions];
        xxh3_64_with_seed(header.map(u64::to_le_bytes).as_flattened(), self.0.digest)
    }

    fn memory(&self) -> usize {
        TDigest::memory_bound(self.encoded_len() as u64) as usize
    }

    fn memory_bound(encoded_len: u64) -> u64 {
        // The nodes, the heads of the buffer's pages, and the fixed parts of the value.
        encoded_len + encoded_len / 16 + 256
    }

    fn count(&self) -> usize {
        self.0.centroids.len() + self.buffered()
    }

    fn copied_per_element(&self) -> usize {
        // The add that finds the buffer full makes new centroids.
        PAGE_LEN + 8 * GROUP_LEN + centroids_max(self.0.compression) * CENTROID_LEN
    }

    fn rewrite<'a>(&'a self, key: &'a [u8], from: usize) -> impl Iterator<Item = CommandWords<'a>> {
        // No command of Redis takes centroids. One of ours holds them all, in 640 KB at most.
        let command = (from == 0).then(|| {
            let mut bytes = Vec::new();
            super::ObjectRef::TDigest(self).encode_into(&mut bytes);
            vec![TDigest::REWRITE_COMMANDS[0].as_bytes().into(), key.into(), bytes.into()]
        });
        command.into_iter()
    }

    fn replay(built: Option<TDigest>, command: &[Vec<u8>]) -> Result<TDigest, Malformed> {
        match (built, command) {
            (None, [_, _, bytes]) => TDigest::decode(bytes),
            _ => Err(Malformed("command of a t-digest")),
        }
    }
}

impl PartialEq for TDigest {
    fn eq(&self, other: &TDigest) -> bool {
        self.header() == other.header()
            && self.0.centroids == other.0.centroids
            && self.0.buffer.pieces(0).eq(other.0.buffer.pieces(0))
    }
}

impl Eq for TDigest {}

impl fmt::Debug for TDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("TDigest");
        shown.field("compression", &self.0.compression).field("nodes", &self.count());
        shown.field("digest", &self.0.digest).finish_non_exhaustive()
    }
}
