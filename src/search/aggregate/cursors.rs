//! The results of FT.AGGREGATE WITHCURSOR that clients have not read yet. They live at one node.
//! A cursor holds all its rows, or some of them and the query for the next batch.

use std::collections::BTreeMap;
use std::vec;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::batches::{BatchPosition, RowBatch};
use super::clauses::{CursorOptions, IDLE_MS_MAX};
use super::result::{Aggregate, NamedRow, named_row_size};
use crate::search::Error;

/// The most open cursors of a node.
pub const CURSORS_MAX: usize = 1024;

/// A read returns fewer rows than COUNT once they take the memory of all cursors divided by this.
const PAGE_PARTS: usize = 8;

/// The user and the index of a cursor. It does not exist for any other user or index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CursorOwner {
    /// The name of the user. The rows come from the keys that this user may read.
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
    seed: u64,
    ids_drawn: u64,
    bytes_max: usize,
}

#[derive(Debug)]
struct Cursor {
    owner: CursorOwner,
    options: CursorOptions,
    deadline_ms: u64,
    total: u64,
    rows: vec::IntoIter<NamedRow>,
    /// The memory of `rows`.
    bytes: usize,
    /// The start of the next batch, and the words of FT.AGGREGATE after the name of the index.
    next: Option<(BatchPosition, Vec<Bytes>)>,
}

impl Cursor {
    fn new(aggregate: Aggregate, options: CursorOptions, owner: CursorOwner) -> Cursor {
        let (total, rows) = (aggregate.total, Vec::new().into_iter());
        let mut cursor =
            Cursor { owner, options, deadline_ms: 0, total, rows, bytes: 0, next: None };
        cursor.append(aggregate.rows);
        cursor
    }

    fn append(&mut self, mut rows: Vec<NamedRow>) {
        rows.splice(..0, self.rows.by_ref());
        rows.shrink_to_fit();
        self.bytes = rows.iter().map(named_row_size).sum();
        self.rows = rows.into_iter();
    }

    fn memory(&self) -> usize {
        let Some((position, words)) = &self.next else { return self.bytes };
        let words = words.iter().map(|word| size_of::<Bytes>() + word.len());
        self.bytes + position.last.size() + words.sum::<usize>()
    }

    fn set_count(&mut self, count: Option<usize>) {
        self.options.count = count.filter(|count| *count > 0).unwrap_or(self.options.count);
    }

    fn read(&mut self, now_ms: u64) -> Aggregate {
        self.deadline_ms = now_ms.saturating_add(self.options.idle_ms.min(IDLE_MS_MAX));
        let rows: Vec<_> = self.rows.by_ref().take(self.options.count.max(1)).collect();
        // The place of a row in the list stays allocated until the cursor ends.
        self.bytes -= rows.iter().map(named_row_size).sum::<usize>() - size_of_val(&rows[..]);
        Aggregate { total: self.total, rows }
    }
}

impl Cursors {
    /// No cursors yet. Together they may hold `bytes_max` bytes. The seed must be random, so that
    /// an id from another node or an earlier run finds nothing.
    pub fn new(seed: u64, bytes_max: usize) -> Cursors {
        Cursors { open: BTreeMap::new(), seed, ids_drawn: 0, bytes_max }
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
        if cursor.rows.len() == 0 {
            return Ok(CursorRead { aggregate, id: 0 });
        }
        Ok(CursorRead { aggregate, id: self.insert(cursor, now_ms)? })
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
        cursor.next = first.next.map(|position| (position, arguments));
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
        let next = cursor.next.as_ref().filter(|_| is_short || cursor.rows.len() == 0)?;
        // A cursor that waits for a batch is not idle.
        cursor.deadline_ms = now_ms.saturating_add(IDLE_MS_MAX);
        Some(next.clone())
    }

    /// Adds the batch that starts at `from` to a cursor. Returns false if there is no room for it,
    /// and the cursor should return the rows that it has.
    ///
    /// # Errors
    /// There is no room, and it has no rows. It stays as it was, so the client may read again.
    pub fn append(
        &mut self,
        id: u64,
        from: &BatchPosition,
        batch: RowBatch,
        now_ms: u64,
    ) -> Result<bool, Error> {
        let bytes = batch.aggregate.rows.iter().map(named_row_size).sum();
        if let Err(error) = self.make_room(bytes, now_ms) {
            let has_rows = self.open.get(&id).is_some_and(|cursor| cursor.rows.len() > 0);
            return if has_rows { Ok(false) } else { Err(error) };
        }
        // Another connection may have deleted the cursor, or have fetched the same batch.
        if let Some(cursor) = self.open.get_mut(&id)
            && let Some((_, arguments)) = cursor.next.take_if(|next| next.0.passed == from.passed)
        {
            cursor.append(batch.aggregate.rows);
            cursor.next = batch.next.map(|position| (position, arguments));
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
        if cursor.rows.len() == 0 && cursor.next.is_none() {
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
        self.make_room(cursor.memory(), now_ms)?;
        if self.open.len() >= CURSORS_MAX {
            return Err(Error::new(format!(
                "Too many cursors: a node keeps {CURSORS_MAX} at most"
            )));
        }
        let id = self.unused_id();
        self.open.insert(id, cursor);
        Ok(id)
    }

    fn make_room(&mut self, bytes: usize, now_ms: u64) -> Result<(), Error> {
        self.expire(now_ms);
        let bytes_max = self.bytes_max;
        if self.bytes() + bytes > bytes_max {
            return Err(Error::new(format!(
                "OOM the cursors of a node hold {bytes_max} bytes at most: ask for fewer results"
            )));
        }
        Ok(())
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
