//! Clients that count: a lost, doubled or failed write shows at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::client::Resp;
use super::cluster::Node;
use super::groups::{LOWER, UPPER, key_in};
use super::{SOON, eventually};

/// A way to count in one key. `KEY` stands for its name.
#[derive(Clone, Copy)]
pub struct Counter {
    /// The command that adds one, and replies with the new count.
    pub add: &'static [&'static str],
    /// The command that replies with the count.
    pub read: &'static [&'static str],
}

impl Counter {
    /// Counts in a string.
    pub const STRING: Counter = Counter { add: &["INCR", "KEY"], read: &["GET", "KEY"] };
}

/// The key of a counter, and the count that it must have.
struct Count {
    counter: Counter,
    key: String,
    expected: u64,
}

/// Runs a command of a counter, and returns the count in its reply.
#[track_caller]
fn call(client: &mut Resp, words: &[&str], key: &str, is_retried: fn(&str) -> bool) -> u64 {
    let words: Vec<&str> =
        words.iter().map(|&word| if word == "KEY" { key } else { word }).collect();
    let reply = eventually("the command is served", SOON, || {
        Some(client.call(&words).unwrap()).filter(|reply| !reply.error().is_some_and(is_retried))
    });
    reply.number().unwrap_or_else(|| panic!("{words:?}: {reply:?}"))
}

/// Clients of one node that count, each on its own, and accept no error.
pub struct Counting {
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Vec<Count>>>,
    is_retried: fn(&str) -> bool,
}

impl Counting {
    /// Starts this many clients, each of which uses all counters in turn. The keys of every second
    /// client are in the upper half of the slots.
    pub fn start(node: &Node, clients: usize, counters: &[Counter]) -> Counting {
        Counting::retrying(node, clients, counters, |_| false)
    }

    /// Starts clients that repeat a command after the errors that `is_retried` selects.
    pub fn retrying(
        node: &Node,
        clients: usize,
        counters: &[Counter],
        is_retried: fn(&str) -> bool,
    ) -> Counting {
        let stop = Arc::new(AtomicBool::new(false));
        let client = |number: usize| {
            let (mut client, stop) = (node.resp(), Arc::clone(&stop));
            let slots = if number.is_multiple_of(2) { LOWER } else { UPPER };
            let tag = key_in(slots, &format!("count-{}-{number}", node.port));
            let count = |(at, &counter): (usize, &Counter)| {
                let key = format!("{{{tag}}}{at}");
                Count { counter, expected: call(&mut client, counter.read, &key, is_retried), key }
            };
            let mut counts: Vec<Count> = counters.iter().enumerate().map(count).collect();
            std::thread::spawn(move || {
                loop {
                    for Count { counter, key, expected } in &mut counts {
                        *expected += 1;
                        let started = Instant::now();
                        assert_eq!(
                            call(&mut client, counter.add, key, is_retried),
                            *expected,
                            "{key}"
                        );
                        // The slower the machine, the lighter the load.
                        std::thread::sleep(Duration::from_millis(1) + started.elapsed());
                    }
                    if stop.load(Ordering::Relaxed) {
                        return counts;
                    }
                }
            })
        };
        Counting { clients: (0..clients).map(client).collect(), stop, is_retried }
    }

    /// Stops the clients. `node` must have their counts.
    #[track_caller]
    pub fn finish(self, node: &Node) {
        self.stop.store(true, Ordering::Relaxed);
        let mut reader = node.resp();
        for client in self.clients {
            for Count { counter, key, expected } in client.join().expect("no request failed") {
                assert_eq!(
                    call(&mut reader, counter.read, &key, self.is_retried),
                    expected,
                    "{key}"
                );
            }
        }
    }
}
