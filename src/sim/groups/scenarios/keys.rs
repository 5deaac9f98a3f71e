//! Scenarios in which something else wants the keys of a transaction.

use std::time::Duration;

use nodesync_base::types::{Index, Level};
use nodesync_store::{Snapshot, Writer};

use super::stage::{A, B, C, HOLDS, MSET, OCCURS, follower};
use crate::features::Feature;
use crate::groups::federation::Federation;
use crate::nemesis::strikes::calm_down;
use crate::oracle::evictions::CACHES;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::Death;
use crate::workloads::cluster::Cluster;

/// The time for which B stays in doubt.
const DOUBT: Duration = Duration::from_secs(2);

/// A part of that time, in which the leader of B does all its regular work.
const WHILE: Duration = Duration::from_millis(700);

pub(super) const HOUR_MS: i64 = 3_600_000;

impl Federation {
    pub(super) fn move_in_doubt(&mut self) {
        self.leave_in_doubt(MSET, "OK", DOUBT);
        self.order_tag(B, B, C);
        self.pass(2 * WHILE);
        self.demand_path("portions frozen with a locked key");
        self.end_doubt();
        self.wait("a slot migration completes", SERVICE_MAX, |it| it.serves_tag(C, B));
        self.expect(C, "MGET k{a} k{b}", r#"["1", "1"]"#);
    }

    pub(super) fn watch_across_moves(&mut self) {
        // One entry of a log, a script's run, and a transaction across groups each check a WATCH.
        let bodies = ["SET k{b} 1", "EVAL return(redis.call('SET',KEYS[1],1)) 1 k{b}", MSET];
        let cases = [
            ("absent", "[OK]"),
            ("missed", "[OK]"),
            ("early", "nil"),
            ("late", "nil"),
            ("expired", "nil"),
        ];
        for (from, to) in [(B, C), (C, B)] {
            let key = |name: &str| format!("{name}{to}{{b}}");
            let mut watchers = Vec::new();
            for (name, reply) in cases {
                for (body, place) in bodies.into_iter().flat_map(|it| [(it, from), (it, to)]) {
                    let watcher = self.send_lines(follower(place), &format!("WATCH {}", key(name)));
                    self.expect_reply(&watcher, "OK");
                    watchers.push((watcher, body, reply));
                }
            }
            let come_and_go = |name| format!("SET {0} 1; DEL {0}", key(name));
            self.expect(A, &format!("SET {} 1 PX 1", key("expired")), "OK");
            self.expect(A, &come_and_go("early"), "1");
            // A DEL that finds nothing is no change, and must not hide an earlier change either.
            let delete_all = format!("DEL {}", ["missed", "early", "late"].map(key).join(" "));
            self.expect(A, &delete_all, "0");
            self.move_tag(B, from, to);
            self.expect(A, &come_and_go("late"), "1");
            self.expect(A, &delete_all, "0");
            for (watcher, body, reply) in watchers {
                let pending = self.send_more(&watcher, &format!("MULTI; {body}; EXEC"));
                self.expect_reply(&pending, reply);
            }
        }
    }

    pub(super) fn expire_in_doubt(&mut self) {
        self.expect(B, "SET appended{b} old PX 400; SET kept{b} old PX 400", "OK");
        let lines = "MULTI; SET k{a} 1; APPEND appended{b} +; PERSIST kept{b}; EXEC";
        self.leave_in_doubt(lines, "[OK, 4, 1]", DOUBT);
        self.expect(B, "SET witness{b} 1 PX 400", "OK");
        self.pass(2 * WHILE);
        self.expect(B, "GET witness{b}", "nil");
        self.end_doubt();
        // An APPEND at the time of `finish` would have made a new key without a TTL.
        self.expect(B, "MGET appended{b} kept{b}", r#"[nil, "old"]"#);
        let is_swept = |it: &Federation| it.ownership.states[B].store().stats().expires == 0;
        self.wait("expired keys are deleted", SERVICE_MAX, is_swept);
    }

    /// Sets all clocks of B ahead, or back.
    pub(super) fn shift_clocks(&mut self, millis: i64) {
        self.worlds[B].machines().iter_mut().for_each(|node| node.clock.jump(millis * 1_000));
        self.pass(WHILE / 2);
    }

    pub(super) fn set_ttls_at_different_log_times(&mut self) {
        self.shift_clocks(HOUR_MS);
        self.expect(B, "SET now{a} 1; SET now{b} 1", "OK");
        let [early, late] = [A, B].map(|place| self.ownership.states[place].store().time().0);
        self.demand(OCCURS, "the log of B is ahead", late > early + HOUR_MS.unsigned_abs() / 2);
        for coordinator in [A, B, C] {
            let lines = "MULTI; SET k{a} 1 EX 100; SET k{b} 1 EX 100; EXEC";
            self.expect(coordinator, lines, "[OK, OK]");
            for (place, key) in [(A, "k{a}"), (B, "k{b}")] {
                let pending = self.send_lines(follower(place), &format!("TTL {key}"));
                let ttl = self.reply(&pending);
                let is_right = ttl.parse().is_ok_and(|ttl| (98..=101).contains(&ttl));
                self.demand(HOLDS, &format!("{key} has 100 s, and not {ttl}"), is_right);
            }
        }
        self.read_own_expiries();
    }

    /// A script sets a TTL and reads its end, within one group and across two.
    fn read_own_expiries(&mut self) {
        const SCRIPT: &str = "redis.call('SET',KEYS[2],1)redis.call('SETEX',KEYS[1],100,1)\
            return(redis.call('PEXPIRETIME',KEYS[1]))";
        for (key, other) in [("k{a}", "now{a}"), ("k{a}", "now{b}"), ("k{b}", "now{a}")] {
            let pending = self.send_lines(follower(A), &format!("EVAL {SCRIPT} 2 {key} {other}"));
            let seen = self.reply(&pending);
            self.expect(A, &format!("PEXPIRETIME {key}"), &seen);
        }
    }

    /// Gives the nodes of B a bound on their memory; 0 for none.
    pub(super) fn bound_memory(&mut self, bytes: u64) {
        let world = &mut self.worlds[B];
        // In calm, each heartbeat tells the replica of this bound, and no greedy client works.
        world.nemesis().calm_down();
        world.plan_mut().settings.memory_max = 1;
        world.plan_mut().calm_memory_max = bytes;
        self.pass(WHILE / 2);
    }

    pub(super) fn reach_maxmemory_in_doubt(&mut self) {
        self.leave_in_doubt(MSET, "OK", DOUBT);
        self.bound_memory(1);
        self.expect(B, "SET other{b} 1", "OOM");
        self.end_doubt();
        self.expect(A, "MSET k{a} 2 k{b} 2", "OOM");
        self.expect(C, "MGET k{a} k{b}", r#"["1", "1"]"#);
        // A deletion frees memory, so it is allowed.
        let deletion = self.send_lines(follower(A), "DEL k{a} k{b}");
        self.run_to("A replies", |it| it.replies_so_far(&deletion).is_some());
        // Its `finish` waits for this entry, which B refuses.
        self.expect(A, "MSET other{a} 2 other{b} 2", "OOM");
        self.expect_reply(&deletion, "2");
        self.wait("a lock ends without a recovery", WHILE / 4, Federation::are_unlocked);
        self.reserve_in_doubt();
        self.bound_memory(0);
    }

    fn reserve_in_doubt(&mut self) {
        self.bound_memory(1_000_000);
        let lines = "MULTI; SET k{a} 1; SETRANGE k{b} 699999 x; EXEC";
        self.leave_in_doubt(lines, "[OK, 700000]", DOUBT);
        self.expect(B, "SETRANGE other{b} 699999 x", "OOM");
        let mut bytes = Vec::new();
        let mut restored = Writer::new();
        self.ownership.states[B].snapshot().write(&mut bytes).expect("a list takes all bytes");
        drop(restored.restore(Snapshot::read(&mut &bytes[..]).expect("it was just written")));
        let is_kept = restored.store().groups.locks.reserved_bytes() >= 700_000;
        self.demand(HOLDS, "a snapshot keeps the reservation", is_kept);
        self.end_doubt();
        self.expect(B, "DEL k{b}; SETRANGE other{b} 699999 x; DEL other{b}", "1");
    }

    pub(super) fn evict_in_doubt(&mut self) {
        let select = format!("SELECT {}", CACHES[0]);
        self.expect(A, &format!("CONFIG SET maxmemory-policy {}:allkeys-lru", CACHES[0]), "OK");
        self.run_to("B evicts", |it| it.ownership.states[B].store().policies().any_evicts());
        self.expect(B, &format!("{select}; MSET k{{b}} old other{{b}} old"), "OK");
        let lines = format!("{select}; MULTI; SET k{{a}} 1; APPEND k{{b}} +; EXEC");
        self.leave_in_doubt(&lines, "[OK, 4]", DOUBT);
        self.worlds[B].plan_mut().features = self.worlds[B].plan().features.with(Feature::Eviction);
        self.bound_memory(1);
        self.pass(WHILE);
        self.expect(
            B,
            &format!("{select}; WITH eventual MGET k{{b}} other{{b}}"),
            r#"["old", nil]"#,
        );
        self.bound_memory(0);
        self.end_doubt();
        self.expect(B, &format!("{select}; GET k{{b}}"), r#""old+""#);
    }

    pub(super) fn write_eventually_in_doubt(&mut self) {
        self.leave_in_doubt("MULTI; INCR k{a}; INCR k{b}; INCR other{b}; EXEC", "[1, 1, 1]", DOUBT);
        self.expect(
            B,
            "WITH eventual SET k{b} 7; WITH eventual MGET k{b} other{b}",
            r#"["7", nil]"#,
        );
        self.pass(WHILE);
        self.demand_path("eventual writes to a locked key");
        self.demand(HOLDS, "the write is held back", self.ownership.value("k{b}").is_none());
        self.expect(B, "WITH eventual GET k{b}", r#""7""#);
        let strong = self.send_lines(follower(C), "KEYS other{b}");
        self.expect(C, "WITH eventual KEYS other{b}", "[]");
        self.end_doubt();
        self.expect_reply(&strong, r#"["other{b}"]"#);
        self.expect(C, "MGET k{a} k{b} other{b}", r#"["1", "7", "1"]"#);
    }

    pub(super) fn purge_in_doubt(&mut self) {
        self.leave_in_doubt(
            "MULTI; INCR k{a}; INCR k{b}; GET read{b}; EXEC",
            "[1, 1, nil]",
            2 * DOUBT,
        );
        self.expect(B, "WITH eventual SET read{b} 7", "OK");
        self.pass(WHILE);
        self.demand_path("eventual writes to a locked key");
        self.expect(B, "DEL one{b} two{b} three{b}", "0");
        // One tombstone stays, and shields the eventual write.
        self.purge_tombstones(B, "busy{b}", 1);
        self.expect(B, "WITH eventual GET read{b}", r#""7""#);
        self.end_doubt();
        self.expect(C, "MGET k{a} k{b} read{b}", r#"["1", "1", "7"]"#);

        let early = self.send_lines(follower(A), "WATCH visitor{b}");
        self.expect_reply(&early, "OK");
        self.expect(B, "SET visitor{b} 1; DEL visitor{b}", "1");
        self.expect(B, "DEL visitor{b}", "0");
        self.purge_tombstones(B, "busy{b}", 0);
        let late = self.send_lines(follower(A), "WATCH visitor{b}");
        self.expect_reply(&late, "OK");
        self.move_tag(B, B, C);
        for (watcher, reply) in [(early, "nil"), (late, "[OK]")] {
            let pending = self.send_more(&watcher, "MULTI; SET k{b} 1; EXEC");
            self.expect_reply(&pending, reply);
        }
    }

    /// Keeps a group's log busy with writes to a key, after which `left` tombstones must remain.
    fn purge_tombstones(&mut self, group: usize, key: &str, left: u64) {
        for _ in 0..8 {
            self.expect(group, &format!("SET {key} 1"), "OK");
            self.pass(Duration::from_millis(200));
        }
        let mut processes = self.worlds[group].nodes().iter().flat_map(|node| &node.process);
        let are_gone = processes.all(|process| process.writer.store().stats().tombstones == left);
        self.demand(HOLDS, "tombstones go", are_gone);
    }

    pub(super) fn flush_in_doubt(&mut self) {
        self.leave_in_doubt(MSET, "OK", DOUBT);
        let flush = self.send_lines(follower(C), "FLUSHDB");
        self.pass(WHILE);
        self.demand(HOLDS, "the flush waits", self.replies_so_far(&flush).is_none());
        self.end_doubt();
        self.expect_reply(&flush, "OK");
        self.expect(C, "EXISTS k{a} k{b}", "0");

        // A flush that is given up keeps no transaction out, even if the time of the log stands.
        self.shift_clocks(HOUR_MS);
        self.leave_in_doubt(MSET, "OK", DOUBT);
        self.shift_clocks(-HOUR_MS);
        self.send_lines(follower(C), "FLUSHDB");
        self.pass(WHILE);
        self.act(C, |world| world.node(0).crash(Death::Killed));
        self.end_doubt();
        self.settle();
        self.expect(A, MSET, "OK");
    }

    /// The number of changes of a key that the nodes of B have noted. CHANGES, keyspace
    /// notifications and the invalidations of caches are all made of these.
    fn changes_of(&self, key: &str) -> usize {
        let changes = self.worlds[B].oracle().changes.between(0, Index::MAX);
        changes.filter(|change| change.key[..] == *key.as_bytes()).count()
    }

    pub(super) fn follow_changes_in_doubt(&mut self) {
        self.prepare(follower(A), MSET);
        self.act(A, |world| world.node(0).crash(Death::Killed));
        self.end_doubt();
        self.settle();
        self.demand_path("transactions aborted after prepare");
        self.demand(HOLDS, "an abort changes nothing", self.changes_of("k{b}") == 0);
        self.leave_in_doubt(MSET, "OK", DOUBT);
        self.pass(WHILE);
        self.demand(HOLDS, "`prepare` changes nothing", self.changes_of("k{b}") == 0);
        self.end_doubt();
        self.pass(WHILE);
        self.demand(HOLDS, "`finish` makes one change", self.changes_of("k{b}") == 1);
    }

    pub(super) fn call_older_group(&mut self) {
        self.demand(OCCURS, "A is below the level", self.level(A) < Level::NEWER_OPTIONS);
        let corrected = "MULTI; SET k{b} 1; ZUNIONSTORE u{a} 2 z{a} z{a}; EVAL return(7) 0; EXEC";
        let newer = "MULTI; INCR k{b}; ZUNIONSTORE count{a} 1 z{a} AGGREGATE COUNT; EXEC";
        self.expect(A, "ZADD z{a} 5 m", "1");
        for coordinator in [B, C] {
            self.expect(coordinator, corrected, "[OK, 1, 7]");
            self.expect(coordinator, newer, "ERR");
        }
        // A knows these commands, but not the type of their value.
        self.expect(B, "TS.ADD series{b} 1 1", "1");
        for coordinator in [A, B, C] {
            for command in ["RENAME", "COPY", "EVAL return(redis.call('COPY',unpack(KEYS))) 2"] {
                self.expect(coordinator, &format!("{command} series{{b}} series{{a}}"), "ERR");
            }
        }
        self.expect(A, "COPY k{b} copy{a}", "1");
        self.act(A, calm_down);
        self.wait("all groups reach the newest level", RECOVERY_MAX, |it| {
            it.level(A) == Level::NEWEST
        });
        self.pass(3 * WHILE);
        self.expect(C, newer, "[2, 1]");
        self.expect(A, "RENAME series{b} series{a}", "OK");
    }

    pub(super) fn upgrade_one_group(&mut self) {
        self.demand(OCCURS, "A is below the level", !self.level(A).rules().has_transactions);
        for coordinator in [A, B, C] {
            self.expect(coordinator, MSET, "CROSSSLOT");
            self.expect(coordinator, "MGET k{a} k{b}", "[nil, nil]");
        }
        self.expect(B, "JSON.SET document{a} $ 1", "ERR");
        self.expect(B, "MSET k{b} 0 k{c} 0", "OK");
        // A client of the older group waits for a lock as any other does.
        let pending = self.send_lines(follower(C), "MSET k{b} 2 k{c} 2");
        self.run_to("C commits", |cluster| cluster.commits() == 2);
        self.cut(B, C, 10 * WHILE);
        self.expect_reply(&pending, "OK");
        self.demand(OCCURS, "B is in doubt", !self.in_doubt(B).is_empty());
        let pending = self.send_lines(follower(A), "KEYS k*");
        let reply = self.reply(&pending);
        self.demand(HOLDS, &format!("{reply} is a refusal"), reply.ends_with("was not done"));
        self.pass(WHILE);
        self.demand_path("calls of an older group that were put off");
        // The lock makes this script a transaction, in which the log of A must take no part.
        self.demand(OCCURS, "B is still in doubt", !self.in_doubt(B).is_empty());
        let script =
            self.send_lines(follower(A), "EVAL return(redis.call('APPEND',KEYS[1],'')) 1 k{b}");
        self.expect(A, "GET k{b}", r#""2""#);
        self.expect_reply(&script, "1");
        self.cut(A, C, RECOVERY_MAX + SERVICE_MAX);
        self.act(A, calm_down);
        self.wait("all groups reach the newest level", RECOVERY_MAX, |it| {
            it.level(A) == Level::NEWEST
        });
        self.follow_key_to_group_that_seems_old();
        self.pass(WHILE);
        [A, B, C].into_iter().for_each(|coordinator| self.expect(coordinator, MSET, "OK"));
    }

    /// C has not heard of the upgrade of A. A frozen slot makes a script of C a transaction, and
    /// then goes to A.
    fn follow_key_to_group_that_seems_old(&mut self) {
        self.pass(2 * WHILE);
        self.order_tag(B, B, A);
        self.run_to("B freezes", |it| it.ownership.layout(B).is_some_and(|b| b.frozen().is_some()));
        self.cut(A, B, WHILE / 4);
        let script = self.send_lines(follower(C), "EVAL return(redis.call('GET',KEYS[1])) 1 k{b}");
        self.wait("a slot migration completes", SERVICE_MAX, |it| it.serves_tag(A, B));
        self.pass(WHILE / 4);
        self.links.cuts.clear();
        self.lose_messages(A, C);
        self.expect_reply(&script, r#""2""#);
        self.settle();
        self.move_tag(B, A, B);
    }

    pub(super) fn compete_for_hot_key(&mut self) {
        self.hold_contest();
        self.demand_path("transactions that locked first");
        let have_failed = self.coverage.0.contains_key("requests to the bank without a result");
        self.demand(HOLDS, "each request succeeds at once", !have_failed);
    }
}
