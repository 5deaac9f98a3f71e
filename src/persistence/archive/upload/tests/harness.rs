//! Three members with one committed log, in virtual time and with a server's round of one second.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::{
    Entry, Founding, GroupId, Index, Level, MemberChange, Members, NodeId, Payload, Proposal,
    RequestId, SnapshotMeta, Stamp, UnixTime, Version,
};
use nodesync_commands::{ChangeMembers, Command};
use nodesync_raft::testing::MemoryDisk;
use nodesync_store::Writer;

use crate::archive::upload::Location;
use crate::archive::upload::{
    EntryUploader, LocalData, MemberView, Next, Schedule, SnapshotUploader,
};
use crate::archive::{Catalog, LogFolder, LogIdentity, Recipients};
use crate::testing::SimObjects;
use crate::testing::restore::restored_digest;
use crate::{Limits, Pinned, Snapshots};

pub const LOG: u64 = 0xabc;

const SCHEDULE: Schedule = Schedule {
    round: Duration::from_secs(1),
    snapshot_every: Duration::from_secs(20),
    keep: Duration::from_secs(60),
    object_bytes: 16 << 10,
};

pub struct Data {
    pub log: Vec<Entry>,
    /// It has dropped the entries up to here.
    pub dropped: Index,
    pub held: Option<Index>,
    pub space: u64,
    pub location: Location,
    pub snapshot: Index,
    pub disk: Arc<MemoryDisk>,
    pub snapshots: Snapshots<MemoryDisk>,
    writer: Writer,
}

impl LocalData for Data {
    fn read_committed(&mut self, first: Index, _: usize) -> Option<Vec<Entry>> {
        let entries = self.log.iter().skip(first as usize - 1).take(3);
        (first > self.dropped).then(|| entries.cloned().collect())
    }

    fn hold_log(&mut self, after: Index) {
        self.held = Some(after);
    }

    fn take_snapshot(&mut self) {
        if self.snapshot < self.writer.applied().index {
            self.snapshot = self.writer.applied().index;
            self.snapshots.write(self.writer.snapshot_with_changes(), &|| Ok(())).unwrap();
            self.snapshots.remove_older(self.writer.applied()).unwrap();
        }
    }

    fn pin(&mut self, index: Index) -> io::Result<Arc<Pinned>> {
        self.snapshots.pin(SnapshotMeta { index, term: 1 })
    }

    fn retention_space(&mut self) -> u64 {
        self.space
    }

    fn recipients(&self) -> Option<Recipients> {
        Some(Recipients::default())
    }

    fn location(&self) -> Location {
        self.location.clone()
    }
}

pub struct Member {
    pub entries: EntryUploader,
    pub snapshots: SnapshotUploader,
    pub data: Data,
    pub is_dead: bool,
    pub is_cut_off: bool,
}

pub struct Group {
    pub objects: SimObjects,
    pub members: Vec<Member>,
    pub leader: Option<u32>,
    pub time: UnixTime,
    pub log_time: UnixTime,
    /// The error of all wall clocks.
    pub clock_lead_ms: u64,
    pub level: Level,
    /// The period of the store's retention lock.
    pub lock: Duration,
    pub is_taking_snapshot: bool,
    /// The steps that an uploader may make in 50 ms.
    pub speed: usize,
    /// The digest at each index, from 1 on.
    digests: Vec<u64>,
}

impl Group {
    /// A group that member 0 leads.
    pub fn new() -> Group {
        let objects = SimObjects::default();
        let folder = LogFolder::new(Arc::new(objects.clone()), LOG);
        let member = |_| {
            let (disk, writer) = (Arc::new(MemoryDisk::new()), Writer::new());
            let limits = Limits { file_bytes: 4 << 20, lap_bytes_min: 2_000 };
            let snapshots = Snapshots::with_limits(Arc::clone(&disk), limits);
            let (log, dropped, held, snapshot) = Default::default();
            Member {
                entries: EntryUploader::new(folder.clone(), SCHEDULE),
                snapshots: SnapshotUploader::new(folder.clone(), SCHEDULE),
                data: Data {
                    log,
                    dropped,
                    held,
                    space: u64::MAX,
                    location: Location::default(),
                    snapshot,
                    disk,
                    snapshots,
                    writer,
                },
                is_dead: false,
                is_cut_off: false,
            }
        };
        let (members, time) = ((0..3).map(member).collect(), UnixTime(1_800_000_000_000));
        let mut group = Group {
            objects,
            members,
            leader: Some(0),
            time,
            log_time: UnixTime(0),
            clock_lead_ms: 0,
            level: Level::NEWEST,
            lock: Duration::ZERO,
            is_taking_snapshot: false,
            speed: 100,
            digests: Vec::new(),
        };
        let members = Members::founders(&[NodeId(0)]).after(&MemberChange::Raise(Level::NEWEST));
        group.commit(Command::from(ChangeMembers { members: members.unwrap() }).to_vec());
        group
    }

    pub fn folder(&self) -> LogFolder {
        LogFolder::new(Arc::new(self.objects.clone()), LOG)
    }

    pub fn catalog(&self) -> Catalog {
        Catalog::read(self.folder()).unwrap()
    }

    pub fn restart(&mut self, member: usize) {
        self.members[member].entries = EntryUploader::new(self.folder(), SCHEDULE);
        self.members[member].snapshots = SnapshotUploader::new(self.folder(), SCHEDULE);
    }

    /// Gives the first keys new values of 1 KB, each by an entry. Returns the last index.
    pub fn write(&mut self, keys: usize) -> Index {
        let mut rng = Rng::new(self.digests.len() as u64);
        for key in 0..keys {
            let value: Vec<u8> = (0..128).flat_map(|_| rng.bits().to_le_bytes()).collect();
            let mut commands = Vec::new();
            Command::set(key.to_string().as_bytes(), &value).encode(&mut commands);
            self.commit(commands);
        }
        self.digests.len() as Index
    }

    fn commit(&mut self, commands: Vec<u8>) {
        let index = self.digests.len() as Index + 1;
        let id = RequestId { node: NodeId(0), boot: 1, seq: index };
        let proposal = Proposal { id, floor: index, commands: commands.into() };
        let stamp = Stamp::new(Version::at(self.time), self.time);
        let entry = Entry { index, term: 1, payload: Payload::Batch { stamp, proposal } };
        for Member { data, .. } in &mut self.members {
            data.writer.apply(&entry, false).unwrap();
            data.log.push(entry.clone());
        }
        self.digests.push(self.members[0].data.writer.digest());
    }

    pub fn run_ms(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            self.time.0 += 50;
            self.objects.set_lock(Now(self.time.0 * 1000), self.lock);
            for id in 0..3 {
                (0..self.speed).find(|_| !self.step(id));
            }
        }
        self.objects.set_down(false);
    }

    /// True if the member has more to do.
    fn step(&mut self, id: u32) -> bool {
        let Member { entries, snapshots, data, is_dead: false, is_cut_off } =
            &mut self.members[id as usize]
        else {
            return false;
        };
        self.objects.set_down(*is_cut_off);
        let founding = Founding { id: LOG, at_ms: 0 };
        let view = MemberView {
            now: Now(self.time.0 * 1000),
            wall: Some(UnixTime(self.time.0 + self.clock_lead_ms)),
            level: self.level,
            written: self.log_time,
            id: NodeId(id),
            identity: LogIdentity { founding, cluster: LOG, group: GroupId::FIRST },
            leader: self.leader.map(NodeId),
            commit: data.log.len() as Index,
            applied: data.log.len() as Index,
            snapshot: data.snapshot,
            is_taking_snapshot: self.is_taking_snapshot,
            checkpoint: None,
            is_stopping: false,
        };
        let next = entries.step(&view, data);
        if next == Next::Read {
            entries.read_granted(view.commit);
        }
        let other = entries.head().map(|head| snapshots.step(&view, &head, data));
        next != Next::Pause || other == Some(Next::Step)
    }

    /// Restores an index, and compares its digest. An error is in words.
    pub fn restore(&self, index: Index) -> Result<(), String> {
        let digest = restored_digest(&self.catalog(), index).map_err(|error| error.to_string())?;
        assert_eq!(digest, self.digests[index as usize - 1], "the state at {index}");
        Ok(())
    }
}
