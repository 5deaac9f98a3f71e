//! Scripts against a host that records their commands.

mod bounds;
mod isolated;
mod language;
mod libraries;
mod replies;
mod sandbox;
mod suspension;
mod vm;

use std::cell::RefCell;
use std::rc::Rc;

use super::{
    Aborted, Call, CallReply, CallWords, Engine, Host, ItemSink, ReplyItem, ReplyItems, Resp,
    Stopped, sha,
};

const MEMORY_BYTES_MAX: usize = 2 << 20;

/// Answers `fail` with an error, `stop` with [`Stopped`], `reply` with [`Mock::reply`], and every
/// other command with its own words. It suspends a script once at each command where it can.
#[derive(Default)]
struct Mock {
    reply: Option<Resp>,
    /// `check_interrupt` stops the run at this question.
    questions_max: Option<usize>,
    questions: usize,
    has_stopped: bool,
    has_suspended: bool,
    log: Vec<(u8, Vec<u8>)>,
}

impl Mock {
    fn stop_if(&mut self, is_due: bool) -> Result<(), Stopped> {
        assert!(!self.has_stopped, "the host is called after it has stopped the run");
        self.has_stopped = is_due;
        if is_due { Err(Stopped) } else { Ok(()) }
    }
}

impl ReplyItems for Resp {
    fn visit(&self, _: bool, sink: &mut ItemSink<'_>) -> Result<(), Stopped> {
        sink(match self {
            Resp::Status(text) => ReplyItem::Status(str::from_utf8(text).unwrap()),
            Resp::Error(text) => ReplyItem::Error(str::from_utf8(text).unwrap()),
            Resp::BigNumber(text) => ReplyItem::BigNumber(str::from_utf8(text).unwrap()),
            Resp::Verbatim { text, .. } => ReplyItem::Verbatim(str::from_utf8(text).unwrap()),
            Resp::Integer(number) => ReplyItem::Integer(*number),
            Resp::Bulk(bytes) => ReplyItem::Bulk(bytes),
            Resp::Null => ReplyItem::Null,
            Resp::Double(number) => ReplyItem::Double(*number),
            Resp::Boolean(is_true) => ReplyItem::Boolean(*is_true),
            Resp::Array(items) => ReplyItem::Array(items.len()),
            Resp::Set(items) => ReplyItem::Set(items.len()),
            Resp::Map(pairs) => ReplyItem::Map(pairs.len()),
        })?;
        let inner: Vec<&Resp> = match self {
            Resp::Array(items) | Resp::Set(items) => items.iter().collect(),
            Resp::Map(pairs) => pairs.iter().flat_map(|(key, value)| [key, value]).collect(),
            _ => Vec::new(),
        };
        inner.into_iter().try_for_each(|item| item.visit(true, sink))
    }
}

fn split(words: &CallWords) -> Vec<&[u8]> {
    words.bounds().map(|(start, end)| &words.bytes[start..end]).collect()
}

impl Host for Mock {
    fn call(&mut self, words: &CallWords) -> Result<CallReply, Stopped> {
        let words = split(words);
        self.stop_if(words[0] == b"stop")?;
        let reply = match words[0] {
            b"fail" => Resp::Error(b"WRONGTYPE no".to_vec()),
            b"reply" => self.reply.clone().expect("the test has set no reply"),
            _ => Resp::Bulk(words.join(&b' ')),
        };
        Ok(CallReply::Items(Box::new(reply)))
    }

    fn try_call(&mut self, words: &CallWords) -> Result<Option<CallReply>, Stopped> {
        self.has_suspended = !self.has_suspended;
        if self.has_suspended { Ok(None) } else { self.call(words).map(Some) }
    }

    fn may_call(&mut self, words: &CallWords) -> Result<bool, String> {
        let words = split(words);
        if words[0] == b"fail" { Err("Invalid command".into()) } else { Ok(words[0] == b"get") }
    }

    fn log(&mut self, level: u8, message: &[u8]) {
        self.log.push((level, message.to_vec()));
    }

    fn seconds(&mut self) -> f64 {
        1.5
    }

    fn check_interrupt(&mut self) -> Result<(), Stopped> {
        self.questions += 1;
        self.stop_if(Some(self.questions) == self.questions_max)
    }
}

struct Bench {
    engine: Engine,
    host: Rc<RefCell<Mock>>,
    seed: u64,
    suspensions: usize,
}

impl Bench {
    fn new() -> Bench {
        Bench {
            engine: Engine::new(MEMORY_BYTES_MAX),
            host: Rc::default(),
            seed: 1,
            suspensions: 0,
        }
    }

    fn suspendable() -> Bench {
        Bench { engine: Engine::suspendable(MEMORY_BYTES_MAX), ..Bench::new() }
    }

    fn run(&mut self, text: &str) -> Result<Resp, Aborted> {
        let text = text.as_bytes();
        let (keys, args): (&[&[u8]], &[&[u8]]) = (&[b"key"], &[b"one", b"two"]);
        let call = Call { sha: &sha(text), text, keys, args, seed: self.seed };
        let host: Rc<RefCell<dyn Host>> = self.host.clone();
        let mut outcome = self.engine.run(&call, &host);
        while outcome == Err(Aborted::Suspended) {
            self.suspensions += 1;
            outcome = self.engine.resume();
        }
        let mut host = self.host.borrow_mut();
        (host.has_stopped, host.questions) = (false, 0);
        outcome
    }

    /// Runs a script and prints its reply in short, with `SHA` for the name of the script.
    fn show(&mut self, text: &str) -> String {
        let name = String::from_utf8(sha(text.as_bytes()).to_vec()).unwrap();
        show(&self.run(text).unwrap_or_else(|why| panic!("{text}: {why:?}"))).replace(&name, "SHA")
    }
}

fn show(reply: &Resp) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match reply {
        Resp::Status(status) => format!("+{}", text(status)),
        Resp::Error(error) => format!("-{}", text(error)),
        Resp::Integer(integer) => format!(":{integer}"),
        Resp::Bulk(bytes) => text(bytes),
        Resp::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(show)).join(", ")),
        other => format!("{other:?}"),
    }
}

/// Runs the scripts one after the other in one engine. A `*` ends the part of a reply that counts.
#[track_caller]
fn check(cases: &[(&str, &str)]) {
    let mut bench = Bench::new();
    for (script, expected) in cases {
        let reply = bench.show(script);
        match expected.strip_suffix('*') {
            Some(start) => assert!(reply.starts_with(start), "{script}: {reply}"),
            None => assert_eq!(reply, *expected, "{script}"),
        }
    }
}
