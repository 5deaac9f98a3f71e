//! XREAD and XREADGROUP, which read several streams at one moment.

use super::query::{shared, stream_of};
use super::{Answer, no_key_or_group};
use crate::store::apply::Batch;
use crate::store::collections::text;
use crate::types::{
    Claimant, CollectionEdit, Database, Outcome, ReadFrom, Record, StreamChange, StreamEdit,
    StreamRead, StreamSource,
};
use crate::values::StreamId;

/// The end of XREADGROUP's error for a missing group.
pub const IN_XREADGROUP: &str = " in XREADGROUP with GROUP option";

/// XREAD; `held` are the records of its keys.
pub fn read(read: &StreamRead<'_>, held: &[Option<Record>]) -> Answer {
    let (mut found, mut lasts) = (Vec::new(), Vec::new());
    for (source, held) in read.sources.iter().zip(held) {
        let stream = stream_of(held.as_ref())?;
        let last = match source.from {
            ReadFrom::Behind(id) => id,
            _ => stream.map_or(StreamId::MIN, |stream| stream.head().last),
        };
        lasts.push(last);
        let Some((stream, record)) = stream.zip(held.as_ref()) else { continue };
        let mut rows = stream.entries_behind(last);
        if source.from == ReadFrom::Last {
            rows.start = stream.entries().last().unwrap_or(rows.end);
        }
        if !rows.is_empty() {
            found.push(keyed(source, shared(record, rows, read.count, false)));
        }
    }
    let is_fixed = read.sources.iter().all(|source| matches!(source.from, ReadFrom::Behind(_)));
    Ok(match found.is_empty() {
        false => Outcome::All(found),
        true if is_fixed => Outcome::Nil,
        true => Outcome::Names(lasts.iter().map(|id| id.to_string().into_bytes().into()).collect()),
    })
}

fn keyed(source: &StreamSource<'_>, entries: Outcome) -> Outcome {
    Outcome::All(vec![text(Database::split(source.key).1), entries])
}

impl Batch<'_> {
    /// XREADGROUP.
    pub(in crate::store::collections) fn deliver(
        &mut self,
        read: &StreamRead<'_>,
        to: Claimant<'_>,
    ) -> Answer {
        // One stream is changed in place. A stage would copy its pages.
        if read.sources.len() == 1 {
            return self.deliver_each(read, to);
        }
        // An error must come before the first delivery.
        for StreamSource { key, .. } in &read.sources {
            let group = stream_of(self.find(key).as_ref())?.and_then(|it| it.group(to.group));
            group.ok_or_else(|| no_key_or_group(key, to.group, IN_XREADGROUP))?;
        }
        self.at_once(|batch| batch.deliver_each(read, to))
    }

    fn deliver_each(&mut self, read: &StreamRead<'_>, to: Claimant<'_>) -> Answer {
        let (&StreamRead { at, count, needs_ack, .. }, mut found) = (read, Vec::new());
        for source in &read.sources {
            let behind = if let ReadFrom::Behind(id) = source.from { Some(id) } else { None };
            let change = StreamChange::Deliver { to, behind, count, needs_ack };
            let edit = CollectionEdit::Stream(StreamEdit { at, change }.into());
            match self.edit_collection(source.key, &edit) {
                Outcome::Nil => {}
                entries @ Outcome::All(_) => found.push(keyed(source, entries)),
                error => return Err(error),
            }
        }
        Ok(if found.is_empty() { Outcome::Nil } else { Outcome::All(found) })
    }
}
