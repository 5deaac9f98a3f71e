//! A node and a running Redis that hear the same.

use super::connection::Manner;
use super::language::{Language, Speaker, Words};
use super::recorder::Recorder;
use super::replay::{Difference, Replay};

/// The rounds of a conversation.
const ROUNDS: usize = 8;

/// Connections to the node and to Redis.
pub struct Twins {
    node: Replay,
    redis: Recorder,
}

impl Twins {
    /// Connects to the node and to Redis with a version of RESP, and empties both.
    pub fn meet([node, redis]: [u16; 2], resp: u64) -> Twins {
        Twins { node: Replay::begin(node, resp, 0), redis: Recorder::begin(redis, resp) }
    }

    /// Sends commands together, and compares all replies.
    pub fn compare(&mut self, commands: Vec<Words>) -> Result<(), Difference> {
        self.redis.send(Manner::Pipeline, commands);
        self.catch_up()
    }

    /// Compares all keys: their types, values and TTLs.
    pub fn compare_keys(&mut self) -> Result<(), Difference> {
        self.redis.inspect_keys();
        self.catch_up()
    }

    /// Sends the node the commands that only Redis has got so far.
    fn catch_up(&mut self) -> Result<(), Difference> {
        self.redis.exchanges.drain(..).try_for_each(|exchange| self.node.compare(&exchange))
    }
}

/// Holds a conversation up to the first difference.
pub fn converse(seed: u64, language: &Language, ports: [u16; 2]) -> Result<(), Difference> {
    let mut speaker = Speaker::new(language, seed);
    let mut twins = Twins::meet(ports, if seed.is_multiple_of(2) { 2 } else { 3 });
    let manner = if seed % 3 == 2 { Manner::Scripts } else { Manner::Pipeline };
    for _ in 0..ROUNDS {
        twins.redis.round(&mut speaker, manner);
        twins.compare_keys()?;
    }
    twins.redis.inspect_databases();
    twins.catch_up()
}
