//! A store with the data of one size, and the measurement of requests on it.

use std::sync::Arc;

use nodesync::allocations;
use nodesync::commands::{Command, Cost, Estimate};
use nodesync::protocol::Limits;
use nodesync::store::{AppliedSizes, Store};
use nodesync::testing::replay::with_parsed;
use nodesync::types::{Consistency, WorkingMemory};
use nodesync::values::steps;

use crate::driven::{Driven, request};
use crate::language::{Request, requests};
use crate::lines_of;

/// Requests arrive in pieces of this length, as from a socket.
const PIECE_LEN: usize = 4 << 10;

/// What requests have taken, from their bytes to the bytes of their replies.
#[derive(Clone, Copy, Debug)]
pub struct Counts {
    /// See [`steps`].
    pub steps: u64,
    /// The bytes of all allocations.
    pub allocated: u64,
    /// The most bytes that were allocated and not yet freed.
    pub held: u64,
}

/// The counts of a case, and what its commands have stated.
#[derive(Clone, Copy, Debug)]
pub struct Measured {
    pub counts: Counts,
    /// The cost that the commands have stated before they ran.
    pub stated: Cost,
    /// The work that the store has noted while it applied them. It makes a snapshot due.
    pub effort: u64,
    /// The change of the size that `maxmemory` bounds.
    pub growth: i64,
    pub has_written: bool,
    pub request_len: u64,
    pub reply_len: u64,
}

/// A connection on a store with the data of size `n`.
pub struct Bench {
    n: usize,
    driven: Driven,
    /// The limits of its next connections.
    limits: Limits,
    /// The lines of `data.txt`: a key, and the requests that make it.
    data: Vec<(String, String)>,
    /// The replies to the latest requests.
    output: Vec<u8>,
}

impl Bench {
    pub fn new(n: usize) -> Bench {
        let driven = Driven::new(Limits::default(), None);
        // A node notes all changes, for CHANGES.
        driven.node.store.borrow_mut().writer.want_changes(true);
        driven.node.store.borrow_mut().writer.derive_indexes();
        let pair = |line: &String| {
            let (key, text) = line.split_once(' ').expect("a key and its requests");
            (key.to_owned(), text.to_owned())
        };
        let data = lines_of("data.txt").iter().map(pair).collect();
        Bench { n, driven, limits: Limits::default(), data, output: Vec::new() }
    }

    /// Counts the requests of a case, in a new connection on fresh data.
    pub fn measure(&mut self, text: &str) -> Result<Measured, String> {
        self.reconnect();
        self.refresh(text)?;
        let (preparation, measured) = text.split_once("=>").unwrap_or(("", text));
        self.run(preparation)?;
        let measured = requests(measured, self.n);
        let bytes = self.encode(&measured);
        // The input buffer shrinks in steps after a long request. That is not the case's work.
        for _ in 0..8 {
            self.run("PING")?;
        }
        let store = self.driven.node.store.borrow().writer.store();
        let (size, changes) = (store.stats().memory(), store.counters.changes());
        store.counters.take_work();
        self.driven.node.store.borrow_mut().stated = Some(Cost::default());
        let before = steps::counted();
        let memory = allocations::measure(|| self.serve(&bytes));
        let steps = steps::counted() - before;
        let stated = self.driven.node.store.borrow_mut().stated.take();
        let stated = stated.filter(|cost| *cost != Cost::default());
        let stated = stated.unwrap_or_else(|| cost_of_reads(&store, &measured));
        self.check(&measured)?;
        Ok(Measured {
            counts: Counts { steps, allocated: memory.total, held: memory.peak },
            stated,
            effort: store.counters.take_work(),
            growth: store.stats().memory().cast_signed() - size.cast_signed(),
            has_written: store.counters.changes() > changes,
            request_len: bytes.len() as u64,
            reply_len: self.output.len() as u64,
        })
    }

    /// Runs requests; returns their replies.
    pub fn run(&mut self, text: &str) -> Result<&[u8], String> {
        let requests = requests(text, self.n);
        let bytes = self.encode(&requests);
        self.serve(&bytes);
        self.check(&requests).map(|()| &self.output[..])
    }

    pub fn working_memory(&self) -> Arc<WorkingMemory> {
        let store = self.driven.node.store.borrow().writer.store();
        Arc::clone(store.working_memory())
    }

    /// Lets the connections of the next cases draw on the store's pool, as those of a node do.
    pub fn share_working_memory(&mut self) {
        self.limits.working_memory = self.working_memory();
    }

    fn reconnect(&mut self) {
        let store = self.driven.node.store.take();
        self.driven = Driven::on(store.into(), self.limits.clone(), None, Consistency::Strong);
        drop(self.driven.node.store.borrow_mut().writer.take_garbage());
    }

    /// Makes the keys that a case names as `data.txt` says, and deletes the key `new`.
    fn refresh(&mut self, text: &str) -> Result<(), String> {
        // No command may grow with keys that it does not name.
        if self.run("EXISTS other:1")? == b":0\r\n" {
            self.run("MSET n{other:# value}")?;
        }
        let words: Vec<_> = text.split([' ', '{', '}']).collect();
        for (key, making) in self.data.clone() {
            if !words.contains(&&key[..]) {
                continue;
            }
            if key.ends_with('#') {
                self.run(&making)?;
            } else if self.run(&format!("COPY original:{key} {key} REPLACE"))? == b":0\r\n" {
                self.run(&format!("DEL {key} ; {making} ; COPY {key} original:{key}"))?;
            }
        }
        self.run("DEL new").map(drop)
    }

    fn encode(&self, requests: &[Request]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for Request { words, .. } in requests {
            let words = words.iter().map(|word| match &word[..] {
                "$reply" => last_string(&self.output),
                word => word.as_bytes(),
            });
            bytes.extend(request(&words.collect::<Vec<_>>()));
        }
        bytes
    }

    fn serve(&mut self, bytes: &[u8]) {
        for piece in bytes.chunks(PIECE_LEN) {
            self.driven.receive(piece);
            self.driven.serve();
        }
    }

    /// Takes the replies. An unexpected error would make a case measure nothing.
    fn check(&mut self, requests: &[Request]) -> Result<(), String> {
        self.output = std::mem::take(&mut self.driven.output);
        drop(self.driven.take_log());
        let error = lines(&self.output).find(|(line, _)| line.starts_with(b"-"));
        match (error, requests.iter().any(|request| request.must_fail)) {
            (Some((error, _)), false) => Err(error.escape_ascii().to_string()),
            (None, true) => Err("it has not failed".to_owned()),
            _ => Ok(()),
        }
    }
}

/// The cost that the reads among these requests state. Walks and slow reads use the store directly,
/// so the node does not see them.
fn cost_of_reads(store: &Store, requests: &[Request]) -> Cost {
    let cost = |request: &Request| {
        let words: Vec<&[u8]> = request.words.iter().map(|word| word.as_bytes()).collect();
        let estimate = |read: &Command<'_>| Estimate::new(AppliedSizes(Some(store))).next(read);
        with_parsed(&words, |command| (!command.is_write()).then(|| estimate(&command))).ok()?
    };
    requests.iter().filter_map(cost).fold(Cost::default(), |sum, cost| sum + cost)
}

/// The lines of RESP2 replies, each with the string that it announces.
pub fn lines(mut output: &[u8]) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
    std::iter::from_fn(move || {
        let end = output.iter().position(|byte| *byte == b'\r')?;
        let line = &output[..end];
        let len = line.strip_prefix(b"$").and_then(|len| str::from_utf8(len).ok()?.parse().ok());
        let string = len.map(|len: usize| &output[end + 2..][..len]);
        output = &output[end + 2 + len.map_or(0, |len| len + 2)..];
        Some((line, string))
    })
}

fn last_string(output: &[u8]) -> &[u8] {
    lines(output).filter_map(|(_, string)| string).last().expect("a string was the reply")
}
