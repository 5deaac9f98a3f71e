//! The reader's terminal: paragraphs, the Enter key, and Ctrl-C.

use std::cell::Cell;
use std::io::{self, BufRead, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anstream::{AutoStream, ColorChoice};
use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};

use crate::stdio;
use crate::tools::exit::{INCONCLUSIVE, ToolError, VIOLATION};
use crate::tools::wrap::wrapped;

/// Columns of a page.
const WIDTH: usize = 80;
/// Columns of the words that begin a paragraph.
const LABEL: usize = 9;
/// Columns of a request that has its answer beside it.
const REQUEST: usize = 40;
/// Time between two looks at the signals, and between two attempts.
const TICK: Duration = Duration::from_millis(20);
/// Longest time until a cluster has done what a lesson waits for.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The terminal of a reader.
pub struct Stage {
    /// A message for each press of Enter; `None` if nobody presses it.
    enter: Option<Receiver<()>>,
    /// Set by Ctrl-C.
    must_stop: Arc<AtomicBool>,
    is_first: Cell<bool>,
    has_colours: bool,
}

impl Stage {
    /// Takes over the signals of this process, and the keyboard unless the lessons run by
    /// themselves.
    pub fn new(is_auto: bool) -> Result<Stage, ctrlc::Error> {
        let must_stop = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&must_stop);
        ctrlc::set_handler(move || stop.store(true, Ordering::Relaxed))?;
        let is_read = !is_auto && io::stdin().is_terminal();
        let has_colours = AutoStream::choice(&io::stdout()) != ColorChoice::Never;
        let enter = is_read.then(lines);
        Ok(Stage { enter, must_stop, is_first: Cell::new(true), has_colours })
    }

    /// True if there is a reader who presses Enter.
    pub fn is_interactive(&self) -> bool {
        self.enter.is_some()
    }

    /// Begins a lesson.
    pub fn title(&self, text: &str) -> Result<(), ToolError> {
        if !self.is_first.replace(false) {
            self.wait_for_enter("the next lesson")?;
            self.print("\n");
        }
        self.print(&format!("{}\n{}\n", self.bold(text), "=".repeat(text.len())));
        Ok(())
    }

    /// Says what there is.
    pub fn scene(&self, text: &str) {
        self.paragraph("", text);
    }

    /// Asks the reader for a prediction, and gives time for it.
    pub fn predict(&self, question: &str) -> Result<(), ToolError> {
        self.paragraph("PREDICT", question);
        self.wait_for_enter("see what happens")
    }

    /// Says what the lesson does now.
    pub fn act(&self, text: &str) {
        self.paragraph("ACT", text);
    }

    /// Shows lines as the cluster has produced them.
    pub fn show(&self, lines: &str) {
        for line in lines.lines() {
            let is_short = line.chars().count() <= WIDTH - LABEL;
            let parts = if is_short { vec![line.into()] } else { wrapped(line, WIDTH - LABEL - 4) };
            let line = format!("{:LABEL$}{}", "", parts.join(&format!("\n{:1$}", "", LABEL + 4)));
            self.print(&format!("{}\n", line.trim_end()));
        }
    }

    /// Shows a command to copy, on one line.
    pub fn show_command(&self, line: &str) {
        self.print(&format!("  {line}\n"));
    }

    /// Shows a request and its answer, on one line if they fit.
    pub fn show_answer(&self, request: &str, answer: &str) {
        let line = format!("{request:REQUEST$} {answer}");
        if line.chars().count() <= WIDTH - LABEL {
            self.show(&line);
        } else {
            self.show(&format!("{request}\n    {answer}"));
        }
    }

    /// Sums up what was seen.
    pub fn see(&self, text: &str) {
        self.paragraph("SEEN", text);
    }

    /// Explains it, after a moment for the reader's own explanation.
    pub fn explain(&self, text: &str) -> Result<(), ToolError> {
        self.wait_for_enter("why?")?;
        self.paragraph("WHY", text);
        Ok(())
    }

    /// Names the files where the reader finds more.
    pub fn read_on(&self, files: &[&str]) {
        self.paragraph("READ", &files.join(" "));
    }

    /// Repeats an attempt until it has a result. The error of the last attempt ends the lesson.
    pub fn until<T>(&self, mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, ToolError> {
        let begun = Instant::now();
        loop {
            match attempt() {
                Ok(result) => return Ok(result),
                Err(error) if begun.elapsed() > STEP_TIMEOUT => {
                    let seconds = STEP_TIMEOUT.as_secs();
                    return Err((VIOLATION, format!("still after {seconds} s: {error}")));
                }
                Err(_) => self.pause(TICK)?,
            }
        }
    }

    /// Waits, but not beyond Ctrl-C.
    pub fn pause(&self, time: Duration) -> Result<(), ToolError> {
        let end = Instant::now() + time;
        while !self.is_stopped()? && Instant::now() < end {
            thread::sleep(TICK.min(time));
        }
        Ok(())
    }

    fn wait_for_enter(&self, what: &str) -> Result<(), ToolError> {
        let Some(enter) = &self.enter else { return self.is_stopped().map(|_| ()) };
        self.print(&format!("\n[Enter: {what}] "));
        while !self.is_stopped()? {
            match enter.recv_timeout(TICK) {
                Err(RecvTimeoutError::Timeout) => {}
                // The end of the input: nobody will press Enter any more.
                Ok(()) | Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        Ok(())
    }

    /// False, or the error that ends all lessons.
    fn is_stopped(&self) -> Result<bool, ToolError> {
        if self.must_stop.load(Ordering::Relaxed) {
            return Err((INCONCLUSIVE, "stopped; all nodes have ended".into()));
        }
        Ok(false)
    }

    /// Prints words beside their label, wrapped to the width of a page.
    fn paragraph(&self, label: &str, text: &str) {
        let mut lines = wrapped(text, WIDTH - LABEL).into_iter();
        let first = lines.next().unwrap_or_default();
        self.print(&format!("\n{}{first}\n", self.bold(&format!("{label:LABEL$}"))));
        lines.for_each(|line| self.print(&format!("{:LABEL$}{line}\n", "")));
    }

    fn bold(&self, text: &str) -> String {
        if self.has_colours { format!("\x1b[1m{text}\x1b[0m") } else { text.into() }
    }

    /// Prints a text. A reader that has closed its end of a pipe has seen enough.
    fn print(&self, text: &str) {
        if !stdio::print(text) {
            self.must_stop.store(true, Ordering::Relaxed);
        }
    }
}

/// The lines that come from the keyboard. Their thread ends with the process.
fn lines() -> Receiver<()> {
    let (sender, receiver) = bounded(0);
    thread::spawn(move || {
        for line in io::stdin().lock().lines() {
            if line.is_err() || sender.send(()).is_err() {
                return;
            }
        }
    });
    receiver
}
