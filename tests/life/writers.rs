//! Clients that write new keys at all nodes in turn, and remember each acknowledged one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nodesync::client::{Connection, Options};
use parking_lot::Mutex;

/// Each value has these words, which no file outside of a data directory may show.
pub const CARD: &str = "card-4111-1111";

const CLIENTS: usize = 2;

/// The pause after each write.
const PAUSE: Duration = Duration::from_millis(20);

/// A client goes on to the next node after this many writes.
const WRITES_PER_CONNECTION: usize = 25;

/// The value of a key.
pub fn value_of(key: &str) -> String {
    format!("{CARD} of {key}")
}

#[derive(Default)]
struct Shared {
    /// The addresses of the nodes, and the way to log in.
    settings: Mutex<(Vec<String>, Options)>,
    /// In the order of their replies.
    acknowledged: Mutex<Vec<String>>,
    /// Held for each write, and its record.
    in_flight: [Mutex<()>; CLIENTS],
    has_ended: AtomicBool,
}

pub struct Writers {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    /// The clients wait until they are configured.
    pub fn start() -> Writers {
        let shared = Arc::new(Shared::default());
        let spawn = |client| {
            let shared = Arc::clone(&shared);
            thread::spawn(move || write(&shared, client))
        };
        Writers { threads: (0..CLIENTS).map(spawn).collect(), shared }
    }

    /// The settings hold from each client's next connection on.
    pub fn configure(&self, addresses: Vec<String>, options: Options) {
        *self.shared.settings.lock() = (addresses, options);
    }

    pub fn count(&self) -> usize {
        self.shared.acknowledged.lock().len()
    }

    pub fn acknowledged(&self) -> Vec<String> {
        self.shared.acknowledged.lock().clone()
    }

    /// Gives up the writes after the first `count`. Call it while all nodes are down.
    pub fn forget_after(&self, count: usize) {
        // A reply may still be on its way.
        self.shared.in_flight.iter().for_each(|write| drop(write.lock()));
        self.shared.acknowledged.lock().truncate(count);
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.shared.has_ended.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().unwrap());
    }
}

fn write(shared: &Shared, client: usize) {
    let mut keys = (0..).map(|number| format!("invoice:{client}:{number}"));
    for turn in (client..).take_while(|_| !shared.has_ended.load(Ordering::Relaxed)) {
        thread::sleep(PAUSE);
        let (addresses, options) = shared.settings.lock().clone();
        let Some(address) = addresses.get(turn % addresses.len().max(1)) else { continue };
        let Ok(mut node) = Connection::connect(address, &options) else { continue };
        for key in keys.by_ref().take(WRITES_PER_CONNECTION) {
            let in_flight = shared.in_flight[client].lock();
            if !node.call(&["SET", &key, &value_of(&key)]).is_ok_and(|reply| reply.is_ok()) {
                break;
            }
            shared.acknowledged.lock().push(key);
            drop(in_flight);
            thread::sleep(PAUSE);
        }
    }
}
