//! Tellers: the clients of the [bank](crate::bank). Each sends a short pipeline to any
//! node of its group, and waits for all replies.

use std::time::Duration;

use nodesync_base::types::{Key, Rejected};

use super::federation::Federation;
use crate::bank::{ACCOUNTS, HOT, Job, Reply, Request, command};
use crate::features::Feature;
use crate::linearizability::Seen;
use crate::resp::{encode, take_all};
use crate::serializability::End;
use crate::stage::Stage;
use crate::state::{MIXED, TAGS, tagged};
use crate::workloads::cluster::Cluster;

/// A teller hangs up after this time without all replies.
const WAIT_MAX: Duration = Duration::from_secs(4);

const CHANGES_ARE_COMMITTED: &str = "the changes show all that has committed, and nothing else";

impl Federation {
    /// Idle tellers may begin a pipeline.
    pub fn run_tellers(&mut self) {
        for teller in 0..self.tellers.all.len() {
            self.take_replies(teller);
            if self.calm || self.rng.chance(1, 3) {
                self.begin_pipeline(teller);
            }
        }
    }

    /// Something has happened in a group. Its tellers take their replies at once, so that the
    /// history has the true moments.
    pub fn wake_tellers(&mut self, place: usize) {
        for teller in 0..self.tellers.all.len() {
            if self.tellers.all[teller].group == place {
                self.take_replies(teller);
            }
        }
    }

    pub(super) fn moment(&mut self) -> u64 {
        self.counters.0 += 1;
        self.counters.0
    }

    /// True in a run whose groups begin below the feature level of transactions. Even after the
    /// upgrade a node may not have heard of it.
    pub fn may_lack_transactions(&self) -> bool {
        self.worlds.iter().any(|world| !world.plan().initial_level().rules().has_transactions)
    }

    fn begin_pipeline(&mut self, teller: usize) {
        if !self.tellers.all[teller].open.is_empty() {
            return;
        }
        let mut pipeline: Vec<Request> = Vec::new();
        if let Some(&(book, job)) = self.tellers.final_reads.front().filter(|_| teller == 0) {
            let invoked = self.moment();
            pipeline.push(self.tellers.bank.begin_final(book, job, invoked));
        } else if self.tellers.is_contest {
            let to = 1 + teller % (ACCOUNTS - 1);
            let has_won = self.tellers.all[teller].has_won;
            let invoked = self.moment();
            let job =
                if has_won { Job::Append(HOT) } else { Job::ScriptedTransfer { from: HOT, to } };
            pipeline.push(self.tellers.bank.begin(job, invoked, None));
        } else if !self.calm && self.all_have_entered() {
            pipeline = self.draw_pipeline();
        }
        self.send_pipeline(teller, pipeline);
    }

    fn draw_pipeline(&mut self) -> Vec<Request> {
        let mut pipeline: Vec<Request> = Vec::new();
        let has_copies = self.worlds[0].plan().has(Feature::StagedValues);
        for _ in 0..[1, 1, 2, 4][self.rng.below(4) as usize] {
            let job = match self.tellers.bank.draw(&mut self.rng) {
                // Groups below the level answer for their own keys, each at its own moment.
                Job::AuditByMget | Job::Exists if self.may_lack_transactions() => Job::AuditByMulti,
                Job::Append(from) | Job::Get(from) if has_copies => {
                    Job::Transfer { from, to: (from + 1) % ACCOUNTS, fee: None }
                }
                job => job,
            };
            let invoked = self.moment();
            let mut request = self.tellers.bank.begin(job, invoked, pipeline.last());
            if matches!(job, Job::Transfer { .. }) && self.rng.chance(1, 2) {
                let before_exec = request.commands.len() - 1;
                request.commands.insert(before_exec, self.draw_side_effect(invoked));
            }
            if matches!(job, Job::Transfer { .. }) && has_copies {
                self.add_copy(&mut request, invoked);
            }
            pipeline.push(request);
            // Any other EXEC would end the WATCH.
            if matches!(job, Job::Watch { .. }) {
                break;
            }
        }
        pipeline
    }

    /// A command that makes a transfer lock a key which eventual writes or sweeps change too.
    fn draw_side_effect(&mut self, number: u64) -> Vec<String> {
        let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
        let tag = TAGS[self.rng.below(TAGS.len() as u64) as usize];
        match self.rng.below(4) {
            0 => command(&["SET"], &[text(MIXED), format!("transfer-{number}")]),
            1 => command(&["GET"], &[text(&tagged(format!("e{}", number % 4).as_bytes()))]),
            2 => command(&["APPEND"], &[format!("lease{tag}"), "x".into()]),
            _ => command(
                &["PSETEX"],
                &[format!("lease{tag}"), (1 + number % 99).to_string(), "x".into()],
            ),
        }
    }

    fn send_pipeline(&mut self, number: usize, pipeline: Vec<Request>) {
        let Some(first) = pipeline.first() else { return };
        let mut bytes = Vec::new();
        for words in pipeline.iter().flat_map(|request| &request.commands) {
            encode(words.iter().map(|word| word.clone().into_bytes()), &mut bytes);
        }
        let teller = &mut self.tellers.all[number];
        let group = teller.group;
        let follows_watch = matches!(first.job, Job::WatchedTransfer { .. });
        let node = self.rng.below(self.worlds[group].nodes().len() as u64) as usize;
        let client = *teller.client.get_or_insert_with(|| self.worlds[group].new_client(node));
        let moves_on = !follows_watch
            && (std::mem::take(&mut teller.must_reconnect) || self.rng.chance(1, 20));
        let is_sent = self.act(group, |world| {
            if moves_on {
                world.hang_up(client);
            }
            world.clients().into_client(client).node = node;
            let Some(connection) = world.clients().connect_client(client) else { return false };
            let words = || pipeline.iter().map(Request::to_string).collect::<Vec<_>>().join(", ");
            let node = world.view().connections[connection].node;
            world.note(node, [62, 0, 0], || format!("gets from teller {number}: {}", words()));
            world.clients().send_bytes(connection, &bytes, false);
            true
        });
        if !is_sent {
            return pipeline.iter().for_each(|request| self.tellers.bank.refuse(request));
        }
        let teller = &mut self.tellers.all[number];
        teller.open = pipeline.into();
        teller.deadline = self.now + WAIT_MAX;
    }

    fn take_replies(&mut self, number: usize) {
        loop {
            let teller = &mut self.tellers.all[number];
            let (Some(client), Some(request)) = (teller.client, teller.open.front()) else {
                return;
            };
            let client = self.worlds[teller.group].clients().into_client(client);
            if let Some(replies) = take_all(&mut client.replies, request.commands.len())
                && let Some(request) = teller.open.pop_front()
            {
                self.end_request(number, &request, &replies);
                continue;
            }
            if client.connection.is_none() || self.now >= teller.deadline {
                teller.open.clear();
                teller.must_reconnect = true;
            }
            return;
        }
    }

    fn end_request(&mut self, number: usize, request: &Request, replies: &[Reply]) {
        let group = self.tellers.all[number].group;
        let returned = self.moment();
        self.note(group, || format!("teller {number} has {request}: {:?}", replies.last()));
        let is_crossed = |reply: &Reply| reply.as_ref().is_err_and(|it| it.contains("CROSSSLOT"));
        if replies.iter().any(is_crossed) && self.may_lack_transactions() {
            self.tellers.all[number].must_reconnect = true;
            return self.tellers.bank.refuse(request);
        }
        let is_busy = |reply: &Reply| {
            reply.as_ref().is_err_and(|it| it.contains(&Rejected::Busy.to_string()))
        };
        self.tellers.is_overloaded |= self.tellers.is_contest && replies.iter().any(is_busy);
        match self.tellers.bank.end(request, replies, returned) {
            Ok(End::Done(_)) => self.note_done(number, request, replies),
            Ok(End::Refused) if replies.last() == Some(&Ok(Seen::Nil)) => {
                self.coverage.count("transfers that WATCH has stopped");
            }
            Ok(_) => {
                self.coverage.count("requests to the bank without a result");
                self.tellers.all[number].must_reconnect = true;
            }
            Err((invariant, how)) => self.fail(invariant, how),
        }
    }

    fn note_done(&mut self, number: usize, request: &Request, replies: &[Reply]) {
        self.coverage.count(match request.job.appends() {
            0 | 1 => "other requests to the bank",
            _ => "transfers",
        });
        self.check_copy(request, replies);
        let tellers = &mut self.tellers;
        let invoked = self.counters.0 + 1;
        if let Some(transfer) = tellers.bank.after_watch(request, replies, invoked) {
            self.counters.0 = invoked;
            return self.send_pipeline(number, vec![transfer]);
        }
        tellers.final_reads.pop_front();
        tellers.all[number].has_won = tellers.is_contest;
        // The other groups of a transaction may not have finished it when its reply comes. A call
        // at that very moment must see it all the same.
        let any = self.rng.below(tellers.all.len() as u64) as usize;
        if self.tellers.is_overloaded {
            return;
        }
        if self.calm || self.rng.chance(1, 2) {
            self.begin_pipeline(if self.calm { number } else { any });
        }
    }

    /// A group has committed an entry. Each change of an account must lengthen its ledger.
    /// Notifications and the invalidations of caches come from the same changes.
    pub fn follow_accounts(&mut self, place: usize) {
        let mut broken = None;
        for change in self.ownership.states[place].changes() {
            let Some(ledger) = change.text().filter(|_| self.tellers.bank.is_account(&change.key))
            else {
                continue;
            };
            let before = self.tellers.changed.insert(Key::from(&change.key[..]), ledger.clone());
            if before.as_ref().is_some_and(|it| it.len() == ledger.len() || !ledger.starts_with(it))
            {
                broken = Some(format!("group {place}: {change:?} after {before:?}"));
            }
        }
        broken.into_iter().for_each(|how| self.fail(CHANGES_ARE_COMMITTED, how));
    }

    /// Judges the history of the bank, and compares its accounts with their latest changes.
    pub fn judge_bank(&mut self) {
        if let Err((invariant, how)) = self.tellers.bank.judge() {
            return self.fail(invariant, how);
        }
        let differs = |key: &String| {
            let changed = self.tellers.changed.get(key.as_bytes()).map(|value| value.to_vec());
            changed != self.ownership.value(key)
        };
        let broken = self.tellers.bank.accounts().flatten().find(differs);
        broken.into_iter().for_each(|key| self.fail(CHANGES_ARE_COMMITTED, key));
    }
}
