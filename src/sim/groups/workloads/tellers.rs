//! Tellers: the clients of the [bank](crate::bank). Each sends a short pipeline to any
//! node of its group, and waits for all replies.

use std::collections::VecDeque;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Rejected;

use super::copies::{add_copy, check_copy};
use crate::bank::{ACCOUNTS, HOT, Job, Reply, Request, command};
use crate::features::Feature;
use crate::groups::running::RunningGroups;
use crate::groups::worlds::Worlds;
use crate::linearizability::Seen;
use crate::resp::{encode, take_all};
use crate::serializability::End;
use crate::stage::Stage;
use crate::state::{MIXED, TAGS, tagged};
use crate::workloads::cluster::Cluster;

/// A teller hangs up after this time without all replies.
const WAIT_MAX: Duration = Duration::from_secs(4);

/// The clients of the bank. The oracle has its books.
#[derive(Default)]
pub struct Tellers {
    all: Vec<Teller>,
    /// True while they compete for the hot account without a pause.
    is_contest: bool,
    /// True once `--max-pending` has refused a teller in the contest. Writers that never pause
    /// could keep the node at that limit, and no lock would be to blame. So they pause then.
    is_overloaded: bool,
    /// The final reads that are not done yet, each with its book.
    final_reads: VecDeque<(usize, Job)>,
}

/// A client of the bank.
#[derive(Debug, Default)]
struct Teller {
    /// The place of its group.
    group: usize,
    /// Its place among the clients of that world.
    client: Option<usize>,
    /// Its pipeline, as far as it has no replies.
    open: VecDeque<Request>,
    /// It hangs up at this time unless it has all replies.
    deadline: Now,
    /// True once a request on its connection has failed, which may have left a WATCH behind.
    must_reconnect: bool,
    /// True once its transfer in the contest is done.
    has_won: bool,
}

impl Tellers {
    /// This many tellers, spread over the groups.
    pub fn new(count: usize, groups: usize) -> Tellers {
        let all =
            (0..count).map(|nth| Teller { group: nth % groups, ..Teller::default() }).collect();
        Tellers { all, ..Tellers::default() }
    }

    /// A group is restored, so its clients are gone.
    pub fn begin_anew(&mut self, place: usize) {
        for teller in self.all.iter_mut().filter(|teller| teller.group == place) {
            *teller = Teller { group: place, ..Teller::default() };
        }
    }

    /// True if no request is under way.
    pub fn are_idle(&self) -> bool {
        self.all.iter().all(|teller| teller.open.is_empty())
    }

    /// Begins or ends the contest, in which all tellers write to the hot account without a pause.
    pub fn set_contest(&mut self, is_contest: bool) {
        self.is_contest = is_contest;
    }

    /// True once each teller has done a transfer in the contest.
    pub fn have_all_won(&self) -> bool {
        self.all.iter().all(|teller| teller.has_won)
    }

    /// Lets the first teller read all items and accounts of a book.
    pub fn audit(&mut self, book: usize) {
        self.final_reads.extend([(book, Job::Inventory), (book, Job::AuditByMget)]);
    }

    /// True if the reads of all audits are done.
    pub fn have_audited(&self) -> bool {
        self.final_reads.is_empty()
    }

    /// Idle tellers may begin a pipeline.
    pub fn take_turn(&mut self, groups: &mut RunningGroups) {
        for teller in 0..self.all.len() {
            self.take_replies(groups, teller);
            if groups.worlds.is_calm() || groups.worlds.rng.chance(1, 3) {
                self.begin_pipeline(groups, teller);
            }
        }
    }

    /// Something has happened in a group. Its tellers take their replies at once, so that the
    /// history has the true moments.
    pub fn wake(&mut self, groups: &mut RunningGroups, place: usize) {
        for teller in 0..self.all.len() {
            if self.all[teller].group == place {
                self.take_replies(groups, teller);
            }
        }
    }

    fn begin_pipeline(&mut self, groups: &mut RunningGroups, teller: usize) {
        if !self.all[teller].open.is_empty() {
            return;
        }
        let mut pipeline: Vec<Request> = Vec::new();
        if let Some(&(book, job)) = self.final_reads.front().filter(|_| teller == 0) {
            let invoked = groups.worlds.moment();
            pipeline.push(groups.oracle.bank.begin_final(book, job, invoked));
        } else if self.is_contest {
            let to = 1 + teller % (ACCOUNTS - 1);
            let has_won = self.all[teller].has_won;
            let invoked = groups.worlds.moment();
            let job =
                if has_won { Job::Append(HOT) } else { Job::ScriptedTransfer { from: HOT, to } };
            pipeline.push(groups.oracle.bank.begin(job, invoked, None));
        } else if !groups.worlds.is_calm() && groups.oracle.committed.all_have_entered() {
            pipeline = draw_pipeline(groups);
        }
        self.send_pipeline(groups, teller, pipeline);
    }

    fn send_pipeline(&mut self, groups: &mut RunningGroups, number: usize, pipeline: Vec<Request>) {
        let Some(first) = pipeline.first() else { return };
        let mut bytes = Vec::new();
        for words in pipeline.iter().flat_map(|request| &request.commands) {
            encode(words.iter().map(|word| word.clone().into_bytes()), &mut bytes);
        }
        let teller = &mut self.all[number];
        let group = teller.group;
        let follows_watch = matches!(first.job, Job::WatchedTransfer { .. });
        let node = groups.worlds.rng.below(groups.worlds[group].nodes().len() as u64) as usize;
        let client = *teller.client.get_or_insert_with(|| groups.worlds[group].new_client(node));
        let moves_on = !follows_watch
            && (std::mem::take(&mut teller.must_reconnect) || groups.worlds.rng.chance(1, 20));
        let is_sent = groups.act(group, |world| {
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
            return pipeline.iter().for_each(|request| groups.oracle.bank.refuse(request));
        }
        let teller = &mut self.all[number];
        teller.open = pipeline.into();
        teller.deadline = groups.worlds.now() + WAIT_MAX;
    }

    fn take_replies(&mut self, groups: &mut RunningGroups, number: usize) {
        loop {
            let teller = &mut self.all[number];
            let (Some(client), Some(request)) = (teller.client, teller.open.front()) else {
                return;
            };
            let client = groups.worlds[teller.group].clients().into_client(client);
            if let Some(replies) = take_all(&mut client.replies, request.commands.len())
                && let Some(request) = teller.open.pop_front()
            {
                self.end_request(groups, number, &request, &replies);
                continue;
            }
            if client.connection.is_none() || groups.worlds.now() >= teller.deadline {
                teller.open.clear();
                teller.must_reconnect = true;
            }
            return;
        }
    }

    fn end_request(
        &mut self,
        groups: &mut RunningGroups,
        number: usize,
        request: &Request,
        replies: &[Reply],
    ) {
        let group = self.all[number].group;
        let returned = groups.worlds.moment();
        groups
            .worlds
            .note(group, || format!("teller {number} has {request}: {:?}", replies.last()));
        let is_crossed = |reply: &Reply| reply.as_ref().is_err_and(|it| it.contains("CROSSSLOT"));
        if replies.iter().any(is_crossed) && groups.worlds.may_lack_transactions() {
            self.all[number].must_reconnect = true;
            return groups.oracle.bank.refuse(request);
        }
        let is_busy = |reply: &Reply| {
            reply.as_ref().is_err_and(|it| it.contains(&Rejected::Busy.to_string()))
        };
        self.is_overloaded |= self.is_contest && replies.iter().any(is_busy);
        match groups.oracle.bank.end(request, replies, returned) {
            Ok(End::Done(_)) => self.note_done(groups, number, request, replies),
            Ok(End::Refused) if replies.last() == Some(&Ok(Seen::Nil)) => {
                groups.worlds.coverage.count("transfers that WATCH has stopped");
            }
            Ok(_) => {
                groups.worlds.coverage.count("requests to the bank without a result");
                self.all[number].must_reconnect = true;
            }
            Err((invariant, how)) => groups.worlds.fail(invariant, how),
        }
    }

    fn note_done(
        &mut self,
        groups: &mut RunningGroups,
        number: usize,
        request: &Request,
        replies: &[Reply],
    ) {
        groups.worlds.coverage.count(match request.job.appends() {
            0 | 1 => "other requests to the bank",
            _ => "transfers",
        });
        check_copy(&mut groups.worlds, request, replies);
        let invoked = groups.worlds.latest_moment() + 1;
        if let Some(transfer) = groups.oracle.bank.after_watch(request, replies, invoked) {
            // Only a transfer that begins uses up the moment.
            groups.worlds.moment();
            return self.send_pipeline(groups, number, vec![transfer]);
        }
        self.final_reads.pop_front();
        self.all[number].has_won = self.is_contest;
        // The other groups of a transaction may not have finished it when its reply comes. A call
        // at that very moment must see it all the same.
        let any = groups.worlds.rng.below(self.all.len() as u64) as usize;
        if self.is_overloaded {
            return;
        }
        if groups.worlds.is_calm() || groups.worlds.rng.chance(1, 2) {
            self.begin_pipeline(groups, if groups.worlds.is_calm() { number } else { any });
        }
    }
}

fn draw_pipeline(groups: &mut RunningGroups) -> Vec<Request> {
    let mut pipeline: Vec<Request> = Vec::new();
    let has_copies = groups.worlds[0].plan().has(Feature::StagedValues);
    for _ in 0..[1, 1, 2, 4][groups.worlds.rng.below(4) as usize] {
        let job = match groups.oracle.bank.draw(&mut groups.worlds.rng) {
            // Groups below the level answer for their own keys, each at its own moment.
            Job::AuditByMget | Job::Exists if groups.worlds.may_lack_transactions() => {
                Job::AuditByMulti
            }
            Job::Append(from) | Job::Get(from) if has_copies => {
                Job::Transfer { from, to: (from + 1) % ACCOUNTS, fee: None }
            }
            job => job,
        };
        let invoked = groups.worlds.moment();
        let mut request = groups.oracle.bank.begin(job, invoked, pipeline.last());
        if matches!(job, Job::Transfer { .. }) && groups.worlds.rng.chance(1, 2) {
            let before_exec = request.commands.len() - 1;
            request.commands.insert(before_exec, draw_side_effect(&mut groups.worlds, invoked));
        }
        if matches!(job, Job::Transfer { .. }) && has_copies {
            add_copy(groups, &mut request, invoked);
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
fn draw_side_effect(worlds: &mut Worlds, number: u64) -> Vec<String> {
    let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
    let tag = TAGS[worlds.rng.below(TAGS.len() as u64) as usize];
    match worlds.rng.below(4) {
        0 => command(&["SET"], &[text(MIXED), format!("transfer-{number}")]),
        1 => command(&["GET"], &[text(&tagged(format!("e{}", number % 4).as_bytes()))]),
        2 => command(&["APPEND"], &[format!("lease{tag}"), "x".into()]),
        _ => command(
            &["PSETEX"],
            &[format!("lease{tag}"), (1 + number % 99).to_string(), "x".into()],
        ),
    }
}
