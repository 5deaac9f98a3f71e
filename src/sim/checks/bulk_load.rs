//! The promises of `maxdisk`, checked in calm: a client writes more data than the nodes have memory
//! for, reads it, and deletes it.

use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::types::TieringMode;
use nodesync_raft::replica::Input;
use nodesync_raft::wal::{Disk, VALUE_FILE};
use nodesync_storage::testing::cold::noise;

use super::ending::{RECOVERY_MAX, SERVICE_MAX};
use crate::linearizability::Seen;
use crate::oracle::cold_values::{BULK_PIPELINE_LEN, BULK_VALUE_LEN};
use crate::state::node::SimNode;
use crate::state::residency::TierSettings;
use crate::world::World;

/// The memory of a node beside twice its data, in bytes.
const FREE_BYTES: u64 = 160_000;

fn key(number: u64) -> String {
    format!("bulk-{number}")
}

fn value(number: u64) -> String {
    noise(number as usize, BULK_VALUE_LEN as usize)
}

fn set(number: u64) -> String {
    format!("SET {} {}", key(number), value(number))
}

fn value_file_bytes(node: &SimNode) -> u64 {
    let files = node.disk.files.list().unwrap_or_default();
    files.iter().filter(|(name, _)| name.ends_with(VALUE_FILE)).map(|(_, len)| len).sum()
}

impl World {
    /// Plays the whole scene, if the plan has it.
    pub fn load_more_than_memory(&mut self) {
        let is_on = self.plan.has_bulk_load && self.oracle.members().level().rules().has_tiering;
        if self.has_failed() || !is_on {
            return;
        }
        // A disk may have been full a moment ago, and its node measures it only once a second.
        self.wait("a failed snapshot is repeated once it has space", SERVICE_MAX, |world| {
            let mut processes = world.nodes.iter().filter_map(|node| node.process.as_ref());
            processes.all(|process| !process.shell.replica().status().snapshot_failed)
        });
        self.wait_for_idle_logs();
        let Some(process) = &self.nodes[0].process else { return };
        let data = process.writer.store().measure().bytes;
        let files = &self.nodes;
        let files_before = Vec::from_iter(files.iter().map(value_file_bytes));
        let count = (2 * data + FREE_BYTES) * 5 / 4 / BULK_VALUE_LEN;
        self.plan.limits.request_bytes_max = 1 << 20;
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        let client = self.add_reader(node);

        self.bound_all(2 * data + FREE_BYTES, u64::MAX);
        self.write_bulk(client, count);
        self.read_bulk(client, node, count);
        self.bound_all(2 * data + FREE_BYTES, count * BULK_VALUE_LEN);
        self.delete_at_maxdisk(client, count);
        // A kept state pins the files of its snapshot.
        if !self.plan.keeps_flushes() {
            self.wait("deleted values leave the disk", RECOVERY_MAX, |world| {
                let mut nodes = world.nodes.iter().zip(&files_before);
                let left_max = 2 * data + count * BULK_VALUE_LEN / 4;
                nodes.all(|(node, before)| value_file_bytes(node) <= before + left_max)
            });
        }
        self.bound_all(0, 0);
        self.coverage.bulk_loads += 1;
    }

    pub(super) fn bound_all(&mut self, memory_max: u64, disk_max: u64) {
        self.plan.calm_memory_max = memory_max;
        for node in 0..self.nodes.len() {
            let settings =
                TierSettings { mode: TieringMode::On, memory_max, disk_max, spill_share: 0 };
            self.set_tier_settings(node, settings);
            self.step(node, vec![Input::MemoryBound(self.memory_max(node))]);
        }
        self.pass(3 * self.plan.settings.heartbeat_interval);
    }

    fn write_bulk(&mut self, client: usize, count: u64) {
        for lines in Vec::from_iter((0..count).map(set)).chunks(BULK_PIPELINE_LEN) {
            for (line, reply) in lines.iter().zip(self.pipeline(client, lines)) {
                // A request may time out while it waits.
                let result = match reply {
                    Err(error) if !error.starts_with("OOM") => self.insist(client, line),
                    reply => reply.map(drop),
                };
                if let Err(error) = result {
                    let how = format!("{line:.14} of {count}: {error}{}", self.describe());
                    return self.fail("a bulk load slows down, and is not refused", how);
                }
            }
        }
    }

    /// Reads each value once, and then a cold one again.
    fn read_bulk(&mut self, client: usize, node: usize, count: u64) {
        let Some(store) = self.nodes[node].process.as_ref().map(|it| it.writer.store()) else {
            return;
        };
        let get = |number| format!("GET {}", key(number));
        let before = store.tiering.promotions.load(Relaxed);
        let replies = self.pipeline(client, &Vec::from_iter((0..count).map(get)));
        for (number, reply) in (0..count).zip(replies) {
            if reply.is_ok_and(|seen| seen != Seen::Value(value(number).into())) {
                return self.fail("replies make sense", format!("#{node}: {}", get(number)));
            }
        }
        self.pass(2 * self.plan.settings.heartbeat_interval);
        let promoted = store.tiering.promotions.load(Relaxed) - before;
        let is_cold = |it: &u64| store.stored(key(*it).as_bytes()).is_some_and(|it| it.is_stub());
        // One key may share its short hash with another.
        if promoted > 1 {
            return self.fail("a scan displaces nothing", format!("#{node}: {promoted} promoted"));
        }
        let (Some(hot), limit) = ((0..count).find(is_cold), self.scheduler.now() + SERVICE_MAX)
        else {
            return;
        };
        while !self.has_failed() && is_cold(&hot) {
            self.call(client, &get(hot)).ok();
            if self.scheduler.now() > limit {
                self.fail("a hot value returns to memory", format!("#{node}: {}", key(hot)));
            }
        }
    }

    fn delete_at_maxdisk(&mut self, client: usize, count: u64) {
        const PROMISE: &str = "at maxdisk writes name it, and deletions work";
        // The write may first wait for evictions, or for a snapshot.
        let mut replies = (0..20).map(|_| self.call(client, &set(count)));
        let reply = replies.find(|it| it.as_ref().err().is_none_or(|it| it.starts_with("OOM")));
        if !matches!(&reply, Some(Err(error)) if error.contains("maxdisk")) {
            return self.fail(PROMISE, format!("{reply:?}{}", self.describe()));
        }
        let keys = Vec::from_iter((0..count).map(key)).join(" ");
        if let Err(error) = self.insist(client, &format!("DEL {keys}")) {
            self.fail(PROMISE, format!("DEL: {error}"));
        }
    }
}
