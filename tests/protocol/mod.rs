//! The client protocols from outside: golden transcripts of connections under `scripts/session`,
//! and properties that hold for any bytes in any pieces. The connection and the store are real, a
//! fake plays the node.
//!
//! The language of the scripts (`UPDATE_GOLDENFILES=1` rewrites the expected output):
//!
//! - `> SET k v` sends a line; `lines "SET k v" "GET k"` sends several at once
//! - `resp SET k v` sends a RESP request; `pipeline "SET k v" "GET k"` sends several at once
//! - `send "*1\r\n"` sends bytes; `fill 70000 x` sends the byte `x` 70,000 times
//! - `end` ends the client's bytes
//! - `push message news hello` is said by the node, unasked
//! - `session key_bytes_max=10 …` opens a new connection to the same node, with these limits;
//!   `consistency=eventual` sets its initial mode
//! - `node leader=none refuse=NoQuorum level=3` changes the answers of the node; `profile` shows
//!   the profile
//!
//! `transcript.rs` explains the expected output.

mod driven;
mod limits;
mod modes;
mod scripted;
mod transcript;

use std::error::Error;
use std::path::PathBuf;

use driven::{Action, Driven, replies, request, unbatched};
use limits::tight;
use nodesync::clock::Now;
use nodesync::protocol::Limits;
use nodesync::service::Next;
use nodesync::types::{Consistency, Level, NodeId, Rejected, Unknown, Unserved, Version, Write};
use proptest::prelude::*;

/// Bytes of a script's text: each character is one byte.
fn bytes_of(text: &str) -> Vec<u8> {
    text.chars().map(|char| u8::try_from(char).expect("scripts stay within one byte")).collect()
}

/// Runner of one script.
struct Script(Driven);

impl Script {
    /// Serves the bytes sent so far, which hold these requests, and returns their transcript.
    fn serve(&mut self, requests: &[String]) -> String {
        let driven = &mut self.0;
        driven.serve();
        let replies = replies(&std::mem::take(&mut driven.output), driven.protocol());
        transcript::exchange(requests, &replies, &driven.take_log())
    }

    /// Sends RESP requests together.
    fn requests(&mut self, requests: &[Vec<Vec<u8>>]) -> String {
        for words in requests {
            self.0.receive(&request(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()));
        }
        self.serve(&requests.iter().map(transcript::words).collect::<Vec<_>>())
    }

    /// Sends lines together.
    fn lines(&mut self, lines: &[Vec<u8>]) -> String {
        for line in lines {
            self.0.receive(&[line, &b"\n"[..]].concat());
        }
        self.serve(&lines.iter().map(|line| driven::readable(line)).collect::<Vec<_>>())
    }

    fn open(&mut self, settings: &[(String, String)]) -> Result<(), Box<dyn Error>> {
        let (mut limits, mut password) = (Limits::default(), None);
        let mut consistency = Consistency::Strong;
        for (name, value) in settings {
            let limit = match name.as_str() {
                "password" => {
                    password = Some(value.as_str());
                    continue;
                }
                "consistency" => {
                    assert_eq!(value, "eventual");
                    consistency = Consistency::Eventual;
                    continue;
                }
                "key_bytes_max" => &mut limits.key_bytes_max,
                "value_bytes_max" => &mut limits.value_bytes_max,
                "pattern_bytes_max" => &mut limits.pattern_bytes_max,
                "arguments_max" => &mut limits.arguments_max,
                "request_bytes_max" => &mut limits.request_bytes_max,
                "reply_bytes_max" => &mut limits.reply_bytes_max,
                "output_bytes_max" => &mut limits.output_bytes_max,
                "batch_bytes_max" => &mut limits.batch_bytes_max,
                "batch_commands_max" => &mut limits.batch_commands_max,
                other => return Err(format!("no setting {other}").into()),
            };
            *limit = value.parse()?;
        }
        let store = std::mem::take(&mut self.0.node.store);
        let mut driven = Driven::on(store, limits, password, consistency);
        (driven.node.leader, driven.node.refuse) = (self.0.node.leader, self.0.node.refuse);
        driven.node.level = self.0.node.level;
        self.0 = driven;
        Ok(())
    }

    fn node(&mut self, settings: &[(String, String)]) -> Result<(), Box<dyn Error>> {
        for (name, value) in settings {
            match (name.as_str(), value.as_str()) {
                ("leader", "none") => self.0.node.leader = None,
                ("leader", id) => self.0.node.leader = Some(NodeId(id.parse()?)),
                ("level", level) => self.0.node.level = Level(level.parse()?),
                ("refuse", "none") => self.0.node.refuse = None,
                ("refuse", reason) => {
                    let reasons = reasons();
                    let found = reasons.into_iter().find(|(name, _)| *name == reason);
                    self.0.node.refuse = Some(found.ok_or("no such reason")?.1);
                }
                (other, _) => return Err(format!("no setting {other}").into()),
            }
        }
        Ok(())
    }
}

fn reasons() -> [(&'static str, Unserved); 14] {
    [
        ("NoQuorum", Rejected::NoQuorum.into()),
        ("NoLeader", Rejected::NoLeader.into()),
        ("Busy", Rejected::Busy.into()),
        ("Stopping", Rejected::Stopping.into()),
        ("DiskFull", Rejected::DiskFull.into()),
        ("OutOfMemory", Rejected::OutOfMemory.into()),
        ("DiskStalled", Rejected::DiskStalled.into()),
        ("ClockSkew", Rejected::ClockSkew.into()),
        ("Joining", Rejected::Joining.into()),
        ("TimedOut", Unknown::TimedOut.into()),
        ("ResultLost", Unknown::ResultLost.into()),
        ("CutOff", Unknown::CutOff.into()),
        ("QuorumLost", Unknown::QuorumLost.into()),
        ("Stopped", Unknown::Stopped.into()),
    ]
}

impl goldenscript::Runner for Script {
    type Command = goldenscript::Command;

    fn run(
        &mut self,
        command: &goldenscript::Command,
        _: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        let (mut words, mut settings) = (Vec::new(), Vec::new());
        for arg in &command.args {
            match arg {
                goldenscript::Argument::Positional(word) => words.push(bytes_of(word)),
                goldenscript::Argument::KeyValue(name, value) => {
                    settings.push((name.clone(), value.clone()));
                }
                other => return Err(format!("unknown argument: {other}").into()),
            }
        }
        let split = |text: &Vec<u8>| text.split(|&byte| byte == b' ').map(<[u8]>::to_vec).collect();
        let output = match command.name.as_str() {
            "resp" => return Ok(self.requests(&[words])),
            "pipeline" => return Ok(self.requests(&words.iter().map(split).collect::<Vec<_>>())),
            "lines" => return Ok(self.lines(&words)),
            "session" => self.open(&settings).map(|()| String::new())?,
            "node" => self.node(&settings).map(|()| String::new())?,
            "profile" => transcript::profile(self.0.profile()),
            "send" => {
                self.0.receive(&words.concat());
                self.serve(&[])
            }
            "push" => {
                self.0.push(&words);
                self.serve(&[])
            }
            "invalidate" => {
                self.0.invalidate(&words);
                self.serve(&[])
            }
            "end" if self.0.end_input() => self.serve(&[]),
            "end" => "    nothing is left\n".into(),
            "fill" => {
                let len = String::from_utf8_lossy(&words[0]).parse()?;
                self.0.receive(&words[1].repeat(len));
                self.serve(&[])
            }
            line => return Ok(self.lines(&[bytes_of(line)])),
        };
        Ok(format!("{command}\n{output}"))
    }
}

fn session_scripts() -> Vec<PathBuf> {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts/session");
    let mut scripts: Vec<_> = std::fs::read_dir(folder)
        .expect("the folder exists")
        .map(|entry| entry.expect("the folder can be listed").path())
        .collect();
    scripts.sort();
    assert!(!scripts.is_empty());
    scripts
}

#[test]
fn sessions_follow_their_scripts() {
    for script in session_scripts() {
        println!("{}", script.display());
        let mut runner = Script(Driven::new(Limits::default(), None));
        goldenscript::run(&mut runner, &script).expect("the script runs");
    }
}

/// The lines of a transcript, except those that say when the connection has read and flushed. Cold
/// values change that, because reader threads load them.
fn without_reads(transcript: &str) -> Vec<&str> {
    let timing = ["    read index", "    applied", "    local", "    flush"];
    let is_kept = |line: &&str| !timing.iter().any(|start| line.starts_with(start));
    let mut lines: Vec<&str> = transcript.lines().filter(is_kept).collect();
    // A read registers its keys again when its values are loaded.
    lines.dedup_by(|line, before| line == before && line.starts_with("    may cache"));
    lines
}

#[test]
fn sessions_follow_their_scripts_with_every_value_cold() {
    let (mut differences, mut has_cold) = (Vec::new(), false);
    for script in session_scripts() {
        println!("{}", script.display());
        let mut runner = Script(Driven::new(Limits::default(), None));
        runner.0.node.force_cold();
        let expected = std::fs::read_to_string(&script).unwrap();
        let found = goldenscript::generate(&mut runner, &expected).expect("the script runs");
        let (found, expected) = (without_reads(&found), without_reads(&expected));
        has_cold |=
            runner.0.node.store.get_mut().writer.store().published.residency.counts().cold_keys > 0;
        if found != expected {
            let lines = found.iter().zip(&expected).filter(|(own, other)| own != other);
            differences.push(format!("{}: {:?}", script.display(), Vec::from_iter(lines.take(3))));
        }
    }
    assert!(has_cold && differences.is_empty(), "{}", differences.join("\n"));
}

/// Otherwise CLIENT PAUSE could take the client above `--max-client-memory`, and get it closed.
#[test]
fn a_long_write_counts_no_more_memory_during_a_pause_than_in_flight() {
    let set = request(&[b"SET", b"k", &vec![b'v'; 1 << 20]]);
    let [mut sent, mut paused] = [None, Some(Now(1))].map(|paused_until| {
        let mut driven = Driven::new(Limits::default(), None);
        driven.node.paused_until = paused_until;
        driven.receive(&set);
        driven
    });
    assert!(matches!(sent.connection.next(&sent.node), Next::Ask(_)));
    assert!(matches!(paused.connection.next(&paused.node), Next::Wait(_)));
    assert_eq!(paused.connection.own_bytes(), sent.connection.own_bytes());

    paused.node.paused_until = None;
    paused.serve();
    assert_eq!(paused.output, b"+OK\r\n");
    assert_eq!(paused.node.content()[&b"k"[..]].as_ref().map(Vec::len), Some(1 << 20));
}

/// Commands, output and final state of a connection that receives these pieces.
fn trace(
    limits: &Limits,
    password: Option<&str>,
    level: Level,
    pieces: &[&[u8]],
) -> (Vec<Action>, Vec<u8>, bool) {
    let mut driven = Driven::new(limits.clone(), password);
    driven.node.level = level;
    for piece in pieces {
        driven.receive(piece);
        driven.serve();
    }
    let log = driven.take_log();
    let mut commands = unbatched(&log);
    // An eventual command then takes the route of a write that it finds unanswered before it.
    // So the stored values stand for the commands.
    if level >= Level::PIPELINES {
        let write = |(key, value): (Vec<u8>, Option<Vec<u8>>)| {
            Write::new(Version::default(), &key, value.as_deref())
        };
        let values = driven.node.content().into_iter().filter(|(_, value)| value.is_some());
        commands = vec![Action::Stamp(values.map(write).collect())];
    }
    commands.extend(log.into_iter().filter(|action| matches!(action, Action::Ask(_))));
    (commands, driven.output, driven.closed)
}

/// Requests of all kinds: whole, truncated and meaningless.
fn conversation() -> impl Strategy<Value = Vec<u8>> {
    let word = prop_oneof![
        "[a-c]{1,2}".prop_map(String::into_bytes),
        prop::sample::select(&WORDS[..]).prop_map(|word| word.as_bytes().to_vec()),
        "-?[0-9]{1,3}".prop_map(String::into_bytes),
        prop::collection::vec(any::<u8>(), 0..30),
    ];
    let name = prop_oneof![
        9 => prop::sample::select(&NAMES[..]),
        1 => prop::sample::select(&LISTENING[..]),
    ];
    let name = name.prop_map(|name| name.as_bytes().to_vec());
    let prefix = prop_oneof![
        8 => Just(&[][..]),
        1 => Just(&["with", "eventual"][..]),
        1 => Just(&["With", "STRONG"][..]),
    ];
    let words =
        (prefix, name, prop::collection::vec(word, 0..4)).prop_map(|(prefix, name, words)| {
            let prefix = prefix.iter().map(|word| word.as_bytes().to_vec());
            prefix.chain([name]).chain(words).collect::<Vec<_>>()
        });
    let switch = prop::sample::select(&modes::SWITCHES[..])
        .prop_map(|words| words.split(' ').map(|word| word.as_bytes().to_vec()).collect());
    let words = prop_oneof![8 => words, 1 => switch];
    let resp = words
        .clone()
        .prop_map(|words| request(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()));
    let line = words.prop_map(|words| [&words.join(&b' ')[..], b"\n"].concat());
    let junk = prop_oneof![
        prop::collection::vec(any::<u8>(), 0..20),
        prop::sample::select(&JUNK[..]).prop_map(|junk| junk.as_bytes().to_vec()),
    ];
    prop_oneof![
        4 => prop::collection::vec(prop_oneof![20 => resp, 1 => junk.clone()], 0..20),
        2 => prop::collection::vec(prop_oneof![20 => line, 1 => junk], 0..20),
    ]
    .prop_map(|parts| parts.concat())
}

/// Commands that have a reply for each channel.
const LISTENING: [&str; 5] =
    ["subscribe", "PSUBSCRIBE", "ssubscribe", "unsubscribe", "Punsubscribe"];

const NAMES: [&str; 50] = [
    "get",
    "SET",
    "setnx",
    "GetSet",
    "getdel",
    "mget",
    "mset",
    "append",
    "strlen",
    "incr",
    "decr",
    "incrby",
    "decrby",
    "del",
    "unlink",
    "exists",
    "type",
    "dbsize",
    "keys",
    "scan",
    "flushall",
    "ping",
    "echo",
    "hello",
    "auth",
    "select",
    "reset",
    "time",
    "client",
    "command",
    "config",
    "info",
    "role",
    "wait",
    "readonly",
    "leader",
    "nodes",
    "set",
    "set",
    "get",
    "get",
    "incr",
    "del",
    "nonsense",
    "post",
    "quit",
    "Consistency",
    "with",
    "publish",
    "pubsub",
];

const WORDS: [&str; 28] = [
    "nx", "XX", "get", "ex", "keepttl", "match", "count", "type", "*", "async", "0", "2", "3",
    "id", "list", "setname", "setinfo", "lib-name", "docs", "info", "filterby", "pattern",
    "default", "secret", "strong", "Eventual", "numsub", "channels",
];

const JUNK: [&str; 12] = [
    "\r\n",
    "\n",
    "*",
    "*0\r\n",
    "*-1\r\n",
    "*1\r\n$-1\r\n",
    "*2\r\n$3\r\nGET\r\n",
    "*1\r\n:1\r\n",
    "*99999999999\r\n",
    "*1\r\n$99999999999\r\n",
    "GET / HTTP/1.1\r\n",
    "$3\r\n",
];

proptest! {
    #[test]
    fn pieces_make_no_difference(
        bytes in conversation(),
        cuts in prop::collection::vec(any::<prop::sample::Index>(), 0..12),
        protected in any::<bool>(),
        narrow in any::<bool>(),
    ) {
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len() + 1)).collect();
        cuts.sort_unstable();
        let ends = cuts.iter().copied().chain([bytes.len()]);
        let starts = [0].into_iter().chain(cuts.iter().copied());
        let pieces: Vec<&[u8]> = starts.zip(ends).map(|(from, to)| &bytes[from..to]).collect();
        let single: Vec<&[u8]> = bytes.chunks(1).collect();
        let limits = if narrow { tight() } else { Limits::default() };
        let password = protected.then_some("secret");
        for level in [Level::BOUNDS, Level::NEWEST] {
            let whole = trace(&limits, password, level, &[&bytes]);
            prop_assert_eq!(&trace(&limits, password, level, &pieces), &whole);
            prop_assert_eq!(&trace(&limits, password, level, &single), &whole);
        }
    }

    #[test]
    fn bytes_that_arrive_early_make_no_difference(
        bytes in conversation(), cut in any::<prop::sample::Index>(),
    ) {
        let at = cut.index(bytes.len() + 1);
        let (mut whole, mut split) = (Driven::new(tight(), None), Driven::new(tight(), None));
        whole.receive(&bytes);
        whole.serve();
        split.receive(&bytes[..at]);
        split.receive(&bytes[at..]);
        split.serve();
        prop_assert_eq!(whole.take_log(), split.take_log());
        prop_assert_eq!(whole.output, split.output);
    }

    #[test]
    fn replies_are_well_formed(bytes in conversation(), three in any::<bool>()) {
        let mut driven = Driven::new(Limits::default(), None);
        if three {
            driven.receive(&request(&[b"HELLO", b"3"]));
        }
        driven.receive(&bytes);
        driven.serve();
        replies(&driven.output, driven.protocol());
    }

    #[test]
    fn arbitrary_bytes_do_no_harm(
        pieces in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..60), 0..8),
    ) {
        for first in [&b""[..], b"*", b"*3\r\n$3\r\nSET\r\n$"] {
            let mut driven = Driven::new(tight(), None);
            driven.receive(first);
            for piece in &pieces {
                driven.receive(piece);
                driven.serve();
            }
        }
    }

    #[test]
    fn any_key_and_value_come_back_over_resp(
        key in prop::collection::vec(any::<u8>(), 0..40),
        value in prop::collection::vec(any::<u8>(), 0..40),
    ) {
        let mut driven = Driven::new(Limits::default(), None);
        driven.receive(&request(&[b"SET", &key, &value]));
        driven.receive(&request(&[b"GET", &key]));
        driven.serve();
        let head = format!("+OK\r\n${}\r\n", value.len());
        prop_assert_eq!(driven.output, [head.as_bytes(), &value, b"\r\n"].concat());
    }

    #[test]
    fn every_answer_on_a_line_is_one_line(
        name in prop::sample::select(&NAMES[..]),
        words in prop::collection::vec("[a-c*0-3]{1,3}", 0..3),
        value in prop::collection::vec(any::<u8>(), 0..10),
    ) {
        prop_assume!(name != "quit" && name != "post");
        let mut driven = Driven::new(Limits::default(), None);
        let pairs = [(b"a".to_vec(), value.clone()), (value, b"\r\n".to_vec())];
        pairs.iter().for_each(|(key, value)| driven.node.put(key, value));
        driven.receive(format!("{name} {}\r\n", words.join(" ")).as_bytes());
        driven.serve();
        let newlines = driven.output.iter().filter(|&&byte| byte == b'\n').count();
        prop_assert_eq!(newlines, 1);
        prop_assert_eq!(driven.output.last(), Some(&b'\n'));
        let returns = driven.output.iter().filter(|&&byte| byte == b'\r').count();
        prop_assert_eq!(returns, usize::from(driven.output == b"+PONG\r\n"));
    }
}
