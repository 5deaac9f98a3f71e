//! Redis's side of a conversation: commands go to it, and its replies are kept.

use std::collections::BTreeSet;

use super::connection::{Connection, Manner};
use super::language::{Speaker, Words, about, name, words};
use super::reply::Reply;

/// Commands that are sent together in a round.
const PIPELINE: usize = 50;

/// Commands with chance in them, in a round.
const DRAWS: usize = 3;

/// Pipelines that may be needed until each command of a group has had a result.
const ATTEMPTS_MAX: usize = 100;

/// Commands that were sent together, and Redis's reply to each.
#[derive(Debug, PartialEq)]
pub struct Exchange {
    pub manner: Manner,
    pub commands: Vec<Words>,
    pub replies: Vec<Reply>,
}

/// Those of these commands that have had nothing but errors in the exchanges, or do not occur.
pub fn without_result<'a>(names: &BTreeSet<&'a str>, exchanges: &[Exchange]) -> BTreeSet<&'a str> {
    let mut names = names.clone();
    for Exchange { manner, commands, replies } in exchanges {
        for (command, reply) in commands.iter().zip(replies) {
            if !reply.is_error() && !reply.is_queued() {
                let is_restore = *manner == Manner::Copy;
                names.remove(if is_restore { "RESTORE".into() } else { name(command) }.as_str());
            }
        }
    }
    names
}

/// A connection to Redis, with its exchanges so far.
pub struct Recorder {
    redis: Connection,
    pub exchanges: Vec<Exchange>,
}

impl Recorder {
    pub fn begin(port: u16, resp: u64) -> Recorder {
        Recorder { redis: Connection::begin(port, resp), exchanges: Vec::new() }
    }

    pub fn send(&mut self, manner: Manner, commands: Vec<Words>) -> Vec<Reply> {
        let replies = self.redis.send(manner, &commands);
        self.exchanges.push(Exchange { manner, commands, replies: replies.clone() });
        replies
    }

    /// A pipeline of random commands in this manner, then draws, a walk and a copy.
    pub fn round(&mut self, speaker: &mut Speaker<'_>, manner: Manner) {
        let mut commands: Vec<_> = (0..PIPELINE).map(|_| speaker.command()).collect();
        commands.push(words("DISCARD"));
        self.send(manner, commands);
        for _ in 0..DRAWS {
            let draw = speaker.command_of("draws");
            self.send(Manner::Draw, vec![candidates(&draw), draw]);
        }
        self.send(Manner::Walk, vec![speaker.command_of("walks")]);
        self.send(Manner::Copy, vec![speaker.command_of("copies")]);
    }

    /// Sends commands of the speaker's favourite group until each of these has had a result.
    pub fn cover(&mut self, speaker: &mut Speaker<'_>, names: &BTreeSet<&str>) {
        for _ in 0..ATTEMPTS_MAX {
            let missing = without_result(names, &self.exchanges);
            if missing.is_empty() {
                return;
            }
            // Any commands come first: a missing one may need a key that they create.
            let mut draws = std::iter::repeat_with(|| speaker.command_of(speaker.favourite));
            let mut commands: Vec<_> = draws.by_ref().take(3).collect();
            for wanted in missing {
                commands.extend(draws.find(|command| name(command) == wanted));
            }
            self.send(Manner::Pipeline, commands);
        }
    }

    /// Reads all keys of the selected database: their types, values and TTLs.
    pub fn inspect_keys(&mut self) {
        let keys = self.send(Manner::Inspection, vec![words("KEYS *")]);
        let mut keys = keys[0].texts();
        // Redis orders them by a hash with a random seed.
        keys.sort_unstable();
        let types = keys.iter().map(|key| about("TYPE", key, "")).collect();
        let types = self.send(Manner::Inspection, types);
        let questions = |(key, kind): (&&[u8], &Reply)| {
            let value = match kind.texts()[0] {
                b"string" => about("GET", key, ""),
                b"list" => about("LRANGE", key, "0 -1"),
                b"hash" => about("HGETALL", key, ""),
                b"stream" => about("XRANGE", key, "- +"),
                b"set" => about("SMEMBERS", key, ""),
                _ => about("ZRANGE", key, "0 -1 WITHSCORES"),
            };
            [value, about("TTL", key, "")]
        };
        self.send(Manner::Inspection, keys.iter().zip(&types).flat_map(questions).collect());
    }

    /// Reads all keys of the databases that the language selects.
    pub fn inspect_databases(&mut self) {
        for database in ["0", "1", "15"] {
            self.send(Manner::Pipeline, vec![about("SELECT", database.as_bytes(), "")]);
            self.inspect_keys();
        }
    }
}

/// The command that returns everything that a random command may return.
fn candidates(command: &Words) -> Words {
    let has_values = command.len() > 3;
    match (&name(command)[..], has_values) {
        ("HRANDFIELD", false) => about("HKEYS", &command[1], ""),
        ("HRANDFIELD", true) => about("HGETALL", &command[1], ""),
        ("ZRANDMEMBER", false) => about("ZRANGE", &command[1], "0 -1"),
        ("ZRANDMEMBER", true) => about("ZRANGE", &command[1], "0 -1 WITHSCORES"),
        ("RANDOMKEY", _) => words("KEYS *"),
        _ => about("SMEMBERS", &command[1], ""),
    }
}
