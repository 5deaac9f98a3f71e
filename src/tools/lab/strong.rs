//! The lessons about the strong mode: elections, the log, a leader's death, a lost majority and a
//! lost disk.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nodesync_client::{Connection, Reply};

use super::cluster::{Cluster, millis, words_of};
use super::stage::Stage;
use crate::tools::exit::{ToolError, VIOLATION};

/// Answers that the client of a lesson gets before and after the death of the leader.
const ANSWERS: u64 = 200;

/// Three nodes choose a leader.
pub fn elect(stage: &Stage) -> Result<(), ToolError> {
    stage.scene(
        "Three equal nodes are about to start. Each knows the addresses of the others. No setting \
         says which of them leads.",
    );
    stage.predict("Which node will lead? How many votes does it need?")?;
    stage.act("Start nodes 1, 2 and 3.");
    let cluster = Cluster::start(stage)?;
    cluster.show_nodes();
    let term = cluster.wait_for_leader(3)?;
    stage.see(&format!(
        "Node 3 leads, and all nodes are in term {term}. Its log tells how it came:"
    ));
    stage.show(&cluster.log(3, &["[ELECTION"]));
    stage.explain(
        "Time is divided into terms, which are numbers that only grow. A node that hears no leader \
         begins a new term and asks all others for their votes. It leads if a majority votes for \
         it: 2 of 3, its own vote included. A node votes only once in a term, so a term never has \
         two leaders. The leader then sends heartbeats, and as long as they come, no other node \
         asks for votes. Raft lets chance decide who asks first; in NodeSync the highest node \
         does.",
    )?;
    stage.read_on(&["src/raft/replica/raft/election.rs", "docs/internals/architecture.md"]);
    Ok(())
}

/// A write is done once a majority has it.
pub fn replicate(stage: &Stage) -> Result<(), ToolError> {
    let mut cluster = Cluster::start(stage)?;
    stage.scene("Node 3 leads. A client is about to write to node 1, while node 2 is frozen.");
    stage.predict("Will the write wait for node 2? Which nodes will have it?")?;
    stage.act("Freeze node 2 (SIGSTOP), and write to node 1.");
    cluster.freeze(2, true)?;
    let written = cluster.ask(1, "SET colour blue")?;
    expect(written.is_ok(), || format!("the write ended with {}", words_of(&written)))?;
    cluster.show_nodes();
    stage.see("The write is done, and node 2 knows nothing of it. Now node 2 goes on:");
    cluster.freeze(2, false)?;
    let read = cluster.ask(2, "GET colour")?;
    expect(read == Reply::Bulk(b"blue".into()), || format!("node 2 read {}", words_of(&read)))?;
    let report = stage.until(|| {
        let (leader, late) = (cluster.report(3)?, cluster.report(2)?);
        let ends = |name| (leader.number(name), late.number(name));
        let (leaders, own) = ends("raft_commit_index");
        if leaders == own { Ok(late) } else { Err("node 2 is behind node 3".into()) }
    })?;
    cluster.show_nodes();
    stage.see(&format!(
        "Node 2 has the value, too. Its log is committed up to entry {}, like that of the leader.",
        report.text("raft_commit_index")
    ));
    stage.explain(
        "Every write goes to the leader, whichever node the client has asked. The leader makes it \
         an entry at the end of its log and sends that to the others. Once a majority has the \
         entry on disk, it is committed: it will never be lost or changed, and the client gets its \
         answer. A slow node stops nobody. It gets the entries that it lacks later. All nodes \
         apply the same entries in the same order, so all come to the same values. A read needs no \
         entry: the node asks the leader how far the log is committed, and answers once it has \
         applied that much. So it sees every write that was done before it.",
    )?;
    stage.read_on(&["src/raft/replica/raft/append.rs", "docs/internals/architecture.md"]);
    Ok(())
}

/// What a client has seen.
#[derive(Default)]
struct Seen {
    answers: AtomicU64,
    errors: AtomicU64,
    longest_micros: AtomicU64,
    must_stop: AtomicBool,
}

impl Seen {
    /// Counts up until it is told to stop.
    fn count(&self, client: &mut Connection) {
        while !self.must_stop.load(Ordering::Relaxed) {
            let begun = Instant::now();
            let reply = client.call(&["INCR", "counter"]);
            let micros = begun.elapsed().as_micros() as u64;
            self.longest_micros.fetch_max(micros, Ordering::Relaxed);
            if matches!(reply, Ok(Reply::Integer(_))) {
                self.answers.fetch_add(1, Ordering::Relaxed);
            } else {
                self.errors.fetch_add(1, Ordering::Relaxed);
            }
            if reply.is_err() {
                return;
            }
        }
    }
}

/// The other nodes go on without their leader.
pub fn kill_the_leader(stage: &Stage) -> Result<(), ToolError> {
    let mut cluster = Cluster::start(stage)?;
    let old = cluster.wait_for_leader(3)?;
    stage.scene(&format!(
        "Node 3 leads term {old}. A client of node 1 counts up as fast as it can: INCR counter, \
         again and again."
    ));
    stage.predict(
        "Node 3 is killed in the middle of it. How long will the client wait? Will it see errors? \
         Will the counter be too low or too high?",
    )?;
    stage.act("Start the client, then kill node 3 (kill -9).");
    let mut client = cluster.connect(1)?;
    let seen = Seen::default();
    let (before, term) = thread::scope(|scope| {
        scope.spawn(|| seen.count(&mut client));
        let result = die_under_load(stage, &mut cluster, &seen);
        seen.must_stop.store(true, Ordering::Relaxed);
        result
    })?;
    let number = |of: &AtomicU64| of.load(Ordering::Relaxed);
    let (answers, errors) = (number(&seen.answers), number(&seen.errors));
    let longest = millis(Duration::from_micros(number(&seen.longest_micros)));
    let counter = cluster.ask(1, "GET counter")?;
    let agrees = counter == Reply::Bulk(answers.to_string().into_bytes());
    cluster.show_nodes();
    expect(agrees && errors == 0, || {
        format!("{answers} answers and {errors} errors, but the counter is {}", words_of(&counter))
    })?;
    stage.see(&format!(
        "The client had {answers} answers, {before} of them before the kill, and {errors} errors. \
         Its longest wait was {longest}. The counter is exactly {answers}. Node 2 leads term \
         {term}."
    ));
    stage.explain(
        "The connection to node 3 broke, so the others knew that it was gone, and node 2 won the \
         votes of a new term. (If a leader only falls silent, the others notice after 0.3 s.) A \
         node votes only for a candidate whose log is at least as complete as its own. So the new \
         leader has every committed entry. Node 1 had kept the request without an answer, and sent \
         it to the new leader. A request carries a number, so that it is never done twice.",
    )?;
    stage.act("Start node 3 again.");
    cluster.start_node(3)?;
    let term = cluster.wait_for_leader(3)?;
    stage.see(&format!(
        "Node 3 has caught up and leads again, in term {term}: node 2 has handed the leadership \
         over to the highest node."
    ));
    stage.read_on(&[
        "src/raft/replica/raft/election.rs",
        "src/raft/replica/requests/pending.rs",
        "docs/reference/consistency.md",
    ]);
    Ok(())
}

/// Kills the leader between two series of answers. Returns the number of answers before, and the
/// term of the next leader.
fn die_under_load(
    stage: &Stage,
    cluster: &mut Cluster,
    seen: &Seen,
) -> Result<(u64, u64), ToolError> {
    let answers_beyond = |count: u64| {
        stage.until(|| match seen.answers.load(Ordering::Relaxed) {
            answers if answers >= count => Ok(answers),
            answers => Err(format!("the client had {answers} answers")),
        })
    };
    answers_beyond(ANSWERS)?;
    let before = seen.answers.load(Ordering::Relaxed);
    cluster.kill(3)?;
    answers_beyond(before + ANSWERS)?;
    Ok((before, cluster.wait_for_leader(2)?))
}

/// One node of three refuses to decide.
pub fn lose_the_majority(stage: &Stage) -> Result<(), ToolError> {
    let mut cluster = Cluster::start(stage)?;
    cluster.ask(1, "SET colour blue")?;
    stage.scene("Nodes 2 and 3 are about to die. Node 1 has the value, too.");
    stage.predict("Will node 1 still take writes? Will it still answer a read?")?;
    stage.act("Kill nodes 2 and 3.");
    cluster.kill(2)?;
    cluster.kill(3)?;
    cluster.wait_until_alone(1)?;
    for line in ["SET colour red", "GET colour"] {
        let refused = cluster.ask(1, line)?;
        let is_refused = refused.error().is_some_and(|text| text.starts_with("CLUSTERDOWN"));
        expect(is_refused, || format!("{line} ended with {}", words_of(&refused)))?;
    }
    stage.see("Node 1 refuses both, at once. Now node 2 comes back:");
    cluster.start_node(2)?;
    cluster.wait_for_leader(2)?;
    cluster.wait_until_served(1)?;
    let read = cluster.ask(1, "GET colour")?;
    expect(read == Reply::Bulk(b"blue".into()), || format!("node 1 read {}", words_of(&read)))?;
    stage.explain(
        "Node 1 cannot know whether the others are dead or only out of reach. If they are out of \
         reach, they are a majority and may have written a newer value, so even a read could be \
         wrong. That is why a minority decides nothing. CLUSTERDOWN means: not done, try again \
         later. Two of three nodes are a majority again. Three nodes survive the loss of one, five \
         nodes that of two.",
    )?;
    stage.read_on(&[
        "src/raft/replica/quorum.rs",
        "src/raft/replica/raft/read.rs",
        "docs/reference/consistency.md",
    ]);
    Ok(())
}

/// A node without memory may not vote.
pub fn wipe_a_disk(stage: &Stage) -> Result<(), ToolError> {
    let mut cluster = Cluster::start(stage)?;
    cluster.ask(3, "SET colour blue")?;
    stage.scene("Node 1 is about to lose its disk, with its log and with its memory of its votes.");
    stage.predict(
        "It starts again with an empty disk. Will it get the data back? May it vote at once?",
    )?;
    stage.act("Kill node 1, remove its directory, and start it.");
    cluster.kill(1)?;
    cluster.wipe(1)?;
    let begun = Instant::now();
    cluster.start_node(1)?;
    cluster.wait_until_served(1)?;
    let time = millis(begun.elapsed());
    let read = cluster.ask(1, "GET colour")?;
    expect(read == Reply::Bulk(b"blue".into()), || format!("node 1 read {}", words_of(&read)))?;
    cluster.show_nodes();
    stage.see(&format!("Node 1 serves again {time} after its start, with all data. Its log says:"));
    stage.show(&cluster.log(1, &["catching up", "Caught up"]));
    stage.explain(
        "A majority still had everything, so node 1 could copy it. But it had forgotten what it \
         had promised: for whom it had voted, and which entries it had on disk. If it voted at \
         once, a term could get two leaders, or a leader without a committed entry. So it only \
         listens until it has caught up. Replace lost disks one at a time: if a majority of the \
         disks is lost, no node can know what was committed, and the cluster waits instead of \
         guessing.",
    )?;
    stage.read_on(&["src/raft/replica/members/joining.rs", "docs/guides/recovery.md"]);
    Ok(())
}

/// Ends a lesson whose cluster has not done what the lesson explains.
pub fn expect(is_so: bool, otherwise: impl FnOnce() -> String) -> Result<(), ToolError> {
    if is_so { Ok(()) } else { Err((VIOLATION, otherwise())) }
}
