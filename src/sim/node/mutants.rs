//! The places at which a [`Mutant`] spoils the disk, the recovery or the entries of a node.

use nodesync_base::types::{
    Discount, Entry, Level, Members, MemoryLimit, Payload, Record, Source, Version, Write,
};
use nodesync_commands::{Command, Exec, FollowStep};
use nodesync_raft::replica::greeting::Objection;
use nodesync_raft::replica::{Recovered, Standing};
use nodesync_store::{Snapshot, Writer};

use super::threads::Threads;
use crate::mutant::Mutant;

impl Threads<'_> {
    /// Makes a node's disk as bad as the mutant wants it.
    pub(super) fn spoil_disk(&mut self) {
        let files = &self.machine.disk.files;
        match self.mutant {
            Some(Mutant::LyingDisk) => files.forget_to_sync(),
            Some(Mutant::SyncRetried) => files.skip_rewrites(),
            Some(Mutant::UnsyncedDirectory) => files.forget_to_sync_names(),
            _ => {}
        }
    }

    /// Removes the facts that the mutant forgets from those that a start recovers.
    pub(super) fn spoil_recovered(&self, recovered: &mut Recovered) {
        let lost = !self.machine.ghosts.is_empty();
        match self.mutant {
            Some(Mutant::ForgottenVote) => recovered.hard.vote = None,
            Some(Mutant::ForgottenWrites) => recovered.held.clear(),
            Some(Mutant::VoterWithoutMemory) if lost => {
                let founders = std::collections::BTreeMap::new();
                recovered.hard.standing = Standing::Voter { founders };
            }
            _ => {}
        }
    }

    /// The objection to a greeting, unless the mutant ignores it.
    pub fn spoil_objection(&self, objection: Option<Objection>) -> Option<Objection> {
        objection.filter(|objection| match objection {
            Objection::Foreign { .. } => self.mutant != Some(Mutant::ForeignersMet),
            Objection::RolledBack(_) => self.mutant != Some(Mutant::OlderCopiesMet),
            _ => true,
        })
    }

    /// Removes the requests that the mutant forgets from a snapshot.
    pub(super) fn spoil_snapshot(&self, snapshot: Snapshot) -> Snapshot {
        if self.mutant != Some(Mutant::ForgottenRequests) {
            return snapshot;
        }
        let mut bytes = Vec::new();
        let written = snapshot.clone().write(&mut bytes);
        let spoilt =
            written.ok().and_then(|_| Snapshot::read(&mut &without_requests(&bytes)[..]).ok());
        spoilt.unwrap_or(snapshot)
    }

    /// The wrong entry that the mutant applies instead of this one, if it does so.
    pub(super) fn spoil_entry(&mut self, entry: &Entry) -> Option<Entry> {
        let mutant = self.mutant?;
        let process = self.machine.process.as_mut()?;
        let mut spoilt = entry.clone();
        match (&mut spoilt.payload, mutant) {
            // Every copy of a request gets a name of its own, so the table knows none of them.
            (Payload::Batch { proposal, .. }, Mutant::ExecutedTwice) => {
                proposal.id.node.0 += 10_000 + entry.index as u32;
                proposal.floor = 0;
            }
            // A write at a later index gets a newer version.
            (Payload::Merge(writes), Mutant::MergeByArrival) => {
                let later = |write: &Write| {
                    write.clone().stamped(Version(write.version().0 + (entry.index << 40)))
                };
                *writes = writes.to_records().iter().map(later).collect();
            }
            (Payload::Batch { stamp, .. }, Mutant::ExpiryByOwnClock) => {
                stamp.time.0 += 200 * self.position as u64;
            }
            // A lower count of the data has the effect of a higher limit.
            (Payload::Batch { stamp, .. }, Mutant::WeightsOfOwnProgram) => {
                let early = early_discount(&process.writer, self.machine.program);
                let MemoryLimit { soft, hard, process, .. } = &mut stamp.memory;
                for limit in [soft, hard, process] {
                    *limit = limit.saturating_add(early);
                }
            }
            (Payload::Batch { proposal, .. }, Mutant::WatchIgnored) => {
                proposal.commands = without_watched_keys(&proposal.commands).into();
            }
            (Payload::Batch { proposal, .. }, Mutant::RewrittenKeyEvicted) => {
                let Command::Evict(mut evict) =
                    Command::decode_all(&proposal.commands).next()?.ok()?
                else {
                    return None;
                };
                let store = process.writer.store();
                evict.victims.iter_mut().for_each(|(key, version)| *version = store.version(key));
                proposal.commands = Command::Evict(evict).to_vec().into();
            }
            (Payload::Batch { proposal, .. }, Mutant::OffsetIgnored) => {
                let source = process.writer.store().following.source()?;
                proposal.commands = at_offset_of(&source, &proposal.commands)?.into();
            }
            (Payload::Batch { proposal, .. }, Mutant::WildcardTakesFirst) => {
                proposal.commands = without_wildcard(&proposal.commands)?.into();
            }
            (Payload::Batch { proposal, .. }, Mutant::AppliedAgain)
                if entry.index <= process.found.1 =>
            {
                process.found.1 = 0;
                proposal.commands = [&proposal.commands[..], &proposal.commands].concat().into();
            }
            _ => return None,
        }
        Some(spoilt)
    }
}

/// The discount that a program of this level knows, and that the store's level does not grant.
fn early_discount(writer: &Writer, program: Level) -> u64 {
    let level = writer.members().map(Members::level).unwrap_or_default();
    let early = |it: Discount| it.at(program.rules()).saturating_sub(it.at(level.rules()));
    writer.store().slots.base_records().iter().map(Record::weight_discount).map(early).sum()
}

fn without_watched_keys(commands: &[u8]) -> Vec<u8> {
    let mut spoilt = Vec::new();
    for mut command in Command::decode_all(commands).map_while(Result::ok) {
        if let Command::Exec(Exec { watched, .. }) = &mut command {
            watched.clear();
        }
        command.encode(&mut spoilt);
    }
    spoilt
}

/// The commands with an index in the place of their first wildcard; the log holds a path as text.
fn without_wildcard(commands: &[u8]) -> Option<Vec<u8>> {
    let at = commands.windows(3).position(|bytes| bytes == b"[*]")?;
    Some([&commands[..at], b"[0]", &commands[at + 3..]].concat())
}

/// A batch of the source as if it began where the store is. `None` if it does, and for other
/// commands.
fn at_offset_of(source: &Source, commands: &[u8]) -> Option<Vec<u8>> {
    let Command::Follow(follow) = Command::decode_all(commands).next()?.ok()? else { return None };
    let FollowStep::Apply(mut batch) = *follow.step else { return None };
    if batch.from == source.progress {
        return None;
    }
    batch.link = source.link;
    batch.from = source.progress.clone();
    Some(FollowStep::Apply(batch).command().to_vec())
}

/// The snapshot with an empty table of requests, as a faulty format might write it.
fn without_requests(snapshot: &[u8]) -> Vec<u8> {
    const HEAD: usize = 49;
    const SECTION_HEAD: usize = 13;
    let mut length = [0; 4];
    length.copy_from_slice(&snapshot[HEAD + 1..HEAD + 5]);
    let rest = HEAD + SECTION_HEAD + u32::from_le_bytes(length) as usize;
    let content = 0_u32.to_le_bytes();
    let mut head = vec![snapshot[HEAD]];
    head.extend(4_u32.to_le_bytes());
    head.extend(crc32fast::hash(&content).to_le_bytes());
    head.extend(crc32fast::hash(&head).to_le_bytes());
    [&snapshot[..HEAD], &head, &content, &snapshot[rest..]].concat()
}
