//! Fresh requests, in calm: every node must serve its clients, also while one disk is full.
//! A slow script must be served although its key keeps changing.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::faults::Fault;
use crate::linearizability::queue::QueueKind::List;
use crate::linearizability::queue::QueueStep;
use crate::linearizability::{Action, Condition, Seen};
use crate::resp::parse;
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::{KeyAction, QUEUES, RequestState};
use crate::view::View;

/// A fresh request is sent this often. A lost result leaves a request unknown, so its client tries
/// again, as a real one would.
const ATTEMPTS: u32 = 5;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// The time for which a client waits for an element. Others hang up only later.
const WAIT: Duration = Duration::from_millis(800);

/// The writes of each client that fill a small disk.
const FILLING_ROUNDS: u32 = 80;

/// The longest segments that are filled, in bytes.
const SEGMENT_MAX: u64 = 8_000;

/// It reads a whole hash, and writes. Commands of clients are split at blanks, so it has none.
const SLOW_SCRIPT: &str = "return(redis.call('INCRBY','contest-sum',redis.call('HLEN','contest')))";

/// The pause between two writes of a rival. Several come during each run of the script.
const RIVAL_PAUSE: Duration = Duration::from_millis(15);

/// An append of this length carries all entries that the rivals have waiting.
const AMPLE_APPEND_BYTES: usize = 1 << 20;

/// A client, its commands, and whether they are eventual.
type Fresh = (usize, Vec<KeyAction>, bool);

pub(super) fn set(value: String) -> Action {
    Action::Set { value: value.into_bytes(), when: Condition::Always, get: false }
}

/// Each node serves a write, a read and an eventual write. A result may be lost if a snapshot
/// replaces the store before its entry is applied; then the client tries again.
pub(super) fn serve_fresh_requests(stage: &mut impl Stage) {
    let mut fresh: Vec<Fresh> = Vec::new();
    for node in 0..stage.nodes().len() {
        let value = format!("fresh-{node}").into_bytes();
        let strong = Action::Set { value, when: Condition::Always, get: true };
        let client = stage.clients().add_client(node);
        fresh.push((client, vec![(b"fresh".to_vec(), strong)], false));
        fresh.push((client, vec![(b"fresh".to_vec(), Action::Get)], false));
        if stage.plan().eventual_share > 0 {
            let client = stage.clients().add_client(node);
            let key = format!("own{client}").into_bytes();
            fresh.push((client, vec![(key, set(format!("fresh-own-{node}")))], true));
        }
    }
    let left = try_fresh(stage, fresh, |_, _| false);
    if !left.is_empty() && !stage.has_failed() {
        stage.fail("fresh requests are served", format!("{left:?}"));
    }
    serve_slow_scripts(stage);
}

/// At each node a client waits for an element, and gets it soon after a client of another node
/// has put it in.
pub(super) fn serve_waiting_clients(stage: &mut impl Stage) {
    let begun = stage.now();
    let count = stage.nodes().len();
    let key = |node| format!("{}-fresh-{node}", QUEUES[0]).into_bytes();
    let mut waiting = Vec::new();
    for node in 0..count {
        let client = stage.clients().add_client(node);
        let step = QueueStep::Await(WAIT.as_millis() as u64);
        let parts = vec![(key(node), Action::Queue(List, step))];
        waiting.extend(stage.clients().send_requests(client, parts, false));
    }
    stage.pass(WAIT / 8);
    let mut puts = Vec::new();
    for node in 0..count {
        let client = stage.clients().add_client((node + 1) % count);
        let step = QueueStep::Put(vec![format!("fresh-element-{node}").into_bytes()]);
        puts.extend(stage.clients().send_requests(
            client,
            vec![(key(node), Action::Queue(List, step))],
            false,
        ));
    }
    let are_put = |view: &View<'_>| {
        let mut states = puts.iter().map(|put| &view.load.requests[*put].state);
        states.all(|state| matches!(state, RequestState::Done { .. }))
    };
    stage.run_until(begun + WAIT / 2);
    let is_soon = are_put(&stage.view());
    stage.wait("fresh requests end", SERVICE_MAX, |view| view.load.all_ended());
    let nothing = |request: &usize| {
        let state = &stage.view().load.requests[*request].state;
        matches!(state, RequestState::Done { seen: Seen::List(found), .. } if found.is_empty())
    };
    if let Some(request) = waiting.into_iter().find(nothing).filter(|_| is_soon) {
        let how = format!("{:?}", stage.view().load.requests[request]);
        stage.fail("a client that waits gets what comes", how);
    }
}

/// A slow script is served beside writers, and then beside fields that expire.
fn serve_slow_scripts(stage: &mut impl Stage) {
    if stage.plan().slow_script_every == 0 || !stage.plan().has_scripts() || stage.has_failed() {
        return;
    }
    let every = std::mem::replace(&mut stage.plan_mut().slow_script_every, 1);
    contest(stage, |_| "HINCRBY contest count 1".to_owned());
    // The times are spread, so fields go on expiring while a claim holds back their writers.
    contest(stage, |n| format!("HSETEX contest PX {} FIELDS 1 {n} v", 20 + n * 47 % 500));
    stage.plan_mut().slow_script_every = every;
}

/// A client of any node calls the script, while a client of each node sends `rival` commands.
fn contest<S: Stage>(stage: &mut S, rival: fn(u64) -> String) {
    let rivals: Vec<usize> = (0..stage.nodes().len()).map(|node| stage.new_client(node)).collect();
    let mut number = 0;
    let mut replies = Vec::new();
    let mut compete = |stage: &mut S| {
        for client in &rivals {
            number += 1;
            stage.send_line(*client, &rival(number));
        }
        stage.pass(RIVAL_PAUSE);
    };
    (0..8).for_each(|_| compete(stage));
    for _ in 0..ATTEMPTS {
        let node = stage.any_node();
        let client = stage.new_client(node);
        let limit = stage.now() + SERVICE_MAX;
        let reply = |view: &View<'_>| parse(&view.load.clients[client].replies).map(|it| it.0);
        stage.send_line(client, &format!("EVAL {SLOW_SCRIPT} 0"));
        while !stage.has_failed() && stage.now() < limit && reply(&stage.view()).is_none() {
            compete(stage);
        }
        if stage.has_failed() {
            return;
        }
        if matches!(reply(&stage.view()), Some(Ok(Seen::Integer(_)))) {
            // The later checks need a cluster at rest.
            return stage.pass(stage.plan().request_timeout);
        }
        replies.push(reply(&stage.view()));
    }
    // Tiny appends may carry fewer entries than the rivals write. Then the script's time runs
    // out in the queue of the log, whatever it claims. It must win on links that keep up.
    if stage.plan().append_bytes_max < AMPLE_APPEND_BYTES && is_replication_behind(stage) {
        let drawn = std::mem::replace(&mut stage.plan_mut().append_bytes_max, AMPLE_APPEND_BYTES);
        contest(stage, rival);
        stage.plan_mut().append_bytes_max = drawn;
        return;
    }
    stage.fail("a script that keeps losing gets its keys", format!("{replies:?}"));
}

/// True if a log has more uncommitted entries than two writes of each rival.
fn is_replication_behind(stage: &impl Stage) -> bool {
    let last_max = stage.oracle().commits() + 2 * stage.nodes().len() as u64;
    stage.nodes().iter().any(|node| node.disk.synced.last_index() > last_max)
}

/// A client looks at what is left in the queues.
pub fn look_at_queues(stage: &mut impl Stage) {
    stage.wait("elements are put back", SERVICE_MAX, |view| view.pops_are_idle());
    let client = stage.clients().add_client(0);
    // One after the other: a slow cluster takes longer for all than their client waits.
    for (key, kind) in stage.view().load.queues() {
        let look = Action::Queue(kind, QueueStep::Look);
        let left = try_fresh(stage, vec![(client, vec![(key, look)], false)], |_, _| false);
        if stage.has_failed() {
            return;
        }
        if !left.is_empty() {
            return stage.fail("fresh requests are served", format!("{left:?}"));
        }
    }
}

/// Sends requests again and again until all are done, or end in a way that `counts`. Returns
/// those that are left.
pub(super) fn try_fresh(
    stage: &mut impl Stage,
    mut fresh: Vec<Fresh>,
    counts: fn(&View<'_>, usize) -> bool,
) -> Vec<Fresh> {
    for _ in 0..ATTEMPTS {
        let mut sent = Vec::new();
        for (client, parts, eventual) in std::mem::take(&mut fresh) {
            let requests = stage.clients().send_requests(client, parts.clone(), eventual);
            sent.push((requests, (client, parts, eventual)));
        }
        stage.wait("fresh requests end", SERVICE_MAX, |view| view.load.all_ended());
        if stage.has_failed() {
            return fresh;
        }
        for (mut requests, again) in sent {
            let ended = |at: usize| {
                matches!(stage.view().load.requests[at].state, RequestState::Done { .. })
                    || counts(&stage.view(), at)
            };
            if requests.is_empty() || !requests.all(ended) {
                fresh.push(again);
            }
        }
        if fresh.is_empty() {
            break;
        }
        stage.pass(PAUSE);
    }
    fresh
}

/// The disk of one node is full, and all else is well. That node's clients get their results,
/// or a refusal that names the disk; all other clients get results.
pub(super) fn serve_with_one_full_disk(stage: &mut impl Stage) {
    let fits = stage.nodes().len() >= 3 && stage.plan().segment_bytes <= SEGMENT_MAX;
    if stage.has_failed() || !stage.plan().faults.contains(&Fault::DiskFull) || !fits {
        return;
    }
    // An operator may still wait for the end of a member. A newcomer has no vote, and a node
    // that had trouble takes no leadership over.
    stage.wait("all nodes are fit to lead", RECOVERY_MAX, |view| {
        let all_vote = view.oracle.members().voters() == view.nodes.len()
            && view.requested.are_settled(view.scheduler.now());
        let processes = view
            .nodes
            .iter()
            .enumerate()
            .filter_map(|(node, machine)| Some((machine.process.as_ref()?, view.local(node))));
        all_vote && processes.into_iter().all(|(it, now)| it.shell.replica().is_fit(now))
    });
    let full = stage.any_node();
    let files = &stage.nodes()[full].disk.files;
    files.set_capacity(Some(files.used_bytes()));
    let clients: Vec<usize> =
        (0..stage.nodes().len()).map(|node| stage.clients().add_client(node)).collect();
    let is_full = |view: &View<'_>| {
        let process = view.nodes[full].process.as_ref();
        process.is_some_and(|process| process.shell.replica().status().disk_full)
    };
    // Requests under way when the disk is full may end in any way.
    for round in 0..FILLING_ROUNDS {
        for (node, client) in clients.iter().enumerate() {
            let key = format!("filling-{node}-{round}").into_bytes();
            let value = format!("filling-{node}-{round}-{}", "x".repeat(80));
            stage.clients().send_requests(*client, vec![(key, set(value))], false);
        }
        stage.wait("fresh requests end", SERVICE_MAX, |view| view.load.all_ended());
        if stage.has_failed() {
            return;
        }
    }
    if is_full(&stage.view()) {
        stage.pass(4 * stage.plan().settings.election_timeout);
        // On a slow network the filling has left some behind, and no majority serves quickly.
        stage.wait("all nodes but the full one have caught up", RECOVERY_MAX, |view| {
            let others = view.nodes.iter().enumerate().filter(|(node, _)| *node != full);
            let processes = others.filter_map(|(_, machine)| machine.process.as_ref());
            let last = processes.map(|process| process.shell.replica().status().last);
            last.collect::<BTreeSet<_>>().len() == 1
        });
        serve_beside(stage, full, &clients);
    }
    stage.nodes()[full].disk.files.set_capacity(None);
}

/// Requests to all nodes while one disk is full.
fn serve_beside(stage: &mut impl Stage, full: usize, clients: &[usize]) {
    let mut fresh: Vec<Fresh> = Vec::new();
    for (node, client) in clients.iter().enumerate() {
        let key = format!("full-{node}").into_bytes();
        let value = format!("full-{node}-{}", "x".repeat(80));
        fresh.push((*client, vec![(key.clone(), set(value))], false));
        fresh.push((*client, vec![(key, Action::Get)], false));
    }
    let left = try_fresh(stage, fresh, |view, at| view.load.refused_for_disk.contains(&at));
    let refused = stage.view().load.refused_for_disk.iter().find(|at| {
        let request = &stage.view().load.requests[**at];
        request.node != full && request.key.starts_with(b"full-")
    });
    let broken = refused.map(|at| format!("{:?}", stage.view().load.requests[*at]));
    let broken = broken.or_else(|| (!left.is_empty()).then(|| format!("{left:?}")));
    if let Some(how) = broken.filter(|_| !stage.has_failed()) {
        stage.fail("a node with a full disk answers", format!("#{full} is full: {how}"));
    }
}
