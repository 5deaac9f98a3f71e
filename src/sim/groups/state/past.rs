//! The committed entries of all groups in their true order, and histories that are made of them.

use std::io;

use bytes::Bytes;
use nodesync_base::rng::Rng;
use nodesync_base::types::{Entry, Index, Payload, UnixTime};
use nodesync_persistence::archive::history::{EntryBatch, History, Limit, Origin, Outline, Replay};
use nodesync_persistence::archive::{LogIdentity, entry_time};
use nodesync_store::Snapshot;

/// The past of a run, up to the first restore of a group.
#[derive(Debug)]
pub struct Past {
    pub rng: Rng,
    /// A *moment* is a place in this list.
    pub commits: Vec<Commit>,
    /// By the place of their group; `None` until it has a layout.
    pub identities: Vec<Option<LogIdentity>>,
}

/// An entry at the moment of its commit.
#[derive(Debug)]
pub struct Commit {
    /// The place of its group.
    pub place: usize,
    pub entry: Entry,
    /// The true time.
    pub time: UnixTime,
    /// The command of the flush across groups that it has done, if any.
    pub flush: Option<Bytes>,
    /// True if all constants were written by then.
    pub has_constants: bool,
}

impl Past {
    /// No entry yet.
    pub fn new(rng: Rng, groups: usize) -> Past {
        Past { rng, commits: Vec::new(), identities: vec![None; groups] }
    }

    /// More than the times of two entries can be out of their true order.
    pub fn skew_ms(&self) -> u64 {
        let mut ahead = 0;
        let mut behind = 0;
        for Commit { entry, time, .. } in &self.commits {
            let stamped = entry_time(entry).unwrap_or(*time);
            ahead = stamped.0.saturating_sub(time.0).max(ahead);
            if matches!(entry.payload, Payload::Batch { .. }) {
                behind = time.0.saturating_sub(stamped.0).max(behind);
            }
        }
        ahead + behind + 1
    }

    /// The history of a group before the moment `end`, with a snapshot at a random index.
    pub fn history(
        &mut self,
        place: usize,
        end: usize,
        complete_until: UnixTime,
    ) -> Option<Box<dyn History>> {
        let own: Vec<&Commit> = self.commits[..end].iter().filter(|it| it.place == place).collect();
        let last = own.len() as Index;
        let index = self.rng.below(own.len() as Index + 1);
        let time_of = |it: &&Commit| it.time.max(entry_time(&it.entry).unwrap_or_default());
        let time = own[..index as usize].iter().map(time_of).max();
        let snapshot = time.map(|time| Origin { index, time, follows_gap: false });
        let outline = Outline {
            identity: self.identities[place]?,
            location: format!("log {place}"),
            origins: [Origin::default()].into_iter().chain(snapshot).collect(),
            ranges: vec![(0, UnixTime(0))..=(last, complete_until)],
            last,
            complete_until,
            is_idle: true,
            checkpoint: None,
        };
        Some(Box::new(PastLog {
            outline,
            entries: own.iter().map(|it| it.entry.clone()).collect(),
        }))
    }
}

struct PastLog {
    outline: Outline,
    entries: Vec<Entry>,
}

impl History for PastLog {
    fn outline(&self) -> &Outline {
        &self.outline
    }

    fn load(&mut self, index: Index) -> io::Result<Snapshot> {
        let mut replay = Replay::begin(self, 0)?;
        replay.advance_to(Limit::Index(index))?;
        Ok(replay.writer.snapshot())
    }

    fn read(&mut self, first: Index) -> io::Result<EntryBatch> {
        let entries = self.entries[first as usize - 1..].iter().take(16).cloned().collect();
        Ok(EntryBatch { entries, checkpoint: None })
    }
}
