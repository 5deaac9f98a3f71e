//! Detects the protocol of a connection that begins with plain text.
//!
//! A person or a script uses NodeSync's *line protocol*, in which the value of a SET is the rest of
//! the line. But `redis-cli --pipe` sends Redis's inline commands, with quotes and options: `SET a
//! "b c" EX 9`. Both begin alike, and the first reply must already have the right form. Only the
//! *end mark* tells them apart: an ECHO in RESP that `redis-cli --pipe` sends last.
//!
//! So if a connection begins with a write, the node reads ahead before it answers. The end mark
//! means inline commands. The end of the input means the line protocol. A pause also means the line
//! protocol, because the client may be waiting for its replies.
//!
//! A slow source of `redis-cli --pipe` pauses too, and the line protocol would store its quotes and
//! options as values. So the node goes on reading if the lines look like a [`BulkLoad`]. At the
//! limits [`READ_AHEAD_BYTES_MAX`] and [`READ_AHEAD_MAX`], a bulk load counts as inline commands.

use std::time::Duration;

use memchr::{memchr, memchr_iter, memmem, memrchr};
use nodesync_base::types::UnixTime;
use nodesync_commands::table::Args;
use nodesync_protocol::ConnState;
use nodesync_protocol::command::{self, CommandSpec, Handler};
use nodesync_protocol::framing::inline::unquote;

/// The most bytes that the node reads ahead.
const READ_AHEAD_BYTES_MAX: usize = 64 << 20;

/// The longest time for which the node reads ahead, however fast the bytes come.
const READ_AHEAD_MAX: Duration = Duration::from_secs(10);

/// The time that any client has to send more. `redis-cli --pipe` sends its end mark within
/// microseconds after the last line.
const GRACE_PERIOD: Duration = Duration::from_millis(20);

/// The time that each line adds to the grace period. A file earns enough to outlast a busy
/// processor or a slow network. A client that sends a line now and then earns next to nothing.
const GRACE_PER_LINE: Duration = Duration::from_millis(2);

/// The shortest wait for more bytes. It finds the bytes that arrived while the node was busy.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// The longest wait for more bytes. It is below the shortest time-out of netcat (`nc -w 1`).
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// A program writes whole pages into a pipe, so it does not pause before this many bytes.
const LOAD_BYTES_MIN: usize = 4 << 10;

/// The number of bytes at the start of the input that are parsed to recognize a [`BulkLoad`].
const SAMPLE_BYTES: usize = 64 << 10;

/// The bytes that `redis-cli --pipe` sends after its input. A random text of 20 bytes follows.
const END_MARK: &[u8] = b"\r\n*2\r\n$4\r\nECHO\r\n$20\r\n";

/// The protocol that the first bytes of a connection show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detection {
    /// The line protocol of a person or a script.
    LineProtocol,
    /// Redis's inline commands.
    Inline,
    /// The first line is not complete.
    Incomplete,
    /// Not known yet: wait this long for more bytes, then ask again.
    Unclear(Duration),
}

/// Many lines, all of which Redis would accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BulkLoad {
    /// The lines would also make sense in the line protocol.
    Plain,
    /// A SET has options, such as `EX 60`. The line protocol knows none.
    WithOptions,
}

/// The search for the end mark. It looks at each byte once, however many reads bring the bytes.
#[derive(Debug, Default)]
pub(crate) struct ProtocolDetector {
    /// The number of bytes that were searched.
    searched: usize,
    /// The number of complete lines in those bytes.
    lines: usize,
    /// The time at which the first line was complete.
    since: UnixTime,
    /// True if the node has no memory to read further ahead.
    pub is_cut_short: bool,
}

impl ProtocolDetector {
    /// Detects the protocol. `bytes` are all bytes that the connection has received.
    pub(super) fn detect(&mut self, bytes: &[u8], state: &ConnState) -> Detection {
        let line_bytes_max = state.server_info.limits.line_bytes_max;
        let from = std::mem::replace(&mut self.searched, bytes.len());
        if self.lines == 0 {
            match memchr(b'\n', &bytes[from..]) {
                // The line is too long, and the line protocol will refuse it.
                None if bytes.len() >= line_bytes_max => return Detection::LineProtocol,
                None => return Detection::Incomplete,
                Some(end) if !begins_a_load(&bytes[..from + end]) => {
                    return Detection::LineProtocol;
                }
                Some(_) => self.since = state.node.clock,
            }
        }
        // The mark may have begun in the previous read.
        if memmem::find(&bytes[from.saturating_sub(END_MARK.len())..], END_MARK).is_some() {
            return Detection::Inline;
        }
        self.lines += memchr_iter(b'\n', &bytes[from..]).count();
        let has_paused = from == bytes.len();
        // Before AUTH a client must not fill the node's memory, and its writes are refused anyway.
        if !state.profile.is_authenticated && (has_paused || bytes.len() >= line_bytes_max) {
            return Detection::LineProtocol;
        }
        // A client that waits for a reply has ended its line.
        let is_within_line = !bytes.ends_with(b"\n");
        let waited = Duration::from_millis(state.node.clock.0.saturating_sub(self.since.0));
        let is_long = bytes.len() >= READ_AHEAD_BYTES_MAX;
        let is_overdue = waited >= READ_AHEAD_MAX;
        if has_paused || is_long || is_overdue {
            let is_load = match load_of(bytes) {
                Some(BulkLoad::WithOptions) => true,
                Some(BulkLoad::Plain) => !self.is_cut_short && (is_within_line || is_long),
                None => false,
            };
            if !is_load {
                return Detection::LineProtocol;
            }
            let is_at_bound = is_long || is_overdue || self.is_cut_short;
            return if is_at_bound { Detection::Inline } else { Detection::Unclear(PAUSE_MAX) };
        }
        if is_within_line {
            return Detection::Unclear(PAUSE_MAX);
        }
        let earned = GRACE_PERIOD + GRACE_PER_LINE * u32::try_from(self.lines).unwrap_or(u32::MAX);
        Detection::Unclear(earned.saturating_sub(waited).clamp(PAUSE_MIN, PAUSE_MAX))
    }

    /// The length to which the receive buffer may have to grow while the protocol is undecided.
    pub(super) fn needed(&self) -> usize {
        if self.lines > 0 { READ_AHEAD_BYTES_MAX } else { 0 }
    }
}

/// True if a load of data may begin with this line. Any other line is answered at once.
fn begins_a_load(line: &[u8]) -> bool {
    let is_first = |spec: &CommandSpec| spec.is_write() || matches!(spec.name, "select" | "multi");
    let name = line.split(u8::is_ascii_whitespace).find(|word| !word.is_empty());
    name.and_then(command::find).is_some_and(is_first)
}

/// The kind of bulk load that the first complete lines form, if any. A value of several words
/// without quotes rules a load out: for Redis, such a command has too many arguments.
fn load_of(bytes: &[u8]) -> Option<BulkLoad> {
    if bytes.len() < LOAD_BYTES_MIN {
        return None;
    }
    let sample = &bytes[..bytes.len().min(SAMPLE_BYTES)];
    let mut load = BulkLoad::Plain;
    let mut spans = Vec::new();
    for line in sample[..memrchr(b'\n', sample)?].split(|byte| *byte == b'\n') {
        let mut line = line.to_vec();
        spans.clear();
        unquote(&mut line, &mut spans)?;
        let args = Args::new(&line, &spans);
        let Some(name) = args.rest(0).next() else { continue };
        let spec = command::find(name)?.resolve(args).ok()?;
        if let Handler::Store(parse) = spec.handler {
            parse(args).ok()?;
        }
        if spec.name == "set" && spans.len() > 3 {
            load = BulkLoad::WithOptions;
        }
    }
    Some(load)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use nodesync_base::types::NodeId;

    use super::*;
    use nodesync_protocol::server::info::{Password, ServerInfo};

    const MARK: &str = "\r\n*2\r\n$4\r\nECHO\r\n$20\r\n01234567890123456789\r\n";

    /// A new connection.
    struct Client {
        first_lines: ProtocolDetector,
        bytes: Vec<u8>,
        state: ConnState,
    }

    impl Client {
        fn new() -> Client {
            Client::of(ServerInfo::new(NodeId(1), "1"))
        }

        fn of(server_info: ServerInfo) -> Client {
            let state = ConnState::new(1, Arc::new(server_info));
            Client { first_lines: ProtocolDetector::default(), bytes: Vec::new(), state }
        }

        /// Sends more bytes, `after_ms` after the previous bytes.
        fn send(&mut self, after_ms: u64, text: &str) -> Detection {
            self.state.node.clock.0 += after_ms;
            self.bytes.extend_from_slice(text.as_bytes());
            self.first_lines.detect(&self.bytes, &self.state)
        }
    }

    fn waits(millis: u64) -> Detection {
        Detection::Unclear(Duration::from_millis(millis))
    }

    #[test]
    fn only_a_write_waits_for_more() {
        for (text, expected) in [
            ("GET k\n", Detection::LineProtocol),
            ("PING\r\n", Detection::LineProtocol),
            ("nonsense\n", Detection::LineProtocol),
            ("POST / HTTP/1.1\r\n", Detection::LineProtocol),
            ("SET k", Detection::Incomplete),
            ("SET k v\n", waits(22)),
            ("select 0\r\nset k v\r\n", waits(24)),
        ] {
            assert_eq!(Client::new().send(0, text), expected, "{text}");
        }
    }

    #[test]
    fn the_end_mark_is_found_wherever_a_read_ends() {
        let text = format!("SET a \"b c\"\n{MARK}");
        for cut in 1..text.len() - 22 {
            let mut client = Client::new();
            let first = client.send(0, &text[..cut]);
            assert!(matches!(first, Detection::Incomplete | Detection::Unclear(_)), "{cut}");
            assert_eq!(client.send(0, &text[cut..]), Detection::Inline, "{cut}");
        }
    }

    #[test]
    fn the_end_mark_decides_and_the_length_does_not() {
        let long_line = format!("SET a {}\n", "v".repeat(9_000));
        for text in ["SET a 1\n".repeat(50), "SET a 1\n".repeat(50_000), long_line] {
            for (next, expected) in [("", Detection::LineProtocol), (MARK, Detection::Inline)] {
                let mut client = Client::new();
                client.send(0, &text[..text.len() / 2]);
                assert!(matches!(client.send(0, &text[text.len() / 2..]), Detection::Unclear(_)));
                assert_eq!(client.send(0, next), expected, "{} bytes", text.len());
            }
        }
    }

    #[test]
    fn a_file_gets_more_time_than_a_line_now_and_then() {
        let mut file = Client::new();
        assert_eq!(file.send(0, "SET a 1\nSET b"), waits(500));
        assert_eq!(file.send(400, &" 1\nSET a 1\n".repeat(500)), waits(500));
        let mut slow = Client::new();
        let pauses = [0, 10, 10, 10].map(|after_ms| slow.send(after_ms, "SET a 1\n"));
        assert_eq!(pauses, [22, 14, 6, 1].map(waits));
    }

    #[test]
    fn a_load_may_pause_where_no_client_of_the_line_protocol_would() {
        let many = |line: &str| line.repeat(600);
        for (text, after_pause, at_bound) in [
            (many("SET a \"b c\" EX 9\n"), waits(500), Detection::Inline),
            (many("SET a 1\n") + "SET", waits(500), Detection::Inline),
            (many("SET a \"b c\"\n"), Detection::LineProtocol, Detection::LineProtocol),
            (many("SET a b c d\n") + "SET", Detection::LineProtocol, Detection::LineProtocol),
            ("SET a b EX 9\n".into(), Detection::LineProtocol, Detection::LineProtocol),
        ] {
            let mut client = Client::new();
            client.send(0, &text);
            assert_eq!([client.send(500, ""), client.send(9_500, "")], [after_pause, at_bound]);
        }
    }

    #[test]
    fn reading_ahead_ends_at_its_bounds() {
        let lines = "SET a 1\n".repeat(1_000);
        let mut endless = Client::new();
        let seconds = (0..100).position(|_| endless.send(1_000, &lines) == Detection::LineProtocol);
        assert_eq!(seconds, Some(10));

        let mut long = Client::new();
        long.send(0, "SET a 1\n");
        // These bytes count as searched, which saves the test the time for it.
        long.bytes = vec![0; READ_AHEAD_BYTES_MAX - 2];
        long.first_lines.searched = long.bytes.len();
        assert_eq!([long.send(0, "v"), long.send(0, "v")], [waits(500), Detection::LineProtocol]);
        long.bytes[..SAMPLE_BYTES].copy_from_slice("SET a 1\n".repeat(SAMPLE_BYTES / 8).as_bytes());
        assert_eq!(long.send(0, "\n"), Detection::Inline);

        let password = Some(Password::new(b"secret"));
        let mut unauthenticated =
            Client::of(ServerInfo { password, ..ServerInfo::new(NodeId(1), "1") });
        assert_eq!(unauthenticated.send(0, &lines.repeat(9)), Detection::LineProtocol);
        assert_eq!(Client::new().send(0, &"a".repeat(64 << 10)), Detection::LineProtocol);
    }
}
