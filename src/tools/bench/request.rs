//! Requests as bytes: encoded once; each sent request is a copy with other keys and numbers.

use std::io::Write;

use nodesync_base::rng::Rng;
use nodesync_client::{Options, encode};

use crate::tools::bench::args::{BenchPlan, SessionMode};
use crate::tools::bench::command::{CommandTemplate, Piece};
use crate::tools::bench::keys::{KEY_BYTES, KeyNames, Keys};
use crate::tools::bench::scan::WireProtocol;

/// The requests of a connection before its first operation.
#[derive(Clone, Debug)]
pub struct Greeting {
    /// The requests.
    pub bytes: Vec<u8>,
    /// Number of requests, and so of replies; at least one.
    pub replies: usize,
}

impl Greeting {
    /// The greeting of sessions in this mode.
    pub fn new(
        protocol: WireProtocol,
        mode: SessionMode,
        login: &Options,
        database: u32,
    ) -> Greeting {
        let mut requests: Vec<Vec<&str>> = Vec::new();
        match (&login.user, &login.password) {
            (Some(user), Some(password)) => requests.push(vec!["AUTH", user, password]),
            (None, Some(password)) => requests.push(vec!["AUTH", password]),
            (_, None) => {}
        }
        let number = database.to_string();
        if database != 0 {
            requests.push(vec!["SELECT", &number]);
        }
        if mode != SessionMode::Default {
            requests.push(vec!["CONSISTENCY", mode.name()]);
        }
        requests.push(vec!["PING"]);
        let mut bytes = Vec::new();
        requests.iter().for_each(|words| put(protocol, words, &mut bytes));
        Greeting { bytes, replies: requests.len() }
    }
}

fn put(protocol: WireProtocol, words: &[&str], out: &mut Vec<u8>) {
    match protocol {
        WireProtocol::Resp => encode(words, out),
        WireProtocol::Line => {
            out.extend_from_slice(words.join(" ").as_bytes());
            out.push(b'\n');
        }
    }
}

/// An encoded request with places that differ from copy to copy.
#[derive(Clone, Debug)]
pub struct RequestTemplate(Vec<Part>);

/// A part of an encoded request.
#[derive(Clone, Debug)]
enum Part {
    Bytes(Vec<u8>),
    Key,
    Random(u64),
    Count,
    /// A word with numbers, whose length is known only when they are.
    Word(Vec<Part>),
}

/// The numbers in the requests of one thread.
#[derive(Clone, Debug)]
pub struct Numbers {
    /// The source of random ones.
    pub rng: Rng,
    /// The number of the next request.
    pub next: u64,
    /// The difference to the one after it: other threads take those between.
    pub step: u64,
}

impl RequestTemplate {
    /// The command in this protocol, with values of `size` bytes.
    pub fn new(protocol: WireProtocol, command: &CommandTemplate, size: usize) -> RequestTemplate {
        let mut request = RequestTemplate(Vec::new());
        if protocol == WireProtocol::Resp {
            request.push(Part::Bytes(format!("*{}\r\n", command.words.len()).into_bytes()));
        }
        for (at, word) in command.words.iter().enumerate() {
            let parts = word.iter().map(|piece| match piece {
                Piece::Text(text) => Part::Bytes(text.clone()),
                Piece::Key => Part::Key,
                Piece::Value => Part::Bytes(value(size).into_bytes()),
                Piece::Random(limit) => Part::Random(*limit),
                Piece::Count => Part::Count,
            });
            let parts: Vec<Part> = parts.collect();
            if protocol == WireProtocol::Line {
                let end = if at + 1 == command.words.len() { b"\n" } else { b" " };
                parts.into_iter().for_each(|part| request.push(part));
                request.push(Part::Bytes(end.into()));
            } else if let Some(len) = parts.iter().map(Part::len).sum::<Option<usize>>() {
                request.push(Part::Bytes(format!("${len}\r\n").into_bytes()));
                parts.into_iter().for_each(|part| request.push(part));
                request.push(Part::Bytes(b"\r\n".into()));
            } else {
                request.push(Part::Word(parts));
            }
        }
        request
    }

    /// Adds a part. Neighbouring bytes become one part.
    fn push(&mut self, part: Part) {
        match (self.0.last_mut(), part) {
            (Some(Part::Bytes(bytes)), Part::Bytes(more)) => bytes.extend(more),
            (_, part) => self.0.push(part),
        }
    }

    /// Appends a request with the next keys and numbers.
    #[inline]
    pub fn put(
        &self,
        mut key: impl FnMut() -> [u8; KEY_BYTES],
        numbers: &mut Numbers,
        out: &mut Vec<u8>,
    ) {
        self.0.iter().for_each(|part| part.put(&mut key, numbers, out));
        numbers.next += numbers.step;
    }
}

impl Part {
    /// Its length, if that is the same in all requests.
    fn len(&self) -> Option<usize> {
        match self {
            Part::Bytes(bytes) => Some(bytes.len()),
            Part::Key => Some(KEY_BYTES),
            Part::Random(_) | Part::Count | Part::Word(_) => None,
        }
    }

    #[inline]
    fn put(
        &self,
        key: &mut dyn FnMut() -> [u8; KEY_BYTES],
        numbers: &mut Numbers,
        out: &mut Vec<u8>,
    ) {
        match self {
            Part::Bytes(bytes) => out.extend_from_slice(bytes),
            Part::Key => out.extend_from_slice(&key()),
            Part::Random(limit) => put_number(numbers.rng.below(*limit), out),
            Part::Count => put_number(numbers.next, out),
            Part::Word(parts) => {
                let mut word = Vec::with_capacity(64);
                parts.iter().for_each(|part| part.put(key, numbers, &mut word));
                out.push(b'$');
                put_number(word.len() as u64, out);
                out.extend_from_slice(b"\r\n");
                out.extend_from_slice(&word);
                out.extend_from_slice(b"\r\n");
            }
        }
    }
}

fn put_number(number: u64, out: &mut Vec<u8>) {
    write!(out, "{number}").expect("a vector takes all bytes");
}

/// The stream of random operations of one thread.
#[derive(Clone, Debug)]
pub struct RequestGenerator {
    write: RequestTemplate,
    read: RequestTemplate,
    names: KeyNames,
    numbers: Numbers,
    /// The operations so far, and those to come.
    sent: Operations,
    next: Draws,
}

/// An endless sequence of random operations.
#[derive(Clone, Debug)]
struct Draws {
    keys: Keys,
    /// Number of reads in 2^64 operations.
    reads: u128,
    rng: Rng,
}

impl Draws {
    /// True if the next operation is a read.
    #[inline]
    fn read(&mut self) -> bool {
        self.reads > 0 && u128::from(self.rng.bits()) < self.reads
    }

    /// The next key of the operation.
    #[inline]
    fn key(&mut self) -> u64 {
        self.keys.draw(&mut self.rng)
    }
}

/// The operations that a generator has made. They are drawn again when they are needed, so the load
/// pays for a counter only.
#[derive(Clone, Debug)]
pub struct Operations {
    /// Their number.
    pub count: u64,
    /// Number of keys that each of them writes, unless it is a read.
    pub keys: u64,
    draws: Draws,
}

impl Operations {
    /// The numbers of the keys that they write; a key comes as often as it is written.
    pub fn written(&self) -> impl Iterator<Item = u64> {
        let (mut draws, mut operations, mut keys) = (self.draws.clone(), self.count, 0);
        std::iter::from_fn(move || {
            while keys == 0 {
                operations = operations.checked_sub(1)?;
                if draws.read() {
                    draws.key();
                } else {
                    keys = self.keys;
                }
            }
            keys -= 1;
            Some(draws.key())
        })
    }
}

impl RequestGenerator {
    /// Operations as in the plan, drawn with `rng`. `first` is the number of the first one.
    pub fn new(plan: &BenchPlan, keys: Keys, mut rng: Rng, first: u64) -> RequestGenerator {
        let template = |command| RequestTemplate::new(plan.protocol, command, plan.size);
        let numbers = Numbers { rng: rng.fork(), next: first, step: plan.threads as u64 };
        let draws = Draws { keys, reads: (plan.ratio * 2f64.powi(64)) as u128, rng };
        RequestGenerator {
            write: template(&plan.command),
            read: template(&CommandTemplate::get()),
            names: KeyNames::new(plan.seed),
            numbers,
            sent: Operations {
                count: 0,
                keys: plan.command.count(&Piece::Key) as u64,
                draws: draws.clone(),
            },
            next: draws,
        }
    }

    /// Appends the next operation. True if it is a read.
    #[inline]
    pub fn put(&mut self, out: &mut Vec<u8>) -> bool {
        let read = self.next.read();
        self.sent.count += 1;
        let template = if read { &self.read } else { &self.write };
        let (names, next) = (self.names, &mut self.next);
        template.put(|| names.name(next.key()), &mut self.numbers, out);
        read
    }

    /// The operations so far.
    pub fn sent(self) -> Operations {
        self.sent
    }
}

/// A value of this many letters.
pub fn value(size: usize) -> String {
    (0..size).map(|at| char::from(b'a' + (at % 26) as u8)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::bench::args::tests::plan;

    fn requests(line: &str) -> RequestGenerator {
        let plan = plan(line.strip_prefix("bench").unwrap()).unwrap();
        RequestGenerator::new(&plan, Keys::new(plan.distribution, plan.keys), Rng::new(1), 7)
    }

    #[test]
    fn a_request_is_a_template_with_a_key() {
        let mut out = b"before".to_vec();
        assert!(!requests("bench --node h:1 --seed 1 --size 3 --keys 1").put(&mut out));
        let expected = b"before*3\r\n$3\r\nSET\r\n$16\r\nbench:0001000000\r\n$3\r\nabc\r\n";
        assert_eq!(out, expected);
        out.clear();
        let line = "bench --spawn 1 --seed 1 --protocol line --ratio 1 --keys 1";
        assert!(requests(line).put(&mut out));
        assert_eq!(out, b"GET bench:0001000000\n");
    }

    #[test]
    fn a_command_gets_keys_values_and_numbers() {
        let line = "bench --spawn 1 --seed 1 --size 2 --keys 1 --threads 2 \
                    --command 'ZADD {key} {count} {value} {random:1} id:{count}{random:1}'";
        let (mut requests, mut out) = (requests(line), Vec::new());
        (0..2).for_each(|_| _ = requests.put(&mut out));
        let text = String::from_utf8(out).unwrap();
        let words = text.split("\r\n").filter(|line| !line.starts_with(['*', '$']));
        let words: Vec<&str> = words.collect();
        let key = "bench:0001000000";
        let all = ["ZADD", key, "7", "ab", "0", "id:70", "ZADD", key, "9", "ab", "0", "id:90", ""];
        assert_eq!(words, all);
        assert!(text.starts_with("*6\r\n$4\r\nZADD\r\n$16\r\n") && text.contains("$5\r\nid:70"));
    }

    #[test]
    fn reads_have_their_share() {
        let (mut requests, mut out) = (requests("bench --spawn 1 --ratio 0.25"), Vec::new());
        let reads = (0..40_000).filter(|_| requests.put(&mut out)).count();
        assert!((9_500..10_500).contains(&reads), "{reads}");
    }

    #[test]
    fn the_written_keys_can_be_told_afterwards() {
        for line in [
            "",
            "--ratio 0.25",
            "--ratio 1",
            "--distribution zipfian --ratio 0.5",
            "--command 'RENAME {key} {key}' --ratio 0.5",
            "--command 'LPUSH {key} {random:9} {count}'",
            "--command PING",
        ] {
            let line = format!("bench --spawn 1 --seed 1 --keys 50 {line}");
            let (mut requests, mut out) = (requests(&line), Vec::new());
            (0..1000).for_each(|_| _ = requests.put(&mut out));
            let text = String::from_utf8(out).unwrap();
            let writes = text.split('*').filter(|request| !request.contains("GET"));
            let writes = writes.flat_map(|request| request.split("\r\n"));
            let writes: Vec<&str> = writes.filter(|word| word.starts_with("bench:")).collect();
            let names = KeyNames::new(1);
            let sent = requests.sent();
            let told = sent.written().map(|number| names.name(number));
            let told: Vec<String> =
                told.map(|name| String::from_utf8_lossy(&name).into()).collect();
            assert_eq!(told, writes, "{line}");
        }
    }

    #[test]
    fn a_greeting_authenticates_and_sets_the_mode() {
        let login = Options { password: Some("secret".into()), ..Options::default() };
        let greeting = Greeting::new(WireProtocol::Line, SessionMode::Eventual, &login, 0);
        assert_eq!(greeting.bytes, b"AUTH secret\nCONSISTENCY eventual\nPING\n");
        assert_eq!(greeting.replies, 3);
        let greeting =
            Greeting::new(WireProtocol::Resp, SessionMode::Default, &Options::default(), 0);
        assert_eq!((&greeting.bytes[..], greeting.replies), (&b"*1\r\n$4\r\nPING\r\n"[..], 1));
    }
}
