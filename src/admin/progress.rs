//! One line of progress on a terminal, which the next one overwrites.

use std::io::{self, IsTerminal, Read};
use std::time::{Duration, Instant};

/// The time between two lines.
const INTERVAL: Duration = Duration::from_millis(250);

/// The control sequence that erases the rest of a line.
const ERASE: &str = "\x1b[K";

/// The line. It is erased when this value is dropped.
pub struct Progress {
    next_at: Instant,
}

impl Progress {
    /// `None` unless standard error is a terminal.
    pub fn new() -> Option<Progress> {
        io::stderr().is_terminal().then(|| Progress { next_at: Instant::now() })
    }

    /// A line with a fixed text.
    pub fn with(text: &str) -> Option<Progress> {
        Progress::new().inspect(|_| eprint!("{text}{ERASE}\r"))
    }

    /// Erases any line of progress, so that other text can follow.
    pub fn erase() {
        drop(Progress::new());
    }

    /// Shows a text, unless the previous one is recent.
    pub fn show(&mut self, text: impl FnOnce() -> String) {
        if Instant::now() >= self.next_at {
            eprint!("{}{ERASE}\r", text());
            self.next_at = Instant::now() + INTERVAL;
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        eprint!("{ERASE}");
    }
}

/// A reader that shows how much of it has been read.
pub struct Metered<R> {
    input: R,
    name: String,
    read: u64,
    /// The length of a file; 0 for a pipe.
    total: u64,
    progress: Option<Progress>,
}

impl<R> Metered<R> {
    pub fn new(input: R, name: String, total: u64) -> Metered<R> {
        Metered { input, name, read: 0, total, progress: Progress::new() }
    }
}

impl<R: Read> Read for Metered<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let len = self.input.read(bytes)?;
        self.read += len as u64;
        let Metered { name, read, total, .. } = self;
        if let Some(progress) = &mut self.progress {
            progress.show(|| match (*read * 100).checked_div(*total) {
                Some(percent) => format!("{name}: {percent} % of {} MiB", *total >> 20),
                None => format!("{name}: {} MiB", *read >> 20),
            });
        }
        Ok(len)
    }
}
