//! Faults of data directories: lost, damaged, older than they should be, or of another cluster.

use std::time::Duration;

use nodesync_client::{Connection, Reply};

use super::{EndCause, FaultKind, Nemesis};
use crate::tools::Port;
use crate::tools::process::{self, NodeProcess};
use crate::tools::verify::cluster::copy_dir;
use crate::tools::verify::ending;

/// The exit code of a node that refuses its data.
const DATA_REFUSED: i32 = 65;
/// Writes of the other cluster: more than its members' first term needs, so that its log is no
/// beginning of ours.
const FOREIGN_WRITES: usize = 50;
/// Longest time for an orderly stop of the other cluster.
const STOP_LIMIT: Duration = Duration::from_secs(30);

impl Nemesis<'_> {
    /// Removes the directory of a killed node and restarts it: it must rejoin.
    pub(super) fn wipe(&mut self) -> Result<(), EndCause> {
        // Raft loses no acknowledged write as long as a majority keeps its disks, so the node wiped
        // before must have rejoined.
        self.until_all_well("before a directory is wiped")?;
        let victim = self.victim();
        let node = &mut self.cluster.nodes[victim];
        node.kill()?;
        node.wipe()?;
        node.start()?;
        let target = format!("directory of node {}", node.port);
        self.note(FaultKind::Wipe, &target);
        self.until_all_well("after a directory was wiped")
    }

    /// Flips a bit in a file of a killed node and restarts it: it must refuse its data or serve.
    pub(super) fn corrupt(&mut self) -> Result<(), EndCause> {
        self.until_all_well("before a file is damaged")?;
        let victim = self.victim();
        let node = &mut self.cluster.nodes[victim];
        let port = node.port;
        node.kill()?;
        let place = node.corrupt(&mut self.rng)?;
        node.start()?;
        let Some(place) = place else {
            self.watch.print(&format!("corrupt  node {port} has no sealed file yet"));
            return self.until_all_well("after a kill");
        };
        self.note(FaultKind::Corrupt, &format!("node {port}, {place}"));
        let goal = format!("node {port} refuses or serves");
        self.may_end = Some(victim);
        let refused = self.until(&goal, |nemesis| {
            let node = &mut nemesis.cluster.nodes[victim];
            // Checksums must catch the damage (exit code 65), unless the node never reads that
            // place.
            match node.take_exit_status().map_err(|error| error.to_string())? {
                Some(status) if status.code() == Some(DATA_REFUSED) => Ok(Ok(true)),
                Some(status) => Ok(Err(format!(
                    "node {port} ended with {status} after damage to {place}; its last lines:\n{}",
                    node.last_lines()
                ))),
                None => ending::well(nemesis.board, victim).map(|_| Ok(false)),
            }
        });
        self.may_end = None;
        let refused = refused?;
        if refused.map_err(EndCause::Violation)? {
            self.watch.print(&format!(
                "         node {port} refuses its data; it rejoins with an empty directory"
            ));
            let node = &mut self.cluster.nodes[victim];
            node.set_aside()?;
            node.start()?;
        }
        self.until_all_well("after a file was damaged")
    }

    /// Restarts a killed node with an older copy of its directory, as a backup or a snapshot of its
    /// machine would: it lacks votes and acknowledgements that it has given since.
    pub(super) fn roll_back(&mut self) -> Result<(), EndCause> {
        self.until_all_well("before a directory is rolled back")?;
        let victim = self.victim();
        let node = &mut self.cluster.nodes[victim];
        let (port, copy) = (node.port, node.dir.with_extension("copy"));
        node.kill()?;
        copy_dir(&node.dir, &copy)?;
        node.start()?;
        // It acknowledges more, and may vote.
        self.until_all_well("after a kill")?;
        let age = self.millis(300, 1500);
        self.wait(age)?;
        let node = &mut self.cluster.nodes[victim];
        node.kill()?;
        node.wipe()?;
        std::fs::rename(&copy, &node.dir)?;
        node.start()?;
        let target = format!("directory of node {port}, by {} ms", age.as_millis());
        self.note(FaultKind::Rollback, &target);
        self.until_all_well("after a directory was rolled back")
    }

    /// Restarts a killed node with the directory of the same member of another cluster: it must end
    /// with exit code 65, and serve again with its own directory.
    pub(super) fn bring_foreign(&mut self) -> Result<(), EndCause> {
        self.until_all_well("before a foreign directory comes")?;
        if self.foreign.is_none() {
            self.found_another_cluster()?;
        }
        let Some(foreign) = self.foreign.clone() else { return Ok(()) };
        let victim = self.victim();
        let node = &mut self.cluster.nodes[victim];
        let (port, own) = (node.port, node.dir.with_extension("own"));
        node.kill()?;
        std::fs::rename(&node.dir, &own)?;
        copy_dir(&foreign.join(victim.to_string()), &node.dir)?;
        node.start()?;
        self.note(FaultKind::Foreign, &format!("directory of another node {port}"));
        self.may_end = Some(victim);
        let refused = self.until(&format!("node {port} refuses another cluster's data"), |nemesis| {
            let node = &mut nemesis.cluster.nodes[victim];
            match node.take_exit_status().map_err(|error| error.to_string())? {
                Some(status) if status.code() == Some(DATA_REFUSED) => Ok(Ok(())),
                Some(status) => Ok(Err(format!(
                    "node {port} ended with {status} instead of {DATA_REFUSED}, with the data of \
                     another cluster; its last lines:\n{}",
                    node.last_lines()
                ))),
                None => Err("it runs".into()),
            }
        });
        self.may_end = None;
        let node = &mut self.cluster.nodes[victim];
        node.kill()?;
        node.wipe()?;
        std::fs::rename(&own, &node.dir)?;
        node.start()?;
        refused?.map_err(EndCause::Violation)?;
        self.until_all_well("after a foreign directory")
    }

    /// Founds a cluster of the same members, which never met ours, writes to it and stops it.
    fn found_another_cluster(&mut self) -> Result<(), EndCause> {
        let home = self.cluster.dir.join("foreign");
        std::fs::create_dir_all(&home)?;
        let ports = Port::reserve(self.cluster.nodes.len())?;
        let ids: Vec<u16> = self.cluster.nodes.iter().map(|node| node.port).collect();
        let numbers: Vec<u16> = ports.iter().map(|port| port.number).collect();
        let mut others = Vec::new();
        for (at, port) in ports.into_iter().enumerate() {
            let peers = ids.iter().zip(&numbers).filter(|(id, _)| **id != ids[at]);
            let peers = peers.map(|(id, number)| format!("{id}=127.0.0.1:{number}")).collect();
            let flags = ["--id".into(), ids[at].to_string()];
            let password = self.board.options.password.as_deref();
            let mut node = NodeProcess::new(port, &home, peers, &flags, password);
            node.dir = home.join(at.to_string());
            node.start()?;
            others.push(node);
        }
        let options = self.board.options.clone();
        let address = format!("127.0.0.1:{}", numbers[0]);
        self.until("another cluster is founded", |_| {
            let mut client =
                Connection::connect(&address, &options).map_err(|error| error.to_string())?;
            match client.call(&["SET", "foreign", "1"]) {
                Ok(reply) if reply.is_ok() => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })?;
        let mut client = Connection::connect(&address, &options).map_err(std::io::Error::other)?;
        for _ in 0..FOREIGN_WRITES {
            let reply: Result<Reply, _> = client.call(&["INCR", "foreign"]);
            reply.map_err(std::io::Error::other)?;
        }
        drop(client);
        process::stop(&mut others, STOP_LIMIT)?;
        self.foreign = Some(home);
        Ok(())
    }
}
