//! Runs a script in the engine of another process, so that a crash ends only that process.
//!
//! The host stays here, with all data and all bounds. The other process has only an [`Engine`], and
//! sends each question to its host over a [`Channel`]. So an isolated run has the same result as
//! any other. Both ends are the same program, and the frames have no version.

use std::cell::RefCell;
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::rc::Rc;

use super::{
    Aborted, Call, CallReply, CallWords, Engine, Host, ItemSink, ReplyItem, ReplyItems, Resp,
    Stopped,
};

// The kinds of frames. Those of values are the type bytes of RESP.
const SCRIPT: u8 = b'S';
const FUNCTION: u8 = b'F';
const CALL: u8 = b'C';
const VISIT: u8 = b'V';
const MAY_CALL: u8 = b'A';
const LOG: u8 = b'L';
const RESERVE: u8 = b'M';
const SECONDS: u8 = b'T';
const CHECK: u8 = b'I';
const DONE: u8 = b'D';
const ABORTED: u8 = b'X';

/// The reasons that an `ABORTED` frame can give, by its number.
const REASONS: [Aborted; 3] = [Aborted::Stopped, Aborted::OutOfMemory, Aborted::AllocationFailed];

/// All inputs of a run but its host.
pub struct Invocation<'a> {
    /// The script, or the library of the function.
    pub call: &'a Call<'a>,
    /// The name of the function.
    pub function: Option<&'a str>,
    /// The memory that the run may use.
    pub memory_bytes_max: usize,
}

impl Invocation<'_> {
    /// Runs it in an engine of this process.
    pub fn run(&self, engine: &mut Engine, host: &Rc<RefCell<dyn Host>>) -> Result<Resp, Aborted> {
        engine.set_memory_limit(self.memory_bytes_max);
        match self.function {
            Some(name) => engine.run_function(self.call, name, host),
            None => engine.run(self.call, host),
        }
    }
}

/// An interpreter whose crash this process survives.
pub trait Isolated {
    /// Runs a script. `None` if the interpreter has died.
    fn run(
        &self,
        invocation: &Invocation<'_>,
        host: &Rc<RefCell<dyn Host>>,
    ) -> Option<Result<Resp, Aborted>>;
}

struct Frame {
    kind: u8,
    number: u64,
    bytes: Vec<u8>,
}

/// One end of the connection between a host and an engine. It is unusable after an error.
pub struct Channel {
    input: BufReader<Box<dyn Read>>,
    output: BufWriter<Box<dyn Write>>,
}

impl Channel {
    /// Takes both directions of a connection.
    pub fn new(input: Box<dyn Read>, output: Box<dyn Write>) -> Channel {
        Channel { input: BufReader::new(input), output: BufWriter::new(output) }
    }

    /// At the host: waits until the other end serves, so that no script pays for its start.
    pub fn await_engine(&mut self) -> io::Result<()> {
        self.take().map(drop)
    }

    /// At the host: lets the other end run a script, and answers its questions.
    pub fn run(
        &mut self,
        invocation: &Invocation<'_>,
        host: &mut dyn Host,
    ) -> io::Result<Result<Resp, Aborted>> {
        let Invocation { call, function, memory_bytes_max } = *invocation;
        let kind = if function.is_some() { FUNCTION } else { SCRIPT };
        self.put(kind, memory_bytes_max as u64, function.unwrap_or("").as_bytes())?;
        self.put(b'$', call.seed, call.sha)?;
        self.put(b'$', 0, call.text)?;
        self.put_strings(call.keys)?;
        self.put_strings(call.args)?;
        let mut reply = None;
        loop {
            let Frame { kind, number, bytes } = self.take()?;
            match kind {
                CALL => match host.call(&self.take_words(number, bytes)?) {
                    Ok(given) => {
                        reply = Some(given);
                        self.put(DONE, 0, b"")
                    }
                    Err(Stopped) => self.put(ABORTED, 0, b""),
                },
                VISIT => self.put_reply(reply.take().ok_or(ErrorKind::InvalidData)?, number != 0),
                MAY_CALL => match host.may_call(&self.take_words(number, bytes)?) {
                    Ok(is_allowed) => self.put(DONE, is_allowed.into(), b""),
                    Err(text) => self.put(b'-', 0, text.as_bytes()),
                },
                LOG => {
                    host.log(number as u8, &bytes);
                    self.put(DONE, 0, b"")
                }
                RESERVE => self.put(DONE, host.reserve_memory(number as usize) as u64, b""),
                SECONDS => self.put(DONE, host.seconds().to_bits(), b""),
                CHECK => self.put(host.check_interrupt().map_or(ABORTED, |()| DONE), 0, b""),
                DONE => return self.take_value().map(Ok),
                ABORTED if number < REASONS.len() as u64 => {
                    return Ok(Err(REASONS[number as usize].clone()));
                }
                _ => Err(ErrorKind::InvalidData.into()),
            }?;
        }
    }

    /// At the engine: runs scripts until the connection ends, which is the error. The thread needs
    /// a stack of [`STACK_BYTES_MIN`](super::STACK_BYTES_MIN).
    pub fn serve(mut self) -> io::Result<()> {
        let mut engine = Engine::new(0);
        // The first use makes the Lua state.
        let _ = engine.compile(&super::sha(b""), b"");
        self.put(DONE, 0, b"")?;
        let shared = Rc::new(RefCell::new(self));
        let host: Rc<RefCell<dyn Host>> = Rc::new(RefCell::new(RemoteHost(Rc::clone(&shared))));
        loop {
            let mut channel = shared.borrow_mut();
            let (head, name, text) = (channel.take()?, channel.take()?, channel.take()?.bytes);
            let (keys, args) = (channel.take_strings()?, channel.take_strings()?);
            drop(channel);
            let sha = name.bytes.first_chunk().ok_or(ErrorKind::InvalidData)?;
            let keys: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
            let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            let call = &Call { sha, text: &text, keys: &keys, args: &args, seed: name.number };
            let function = (head.kind == FUNCTION).then_some(as_text(&head.bytes));
            let invocation = Invocation { call, function, memory_bytes_max: head.number as usize };
            let result = invocation.run(&mut engine, &host);
            shared.borrow_mut().put_result(result)?;
        }
    }

    fn put(&mut self, kind: u8, number: u64, bytes: &[u8]) -> io::Result<()> {
        self.output.write_all(&[kind])?;
        self.output.write_all(&number.to_le_bytes())?;
        self.output.write_all(&(bytes.len() as u64).to_le_bytes())?;
        self.output.write_all(bytes)
    }

    /// Sends the frames so far, and reads one.
    fn take(&mut self) -> io::Result<Frame> {
        self.output.flush()?;
        let (mut kind, mut number, mut len) = ([0; 1], [0; 8], [0; 8]);
        self.input.read_exact(&mut kind)?;
        self.input.read_exact(&mut number)?;
        self.input.read_exact(&mut len)?;
        let (len, mut bytes) = (u64::from_le_bytes(len) as usize, Vec::new());
        bytes.try_reserve_exact(len)?;
        bytes.resize(len, 0);
        self.input.read_exact(&mut bytes)?;
        Ok(Frame { kind: kind[0], number: u64::from_le_bytes(number), bytes })
    }

    fn put_strings(&mut self, strings: &[&[u8]]) -> io::Result<()> {
        self.put(b'*', strings.len() as u64, b"")?;
        strings.iter().try_for_each(|string| self.put(b'$', 0, string))
    }

    fn take_strings(&mut self) -> io::Result<Vec<Vec<u8>>> {
        (0..self.take()?.number).map(|_| Ok(self.take()?.bytes)).collect()
    }

    /// Reads the ends of this many words.
    fn take_words(&mut self, count: u64, bytes: Vec<u8>) -> io::Result<CallWords> {
        let mut ends = Vec::new();
        for _ in 0..count {
            ends.push(self.take()?.number as usize);
        }
        // The other process may have damaged its memory, and the host relies on these bounds.
        if !ends.is_sorted() || ends.last() != Some(&bytes.len()) {
            return Err(ErrorKind::InvalidData.into());
        }
        Ok(CallWords { bytes, ends })
    }

    fn put_reply(&mut self, reply: CallReply, is_resp3: bool) -> io::Result<()> {
        match reply {
            CallReply::Scalar(item) => self.put_item(item),
            CallReply::Items(items) => items
                .visit(is_resp3, &mut |item| self.put_item(item).map_err(|_| Stopped))
                .map_err(|Stopped| ErrorKind::BrokenPipe.into()),
        }
    }

    fn put_item(&mut self, item: ReplyItem<'_>) -> io::Result<()> {
        match item {
            ReplyItem::Status(text) => self.put(b'+', 0, text.as_bytes()),
            ReplyItem::Error(text) => self.put(b'-', 0, text.as_bytes()),
            ReplyItem::BigNumber(digits) => self.put(b'(', 0, digits.as_bytes()),
            ReplyItem::Verbatim(text) => self.put(b'=', 0, text.as_bytes()),
            ReplyItem::Bulk(bytes) => self.put(b'$', 0, bytes),
            ReplyItem::Pieces(len, append) => {
                let mut bytes = Vec::new();
                bytes.try_reserve_exact(len)?;
                append(&mut bytes);
                self.put(b'$', 0, &bytes)
            }
            ReplyItem::Integer(number) => self.put(b':', number as u64, b""),
            ReplyItem::Double(number) => self.put(b',', number.to_bits(), b""),
            ReplyItem::Boolean(is_true) => self.put(b'#', is_true.into(), b""),
            ReplyItem::Null => self.put(b'_', 0, b""),
            ReplyItem::Array(len) => self.put(b'*', len as u64, b""),
            ReplyItem::Set(len) => self.put(b'~', len as u64, b""),
            ReplyItem::Map(len) => self.put(b'%', len as u64, b""),
        }
    }

    fn put_result(&mut self, result: Result<Resp, Aborted>) -> io::Result<()> {
        let value = match result {
            Ok(value) => value,
            Err(reason) => {
                let number = REASONS.iter().position(|known| *known == reason);
                return self.put(ABORTED, number.expect("no script is suspended") as u64, b"");
            }
        };
        self.put(DONE, 0, b"")?;
        // Unlike those of a command, the lines of a script need not be UTF-8.
        walk(&value, &mut |value| match value {
            Resp::Status(text) => self.put(b'+', 0, text),
            Resp::Error(text) => self.put(b'-', 0, text),
            Resp::BigNumber(digits) => self.put(b'(', 0, digits),
            Resp::Verbatim { format: [a, b, c], text } => {
                self.put(b'=', u32::from_le_bytes([*a, *b, *c, 0]).into(), text)
            }
            other => self.put_item(item_of(other)),
        })
    }

    fn take_value(&mut self) -> io::Result<Resp> {
        let Frame { kind, number, bytes } = self.take()?;
        let [a, b, c, ..] = number.to_le_bytes();
        Ok(match kind {
            b'+' => Resp::Status(bytes),
            b'-' => Resp::Error(bytes),
            b'(' => Resp::BigNumber(bytes),
            b'=' => Resp::Verbatim { format: [a, b, c], text: bytes },
            b'$' => Resp::Bulk(bytes),
            b':' => Resp::Integer(number as i64),
            b',' => Resp::Double(f64::from_bits(number)),
            b'#' => Resp::Boolean(number != 0),
            b'_' => Resp::Null,
            b'*' | b'~' => {
                let mut items = Vec::new();
                for _ in 0..number {
                    items.push(self.take_value()?);
                }
                if kind == b'*' { Resp::Array(items) } else { Resp::Set(items) }
            }
            b'%' => {
                let mut pairs = Vec::new();
                for _ in 0..number {
                    pairs.push((self.take_value()?, self.take_value()?));
                }
                Resp::Map(pairs)
            }
            _ => return Err(ErrorKind::InvalidData.into()),
        })
    }
}

/// Visits a value, and then those inside of it.
fn walk(value: &Resp, visit: &mut dyn FnMut(&Resp) -> io::Result<()>) -> io::Result<()> {
    visit(value)?;
    match value {
        Resp::Array(items) | Resp::Set(items) => items.iter().try_for_each(|it| walk(it, visit)),
        Resp::Map(pairs) => pairs.iter().try_for_each(|(key, value)| {
            walk(key, visit)?;
            walk(value, visit)
        }),
        _ => Ok(()),
    }
}

fn item_of(value: &Resp) -> ReplyItem<'_> {
    match value {
        Resp::Status(text) => ReplyItem::Status(as_text(text)),
        Resp::Error(text) => ReplyItem::Error(as_text(text)),
        Resp::BigNumber(digits) => ReplyItem::BigNumber(as_text(digits)),
        Resp::Verbatim { text, .. } => ReplyItem::Verbatim(as_text(text)),
        Resp::Bulk(bytes) => ReplyItem::Bulk(bytes),
        Resp::Integer(number) => ReplyItem::Integer(*number),
        Resp::Double(number) => ReplyItem::Double(*number),
        Resp::Boolean(is_true) => ReplyItem::Boolean(*is_true),
        Resp::Null => ReplyItem::Null,
        Resp::Array(items) => ReplyItem::Array(items.len()),
        Resp::Set(items) => ReplyItem::Set(items.len()),
        Resp::Map(pairs) => ReplyItem::Map(pairs.len()),
    }
}

fn as_text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).expect("the host has sent a text")
}

/// The host as the isolated engine sees it. A broken connection stops the script.
#[derive(Clone)]
struct RemoteHost(Rc<RefCell<Channel>>);

impl RemoteHost {
    fn ask(&self, kind: u8, number: u64, bytes: &[u8]) -> Result<Frame, Stopped> {
        self.put(kind, number, bytes)?;
        self.answer()
    }

    fn ask_about(&self, kind: u8, words: &CallWords) -> Result<Frame, Stopped> {
        self.put(kind, words.ends.len() as u64, &words.bytes)?;
        words.ends.iter().try_for_each(|end| self.put(b':', *end as u64, b""))?;
        self.answer()
    }

    fn put(&self, kind: u8, number: u64, bytes: &[u8]) -> Result<(), Stopped> {
        self.0.borrow_mut().put(kind, number, bytes).map_err(|_| Stopped)
    }

    fn answer(&self) -> Result<Frame, Stopped> {
        self.0.borrow_mut().take().ok().filter(|frame| frame.kind != ABORTED).ok_or(Stopped)
    }
}

impl Host for RemoteHost {
    fn call(&mut self, words: &CallWords) -> Result<CallReply, Stopped> {
        self.ask_about(CALL, words)?;
        Ok(CallReply::Items(Box::new(self.clone())))
    }

    fn may_call(&mut self, words: &CallWords) -> Result<bool, String> {
        match self.ask_about(MAY_CALL, words) {
            Ok(Frame { kind: b'-', bytes, .. }) => Err(as_text(&bytes).into()),
            answer => Ok(answer.is_ok_and(|frame| frame.number != 0)),
        }
    }

    fn log(&mut self, level: u8, message: &[u8]) {
        // The next question notices a broken connection.
        let _ = self.ask(LOG, level.into(), message);
    }

    fn reserve_memory(&mut self, bytes: usize) -> usize {
        self.ask(RESERVE, bytes as u64, b"").map_or(0, |frame| frame.number as usize)
    }

    fn seconds(&mut self) -> f64 {
        self.ask(SECONDS, 0, b"").map_or(0.0, |frame| f64::from_bits(frame.number))
    }

    fn check_interrupt(&mut self) -> Result<(), Stopped> {
        self.ask(CHECK, 0, b"").map(drop)
    }
}

/// The reply to the latest command. Its items depend on the script's protocol.
impl ReplyItems for RemoteHost {
    fn visit(&self, is_resp3: bool, sink: &mut ItemSink<'_>) -> Result<(), Stopped> {
        self.put(VISIT, is_resp3.into(), b"")?;
        // The whole reply first, because the sink has its own questions to the host.
        let reply = self.0.borrow_mut().take_value().map_err(|_| Stopped)?;
        walk(&reply, &mut |value| sink(item_of(value)).map_err(|_| ErrorKind::Other.into()))
            .map_err(|_| Stopped)
    }
}
