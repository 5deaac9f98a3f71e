//! The log of the process: lines go through a bounded queue to one thread, which writes them to
//! standard error, or to `--logfile`.
//!
//! Standard error may be a pipe that is not read. Its 64 KB fill up, and then a write waits for
//! ever. So no other thread of the node writes there, not even the panic hook: a thread that logs
//! adds a line to the queue and continues. If the queue is full, lines are dropped and counted
//! (`log_lines_dropped` in INFO). Once the pipe is read again, the log shows their number at the
//! place where they are missing.
//!
//! At the end of the process the queue is written, for at most [`FLUSH_MAX`].
//!
//! The tools, and the program before the start, write directly: there is no node to block.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::panic::PanicHookInfo;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use log::Record;
use log::kv::{self, Key, VisitSource};
use nodesync_base::clock::wall_micros;
use nodesync_base::types::{NodeId, UnixTime};
use parking_lot::{Condvar, Mutex};
use rustix::event::{PollFd, PollFlags, poll};
use serde_json::{Map, Value};

use crate::config::{LogFormat, MARK_ROUTINE, ROUTINE_MARK};

/// The most bytes of waiting lines. Further lines are dropped.
const QUEUE_BYTES_MAX: usize = 1 << 20;

/// The longest time that the end of the process waits for the queue.
const FLUSH_MAX: Duration = Duration::from_secs(1);

/// Lines that were dropped since the start of the process.
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// The number of lines that were dropped since the start of the process.
pub(crate) fn dropped_lines() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// The id that the node has chosen after the log had begun.
static CHOSEN_ID: AtomicU32 = AtomicU32::new(0);

/// Sets the id for a log that began with [`LogStyle::node`] 0.
pub(crate) fn set_chosen_id(id: NodeId) {
    CHOSEN_ID.store(id.0, Ordering::Relaxed);
}

/// The queue of the process's [`Log`]. A program that embeds a node may have none.
static QUEUE: OnceLock<Arc<LineQueue>> = OnceLock::new();

/// Waits until the queued lines are written, for at most [`FLUSH_MAX`].
pub(crate) fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.wait_until_written(FLUSH_MAX);
    }
}

/// The file that gets the lines instead of standard error.
static FILE: OnceLock<PathBuf> = OnceLock::new();

/// Discards all further lines unless there is a log file. A daemon's standard error has no reader.
pub(crate) fn discard_unless_in_file() {
    let _ = FILE.set("/dev/null".into());
}

/// The log of a process.
pub struct Log {
    queue: Arc<LineQueue>,
}

impl Log {
    /// Starts the log. From here on, panics are logged too. Call it once in a process.
    ///
    /// # Errors
    /// The system cannot start the log thread.
    pub fn start(level: log::LevelFilter, style: LogStyle) -> io::Result<Log> {
        let queue = Arc::new(LineQueue { style, ..LineQueue::default() });
        let written = Arc::clone(&queue);
        thread::Builder::new().name("log".into()).spawn(move || written.write_out(write_line))?;
        let marks_routine = std::env::var_os(MARK_ROUTINE).is_some();
        env_logger::Builder::new()
            // CONFIG SET loglevel changes the level of the crate `log`, so this one lets all lines
            // through.
            .filter_level(log::LevelFilter::Trace)
            // The HTTP client would log signed URLs and credentials.
            .filter_module("ureq", log::LevelFilter::Off)
            .target(env_logger::Target::Pipe(Box::new(QueueWriter(Arc::clone(&queue)))))
            .format(move |out, record| {
                if marks_routine && is_routine(record) {
                    out.write_all(ROUTINE_MARK)?;
                }
                out.write_all(&style.line(record))
            })
            .init();
        log::set_max_level(level);
        let _ = QUEUE.set(Arc::clone(&queue));
        std::panic::set_hook(Box::new(log_panic));
        Ok(Log { queue })
    }

    /// Appends all further lines to a file. Call it once in a process.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn redirect(&self, file: &Path) -> io::Result<()> {
        open(file)?;
        let _ = FILE.set(file.to_owned());
        Ok(())
    }

    /// Writes all queued lines, and then `last`. Gives up after a second if standard error is not
    /// read.
    pub fn end(self, last: Option<&str>) {
        // `last` is the cause of the end. It is never dropped, even if the queue is full.
        if let Some(text) = last {
            self.queue.put(self.queue.style.last_line(text));
        }
        self.queue.wait_until_written(FLUSH_MAX);
        // Also write to standard error, so that the operator sees the cause without opening the
        // file.
        if let Some(text) = last.filter(|_| FILE.get().is_some()) {
            let _ = to_stderr(&self.queue.style.last_line(text));
        }
    }
}

/// The form of the lines.
///
/// Tagged: `HH:MM:SS [TAG       ] message`, in UTC. The tag is the log target of our own lines. The
/// lines of libraries have a module path as target, and get the tag `NodeSync`. JSON: an object
/// with `time`, `level`, `node`, `tag` and `message`, and for an event also its name and its
/// numbers.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogStyle {
    /// Tagged or JSON.
    pub format: LogFormat,
    /// True to begin tagged lines with the date and to show milliseconds.
    pub has_date: bool,
    /// True to highlight important tags in tagged lines.
    pub has_colours: bool,
    /// The id of the node. 0 if it chooses one when it starts.
    pub node: u32,
}

impl LogStyle {
    /// Formats a record as a line with the current time.
    fn line(&self, record: &Record<'_>) -> Vec<u8> {
        let tag = match record.target() {
            tag @ ("ELECTION" | "FAILURE" | "RECOVERED") => tag,
            _ => "NodeSync",
        };
        let now_ms = wall_micros() / 1000;
        // YYYY-MM-DD HH:MM:SS, and the time zone.
        let (time, millis) = (UnixTime(now_ms).to_string(), now_ms % 1000);
        let mut line = match self.format {
            LogFormat::Json => self.object(record, tag, UnixTime(now_ms).rfc3339()),
            LogFormat::Tagged => {
                let (on, off) = if self.has_colours { paint_of(tag) } else { ("", "") };
                let time = if self.has_date {
                    format!("{}.{millis:03}", &time[..19])
                } else {
                    time[11..19].to_owned()
                };
                format!("{time} [{on}{tag:<10}{off}] {}", record.args())
            }
        };
        line.push('\n');
        line.into_bytes()
    }

    fn object(&self, record: &Record<'_>, tag: &str, time: String) -> String {
        let mut fields = JsonFields(Map::new());
        // This fails only if the visitor fails, and ours does not.
        let _ = record.key_values().visit(&mut fields);
        let JsonFields(mut object) = fields;
        object.remove(ROUTINE_KEY);
        object.insert("time".into(), time.into());
        object.insert("level".into(), record.level().as_str().to_ascii_lowercase().into());
        let node = if self.node == 0 { CHOSEN_ID.load(Ordering::Relaxed) } else { self.node };
        object.insert("node".into(), node.into());
        object.insert("tag".into(), tag.into());
        object.insert("message".into(), record.args().to_string().into());
        Value::Object(object).to_string()
    }

    /// The line with the cause of the end of the process. It has no time.
    fn last_line(&self, text: &str) -> Vec<u8> {
        match self.format {
            LogFormat::Tagged => format!("{text}\n").into_bytes(),
            LogFormat::Json => self.failure(text),
        }
    }

    fn failure(&self, text: &str) -> Vec<u8> {
        let mut record = Record::builder();
        record.level(log::Level::Error).target("FAILURE");
        self.line(&record.args(format_args!("{text}")).build())
    }
}

/// The key that marks a routine record: one that every start or stop of a whole cluster may cause.
pub(crate) const ROUTINE_KEY: &str = "routine";

fn is_routine(record: &Record<'_>) -> bool {
    record.key_values().get(ROUTINE_KEY.into()).and_then(|value| value.to_bool()) == Some(true)
}

/// Collects the keys and values of a record. Numbers stay numbers.
struct JsonFields(Map<String, Value>);

impl<'a> VisitSource<'a> for JsonFields {
    fn visit_pair(&mut self, key: Key<'a>, value: kv::Value<'a>) -> Result<(), kv::Error> {
        let value = match value.to_borrowed_str() {
            Some(text) => text.into(),
            None => {
                let text = value.to_string();
                serde_json::from_str(&text).unwrap_or_else(|_| text.into())
            }
        };
        self.0.insert(key.to_string(), value);
        Ok(())
    }
}

/// The escape sequences before and after a tag. Important tags are highlighted.
fn paint_of(tag: &str) -> (&'static str, &'static str) {
    match tag {
        "FAILURE" => ("\x1b[1;31m", "\x1b[0m"),
        "RECOVERED" => ("\x1b[32m", "\x1b[0m"),
        "ELECTION" => ("\x1b[1;33m", "\x1b[0m"),
        _ => ("", ""),
    }
}

/// Replaces the default hook, which would write to standard error and could wait there.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let name = thread.name().unwrap_or("?");
    log::error!(target: "FAILURE", "thread {name}: {}", panic.to_string().replace('\n', " "));
    let backtrace = std::backtrace::Backtrace::capture();
    if backtrace.status() == std::backtrace::BacktraceStatus::Captured {
        log::error!(target: "FAILURE", "{backtrace}");
    }
    // A panic of the main thread ends the process, so wait until the log is written.
    if name == "main" {
        flush();
    }
}

fn open(file: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(file)
}

fn write_line(line: &[u8]) -> io::Result<()> {
    match FILE.get() {
        // Redis opens its file for each line too, so its rules for logrotate send no signal.
        Some(file) => open(file)?.write_all(line),
        None => to_stderr(line),
    }
}

/// Writes a line to standard error and waits until it is taken. It does not use [`io::stderr`]: a
/// thread that waits there holds a lock, and every other writer would wait for it.
fn to_stderr(line: &[u8]) -> io::Result<()> {
    let (stderr, mut rest) = (io::stderr(), line);
    while !rest.is_empty() {
        match rustix::io::write(&stderr, rest).map_err(io::Error::from) {
            Ok(len) => rest = &rest[len..],
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            // Another process with the same pipe has made it non-blocking.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                let _ = poll(&mut [PollFd::new(&stderr, PollFlags::OUT)], None);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Passes complete lines to the queue.
struct QueueWriter(Arc<LineQueue>);

impl Write for QueueWriter {
    /// Takes one line, because `env_logger` writes each record with one call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.try_put(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The lines that wait for the log thread.
#[derive(Default)]
struct LineQueue {
    style: LogStyle,
    state: Mutex<QueueState>,
    /// Signalled when a line was added, and when all lines are written.
    changed: Condvar,
}

#[derive(Default)]
struct QueueState {
    lines: VecDeque<Vec<u8>>,
    /// The length of all lines in the queue.
    bytes: usize,
    /// The number of dropped lines since the log last reported it.
    dropped: u64,
    /// True while the log thread writes a line that is no longer in the queue.
    is_writing: bool,
}

impl QueueState {
    fn put(&mut self, line: Vec<u8>) {
        self.bytes += line.len();
        self.lines.push_back(line);
    }

    /// Adds a line with the number of dropped lines, at the place where they are missing.
    fn tell_dropped(&mut self, style: &LogStyle) {
        if let count @ 1.. = std::mem::take(&mut self.dropped) {
            let text = format!("{count} lines of this log were dropped: its reader was too slow");
            self.put(style.failure(&text));
        }
    }
}

impl LineQueue {
    /// Adds a line, or drops it if the queue is full. Never waits.
    fn try_put(&self, line: &[u8]) {
        let mut state = self.state.lock();
        // After an overflow, accept lines again only when half of the queue is free. Otherwise the
        // log would consist of gaps.
        let bytes_max = if state.dropped > 0 { QUEUE_BYTES_MAX / 2 } else { QUEUE_BYTES_MAX };
        if state.bytes + line.len() > bytes_max {
            state.dropped += 1;
            DROPPED.fetch_add(1, Ordering::Relaxed);
            return;
        }
        state.tell_dropped(&self.style);
        state.put(line.to_vec());
        drop(state);
        self.changed.notify_all();
    }

    /// Adds a line even if the queue is full.
    fn put(&self, line: Vec<u8>) {
        self.state.lock().put(line);
        self.changed.notify_all();
    }

    /// Writes lines for ever.
    fn write_out(&self, mut write: impl FnMut(&[u8]) -> io::Result<()>) {
        loop {
            // If the other end is closed, the line is lost, just as if it were not read.
            if write(&self.next()).is_err() {
                DROPPED.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Waits for a line and takes it.
    fn next(&self) -> Vec<u8> {
        let mut state = self.state.lock();
        state.is_writing = false;
        loop {
            // All earlier lines are written, so this is the place of the dropped lines.
            if state.lines.is_empty() {
                state.tell_dropped(&self.style);
            }
            if let Some(line) = state.lines.pop_front() {
                state.bytes -= line.len();
                state.is_writing = true;
                return line;
            }
            self.changed.notify_all();
            self.changed.wait(&mut state);
        }
    }

    /// Waits until all lines are written, for at most `limit`. True if they are.
    fn wait_until_written(&self, limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        let mut state = self.state.lock();
        while !state.lines.is_empty() || state.is_writing || state.dropped > 0 {
            if self.changed.wait_until(&mut state, deadline).timed_out() {
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use crossbeam_channel::{Receiver, bounded, unbounded};

    use super::*;

    /// A queue whose thread writes a line into the channel for each permission that it gets.
    fn queue_with_reader() -> (Arc<LineQueue>, crossbeam_channel::Sender<()>, Receiver<String>) {
        let queue = Arc::<LineQueue>::default();
        let (permit, permitted) = unbounded();
        let (written, lines) = unbounded();
        let writing = Arc::clone(&queue);
        thread::spawn(move || {
            writing.write_out(|line| {
                let _ = permitted.recv();
                let _ = written.send(String::from_utf8(line.to_vec()).unwrap());
                Ok(())
            });
        });
        (queue, permit, lines)
    }

    #[test]
    fn a_log_that_nobody_reads_drops_lines_tells_how_many_and_never_waits() {
        let (queue, permit, lines) = queue_with_reader();
        let text = "x".repeat(1023) + "\n";
        let put = 3 * QUEUE_BYTES_MAX / text.len();
        (0..put).for_each(|_| queue.try_put(text.as_bytes()));
        assert!(queue.state.lock().bytes <= QUEUE_BYTES_MAX);
        assert!(!queue.wait_until_written(Duration::from_millis(1)));
        // The reader continues. Lines are accepted again once half of the queue is free.
        (0..put).for_each(|_| permit.send(()).unwrap());
        let limit = Duration::from_secs(30);
        while queue.state.lock().bytes > QUEUE_BYTES_MAX / 4 {
            thread::yield_now();
        }
        queue.try_put(b"after\n");
        let read: Vec<String> =
            std::iter::from_fn(|| lines.recv_timeout(limit).ok().filter(|l| l != "after\n"))
                .collect();
        let (last, whole) = read.split_last().unwrap();
        assert!(whole.iter().all(|line| *line == text));
        let missing = put - whole.len();
        assert!(missing > put / 2 && last.contains(&format!(" {missing} lines ")), "{last}");
        assert!(queue.wait_until_written(limit));
    }

    #[test]
    fn dropped_lines_are_told_though_no_further_line_follows() {
        let (queue, permit, lines) = queue_with_reader();
        queue.try_put(b"first\n");
        queue.try_put(&vec![b'x'; QUEUE_BYTES_MAX + 1]);
        (0..2).for_each(|_| permit.send(()).unwrap());
        let limit = Duration::from_secs(30);
        assert_eq!(lines.recv_timeout(limit).unwrap(), "first\n");
        assert!(lines.recv_timeout(limit).unwrap().contains(" 1 lines of this log were dropped"));
        assert!(queue.wait_until_written(limit));
    }

    #[test]
    fn the_last_line_gets_into_a_full_queue() {
        let (queue, permit, lines) = queue_with_reader();
        (0..3).for_each(|_| queue.try_put(&[b'x'; QUEUE_BYTES_MAX / 2]));
        queue.put(b"fatal\n".to_vec());
        (0..5).for_each(|_| permit.send(()).unwrap());
        let limit = Duration::from_secs(30);
        assert!(queue.wait_until_written(limit));
        assert!(lines.try_iter().any(|line| line == "fatal\n"));
    }

    #[test]
    fn lines_of_many_threads_come_out_whole() {
        let (queue, permit, lines) = queue_with_reader();
        let (begin, begun) = bounded::<()>(0);
        thread::scope(|scope| {
            for number in 0..8 {
                let (queue, begun) = (&queue, begun.clone());
                scope.spawn(move || {
                    let _ = begun.recv();
                    (0..100).for_each(|_| queue.try_put(format!("{number}\n").as_bytes()));
                });
            }
            drop(begin);
        });
        (0..800).for_each(|_| permit.send(()).unwrap());
        assert!(queue.wait_until_written(Duration::from_secs(30)));
        let mut read: Vec<String> = lines.try_iter().collect();
        read.sort();
        let expected: Vec<_> = (0..8).flat_map(|number| vec![format!("{number}\n"); 100]).collect();
        assert_eq!(read, expected);
    }
}
