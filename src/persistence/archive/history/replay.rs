//! Applies the entries of one log to a state of its history, as a node has done.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};

use nodesync_base::types::{Entry, Index};
use nodesync_store::{Applied, ReplaySpill, Writer};

use super::source::{History, Limit};

/// The most digests that wait for their counterparts. Not every checkpoint's is archived.
const DIGESTS_MAX: usize = 1_024;

/// A state that advances through a history.
pub struct Replay<'a> {
    /// The state.
    pub writer: Writer,
    /// The number of checkpoints at which the state had the digest that a member has recorded.
    pub equal_digests: u64,
    history: &'a mut dyn History,
    spill: Option<ReplaySpill>,
    /// The entries that are read and not applied.
    ahead: VecDeque<Entry>,
    /// The digests of checkpoints. Either may be known first.
    computed: VecDeque<(Index, u64)>,
    recorded: VecDeque<(Index, u64)>,
}

impl<'a> Replay<'a> {
    /// The state at the index of one of the history's origins.
    pub fn begin(history: &'a mut dyn History, origin: Index) -> io::Result<Replay<'a>> {
        let mut writer = Writer::new();
        if origin > 0 {
            drop(writer.restore(history.load(origin)?));
        }
        let (ahead, computed, recorded) = Default::default();
        let spill = history.spill().map(|spill| ReplaySpill::new(&writer, spill));
        Ok(Replay { writer, equal_digests: 0, history, spill, ahead, computed, recorded })
    }

    /// The state at `limit`, from the nearest origin.
    pub fn at(history: &'a mut dyn History, limit: Limit) -> io::Result<Replay<'a>> {
        let mut replay = Replay::within(history, limit)?;
        replay.advance_to(limit)?;
        Ok(replay)
    }

    /// The last state within `limit`, even if the history ends before.
    pub(super) fn within(history: &'a mut dyn History, limit: Limit) -> io::Result<Replay<'a>> {
        let origin = history.outline().origins_for(limit)?.last().map_or(0, |it| it.index);
        let mut replay = Replay::begin(history, origin)?;
        while replay.step(limit)?.is_some() {}
        Ok(replay)
    }

    /// The last applied index.
    pub fn index(&self) -> Index {
        self.writer.applied().index
    }

    /// Applies all entries within `limit`. It is an error if the history ends before.
    pub fn advance_to(&mut self, limit: Limit) -> io::Result<()> {
        while self.step(limit)?.is_some() {}
        if self.has_reached(limit) { Ok(()) } else { Err(self.history.outline().ends_early()) }
    }

    /// True if the last step has ended at `limit`, and not because the history ends before.
    pub(super) fn has_reached(&self, limit: Limit) -> bool {
        let outline = self.history.outline();
        match limit {
            Limit::Index(last) => self.index() >= last,
            Limit::Time(end) => self.index() < outline.last || end <= outline.complete_until,
        }
    }

    /// The next entry, if the history has one within `limit`.
    pub fn peek(&mut self, limit: Limit) -> io::Result<Option<&Entry>> {
        let next = self.index() + 1;
        // The object after the limit may be lost, and is not needed.
        if next > self.history.outline().last || matches!(limit, Limit::Index(last) if next > last)
        {
            return Ok(None);
        }
        if self.ahead.is_empty() {
            let batch = self.history.read(next)?;
            self.ahead.extend(batch.entries.into_iter().filter(|entry| entry.index >= next));
            if self.ahead.is_empty() {
                return Err(self.damage(&format!("entry {next} is missing")));
            }
            if let Some(recorded) = batch.checkpoint.filter(|it| self.recorded.back() != Some(it)) {
                remember(&mut self.recorded, recorded);
                self.compare_digests(recorded.0)?;
            }
        }
        Ok(self.ahead.front().filter(|entry| limit.includes(entry)))
    }

    /// Applies the entry of [`Replay::peek`], and returns it. The result has no outcomes.
    pub fn step(&mut self, limit: Limit) -> io::Result<Option<(Entry, Applied)>> {
        if self.peek(limit)?.is_none() {
            return Ok(None);
        }
        let entry = self.ahead.pop_front().expect("it was just seen");
        let applied = self.writer.apply(&entry, false);
        let applied = applied.map_err(|error| self.damage(&error.to_string()))?;
        drop(self.writer.take_garbage());
        if let Some(spill) = &mut self.spill {
            spill.step(&mut self.writer)?;
        }
        if let Applied::Checkpoint { digest } = &applied {
            remember(&mut self.computed, (entry.index, digest.get()));
            self.compare_digests(entry.index)?;
        }
        Ok(Some((entry, applied)))
    }

    /// Compares the two digests of a checkpoint, once both are known.
    fn compare_digests(&mut self, index: Index) -> io::Result<()> {
        let mut recorded = self.recorded.iter().copied().chain(self.history.outline().checkpoint);
        let recorded = recorded.rfind(|it| it.0 == index);
        let place = self.computed.iter().rposition(|it| it.0 == index);
        let (Some(recorded), Some(place)) = (recorded, place) else { return Ok(()) };
        if self.computed.remove(place) != Some(recorded) {
            return Err(self.damage(&format!("at index {index} the cluster had another digest")));
        }
        self.equal_digests += 1;
        Ok(())
    }

    fn damage(&self, reason: &str) -> io::Error {
        self.history.outline().error(ErrorKind::InvalidData, reason)
    }
}

fn remember(digests: &mut VecDeque<(Index, u64)>, digest: (Index, u64)) {
    if digests.len() == DIGESTS_MAX {
        digests.pop_front();
    }
    digests.push_back(digest);
}
