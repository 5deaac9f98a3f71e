//! A transaction, as for COPY or RENAME, may bring a long value to another Raft group in parts
//! (`attempt/transfer.rs`). This file is the source's side: a member keeps (*exports*) the value,
//! and cuts the next part when the *coordinator*, the client's node, asks for it. The export shares
//! the value with the store meanwhile. A value's *weight* is the memory that the destination counts
//! for it.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::groups::{StagedId, ValuePart};
use nodesync_base::types::{
    Consumer, Failure, Key, KeyState, Level, Outcome, Record, Reserved, Rules, StopReason, UnixTime,
};
use nodesync_script_runs::speculation::BranchReport;
use nodesync_store::{CopyError, CopyStream, SlotCopy};

use crate::calls::Context;
use crate::calls::streams::{NoWindow, PullStreams, Window};
use crate::moves::chunk_loader::ChunkLoader;
use crate::moves::mover::SNAPSHOT_BYTES_PER_MICRO;
use crate::wire::message::Body;

/// A node holds a part up to this many times while it passes it on.
const PART_COPIES: usize = 4;

/// The working memory for the parts of one value.
pub(super) fn parts_bytes(cx: &Context<'_>) -> usize {
    (PART_COPIES * cx.settings.chunk_bytes).min(cx.node.store().working_memory().max() / 2)
}

/// Reserves the [`parts_bytes`].
pub(super) fn reserve_for_parts(cx: &Context<'_>) -> Result<Reserved, StopReason> {
    let memory = cx.node.store().working_memory();
    memory.try_reserve(Consumer::Transaction, parts_bytes(cx)).map_err(|_| StopReason::NoMemory)
}

/// Cuts a value into parts.
#[derive(Debug)]
pub(super) struct ValueStream {
    stream: CopyStream,
    /// The approximate length of all parts together.
    len: u64,
    total_weight: u64,
}

impl ValueStream {
    /// Begins to cut `record`. `destination` has the features of the receiving group, or of an
    /// older level.
    pub fn new(record: Record, destination: Rules) -> ValueStream {
        let len = record.encoded_len() as u64;
        // The destination reserves this figure. If it were below the destination's own count, that
        // group could take all parts and then refuse to publish them.
        let total_weight = record.value_weight() as u64 - record.weight_discount().at(destination);
        let mut stream = CopyStream::default();
        // At time 0 nothing has expired: the transaction has decided that the key exists.
        stream.renew(SlotCopy::of_record(record), UnixTime(0), Level::STAGED_VALUES);
        ValueStream { stream, len, total_weight }
    }

    /// The next part, of about this length.
    pub fn next_part(&mut self, len: usize) -> Result<ValuePart, StopReason> {
        let offset = self.stream.offset();
        let total_weight = self.total_weight;
        let bytes = self.stream.take(len).map_err(|error| match error {
            CopyError::TooLong => StopReason::Failed(Failure::TransactionTooLarge),
            CopyError::Unreadable => StopReason::Failed(Failure::Unreadable),
        })?;
        let is_last = self.stream.has_ended();
        let sent = if is_last { self.len } else { self.stream.offset().min(self.len) };
        let weight = (u128::from(total_weight) * u128::from(sent) / u128::from(self.len)) as u64;
        Ok(ValuePart { offset, bytes, is_last, weight, total_weight })
    }
}

/// The values that coordinators read from this member.
#[derive(Debug, Default)]
pub(crate) struct Exports(PullStreams<StagedId, Export>);

#[derive(Debug)]
struct Export {
    /// The uncut rest of the value. `None` after the last part: the value of a renamed key must be
    /// freed with the key.
    rest: Option<(ValueStream, Reserved)>,
    loader: ChunkLoader,
    read_set: Vec<(Key, KeyState)>,
}

impl Exports {
    /// Keeps the value that the last of the transaction's commands in this group has returned.
    pub fn begin(&mut self, cx: &Context<'_>, id: StagedId, report: BranchReport) -> Body {
        // The call may come twice.
        if !self.0.is_open(id) {
            match Export::new(cx, report) {
                Ok(export) => self.0.open(id, export, cx.deadline()),
                Err(reason) => return Body::Stopped(reason),
            }
        }
        Body::Exporter(cx.settings.id)
    }

    /// The part of a value at this offset. `None` while a reader thread loads it.
    pub fn part(&mut self, cx: &mut Context<'_>, id: StagedId, offset: u64) -> Option<Body> {
        self.0.renew(id..=id, part_deadline(cx, offset) + cx.settings.request_timeout);
        let read = self.0.read(id, offset, |export| export.next_window(cx, offset));
        read.map_or_else(|none| none.response(Body::Stopped(StopReason::Changed)), Some)
    }

    /// Drops a value.
    pub fn end(&mut self, id: StagedId) -> Body {
        self.0.close(id);
        Body::Done(true)
    }

    /// Drops the values whose coordinators are gone. This needs no timer: gossip causes a tick
    /// often enough.
    pub fn tick(&mut self, now: Now) {
        self.0.expire(now);
    }
}

impl Export {
    fn new(cx: &Context<'_>, mut report: BranchReport) -> Result<Export, StopReason> {
        let Some((Outcome::Value(value) | Outcome::Object(value), _)) = report.results.pop() else {
            return Err(StopReason::Changed);
        };
        let reserved = reserve_for_parts(cx)?;
        // The call does not name the destination, so assume the oldest group.
        let stream = ValueStream::new(value.record().clone(), cx.hints.common_rules());
        let rest = Some((stream, reserved));
        Ok(Export { rest, loader: ChunkLoader::default(), read_set: report.read_set })
    }

    fn next_window(&mut self, cx: &mut Context<'_>, offset: u64) -> Result<Window, NoWindow> {
        let fail = |reason| NoWindow::Answered(Body::Stopped(reason));
        let (value, _) = self.rest.as_mut().ok_or(NoWindow::Gone)?;
        if !self.loader.poll(cx.node, &mut value.stream, cx.settings.chunk_bytes) {
            return Err(NoWindow::Pending);
        }
        // The value has changed, so the commit would fail. The next attempt locks the keys, so that
        // it sends nothing in vain.
        if !self.read_set.iter().all(|(key, state)| cx.node.store().is_unchanged(key, *state)) {
            return Err(fail(StopReason::Overtaken));
        }
        let part = value.next_part(cx.settings.chunk_bytes).map_err(fail)?;
        debug_assert_eq!(part.offset, offset, "the stream and its source count the same bytes");
        self.rest.take_if(|_| part.is_last);
        let len = part.bytes.len();
        Ok(Window::new(Body::Part(part), len, Reserved::default()))
    }
}

/// The deadline of the part at this offset. The parts fill the destination's log, and only a
/// snapshot with all earlier parts frees it, so later parts wait longer.
pub(super) fn part_deadline(cx: &Context<'_>, offset: u64) -> Now {
    cx.deadline() + Duration::from_micros(offset / SNAPSHOT_BYTES_PER_MICRO)
}

#[cfg(test)]
mod tests {
    use nodesync_store::Writer;
    use nodesync_store::testing::requests;

    use super::*;

    #[test]
    fn a_value_weighs_as_much_as_its_destination_counts() {
        for (command, last_level_without_discount) in [("HSET key field", 9), ("ZADD key 1", 10)] {
            let mut writer = Writer::new();
            requests::run(&mut writer, &format!("{command} {}", "v".repeat(100_000)));
            let record = writer.store().stored(b"key").unwrap();
            let weight_at = |level: u8| {
                let mut stream = ValueStream::new(record.clone(), Level(level).rules());
                stream.next_part(100).unwrap().total_weight as usize
            };
            assert_eq!(weight_at(last_level_without_discount), record.value_weight());
            assert!(weight_at(last_level_without_discount + 1) < record.value_weight());
        }
    }
}
