//! In calm, clients read more than the working memory holds, while links break and readers leave.

use std::time::Duration;

use super::federation::Federation;
use crate::features::Feature;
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

impl Federation {
    /// Each reader that stays gets the whole value or a refusal, and then its next reply.
    pub fn read_long_value_in_calm(&mut self) {
        let write = format!("SETRANGE long {} x", VALUE_LEN - 1);
        if !self.worlds[0].plan().has(Feature::WorkingMemory) || !self.is_done(&write) {
            return;
        }
        let mut readers = Vec::new();
        // Clients of one node compete for its memory, and for that of the member that it calls.
        let nodes = [self.any_node(), self.any_node()];
        for number in 0..READERS {
            let at = nodes[number % nodes.len()];
            let read = READS[number % READS.len()];
            readers.push(self.send_lines(at, &format!("{SELECT}; {read}; ECHO end")));
        }
        self.pass(Duration::from_millis(5));
        (0..self.worlds.len()).for_each(|group| self.break_links_to(group));
        self.hang_up(&readers.remove(0));
        self.wait("a streamed reply survives its link", RECOVERY_MAX, |cluster| {
            readers.iter().all(|reader| cluster.replies_so_far(reader).is_some())
        });
        let value = Seen::Value([&vec![0_u8; VALUE_LEN - 1][..], &b"x"[..]].concat());
        for (number, reader) in readers.iter().enumerate() {
            let Some(mut replies) = self.replies_so_far(reader) else { return };
            let is_in_order = replies.pop() == Some(Ok(Seen::Value(b"end".to_vec())));
            let is_right = replies.pop().is_some_and(|reply| match reply {
                Ok(Seen::List(items)) => items.first() == Some(&value),
                Ok(seen) => seen == value,
                Err(error) => is_unserved(&error) || error.starts_with("UNKNOWN"),
            });
            if !is_in_order || !is_right {
                self.fail("a long reply is whole, and in its place", format!("reader {number}"));
            }
        }
        if self.running().any(|it| it.writer.store().working_memory().shortages() > 0) {
            self.coverage.count("runs that were short of working memory");
        }
        self.is_done("DEL long");
    }

    /// Sends a command to any node, and waits. False if it gets an error.
    pub(super) fn is_done(&mut self, line: &str) -> bool {
        let at = self.any_node();
        let client = self.send_lines(at, &format!("{SELECT}; {line}"));
        self.wait("fresh requests end", RECOVERY_MAX, |it| it.replies_so_far(&client).is_some());
        self.replies_so_far(&client).is_some_and(|replies| replies.iter().all(Result::is_ok))
    }

    /// True if no node has a reservation or waits for one, keeps a reply, or holds up a link.
    pub fn is_working_memory_free(&self) -> bool {
        let is_free = |process: &Process| {
            process.writer.store().working_memory().used() == 0
                && process.writer.store().working_memory().waiting() == 0
                && process.call_reader.is_idle()
                && process.groups.as_ref().is_none_or(|it| !it.groups.has_streamed_replies())
        };
        self.running().all(is_free)
    }

    fn running(&self) -> impl Iterator<Item = &Process> {
        let nodes = self.worlds.iter().flat_map(|world| world.nodes());
        nodes.filter_map(|node| node.process.as_ref())
    }
}
