//! Detects who sends the first lines of a connection: a person, a script, or `redis-cli --pipe`.
//!
//! A person or a script uses the line protocol. The plain commands of `redis-cli --pipe` must mean
//! what they mean in Redis: `SET a "b c" EX 9`. Both begin alike, and the first reply must already
//! have the right form. Only the end mark of `redis-cli --pipe`, an ECHO in RESP, tells them apart.
//!
//! So if a connection begins with a write, the node reads ahead before it answers. With the end
//! mark, the lines are Redis's inline commands. If the input ends without it, they are the line
//! protocol. So they are if the client pauses, because it may wait for its replies.
//!
//! A slow source pauses too, and the line protocol would store its quotes and options as values. So
//! the node goes on reading ahead if the lines [look like a load](Load). At its bounds,
//! [`READ_AHEAD_BYTES_MAX`] and [`READ_AHEAD_MAX`], it takes a load for Redis's commands.

use std::time::Duration;

use memchr::{memchr, memchr_iter, memmem, memrchr};
use nodesync_base::types::UnixTime;
use nodesync_commands::table::Args;
use nodesync_protocol::command::{self, CommandSpec, Handler};
use nodesync_protocol::connection::state::ConnState;
use nodesync_protocol::framing::inline::unquote;

/// The most bytes that the node reads ahead.
const READ_AHEAD_BYTES_MAX: usize = 64 << 20;

/// The longest time for which the node reads ahead, however fast the bytes come.
const READ_AHEAD_MAX: Duration = Duration::from_secs(10);

/// The time that any client has to send more. `redis-cli --pipe` sends its end mark within
/// microseconds after the last line.
const GRACE_PERIOD: Duration = Duration::from_millis(20);

/// The time that each line adds. A file earns enough to outlast a busy processor or a slow network.
/// A client that types, or that sends a line now and then, earns next to nothing.
const GRACE_PER_LINE: Duration = Duration::from_millis(2);

/// The shortest wait for more bytes. It finds those that came while the node was busy.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// The longest wait for more bytes. It is below the shortest time-out of `nc -w`.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// A program writes whole pages into a pipe, so it does not pause before this many bytes.
const LOAD_BYTES_MIN: usize = 4 << 10;

/// The bytes at the start of the input whose lines are parsed for [`Load`].
const SAMPLE_BYTES: usize = 64 << 10;

/// The bytes that `redis-cli --pipe` sends after its input. A random text of 20 bytes follows.
const END_MARK: &[u8] = b"\r\n*2\r\n$4\r\nECHO\r\n$20\r\n";

/// The sender of the first bytes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Speaker {
    /// A person or a script with the line protocol.
    Lines,
    /// A client of Redis.
    Redis,
    /// The first line is not complete.
    Incomplete,
    /// Not known yet: wait this long for more bytes, then ask again.
    Unclear(Duration),
}

/// Many lines, all of which Redis would accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    /// A user of the line protocol may have written them too.
    Plain,
    /// A SET has options, such as `EX 60`. The line protocol knows none.
    WithOptions,
}

/// The search for the end mark. It looks at each byte once, however many reads bring them.
#[derive(Debug, Default)]
pub(crate) struct FirstLines {
    /// The number of bytes that were searched.
    searched: usize,
    /// The number of complete lines in them.
    lines: usize,
    /// The time at which the first line was complete.
    since: UnixTime,
    /// True if the node has no memory to read further ahead.
    pub is_cut_short: bool,
}

impl FirstLines {
    /// Detects the sender by all bytes so far.
    pub(crate) fn speaker(&mut self, bytes: &[u8], state: &ConnState) -> Speaker {
        let line_bytes_max = state.server_info.limits.line_bytes_max;
        let from = std::mem::replace(&mut self.searched, bytes.len());
        if self.lines == 0 {
            match memchr(b'\n', &bytes[from..]) {
                // The line protocol refuses it.
                None if bytes.len() >= line_bytes_max => return Speaker::Lines,
                None => return Speaker::Incomplete,
                Some(end) if !begins_a_load(&bytes[..from + end]) => return Speaker::Lines,
                Some(_) => self.since = state.node.clock,
            }
        }
        // The mark may have begun in the read before.
        if memmem::find(&bytes[from.saturating_sub(END_MARK.len())..], END_MARK).is_some() {
            return Speaker::Redis;
        }
        self.lines += memchr_iter(b'\n', &bytes[from..]).count();
        let has_paused = from == bytes.len();
        // Before AUTH a client must not fill the node's memory, and its writes are refused anyway.
        if !state.profile.is_authenticated && (has_paused || bytes.len() >= line_bytes_max) {
            return Speaker::Lines;
        }
        // A client that waits for a reply has ended its line.
        let is_within_line = !bytes.ends_with(b"\n");
        let waited = Duration::from_millis(state.node.clock.0.saturating_sub(self.since.0));
        let is_long = bytes.len() >= READ_AHEAD_BYTES_MAX;
        let is_overdue = waited >= READ_AHEAD_MAX;
        if has_paused || is_long || is_overdue {
            let is_load = match load_of(bytes) {
                Some(Load::WithOptions) => true,
                Some(Load::Plain) => !self.is_cut_short && (is_within_line || is_long),
                None => false,
            };
            if !is_load {
                return Speaker::Lines;
            }
            let is_at_bound = is_long || is_overdue || self.is_cut_short;
            return if is_at_bound { Speaker::Redis } else { Speaker::Unclear(PAUSE_MAX) };
        }
        if is_within_line {
            return Speaker::Unclear(PAUSE_MAX);
        }
        let earned = GRACE_PERIOD + GRACE_PER_LINE * u32::try_from(self.lines).unwrap_or(u32::MAX);
        Speaker::Unclear(earned.saturating_sub(waited).clamp(PAUSE_MIN, PAUSE_MAX))
    }

    /// The length to which the receive buffer may have to grow while the sender is not known.
    pub(crate) fn needed(&self) -> usize {
        if self.lines > 0 { READ_AHEAD_BYTES_MAX } else { 0 }
    }
}

/// True if a load of data may begin with this line. Any other line is answered at once.
fn begins_a_load(line: &[u8]) -> bool {
    let is_first = |spec: &CommandSpec| spec.is_write() || matches!(spec.name, "select" | "multi");
    let name = line.split(u8::is_ascii_whitespace).find(|word| !word.is_empty());
    name.and_then(command::find).is_some_and(is_first)
}

/// The kind of load that the first complete lines are, if they are one. A value of several words
/// without quotes is valid only in the line protocol: for Redis it has too many arguments.
fn load_of(bytes: &[u8]) -> Option<Load> {
    if bytes.len() < LOAD_BYTES_MIN {
        return None;
    }
    let sample = &bytes[..bytes.len().min(SAMPLE_BYTES)];
    let mut load = Load::Plain;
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
            load = Load::WithOptions;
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
        first_lines: FirstLines,
        bytes: Vec<u8>,
        state: ConnState,
    }

    impl Client {
        fn new() -> Client {
            Client::of(ServerInfo::new(NodeId(1), "1"))
        }

        fn of(server_info: ServerInfo) -> Client {
            let state = ConnState::new(1, Arc::new(server_info));
            Client { first_lines: FirstLines::default(), bytes: Vec::new(), state }
        }

        /// Sends more bytes, `after_ms` after the ones before.
        fn send(&mut self, after_ms: u64, text: &str) -> Speaker {
            self.state.node.clock.0 += after_ms;
            self.bytes.extend_from_slice(text.as_bytes());
            self.first_lines.speaker(&self.bytes, &self.state)
        }
    }

    fn waits(millis: u64) -> Speaker {
        Speaker::Unclear(Duration::from_millis(millis))
    }

    #[test]
    fn only_a_write_waits_for_more() {
        for (text, expected) in [
            ("GET k\n", Speaker::Lines),
            ("PING\r\n", Speaker::Lines),
            ("nonsense\n", Speaker::Lines),
            ("POST / HTTP/1.1\r\n", Speaker::Lines),
            ("SET k", Speaker::Incomplete),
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
            assert!(matches!(first, Speaker::Incomplete | Speaker::Unclear(_)), "{cut}");
            assert_eq!(client.send(0, &text[cut..]), Speaker::Redis, "{cut}");
        }
    }

    #[test]
    fn the_end_mark_decides_and_the_length_does_not() {
        let long_line = format!("SET a {}\n", "v".repeat(9_000));
        for text in ["SET a 1\n".repeat(50), "SET a 1\n".repeat(50_000), long_line] {
            for (next, expected) in [("", Speaker::Lines), (MARK, Speaker::Redis)] {
                let mut client = Client::new();
                client.send(0, &text[..text.len() / 2]);
                assert!(matches!(client.send(0, &text[text.len() / 2..]), Speaker::Unclear(_)));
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
            (many("SET a \"b c\" EX 9\n"), waits(500), Speaker::Redis),
            (many("SET a 1\n") + "SET", waits(500), Speaker::Redis),
            (many("SET a \"b c\"\n"), Speaker::Lines, Speaker::Lines),
            (many("SET a b c d\n") + "SET", Speaker::Lines, Speaker::Lines),
            ("SET a b EX 9\n".into(), Speaker::Lines, Speaker::Lines),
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
        let seconds = (0..100).position(|_| endless.send(1_000, &lines) == Speaker::Lines);
        assert_eq!(seconds, Some(10));

        let mut long = Client::new();
        long.send(0, "SET a 1\n");
        // These bytes count as searched, which saves the test the time for it.
        long.bytes = vec![0; READ_AHEAD_BYTES_MAX - 2];
        long.first_lines.searched = long.bytes.len();
        assert_eq!([long.send(0, "v"), long.send(0, "v")], [waits(500), Speaker::Lines]);
        long.bytes[..SAMPLE_BYTES].copy_from_slice("SET a 1\n".repeat(SAMPLE_BYTES / 8).as_bytes());
        assert_eq!(long.send(0, "\n"), Speaker::Redis);

        let password = Some(Password::new(b"secret"));
        let mut stranger = Client::of(ServerInfo { password, ..ServerInfo::new(NodeId(1), "1") });
        assert_eq!(stranger.send(0, &lines.repeat(9)), Speaker::Lines);
        assert_eq!(Client::new().send(0, &"a".repeat(64 << 10)), Speaker::Lines);
    }
}
