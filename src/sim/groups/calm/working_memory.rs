//! In calm, clients read more than the working memory holds, while links break and readers leave.

use std::time::Duration;

use crate::features::Feature;
use crate::groups::stage::ClusterStage;
use crate::linearizability::Seen;
use crate::stage::{RECOVERY_MAX, Stage};
use crate::state::bursts::SELECT;
use crate::state::{Process, is_unserved};
use crate::workloads::cluster::Cluster;

/// The length of the long string. Two copies of it are more than replies may take at once.
const VALUE_LEN: usize = 70_000;

/// The clients that read it at once.
const READERS: usize = 12;

/// The first reply shares the stored value. The others are a copy, and an item of EXEC.
const READS: [&str; 3] = ["GET long", "GETRANGE long 0 -1", "MULTI; GET long; DEL {long}; EXEC"];

/// Each reader that stays gets the whole value or a refusal, and then its next reply.
pub fn read_long_value_in_calm(stage: &mut ClusterStage) {
    let write = format!("SETRANGE long {} x", VALUE_LEN - 1);
    if !stage.worlds()[0].plan().has(Feature::WorkingMemory) || !stage.is_done(&write) {
        return;
    }
    let mut readers = Vec::new();
    // Clients of one node compete for its memory, and for that of the member that it calls.
    let nodes = [stage.any_node(), stage.any_node()];
    for number in 0..READERS {
        let at = nodes[number % nodes.len()];
        let read = READS[number % READS.len()];
        readers.push(stage.send_lines(at, &format!("{SELECT}; {read}; ECHO end")));
    }
    stage.pass(Duration::from_millis(5));
    (0..stage.worlds().len()).for_each(|group| stage.cluster.groups.break_links_to(group));
    stage.hang_up(&readers.remove(0));
    stage.wait("a streamed reply survives its link", RECOVERY_MAX, |stage| {
        readers.iter().all(|reader| stage.replies_so_far(reader).is_some())
    });
    let value = Seen::Value([&vec![0_u8; VALUE_LEN - 1][..], &b"x"[..]].concat());
    for (number, reader) in readers.iter().enumerate() {
        let Some(mut replies) = stage.replies_so_far(reader) else { return };
        let is_in_order = replies.pop() == Some(Ok(Seen::Value(b"end".to_vec())));
        let is_right = replies.pop().is_some_and(|reply| match reply {
            Ok(Seen::List(items)) => items.first() == Some(&value),
            Ok(seen) => seen == value,
            Err(error) => is_unserved(&error) || error.starts_with("UNKNOWN"),
        });
        if !is_in_order || !is_right {
            stage.fail("a long reply is whole, and in its place", format!("reader {number}"));
        }
    }
    if running(stage).any(|it| it.writer.store().working_memory().shortages() > 0) {
        stage.worlds_mut().coverage.count("runs that were short of working memory");
    }
    stage.is_done("DEL long");
}

/// True if no node has a reservation or waits for one, keeps a reply, or holds up a link.
pub fn is_working_memory_free(stage: &ClusterStage) -> bool {
    let is_free = |process: &Process| {
        process.writer.store().working_memory().used() == 0
            && process.writer.store().working_memory().waiting() == 0
            && process.call_reader.is_idle()
            && process.groups.as_ref().is_none_or(|it| !it.groups.has_streamed_replies())
    };
    running(stage).all(is_free)
}

fn running(stage: &ClusterStage) -> impl Iterator<Item = &Process> {
    let nodes = stage.worlds().iter().flat_map(|world| world.nodes());
    nodes.filter_map(|node| node.process.as_ref())
}
