//! The keys that a run has written, and their removal from a live cluster.

use nodesync_client::{Connection, Reply, encode};

use crate::tools::bench::args::{BenchPlan, SessionMode};
use crate::tools::bench::keys::{KEY_BYTES, KeyNames};
use crate::tools::bench::request::Operations;
use crate::tools::watch::Watch;

/// Keys of one DEL, and requests sent at once. A DEL of many keys would hold up other clients.
const DEL_KEYS: usize = 64;
const DELS: usize = 16;

/// The keys that were written so far.
#[derive(Debug, Default)]
pub struct Leftovers {
    /// The keys below this number were written before the load.
    pub preloaded: u64,
    /// The operations of the load, of each thread in each run.
    pub sent: Vec<Operations>,
}

impl Leftovers {
    /// True if nothing was written.
    pub fn is_empty(&self) -> bool {
        self.preloaded == 0 && self.sent.is_empty()
    }

    /// The numbers of the keys, of `all` possible ones; some may come several times.
    fn numbers(&self, all: u64) -> Box<dyn Iterator<Item = u64> + '_> {
        let sent = self.sent.iter().map(|sent| sent.count.saturating_mul(sent.keys));
        let sent = sent.fold(0, u64::saturating_add);
        // Deleting a key that was never written is cheaper than deleting one several times.
        if self.preloaded.saturating_add(sent) >= all {
            return Box::new(0..all);
        }
        Box::new((0..self.preloaded).chain(self.sent.iter().flat_map(Operations::written)))
    }

    /// Deletes the keys. The second signal ends it early.
    ///
    /// # Errors
    /// In words.
    pub fn remove(
        &self,
        plan: &BenchPlan,
        client: &mut Connection,
        watch: &mut Watch,
    ) -> Result<(), String> {
        // A node's sessions may be eventual by default, and a server of another kind knows no WITH.
        let named = plan.modes != [SessionMode::Default];
        let command: &[&[u8]] = if named { &[b"WITH", b"strong", b"DEL"] } else { &[b"DEL"] };
        let names = KeyNames::new(plan.seed);
        let mut numbers = self.numbers(plan.keys).map(|number| names.name(number));
        let (mut removed, mut bytes) = (0, Vec::new());
        watch.begin_to_count(0, "keys removed");
        loop {
            let mut requests = 0;
            bytes.clear();
            while requests < DELS {
                let keys: Vec<[u8; KEY_BYTES]> = numbers.by_ref().take(DEL_KEYS).collect();
                if keys.is_empty() {
                    break;
                }
                let words = command.iter().copied().chain(keys.iter().map(|key| &key[..]));
                encode(&words.collect::<Vec<_>>(), &mut bytes);
                (requests, removed) = (requests + 1, removed + keys.len() as u64);
            }
            if requests == 0 {
                return Ok(());
            }
            client.send(&bytes).map_err(|error| error.to_string())?;
            for _ in 0..requests {
                match client.receive().map_err(|error| error.to_string())? {
                    Reply::Integer(_) => {}
                    other => return Err(format!("DEL: {other:?}")),
                }
            }
            if watch.must_abort() {
                return Err("stopped".into());
            }
            watch.show_at(removed, String::new());
        }
    }
}
