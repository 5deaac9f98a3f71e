//! In calm, a full cache must take writes.

use super::ending::RECOVERY_MAX;
use crate::clients::memory::logical_memory;
use crate::features::Feature;
use crate::linearizability::Seen;
use crate::oracle::evictions::CACHES;
use crate::world::World;

/// The memory that the cache gets beside all other data in the end, in bytes.
const CACHE_BYTES: u64 = 60_000;

/// The length of the values that fill it.
const VALUE_LEN: u64 = 3_000;

impl World {
    /// In calm, a client writes more into a cache than its cluster has memory for, without OOM.
    pub fn fill_cache(&mut self) {
        let Some(process) =
            self.nodes[0].process.as_ref().filter(|_| self.plan.has(Feature::Eviction))
        else {
            return;
        };
        let bound = logical_memory(&process.writer.store()) + CACHE_BYTES;
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        let client = self.add_reader(node);
        let cache = CACHES[0];
        let policy = format!("CONFIG SET maxmemory-policy {cache}:allkeys-lru");
        // The cluster may be below the feature level, or the result may be lost.
        if self.call(client, &policy).is_err() {
            return;
        }
        self.call(client, &format!("SELECT {cache}")).ok();
        self.plan.calm_memory_max = bound;
        for number in 0..bound * 3 / 2 / VALUE_LEN {
            match self.call(client, &format!("SETRANGE filling-{number} {VALUE_LEN} x")) {
                Err(text) if text.starts_with("OOM") => {
                    self.fail("a full cache takes writes", format!("#{node}: write {number}"));
                }
                reply => self.coverage.cache_fills += u64::from(reply.is_ok()),
            }
        }
        self.outrun_eviction(client, node, bound / VALUE_LEN);
        // Among faults the caches are seldom so large that the rest of a burst fits later.
        if self.plan.has(Feature::Bursts) && self.bursts.are_answered() {
            self.send_burst(node, "", CACHE_BYTES / 12);
            self.wait("fresh requests end", RECOVERY_MAX, |world| world.bursts.are_answered());
        }
        self.plan.calm_memory_max = 0;
    }

    /// One pipeline adds `count` values to the full cache, far beyond the hard limit of its entry.
    fn outrun_eviction(&mut self, client: usize, node: usize, count: u64) {
        let members = self.nodes[node].process.as_ref().and_then(|it| it.writer.members());
        if members.is_none_or(|members| !members.level().rules().retries_after_eviction) {
            return;
        }
        // If the SET overtook the command before it, that command would report this length.
        let longer = "x".repeat(VALUE_LEN as usize + 2);
        let write = |number| format!("SETRANGE burst-{number} {VALUE_LEN} x");
        let mut lines: Vec<_> = (1..=count).map(write).collect();
        lines.push(format!("SET burst-{count} {longer}"));
        for reply in self.pipeline(client, &lines) {
            match reply {
                Err(text) if text.starts_with("OOM") => {
                    self.fail("a full cache takes writes", format!("#{node}: a pipeline"));
                }
                Ok(Seen::Integer(len)) if len != VALUE_LEN as i64 + 1 => {
                    self.fail("a pipeline keeps its order", format!("#{node}: {len} bytes"));
                }
                _ => {}
            }
        }
    }
}
