//! The bad neighbour of `sharing.rs`: a user who fills its database, leaks connections, loads ever
//! more scripts and runs endless ones. Each habit has threads of its own, and ignores refusals.

use std::collections::VecDeque;
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::common::client::{Reply, Resp};
use crate::common::groups::{LOWER, UPPER, key_in};
use crate::common::{SOON, eventually};

pub const USER: &str = "greedy";
pub const DATABASE: &str = "3";

/// The length of each value.
pub const PAYLOAD_LEN: usize = 50_000;

/// The length of each loaded script. Six of them take over 80 % of the test's bound.
pub const SCRIPT_LEN: usize = 150_000;

/// The refused connections that stay open at each node. A leak closes none, but the test's process
/// has a limit on files.
const REFUSED_KEPT: usize = 120;

/// Endless scripts at each node. Without turns, these would delay the next script beyond its
/// time-out.
const ENDLESS_SCRIPTS: usize = 6;

/// The connections at each node that load scripts. Each load waits for its turn behind the user's
/// endless scripts, so one connection makes one in three seconds.
const LOADERS: usize = 6;

/// The pause between two requests of a habit, which leaves the processors to the nodes.
const PAUSE: Duration = Duration::from_millis(10);

/// The replies to one habit.
#[derive(Default)]
pub struct Tally {
    pub accepted: AtomicUsize,
    /// The errors that name the habit's limit.
    pub refused: AtomicUsize,
}

impl Tally {
    /// Counts a reply. A refusal has `limit` in its text.
    fn count(&self, reply: &Reply, limit: &str) {
        match reply.error() {
            None => _ = self.accepted.fetch_add(1, Ordering::Relaxed),
            Some(text) if text.contains(limit) => _ = self.refused.fetch_add(1, Ordering::Relaxed),
            Some(text) => eprintln!("{USER} expects {limit:?}, but gets: {text}"),
        }
    }
}

/// Waits until a count of a [`Tally`] has grown by `more`.
#[track_caller]
pub fn await_more(what: &str, count: &AtomicUsize, more: usize) {
    let goal = count.load(Ordering::Relaxed) + more;
    eventually(what, 4 * SOON, || (count.load(Ordering::Relaxed) >= goal).then_some(()));
}

/// The habits run until this is dropped.
#[derive(Default)]
pub struct Greedy {
    pub writes: Arc<Tally>,
    pub logins: Arc<Tally>,
    pub loads: Arc<Tally>,
    pub endless_scripts: Arc<Tally>,
    is_stopped: Arc<AtomicBool>,
    /// The connections on which a habit may be waiting for a reply.
    sockets: Vec<TcpStream>,
    threads: Vec<JoinHandle<()>>,
}

impl Greedy {
    /// Starts all habits at each of these nodes.
    pub fn start(ports: &[u16]) -> Greedy {
        let mut greedy = Greedy::default();
        let payload = || "x".repeat(PAYLOAD_LEN);
        for &port in ports {
            let refusal = format!("database {DATABASE}");
            greedy.repeat(port, greedy.writes.clone(), refusal, move |number| {
                vec!["SET".into(), format!("junk:{port}:{number}"), payload()]
            });
            for loader in 0..LOADERS {
                greedy.repeat(
                    port,
                    greedy.loads.clone(),
                    "maxmemory-scripts".into(),
                    move |number| {
                        let text = "x".repeat(SCRIPT_LEN);
                        let script = format!("return '{port}:{loader}:{number}:{text}'");
                        vec!["SCRIPT".into(), "LOAD".into(), script]
                    },
                );
            }
            // With two groups, half of these scripts are forwarded.
            for slots in [LOWER, UPPER].into_iter().cycle().take(ENDLESS_SCRIPTS) {
                let key = key_in(slots, "loop");
                greedy.repeat(port, greedy.endless_scripts.clone(), "time".into(), move |_| {
                    ["EVAL", "while true do end", "1", &key].map(String::from).into()
                });
            }
            // The leak comes last, or it would shut out the other habits.
            greedy.leak(port);
        }
        greedy
    }

    /// Sends numbered requests on one connection, until it is closed.
    fn repeat(
        &mut self,
        port: u16,
        tally: Arc<Tally>,
        limit: String,
        request: impl Fn(usize) -> Vec<String> + Send + 'static,
    ) {
        let mut client = Resp::connect(port).unwrap();
        assert_eq!(client.call(&["AUTH", USER, "secret"]).unwrap(), *"OK");
        assert_eq!(client.call(&["SELECT", DATABASE]).unwrap(), *"OK");
        self.sockets.push(client.stream().try_clone().unwrap());
        self.threads.push(thread::spawn(move || {
            for reply in (0..).map_while(|number| client.call(&request(number)).ok()) {
                tally.count(&reply, &limit);
                thread::sleep(PAUSE);
            }
        }));
    }

    /// Opens connections, and keeps them open whether or not their login succeeds.
    fn leak(&mut self, port: u16) {
        let (tally, is_stopped) = (self.logins.clone(), self.is_stopped.clone());
        self.threads.push(thread::spawn(move || {
            let (mut accepted, mut refused) = (Vec::new(), VecDeque::new());
            while !is_stopped.load(Ordering::Relaxed) {
                thread::sleep(PAUSE);
                let Ok(mut client) = Resp::connect(port) else { continue };
                let Ok(reply) = client.call(&["AUTH", USER, "secret"]) else { continue };
                tally.count(&reply, USER);
                if reply.is_ok() {
                    accepted.push(client);
                } else {
                    refused.push_front(client);
                    refused.truncate(REFUSED_KEPT);
                }
            }
        }));
    }
}

impl Drop for Greedy {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        for socket in &self.sockets {
            let _ = socket.shutdown(Shutdown::Both);
        }
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
