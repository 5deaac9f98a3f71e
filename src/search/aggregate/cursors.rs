//! The results of FT.AGGREGATE WITHCURSOR that clients have not read yet. They live at one node.
//! A cursor holds all its rows, or some of them and the query for the next batch.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batches::{BatchPosition, BatchProgress, RowBatch};
use super::clauses::{CursorOptions, IDLE_MS_MAX};
use super::partition::Partition;
use super::result::{Aggregate, NamedRow, named_row_size};
use crate::{Budget, Error};

/// The most open cursors of a node.
pub const CURSORS_MAX: usize = 1024;

/// A read returns fewer rows than COUNT once they take the memory of all cursors divided by this.
const PAGE_PARTS: usize = 8;

/// The user and the index of a cursor. It does not exist for any other user or index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CursorOwner {
    /// The user and its rights. The rows come from the keys that this user may read.
    pub user: Bytes,
    /// The name of the index, not an alias.
    pub index: Bytes,
}

/// The reply to one read of a cursor.
#[derive(Debug, PartialEq)]
pub struct CursorRead {
    /// The next rows.
    pub aggregate: Aggregate,
    /// The id for the next read; 0 after the last row.
    pub id: u64,
}

/// The open cursors of a node. Times are milliseconds of a clock that never goes back.
#[derive(Debug)]
pub struct Cursors {
    open: BTreeMap<u64, Cursor>,
    /// They belong to the cursors of any node. The least recently used one is first.
    partitions: VecDeque<CachedPartition>,
    seed: u64,
    ids_drawn: u64,
    bytes_max: usize,
}

#[derive(Debug)]
struct CachedPartition {
    cursor: u64,
    partition: Partition,
    /// No message tells that a cursor of another node has ended. [`Cursors::expire`] sets this.
    deadline_ms: Option<u64>,
}

#[derive(Debug)]
struct Cursor {
    owner: CursorOwner,
    options: CursorOptions,
    deadline_ms: u64,
    total: u64,
    rows: VecDeque<NamedRow>,
    /// The memory of `rows`.
    bytes: usize,
    /// The state before the next batch, and the words of FT.AGGREGATE after the name of the index.
    next: Option<(Arc<BatchProgress>, Vec<Bytes>)>,
}

impl Cursor {
    fn new(aggregate: Aggregate, options: CursorOptions, owner: CursorOwner) -> Cursor {
        let Aggregate { total, rows } = aggregate;
        let bytes = rows.iter().map(named_row_size).sum();
        Cursor { owner, options, deadline_ms: 0, total, rows: rows.into(), bytes, next: None }
    }

    fn memory(&self) -> usize {
        let bytes = self.bytes + (self.rows.capacity() - self.rows.len()) * size_of::<NamedRow>();
        let Some((progress, words)) = &self.next else { return bytes };
        let words = words.iter().map(|word| size_of::<Bytes>() + word.len());
        bytes + progress.memory() + words.sum::<usize>()
    }

    fn set_count(&mut self, count: Option<usize>) {
        self.options.count = count.filter(|count| *count > 0).unwrap_or(self.options.count);
    }

    fn read(&mut self, now_ms: u64) -> Aggregate {
        self.deadline_ms = now_ms.saturating_add(self.options.idle_ms.min(IDLE_MS_MAX));
        let (mut rows, mut len) = (Vec::new(), self.options.count.max(1).min(self.rows.len()));
        // Without a long block the page is shorter.
        while len > 1 && rows.try_reserve_exact(len).is_err() {
            len /= 2;
        }
        rows.extend(self.rows.drain(..len));
        self.bytes -= rows.iter().map(named_row_size).sum::<usize>();
        Aggregate { total: self.total, rows }
    }
}

impl Cursors {
    /// No cursors yet. Together they may hold `bytes_max` bytes. The seed must be random, so that
    /// an id from another node or an earlier run finds nothing.
    pub fn new(seed: u64, bytes_max: usize) -> Cursors {
        Cursors {
            open: BTreeMap::new(),
            partitions: VecDeque::new(),
            seed,
            ids_drawn: 0,
            bytes_max,
        }
    }

    /// Sets the bytes that all cursors may hold. Open cursors keep their rows.
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.evict_partitions(bytes_max.saturating_sub(self.bytes()));
    }

    /// Returns the first rows of a result, and keeps the others.
    ///
    /// # Errors
    /// The node has too many cursors, or too many bytes in them.
    pub fn open(
        &mut self,
        aggregate: Aggregate,
        options: CursorOptions,
        owner: CursorOwner,
        now_ms: u64,
    ) -> Result<CursorRead, Error> {
        let mut cursor = Cursor::new(aggregate, options, owner);
        let aggregate = cursor.read(now_ms);
        if cursor.rows.is_empty() {
            return Ok(CursorRead { aggregate, id: 0 });
        }
        Ok(CursorRead { aggregate, id: self.insert(cursor, now_ms)? })
    }

    /// Keeps all rows of a result. Returns the id.
    ///
    /// # Errors
    /// The node has too many cursors, or too many bytes in them.
    pub fn open_unread(
        &mut self,
        aggregate: Aggregate,
        options: CursorOptions,
        owner: CursorOwner,
        now_ms: u64,
    ) -> Result<u64, Error> {
        let deadline_ms = now_ms.saturating_add(options.idle_ms.min(IDLE_MS_MAX));
        self.insert(Cursor { deadline_ms, ..Cursor::new(aggregate, options, owner) }, now_ms)
    }

    /// Keeps the first batch of a result, and the `arguments` of its query. Returns the id.
    ///
    /// # Errors
    /// The node has too many cursors, or too many bytes in them.
    pub fn open_in_batches(
        &mut self,
        first: RowBatch,
        arguments: Vec<Bytes>,
        options: CursorOptions,
        owner: CursorOwner,
        now_ms: u64,
    ) -> Result<u64, Error> {
        let mut cursor = Cursor::new(first.aggregate, options, owner);
        cursor.next = first.next.map(|progress| (Arc::new(progress), arguments));
        cursor.deadline_ms = now_ms.saturating_add(IDLE_MS_MAX);
        self.insert(cursor, now_ms)
    }

    /// The position and the arguments of the batch that a cursor needs before this read, if any.
    pub fn missing_batch(
        &mut self,
        id: u64,
        owner: &CursorOwner,
        count: Option<usize>,
        now_ms: u64,
    ) -> Option<(BatchPosition, Vec<Bytes>)> {
        let cursor =
            self.open.get_mut(&id).filter(|it| it.owner == *owner && now_ms < it.deadline_ms)?;
        cursor.set_count(count);
        let is_short =
            cursor.rows.len() < cursor.options.count && cursor.bytes < self.bytes_max / PAGE_PARTS;
        let next = cursor.next.as_ref().filter(|_| is_short || cursor.rows.is_empty())?;
        // A cursor that waits for a batch is not idle.
        cursor.deadline_ms = now_ms.saturating_add(IDLE_MS_MAX);
        Some((next.0.position()?, next.1.clone()))
    }

    /// The state of a cursor, if its next batch starts at this position. Another connection may
    /// have deleted the cursor, or have fetched the same batch.
    pub fn progress(&self, id: u64, position: &BatchPosition) -> Option<Arc<BatchProgress>> {
        let (progress, _) = self.open.get(&id)?.next.as_ref()?;
        (progress.batches == position.number).then(|| Arc::clone(progress))
    }

    /// Takes the partition of a cursor out of the cache.
    pub fn take_partition(&mut self, cursor: u64) -> Option<Partition> {
        let at = self.partitions.iter().position(|it| it.cursor == cursor)?;
        self.partitions.remove(at).map(|it| it.partition)
    }

    /// Keeps the partition of a cursor while the open cursors leave memory for it.
    pub fn keep_partition(&mut self, cursor: u64, partition: Partition) {
        self.partitions.push_back(CachedPartition { cursor, partition, deadline_ms: None });
        self.evict_partitions(self.bytes_max.saturating_sub(self.bytes()));
    }

    /// Adds the batch that starts at `from` to a cursor. Returns false if it does not fit,
    /// and the cursor should return the rows that it has.
    ///
    /// # Errors
    /// The batch does not fit, and the cursor has no rows. It stays as it was, so the client may
    /// read again.
    pub fn append(
        &mut self,
        id: u64,
        from: &BatchPosition,
        batch: RowBatch,
        now_ms: u64,
    ) -> Result<bool, Error> {
        let Some(former) = self.progress(id, from) else { return Ok(true) };
        let RowBatch { aggregate: Aggregate { rows, .. }, next } = batch;
        let bytes: usize = rows.iter().map(named_row_size).sum();
        let needed = bytes + next.as_ref().map_or(0, BatchProgress::memory);
        let mut admitted = self.admit(needed.saturating_sub(former.memory()), now_ms);
        let Some(cursor) = self.open.get_mut(&id) else { return Ok(true) };
        if admitted.is_ok() && cursor.rows.try_reserve(rows.len()).is_err() {
            admitted = Err(Budget::OUT_OF_MEMORY);
        }
        if let Err(error) = admitted {
            return if cursor.rows.is_empty() { Err(error) } else { Ok(false) };
        }
        cursor.rows.extend(rows);
        cursor.bytes += bytes;
        cursor.next = next.map(Arc::new).zip(cursor.next.take().map(|(_, arguments)| arguments));
        if cursor.next.is_none() {
            self.take_partition(id);
        }
        Ok(true)
    }

    /// FT.CURSOR READ. As in Redis, a `count` above 0 also holds for later reads.
    ///
    /// # Errors
    /// This owner has no such cursor.
    pub fn read(
        &mut self,
        id: u64,
        owner: &CursorOwner,
        count: Option<usize>,
        now_ms: u64,
    ) -> Result<CursorRead, Error> {
        let mut cursor = self.take(id, owner, now_ms).ok_or(Error::new("Cursor not found"))?;
        cursor.set_count(count);
        let aggregate = cursor.read(now_ms);
        if cursor.rows.is_empty() && cursor.next.is_none() {
            return Ok(CursorRead { aggregate, id: 0 });
        }
        self.open.insert(id, cursor);
        Ok(CursorRead { aggregate, id })
    }

    /// FT.CURSOR DEL.
    ///
    /// # Errors
    /// This owner has no such cursor.
    pub fn delete(&mut self, id: u64, owner: &CursorOwner, now_ms: u64) -> Result<(), Error> {
        self.take(id, owner, now_ms).map(drop).ok_or(Error::new("Cursor does not exist"))
    }

    /// Ends the cursors that have been idle for too long.
    pub fn expire(&mut self, now_ms: u64) {
        self.open.retain(|_, cursor| now_ms < cursor.deadline_ms);
        let deadline_ms = now_ms.saturating_add(IDLE_MS_MAX);
        self.partitions.retain_mut(|it| now_ms < *it.deadline_ms.get_or_insert(deadline_ms));
    }

    /// The owner of each open cursor.
    pub fn owners(&self) -> impl ExactSizeIterator<Item = &CursorOwner> {
        self.open.values().map(|cursor| &cursor.owner)
    }

    /// The bytes that the cursors hold.
    pub fn bytes(&self) -> usize {
        self.open.values().map(Cursor::memory).sum()
    }

    fn insert(&mut self, cursor: Cursor, now_ms: u64) -> Result<u64, Error> {
        self.admit(cursor.memory(), now_ms)?;
        if self.open.len() >= CURSORS_MAX {
            return Err(Error::new(format!(
                "Too many cursors: a node keeps {CURSORS_MAX} at most"
            )));
        }
        let id = self.unused_id();
        self.open.insert(id, cursor);
        Ok(id)
    }

    fn admit(&mut self, bytes: usize, now_ms: u64) -> Result<(), Error> {
        self.expire(now_ms);
        let bytes_max = self.bytes_max;
        let Some(left) = bytes_max.checked_sub(self.bytes() + bytes) else {
            return Err(Error::new(format!(
                "OOM the cursors of a node hold {bytes_max} bytes at most: ask for fewer results"
            )));
        };
        self.evict_partitions(left);
        Ok(())
    }

    fn evict_partitions(&mut self, bytes_max: usize) {
        let mut bytes: usize = self.partitions.iter().map(|it| it.partition.memory()).sum();
        while (bytes > bytes_max || self.partitions.len() > CURSORS_MAX)
            && let Some(oldest) = self.partitions.pop_front()
        {
            bytes -= oldest.partition.memory();
        }
    }

    fn take(&mut self, id: u64, owner: &CursorOwner, now_ms: u64) -> Option<Cursor> {
        self.open.get(&id).filter(|cursor| cursor.owner == *owner)?;
        self.open.remove(&id).filter(|cursor| now_ms < cursor.deadline_ms)
    }

    fn unused_id(&mut self) -> u64 {
        loop {
            self.ids_drawn += 1;
            // Below 2^53, because JavaScript's clients keep the id in a float.
            let id = xxh3_64_with_seed(&self.ids_drawn.to_le_bytes(), self.seed) >> 11;
            if id != 0 && !self.open.contains_key(&id) {
                return id;
            }
        }
    }
}
