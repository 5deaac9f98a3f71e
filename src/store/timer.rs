//! The execution times of commands that may take long (`commands/timing.rs`). Only a node has an
//! observer, which brings the clock. No result depends on these times.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Database, NodeId, Outcome};
use nodesync_commands::{Command, Fingerprint};

/// A report costs some microseconds, so a shorter execution gets none.
const REPORTED_MIN: Duration = Duration::from_micros(100);

/// A report has at most this many words, which is as many as SLOWLOG shows.
const WORDS_MAX: usize = 32;

/// An execution that has just ended.
pub struct Execution<'a> {
    /// The name of its command, and its first arguments or keys.
    pub words: &'a [&'a [u8]],
    /// The number of all its words.
    pub word_count: usize,
    /// The fingerprint of its request.
    pub fingerprint: Fingerprint,
    /// Its time, without any wait before or after it.
    pub took: Duration,
    /// The node that has proposed its entry, if it has one.
    pub proposer: Option<NodeId>,
}

/// Takes executions, on the threads that have run them.
pub trait ExecutionObserver: Send + Sync {
    /// The present moment.
    fn now(&self) -> Now;

    /// True if it shows the keys of an execution that `took` this long.
    fn shows_keys(&self, took: Duration) -> bool;

    /// Records an execution.
    fn executed(&self, execution: &Execution<'_>);
}

/// Times executions for an observer. Without one its time stands still.
#[derive(Default)]
pub struct ExecutionTimer(OnceLock<Arc<dyn ExecutionObserver>>);

impl ExecutionTimer {
    /// Reports to this observer from now on, unless it has one already.
    pub fn report_to(&self, observer: Arc<dyn ExecutionObserver>) {
        self.0.get_or_init(|| observer);
    }

    /// The present moment.
    pub fn now(&self) -> Now {
        self.0.get().map_or(Now(0), |observer| observer.now())
    }

    /// Times a command that runs outside of the log.
    pub fn time(&self, command: &Command<'_>, run: &mut dyn FnMut() -> Outcome) -> Outcome {
        let began = self.now();
        let outcome = run();
        self.report_command(command, self.now().since(began), None);
        outcome
    }

    /// Reports the execution of a command. False if it was too short for that.
    pub fn report_command(
        &self,
        command: &Command<'_>,
        took: Duration,
        proposer: Option<NodeId>,
    ) -> bool {
        let Some(observer) = self.0.get().filter(|_| took >= REPORTED_MIN) else { return false };
        let name = command.display_name().to_ascii_uppercase();
        // The marker keeps a reader from taking the keys for the arguments, whose order may differ.
        let mut words: Vec<&[u8]> = vec![name.as_bytes(), b"(keys)"];
        let mut word_count = words.len();
        // The keys of a transaction cost a second decoding of all its commands.
        if observer.shows_keys(took) {
            command.for_each_key(&mut |key| {
                word_count += 1;
                if words.len() < WORDS_MAX {
                    words.push(Database::split(key).1);
                }
            });
        }
        if let [_name, _marker] = words[..] {
            words.pop();
            word_count = 1;
        }
        let fingerprint = command.fingerprint();
        observer.executed(&Execution { words: &words, word_count, fingerprint, took, proposer });
        true
    }

    /// Reports a script or a query that has run from `began` until now.
    pub fn report_words(&self, words: &mut dyn Iterator<Item = &[u8]>, began: Now) {
        let took = self.now().since(began);
        let Some(observer) = self.0.get().filter(|_| took >= REPORTED_MIN) else { return };
        let first: Vec<&[u8]> = (&mut *words).take(WORDS_MAX).collect();
        let mut word_count = 0;
        let mut all = first.iter().copied().chain(words).inspect(|_| word_count += 1);
        let fingerprint = Fingerprint::of_words(&mut all);
        let proposer = None;
        observer.executed(&Execution { words: &first, word_count, fingerprint, took, proposer });
    }
}
