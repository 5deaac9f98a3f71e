//! Scenarios of power cuts, snapshots and cold values.

use std::time::Duration;

use nodesync_base::types::TieringMode;
use nodesync_raft::replica::Input;
use nodesync_raft::wal::{Disk, Wal, WalOptions};

use super::stage::{ELECTIONS, FOLLOWER, LEADER, MOMENT, SUCCESSOR};
use crate::checks::ending::SERVICE_MAX;
use crate::linearizability::Seen;
use crate::node::repair::SHORT_SCRUB_INTERVAL;
use crate::resp::encoded;
use crate::scenario::HOLDS;
use crate::state::Death;
use crate::state::residency::TierSettings;
use crate::world::World;

/// A reader's delay is random, so only some rounds have a write between two swapped loads.
const READ_ROUNDS: usize = 50;

impl World {
    pub(super) fn cut_power_twice(&mut self) {
        self.expect(LEADER, "XADD stream 1 f v", r#""1-0""#);
        self.expect(LEADER, "XGROUP CREATE stream g $", "OK");
        // No later request of this process lets the nodes forget this one.
        self.expect(FOLLOWER, "INCR counter", "1");
        self.step(FOLLOWER, vec![Input::TakeSnapshot]);
        self.pass(ELECTIONS);
        self.cut_power(FOLLOWER);
        self.expect(LEADER, "INCR counter", "2");
        self.start(FOLLOWER);
        self.expect(FOLLOWER, "WITH eventual GET counter", r#""2""#);
        self.wait("all nodes agree", SERVICE_MAX, World::all_agree);
        self.compare_states();

        self.cut_power(SUCCESSOR);
        self.cut_power(LEADER);
        self.expect(FOLLOWER, "WITH eventual SET key 1", "OK");
        self.pass(ELECTIONS);
        self.cut_power(FOLLOWER);
    }

    fn cut_power(&mut self, node: usize) {
        self.die(node, Death::PowerCut);
        self.note_loss(node, false);
    }

    pub(super) fn damage_the_log(&mut self) {
        for node in [FOLLOWER, LEADER] {
            self.expect(node, "WITH eventual SET key 1", "OK");
            let name = self.newest_segment(node);
            self.nodes[node].disk.files.flip_bit(&name, self.rng.below(8 * 128) as usize);
            self.wait("a damaged segment is replaced", SERVICE_MAX + SHORT_SCRUB_INTERVAL, |it| {
                !it.nodes[node].disk.has(&name)
            });
            self.cut_power(node);
            self.start(node);
            self.pass(ELECTIONS);
        }
        self.expect(
            LEADER,
            &format!("SET long {}", "x".repeat(self.plan.segment_bytes as usize)),
            "OK",
        );
        self.pass(MOMENT);
        let files = self.nodes[FOLLOWER].disk.files.fork();
        let log_id = self.nodes[FOLLOWER].incarnation;
        let _ = files.remove(&self.newest_segment(FOLLOWER));
        if Wal::open(files.into(), WalOptions::new(log_id)).is_ok_and(|(log, _)| !log.is_new()) {
            self.fail("a start notices a missing segment", self.newest_segment(FOLLOWER));
        }
    }

    fn newest_segment(&self, node: usize) -> String {
        let names = self.nodes[node].disk.files.list().into_iter().flatten().map(|(name, _)| name);
        names.filter(|name| name.starts_with("wal-")).max().unwrap_or_default()
    }

    pub(super) fn snapshot_during_transfer(&mut self) {
        // Each of the thirty chunks takes as long as a whole snapshot.
        self.plan.snapshot_micros = 50_000;
        self.kill(FOLLOWER);
        self.pass(ELECTIONS);
        // The log is longer than the data, so it is not kept for an absent follower.
        let write = format!("SET long {}", "x".repeat(20_000));
        (0..3).for_each(|_| self.expect(LEADER, &write, "OK"));
        self.snapshot_leader();
        self.start(FOLLOWER);
        let is_sending = |world: &World| {
            let process = world.nodes[LEADER].process.as_ref();
            process.is_some_and(|it| it.storage.outgoing.contains_key(&FOLLOWER))
        };
        self.run_to(SERVICE_MAX, is_sending);
        self.expect(LEADER, "SET key 1", "OK");
        self.snapshot_leader();
        self.demand_case("the older snapshot is still under way", is_sending(self));
    }

    fn snapshot_leader(&mut self) {
        self.step(LEADER, vec![Input::TakeSnapshot]);
        self.pass(MOMENT);
    }

    pub(super) fn race_with_cold_values(&mut self) {
        self.write_during_snapshot();
        (0..READ_ROUNDS).for_each(|round| self.write_between_loads(round));

        // The transaction's read is evaluated after its write.
        self.keep_values_cold(true);
        self.expect(LEADER, "SET key old", "OK");
        let client = self.add_reader(LEADER);
        self.pipeline(client, &["MULTI", "GET key", "SET key new"].map(String::from));
        self.expect_of(client, "EXEC", r#"["old", OK]"#);
    }

    fn write_during_snapshot(&mut self) {
        self.plan.snapshot_micros = 200_000;
        self.keep_values_cold(false);
        self.expect(LEADER, "SET key old", "OK");
        self.step(LEADER, vec![Input::TakeSnapshot]);
        self.expect(LEADER, "SET key new", "OK");
        self.pass(5 * MOMENT);
        self.expect(LEADER, "GET key", r#""new""#);
    }

    /// Two pipelined reads load side by side. The second one must not see an older state.
    fn write_between_loads(&mut self, round: usize) {
        self.keep_values_cold(true);
        self.expect(LEADER, &format!("MSET one old{round} two old{round}"), "OK");
        let client = self.add_reader(LEADER);
        let Some(connection) = self.connect_client(client) else { return };
        self.send_bytes(connection, &["GET one", "GET two"].map(encoded).concat(), false);
        self.pass(Duration::from_millis(2));
        self.expect(LEADER, "MSET one new two new", "OK");
        let new = Ok(Seen::Value(b"new".into()));
        if let [one, two] = &self.await_replies(client, 2)[..]
            && *one == new
            && *two != new
        {
            self.fail(HOLDS, format!("the reply {two:?} follows {one:?}"));
        }
    }

    /// The leader's values go to the disk after each entry if it `spills`, or else with snapshots.
    fn keep_values_cold(&mut self, spills: bool) {
        let mode = TieringMode::Always;
        let spill_share = if spills { 4 } else { 0 };
        self.set_tier_settings(LEADER, TierSettings { mode, spill_share, ..Default::default() });
    }
}
