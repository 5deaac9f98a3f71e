//! The scenario in which clients of A read long, cold values of B.

use std::time::Duration;

use nodesync_base::types::{Consumer, Reserved, TieringMode};

use super::stage::{A, B, HOLDS, follower};
use crate::groups::federation::Federation;
use crate::stage::Stage;
use crate::state::residency::TierSettings;

const KEYS: usize = 6;

/// Four values exceed the working memory.
const VALUE_LEN: usize = 70_000;

/// Longer than the request time-out of A, and shorter than half of that of B.
const SHORTAGE: Duration = Duration::from_secs(2);

/// Enough for a read, and far less than the rest of its time-out.
const AFTER_RELEASE: Duration = Duration::from_millis(500);

impl Federation {
    pub(super) fn read_cold_values_of_other_group(&mut self) {
        let all_cold =
            TierSettings { mode: TieringMode::Always, spill_share: 4, ..TierSettings::default() };
        self.act(B, |world| {
            // In calm no operator changes these settings again.
            world.nemesis().calm_down();
            (0..world.nodes().len()).for_each(|node| world.node(node).set_tier_settings(all_cold));
        });
        let value = "x".repeat(VALUE_LEN);
        for key in 0..KEYS {
            self.expect(B, &format!("SET long{key}{{b}} {value}"), "OK");
        }
        self.pass(Duration::from_secs(1));

        self.read_value_above_budget(&value.repeat(4));

        self.hold_up_replies();
        let read = |key| self.send_lines(follower(A), &format!("GET long{key}{{b}}"));
        let readers: Vec<_> = (0..KEYS).map(read).collect();
        let replies: Vec<String> = readers.iter().map(|reader| self.reply(reader)).collect();
        let whole = replies.iter().filter(|reply| reply.contains(&value)).count();
        let refused = replies.iter().filter(|reply| reply.starts_with("TRYAGAIN")).count();
        self.demand(HOLDS, "each reply is whole, or a refusal", whole + refused == replies.len());
        self.demand(HOLDS, "a reader gets the value", whole > 0);

        let taken = self.take_memory_of_b();
        let reader = self.send_lines(follower(A), "MULTI; GET long0{b}; DEL none{b}; EXEC");
        self.pass(SHORTAGE);
        drop(taken);
        let reply = self.reply(&reader);
        self.demand(HOLDS, &format!("{reply:.80} has the whole value"), reply.contains(&value));

        self.read_after_release(&value);
    }

    /// A client of B waits in the queue of the working memory, and a release wakes it.
    fn read_after_release(&mut self, value: &str) {
        let taken = self.take_memory_of_b();
        let reader = self.send_lines(follower(B), "GETRANGE long1{b} 0 -1");
        self.pass(SHORTAGE);
        self.demand(HOLDS, "a read waits for memory", self.replies_so_far(&reader).is_none());
        drop(taken);
        self.pass(AFTER_RELEASE);
        self.demand(HOLDS, "a release wakes the read", self.replies_so_far(&reader).is_some());
        let reply = self.reply(&reader);
        self.demand(HOLDS, &format!("{reply:.80} has the whole value"), reply.contains(value));
    }

    pub(super) fn take_memory_of_b(&mut self) -> Vec<Reserved> {
        let processes = self.worlds[B].nodes().iter().filter_map(|node| node.process.as_ref());
        processes
            .map(|process| process.writer.store())
            .map(|store| {
                store.working_memory().force(Consumer::Reply, store.working_memory().max())
            })
            .collect()
    }

    /// The read loads a copy. As a replaced value it would exceed the budget, and end its reply.
    fn read_value_above_budget(&mut self, value: &str) {
        self.expect(B, &format!("SET longest{{b}} {value}"), "OK");
        self.pass(Duration::from_secs(1));
        self.hold_up_replies();
        let reader = self.send_lines(follower(A), "GET longest{b}");
        let reply = self.reply(&reader);
        self.demand(HOLDS, &format!("{reply:.80} has the whole value"), reply.contains(value));
    }

    /// Keeps the next replies at B until it has counted their memory.
    fn hold_up_replies(&mut self) {
        self.cut_one_way(B, A, Duration::from_millis(250));
    }
}
