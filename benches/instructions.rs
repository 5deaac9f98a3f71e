//! Counts the instructions of a command from a client's bytes to those of its reply: session, store
//! and interpreter, without sockets, threads and replication. Noise hides a loss of some percent in
//! any time, and such losses add up. This count repeats within one percent.
//!
//! `cargo bench -p nodesync-benches --bench instructions` needs valgrind. It fails if a count
//! exceeds that in `instructions.txt`. With `-- --write` it writes that file anew, as a gain, a new
//! compiler or another architecture requires.

use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use bytes::Bytes;
use nodesync::clock::Now;
use nodesync::protocol::{Question, Reply, ServerInfo, Session, Work};
use nodesync::service::{Answer, Request, RequestHandle, ScriptNode, ScriptShell, Scripts, Ticket};
use nodesync::store::{Applied, Store, Writer};
use nodesync::types::{
    Entry, Level, NodeId, Outcome, Payload, Proposal, Rejected, RequestId, Stamp, UnixTime, Version,
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A count may exceed its figure by this factor. Hash tables have random seeds.
const TOLERANCE: f64 = 1.02;

const KEYS: usize = 1_000;
const VALUE: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const LIMITER: &str = "local count = redis.call('INCR', KEYS[1]) \
    if count == 1 then redis.call('PEXPIRE', KEYS[1], 60000) end \
    return {count, redis.call('PTTL', KEYS[1])}";

/// A command, and those that write its data. `KEY` stands for each key in turn, and `NUMBER` for as
/// many unsorted numbers.
struct Load {
    name: &'static str,
    /// Sent once, if all requests share one value.
    create: Option<&'static [&'static str]>,
    before: &'static [&'static str],
    words: &'static [&'static str],
}

const SET: &[&str] = &["SET", "KEY", VALUE];
const HSET: &[&str] = &["HSET", "KEY", "field", VALUE];
const CF_INSERT: &[&str] = &["CF.INSERT", "filter", "ITEMS", "KEY"];
const LOADS: [Load; 6] = [
    Load { name: "GET", create: None, before: SET, words: &["GET", "KEY"] },
    Load { name: "SET", create: None, before: SET, words: SET },
    Load { name: "HSET", create: None, before: HSET, words: &["HSET", "KEY", "field", "KEY"] },
    Load {
        name: "script",
        create: None,
        before: &["EVAL", LIMITER, "1", "KEY"],
        words: &["EVALSHA", "SHA", "1", "KEY"],
    },
    // The first pass fills the filter. A refused item must not search the same buckets many times.
    Load {
        name: "CF.INSERT",
        create: Some(&["CF.RESERVE", "filter", "510", "BUCKETSIZE", "255", "EXPANSION", "0"]),
        before: CF_INSERT,
        words: CF_INSERT,
    },
    // All numbers stay in the buffer, which a read must not sort again.
    Load {
        name: "TDIGEST.QUANTILE",
        create: Some(&["TDIGEST.CREATE", "digest", "COMPRESSION", "1000"]),
        before: &["TDIGEST.ADD", "digest", "NUMBER"],
        words: &["TDIGEST.QUANTILE", "digest", "0.5"],
    },
];

/// The requests of one run of a session.
const PIPELINES: [usize; 2] = [1, 16];

fn main() -> ExitCode {
    let args: Vec<String> = env::args().skip(1).collect();
    let result = match &args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["--run", name, pipeline, passes] => run(name, pipeline, passes),
        flags => compare(flags.contains(&"--write")),
    };
    result.map_or_else(
        |text| {
            eprintln!("instructions: {text}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn compare(writes: bool) -> Result<(), String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("instructions.txt");
    let known = fs::read_to_string(&path).unwrap_or_default();
    let (mut lines, mut grown) = (String::new(), Vec::new());
    for (load, pipeline) in LOADS.iter().flat_map(|load| PIPELINES.map(|it| (load.name, it))) {
        // The difference of two runs leaves out the start and the first writes.
        let count = (total(load, pipeline, 6)? - total(load, pipeline, 2)?) / (4 * KEYS) as f64;
        let name = format!("{} {load}, pipeline {pipeline}: ", env::consts::ARCH);
        let figure = known.lines().find_map(|line| line.strip_prefix(&name)?.parse::<f64>().ok());
        println!("{name}{count:.0} (known: {})", figure.map_or("none".into(), |it| it.to_string()));
        lines += &format!("{name}{count:.0}\n");
        if figure.is_none_or(|figure| count > figure * TOLERANCE) {
            grown.push(format!("{load}, pipeline {pipeline}"));
        }
    }
    if writes {
        return fs::write(&path, lines).map_err(|error| format!("{}: {error}", path.display()));
    }
    grown.is_empty().then_some(()).ok_or(format!("above the known count: {}", grown.join("; ")))
}

/// The instructions of a process that sends a command to all keys, this many times.
fn total(load: &str, pipeline: usize, passes: usize) -> Result<f64, String> {
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]).stdin(Stdio::null());
    valgrind.arg(env::current_exe().map_err(|error| error.to_string())?);
    valgrind.args(["--run", load, &pipeline.to_string(), &passes.to_string()]);
    let output = valgrind.output().map_err(|error| format!("valgrind: {error}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    let count = said.lines().find_map(|line| line.split_once("Collected : ")?.1.parse().ok());
    count.filter(|_| output.status.success()).ok_or_else(|| said.into_owned())
}

fn run(name: &str, pipeline: &str, passes: &str) -> Result<(), String> {
    let load = LOADS.iter().find(|load| load.name == name).ok_or("no such load")?;
    let number = |text: &str| text.parse::<usize>().map_err(|error| error.to_string());
    let mut node = Node::new();
    if let Some(words) = load.create {
        node.serve(&requests(words, 1)[0]);
    }
    requests(load.before, 1).iter().for_each(|bytes| node.serve(bytes));
    let all = requests(load.words, number(pipeline)?);
    for _ in 0..number(passes)? {
        all.iter().for_each(|bytes| node.serve(bytes));
    }
    Ok(())
}

/// The bytes of a command for each key, in pipelines.
fn requests(words: &[&str], pipeline: usize) -> Vec<Vec<u8>> {
    let sha = nodesync::script::sha(LIMITER.as_bytes()).escape_ascii().to_string();
    let request = |key: usize| {
        let word = |word: &&str| match *word {
            "KEY" => format!("key:{key:012}"),
            "NUMBER" => (key * 7_919 % KEYS).to_string(),
            "SHA" => sha.clone(),
            other => other.to_owned(),
        };
        let bulks = words.iter().map(word).map(|word| format!("${}\r\n{word}\r\n", word.len()));
        format!("*{}\r\n{}", words.len(), bulks.collect::<String>()).into_bytes()
    };
    let all: Vec<Vec<u8>> = (0..KEYS).map(request).collect();
    all.chunks(pipeline).map(<[_]>::concat).collect()
}

/// A node with one client, whose log commits each entry at once.
struct Node {
    session: Session,
    reply: Vec<u8>,
    log: Log,
    scripts: Scripts<()>,
    host: Rc<dyn ScriptNode>,
}

struct Log {
    writer: Writer,
    /// The answers that the scripts have not got yet.
    answers: Vec<(Ticket, Answer)>,
}

struct Host(Arc<Store>);

impl Node {
    fn new() -> Node {
        let mut writer = Writer::new();
        writer.derive_indexes();
        let mut session = Session::new(1, Arc::new(ServerInfo::new(NodeId(1), "")));
        session.conn_mut().node.level = Level::NEWEST;
        let host = Rc::new(Host(writer.store()));
        let log = Log { writer, answers: Vec::new() };
        Node {
            session,
            reply: Vec::new(),
            log,
            scripts: Scripts::new(Duration::from_secs(1)),
            host,
        }
    }

    fn serve(&mut self, bytes: &[u8]) {
        let (session, store) = (&mut self.session, self.host.store());
        session.space()[..bytes.len()].copy_from_slice(bytes);
        session.filled(bytes.len());
        loop {
            match session.next() {
                Work::Write { commands, .. } => {
                    session.finish_write(Ok(self.log.commit(commands)), None)
                }
                Work::Read => session.finish_read(Ok(&mut |command, _| store.read(command))),
                Work::Script { .. } => {
                    self.scripts.submit(Now(0), (), session.take_job());
                    while self.scripts.has_round() {
                        self.scripts.work(&self.host, &mut self.log);
                        for (ticket, answer) in self.log.answers.drain(..) {
                            self.scripts.answered(Now(0), &store, ticket, answer);
                        }
                    }
                    self.scripts.take_ended().for_each(|((), end)| session.finish_job(end, None));
                }
                Work::Wait => break,
                other => panic!("{other:?}"),
            }
        }
        let reply = &mut self.reply;
        reply.clear();
        session.output().write_to(reply).expect("a vector takes all bytes");
        assert!(reply.first().is_some_and(|marker| *marker != b'-'), "{}", reply.escape_ascii());
        session.conn_mut().forget_answered();
    }
}

impl Log {
    fn commit(&mut self, commands: Bytes) -> Vec<Outcome> {
        let index = self.writer.applied().index + 1;
        let id = RequestId { node: NodeId(1), boot: 1, seq: index };
        let stamp = Stamp::new(Version::new(index, Version::LOG), UnixTime(1));
        let payload = Payload::Batch { stamp, proposal: Proposal { id, floor: index, commands } };
        match self.writer.apply(&Entry { index, term: 1, payload }, true) {
            Ok(Applied::Done(outcomes)) => outcomes,
            other => panic!("{other:?}"),
        }
    }
}

impl ScriptShell for Log {
    fn ask(&mut self, request: Request, ticket: Ticket, _: Now) -> RequestHandle {
        let answer = match request {
            Request::Write(commands) => Answer::Outcomes(self.commit(commands), 0),
            _ => Answer::MayRead,
        };
        self.answers.push((ticket, answer));
        RequestHandle::Forwarded
    }

    fn cancel(&mut self, _: RequestHandle) -> Option<Answer> {
        None
    }

    fn admit_merges(&self, _: Version, _: usize) -> Result<(), Rejected> {
        Ok(())
    }
}

impl ScriptNode for Host {
    fn store(&self) -> Arc<Store> {
        Arc::clone(&self.0)
    }

    fn now(&self) -> Now {
        Now(0)
    }

    fn clock(&self) -> UnixTime {
        UnixTime(1)
    }

    fn time_limit(&self) -> Duration {
        Duration::from_secs(1)
    }

    fn answer(&self, _: &Question) -> Option<Reply> {
        None
    }
}
