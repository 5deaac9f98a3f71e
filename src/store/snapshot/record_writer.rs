//! Writes the sections with the records of a snapshot, whether their values are resident or cold.

use std::cell::Cell;
use std::{io, mem};

use bytes::BufMut;
use nodesync_base::codec::{pieces, put_bytes};
use nodesync_base::types::Record;
use nodesync_base::values::cold;

use super::records::MORE;
use super::section::SectionWriter;
use super::{RECORDS, SECTION_LEN};

/// The length of all parts of a long object but the last.
const PART_LEN: usize = SECTION_LEN / 2;

/// Stubs are loaded together up to this many bytes. Each value file is in the order of the slots
/// too, so many of them are neighbours there.
const BATCH_LEN: usize = 4 << 20;

/// Takes records in the order of the byte form.
pub(super) struct RecordWriter<'s, 'o> {
    sink: &'s mut SectionWriter<'o>,
    /// True if zeros may stand for the cold values.
    only_measures: bool,
    content: Vec<u8>,
    /// A stub, and the records after it.
    batch: Vec<Record>,
    batch_len: usize,
}

impl<'s, 'o> RecordWriter<'s, 'o> {
    pub fn new(sink: &'s mut SectionWriter<'o>, only_measures: bool) -> RecordWriter<'s, 'o> {
        let content = Vec::with_capacity(SECTION_LEN);
        RecordWriter { sink, only_measures, content, batch: Vec::new(), batch_len: 0 }
    }

    /// Takes the next record.
    pub fn push(&mut self, record: &Record) -> io::Result<()> {
        if self.only_measures || self.batch.is_empty() && !record.is_cold() {
            return self.put(record);
        }
        self.batch.push(record.clone());
        self.batch_len += record.encoded_len();
        if self.batch_len < BATCH_LEN { Ok(()) } else { self.put_batch() }
    }

    /// Writes the last section.
    pub fn finish(mut self) -> io::Result<()> {
        self.put_batch()?;
        if self.content.is_empty() { Ok(()) } else { self.sink.section(RECORDS, &mut self.content) }
    }

    fn put_batch(&mut self) -> io::Result<()> {
        let mut batch = mem::take(&mut self.batch);
        self.batch_len = 0;
        Record::load_together(&mut batch);
        for record in batch {
            let written = cold::catch(|| self.put(&record.clone().loaded()));
            written.map_err(|failure| record.damage(&failure))??;
        }
        Ok(())
    }

    /// Appends a record to the content of a section, and writes the section when it is full.
    fn put(&mut self, record: &Record) -> io::Result<()> {
        let len = record.encoded_len();
        let is_blank = self.only_measures && record.is_cold();
        let RecordWriter { sink, content, .. } = self;
        if !content.is_empty() && content.len() + len > SECTION_LEN {
            sink.section(RECORDS, content)?;
        }
        if len <= SECTION_LEN {
            if is_blank {
                content.resize(content.len() + len, 0);
            } else {
                put_head(record, 0, content);
                record.encode_value(content);
            }
            return Ok(());
        }
        if record.has_value() && !record.is_text() {
            return self.put_parts(record, is_blank);
        }
        // The format gives a long string one section of its own.
        let mut head = Vec::new();
        put_head(record, 0, &mut head);
        sink.streamed_section(RECORDS, |put| {
            put(&head);
            if is_blank { put_zeros(len - head.len(), put) } else { record.stream_value(put) }
        })
    }

    fn put_parts(&mut self, record: &Record, is_blank: bool) -> io::Result<()> {
        let RecordWriter { sink, content, .. } = self;
        let has_failed = Cell::new(false);
        let encode = |put: &mut dyn FnMut(&[u8])| {
            if is_blank {
                return put_zeros(record.encoded_value_len().unwrap_or(0), put);
            }
            let object = record.object().expect("the value is no string");
            if record.is_partly_cold() {
                // A reader that has left must not cost the reads of gigabytes.
                object.pieces().take_while(|_| !has_failed.get()).for_each(|piece| put(&piece));
            } else {
                object.encode(put);
            }
        };
        let put_part = |part: &[u8]| {
            put_head(record, MORE, content);
            put_bytes(content, part);
            sink.section(RECORDS, content).inspect_err(|_| has_failed.set(true))
        };
        let last = pieces::in_parts(encode, PART_LEN, put_part)?;
        put_head(record, 0, content);
        put_bytes(content, &last);
        if let Some(expiry) = record.deadline() {
            content.put_u64_le(expiry.0);
        }
        Ok(())
    }
}

fn put_head(record: &Record, more: u8, out: &mut Vec<u8>) {
    put_bytes(out, record.key());
    out.put_u8(record.code() | more);
    out.put_u64_le(record.version().0);
}

fn put_zeros(len: usize, put: &mut dyn FnMut(&[u8])) {
    let zeros = [0; 4 << 10];
    (0..len).step_by(zeros.len()).for_each(|done| put(&zeros[..zeros.len().min(len - done)]));
}
