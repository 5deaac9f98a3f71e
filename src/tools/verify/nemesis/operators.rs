//! What operators do while clients work: they replace a member, take a backup, and move slots. None
//! of this may disturb a client.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use nodesync_base::types::{Database, Record};
use nodesync_client::{Connection, Reply};
use nodesync_store::Snapshot;
use nodesync_store::slot::SLOTS;

use super::{EndCause, FaultKind, Nemesis};
use crate::tools::Port;
use crate::tools::exit::REMOVED;
use crate::tools::process::{self, NodeProcess};
use crate::tools::verify::cluster::run_tool;
use crate::tools::verify::groups;

/// Longest time for an orderly stop of a restored cluster.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// The strong state of the cluster at one moment, as a backup has it.
#[derive(Debug)]
pub struct Backup {
    /// Drawn before the backup began, and when it was there.
    pub tickets: [u64; 2],
    /// The values of the keys that are judged; of collections their digests.
    pub values: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// The keys of a backup.
#[derive(Default)]
struct State {
    /// The values that only a write changes; of other types than strings their digests.
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The keys that expire, or have a field that does.
    expiring: BTreeSet<Vec<u8>>,
}

impl State {
    fn add(&mut self, record: &Record) {
        let digest = || Some(record.object()?.digest().to_string().into_bytes());
        if record.first_deadline().is_some() {
            self.expiring.insert(record.key().to_vec());
        } else if let Some(value) = record.value().map(|it| it.to_vec()).or_else(digest) {
            self.values.insert(record.key().to_vec(), value);
        }
    }

    /// True if expiry alone explains the difference.
    fn may_become(&self, mut later: State) -> bool {
        // A hash stays without its expired fields.
        later.values.retain(|key, _| !self.expiring.contains(key));
        later.values == self.values && later.expiring.is_subset(&self.expiring)
    }
}

impl Nemesis<'_> {
    /// Removes a member, which must end, and lets it join again with an empty directory.
    pub(super) fn replace(&mut self) -> Result<(), EndCause> {
        self.until_all_well("before a member is removed")?;
        let victim = self.victim();
        let other = self.cluster.neighbour(victim, 1);
        let (id, asked) = (self.cluster.nodes[victim].port, self.cluster.nodes[other].port);
        self.note(FaultKind::Replace, &format!("node {id}, by node {asked}"));
        self.may_end = Some(victim);
        let id = id.to_string();
        self.until("a member is removed", |nemesis| nemesis.member(other, &["REMOVE", &id]))?;
        let ended = self.until("a removed node ends", |nemesis| {
            let node = &mut nemesis.cluster.nodes[victim];
            match node.take_exit_status().map_err(|error| error.to_string())? {
                Some(status) if status.code() == Some(REMOVED.into()) => Ok(Ok(())),
                Some(status) => Ok(Err(format!("node {id} ended with {status}, not {REMOVED}"))),
                None => Err("it runs".into()),
            }
        });
        self.may_end = None;
        ended?.map_err(EndCause::Violation)?;
        let node = &mut self.cluster.nodes[victim];
        node.wipe()?;
        let founders = node.join(asked);
        node.start()?;
        self.until("a newcomer gets its vote", |nemesis| nemesis.member(other, &["PROMOTE", &id]))?;
        // If it loses its directory later, it must meet all members.
        self.cluster.nodes[victim].set_peers(founders);
        // Its peers dial it through a link of ours again.
        let address = format!("127.0.0.1:{}", self.cluster.link_port(other, victim));
        self.until("a member moves", |nemesis| nemesis.member(other, &["MOVE", &id, &address]))?;
        self.until_all_well("after a member was replaced")
    }

    /// Moves slots while all nodes serve. The move must end, and so must each earlier one.
    pub(super) fn move_slots(&mut self) -> Result<(), EndCause> {
        self.until_all_well("before slots move")?;
        if self.order_move().is_err() {
            // An earlier move may have refused the order.
            self.until_moves_end()?;
            self.until("a move is ordered", Self::order_move)?;
        }
        self.until_moves_end()
    }

    /// The time of a whole move depends on the data and the machine, so each portion has a limit.
    fn until_moves_end(&mut self) -> Result<(), EndCause> {
        let mut left = usize::MAX;
        while left > 0 {
            left =
                self.until("further slots move", |it| groups::slots_left_below(it.board, left))?;
        }
        Ok(())
    }

    /// Orders that a random range of slots moves to a random group.
    pub(super) fn order_move(&mut self) -> Result<(), String> {
        let board = self.board;
        let first = self.rng.below((SLOTS - SLOTS / board.groups + 1) as u64) as usize;
        let (slots, to) = (groups::share(board, first), 1 + self.rng.below(board.groups as u64));
        let node = self.rng.below(board.addresses.len() as u64) as usize;
        groups::order(board, node, slots, to as usize)?;
        self.note(FaultKind::Move, &format!("slots {slots} to group {to}"));
        Ok(())
    }

    /// Sends MEMBER to a node.
    fn member(&self, node: usize, words: &[&str]) -> Result<(), String> {
        let board = self.board;
        let mut client = Connection::connect(&board.addresses[node], &board.options)
            .map_err(|error| error.to_string())?;
        let words: Vec<&str> = ["MEMBER"].iter().chain(words).copied().collect();
        match client.call(&words) {
            Ok(reply) if reply.is_ok() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    }

    /// Takes a backup, and founds a cluster from it that must have the same state.
    pub(super) fn back_up(&mut self) -> Result<(), EndCause> {
        self.until_all_well("before a backup")?;
        let source = self.victim();
        self.backups_taken += 1;
        let file = self.cluster.dir.join(format!("{}.backup", self.backups_taken));
        let began = self.board.tickets.draw();
        let mut state = self.read_backup(&self.board.addresses[source], &file)?;
        let tickets = [began, self.board.tickets.draw()];
        self.note(
            FaultKind::Backup,
            &format!("{} keys of node {}", state.values.len(), self.cluster.nodes[source].port),
        );

        let mut port = Port::reserve(1)?;
        let Some(port) = port.pop() else { return Ok(()) };
        let address = format!("127.0.0.1:{}", port.number);
        let password = self.board.options.password.as_deref();
        let mut restored = NodeProcess::new(port, &self.cluster.dir, Vec::new(), &[], password);
        let (number, dir) = (restored.port.to_string(), restored.dir.clone());
        let words = [Path::new("restore"), &file, Path::new(&number), Path::new("--dir"), &dir];
        run_tool(&words, password)?;
        restored.start()?;
        self.until("a restored node serves", |nemesis| {
            let mut client = Connection::connect(&address, &nemesis.board.options)
                .map_err(|error| error.to_string())?;
            match client.call(&["DBSIZE"]) {
                Ok(Reply::Integer(_)) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        let again = self.read_backup(&address, &file.with_extension("again"))?;
        process::stop(&mut [restored], STOP_LIMIT)?;
        std::fs::remove_dir_all(&dir)?;
        if !state.may_become(again) {
            let text = format!("a cluster restored from {} has another state", file.display());
            return Err(EndCause::Violation(text));
        }
        // An hour has about a hundred backups, so keep only the values that will be judged. The
        // cache of `--eviction`, the pipelines and the eventual sessions have most of the data.
        let unjudged = ["pipe", "own"].map(|name| self.board.full(name).into_bytes());
        state.values.retain(|key, _| {
            Database::of(key) == Database::ZERO && !unjudged.iter().any(|it| key.starts_with(it))
        });
        std::fs::remove_file(&file)?;
        std::fs::remove_file(file.with_extension("again"))?;
        self.backups.push(Backup { tickets, values: state.values });
        Ok(())
    }

    /// Takes a backup with the program's own command, and reads it.
    fn read_backup(&self, address: &str, file: &Path) -> Result<State, EndCause> {
        let words = [Path::new("backup"), Path::new("--node"), Path::new(address), file];
        run_tool(&words, self.board.options.password.as_deref())?;
        let mut state = State::default();
        let read = Snapshot::visit(&mut File::open(file)?, &mut |record| {
            state.add(record);
            true
        });
        read.map_err(|error| EndCause::Violation(format!("{}: {error}", file.display())))?;
        Ok(state)
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::Version;
    use nodesync_base::values::{Collection, Entry, Kind};

    use super::*;

    fn state_of(fields: &[(&str, Option<u64>)]) -> State {
        let mut hash = Collection::new(Kind::Hash);
        for (field, expiry) in fields {
            hash.put(Entry::two(field.as_bytes(), b"value"));
            hash.set_deadline(field.as_bytes(), *expiry);
        }
        let mut state = State::default();
        state.add(&Record::of_collection(Version::default(), b"hash", hash, None));
        state
    }

    #[test]
    fn a_restored_hash_may_lose_a_field_only_if_it_has_one_that_expires() {
        let rest = || state_of(&[("lasting", None)]);
        assert!(state_of(&[("lasting", None), ("other", Some(5))]).may_become(rest()));
        assert!(!state_of(&[("lasting", None), ("other", None)]).may_become(rest()));
        assert!(!rest().may_become(state_of(&[("lasting", Some(5))])));
    }
}
