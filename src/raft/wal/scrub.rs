//! Verifies the segments of a running log. Otherwise damage would show only at the next start, when
//! the good copy in memory is gone.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::sync::Arc;

use parking_lot::Mutex;

use super::disk::{Disk, FileReader};
use super::frame::{self, FrameCheck, Place};
use super::segment::{self, Start};

/// The bytes of one read.
const READ_LEN: usize = 256 << 10;

/// The facts that a log and its scrubber share.
#[derive(Debug, Default)]
pub(super) struct ScrubState {
    /// The length of the durable batches in each segment, by its number.
    pub ends: BTreeMap<u64, u64>,
    /// The newest damaged segment, or 0. The log leaves it, and recycles none up to it.
    pub damaged: u64,
}

/// Reads the segments of one log, on any thread.
#[derive(Debug)]
pub struct LogScrubber<D> {
    pub(super) disk: Arc<D>,
    pub(super) log_id: u64,
    pub(super) state: Arc<Mutex<ScrubState>>,
}

impl<D: Disk> LogScrubber<D> {
    /// The segments to verify. The damaged ones are on their way out, with all before them.
    pub fn segments(&self) -> Vec<u64> {
        let state = self.state.lock();
        state.ends.range(state.damaged + 1..).map(|(number, _)| *number).collect()
    }

    /// The segment that is being written, if somebody has removed it. Its writes still succeed, but
    /// end with the process.
    pub fn removed(&self) -> Option<u64> {
        let state = self.state.lock();
        let newest = *state.ends.range(state.damaged + 1..).next_back()?.0;
        drop(state);
        let error = self.disk.open_to_read(&segment::name(newest)).err()?;
        (error.kind() == ErrorKind::NotFound).then_some(newest)
    }

    /// Verifies a segment, and returns the bytes read.
    ///
    /// # Errors
    /// The damage in words. The replica must then get `RepairInput::LogDamaged`.
    pub fn verify(&self, number: u64) -> Result<u64, String> {
        let Some(end) = self.state.lock().ends.get(&number).copied() else { return Ok(0) };
        let name = segment::name(number);
        let read = match self.disk.open_to_read(&name) {
            // A read may have met a direct write, which repeats the last block.
            Ok(file) => {
                let mut reader = FileReader::new(Arc::clone(&self.disk), file);
                self.read(&mut reader, number, end).or_else(|_| self.read(&mut reader, number, end))
            }
            // The process may be out of file descriptors.
            Err(error) if error.kind() != ErrorKind::NotFound => return Ok(0),
            Err(error) => Err(error),
        };
        let mut state = self.state.lock();
        match read {
            // The log may have recycled it meanwhile.
            Err(error) if state.ends.contains_key(&number) => {
                state.damaged = state.damaged.max(number);
                Err(format!("{name}: {error}"))
            }
            _ => Ok(end),
        }
    }

    fn read(&self, reader: &mut FileReader<D>, number: u64, end: u64) -> io::Result<()> {
        // The next start may read the device, so the page cache proves nothing.
        self.disk.forget(reader.file(), 0, end);
        let file_len = self.disk.len(reader.file())?;
        reader.set_offset(0);
        let stream = reader.take(end);
        let mut input = BufReader::with_capacity(READ_LEN.min(end as usize), stream);
        let damage = |offset| io::Error::other(format!("damaged at offset {offset}"));
        let mut head = [0; segment::HEADER_LEN];
        input.read_exact(&mut head)?;
        let Start::Header(header) = Start::of(&head) else { return Err(damage(0)) };
        if file_len < header.len {
            return Err(io::Error::other("the file was cut"));
        }
        let place = Place { log_id: self.log_id, segment: number };
        let (mut offset, mut batch) = (head.len(), header.first_batch);
        while (offset as u64) < end {
            let mut head = [0; frame::HEADER_LEN];
            input.read_exact(&mut head)?;
            let len = frame::announced_len(&head, place, offset).ok_or_else(|| damage(offset))?;
            let mut check = FrameCheck::new(head, place, offset);
            let mut rest = (&mut input).take((len - head.len()) as u64);
            while let piece @ [_, ..] = rest.fill_buf()? {
                let len = piece.len();
                check.update(piece);
                rest.consume(len);
            }
            batch = check.finish(batch).ok_or_else(|| damage(offset))?;
            offset += len;
        }
        Ok(())
    }
}
