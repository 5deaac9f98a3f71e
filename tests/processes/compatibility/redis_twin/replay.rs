//! The node's side of a conversation: it gets Redis's commands, and must reply alike.

use std::collections::BTreeSet;

use super::connection::{Connection, Manner};
use super::language::{Words, name, shown};
use super::recorder::Exchange;
use super::reply::{Reply, are_alike};

/// Commands before a difference that are shown.
const SHOWN: usize = 12;

/// Says in which reply the two differ.
pub type Difference = String;

/// A connection to the node, with the commands that it has got.
pub struct Replay {
    node: Connection,
    /// The seconds that have passed since Redis has replied.
    age: i64,
    said: Vec<Words>,
}

impl Replay {
    pub fn begin(port: u16, resp: u64, age: i64) -> Replay {
        Replay { node: Connection::begin(port, resp), age, said: Vec::new() }
    }

    /// Sends the commands of an exchange to the node, and compares the replies.
    pub fn compare(&mut self, exchange: &Exchange) -> Result<(), Difference> {
        let Exchange { manner, commands, replies } = exchange;
        let (own, said) = (self.node.send(*manner, commands), self.said.len());
        if *manner == Manner::Draw {
            self.check(&commands[0], &own[0], &replies[0])?;
            return self.compare_draw(&commands[1], &replies[0], &own[1], &replies[1]);
        }
        let mut queued = Vec::new();
        for ((command, own), redis) in commands.iter().zip(&own).zip(replies) {
            let name = name(command);
            let counts = [own, redis].map(|reply| reply.items().len());
            self.said.push(command.clone());
            if name == "EXEC" && !queued.is_empty() && counts == [queued.len(); 2] {
                for ((command, own), redis) in
                    queued.iter().copied().zip(own.items()).zip(redis.items())
                {
                    self.check(command, own, redis)?;
                }
            } else {
                self.check(command, own, redis)?;
            }
            if own.is_queued() {
                queued.push(command);
            } else if name == "EXEC" || name == "DISCARD" {
                queued.clear();
            }
        }
        // These reads change nothing, so they explain no later difference.
        if *manner == Manner::Inspection {
            self.said.truncate(said);
        }
        Ok(())
    }

    /// Compares what holds for replies with chance in them: their form, and that each entry is one
    /// of `all`. After SPOP, gives the node's set the members that Redis has left.
    fn compare_draw(
        &mut self,
        command: &Words,
        all: &Reply,
        own: &Reply,
        redis: &Reply,
    ) -> Result<(), Difference> {
        self.said.push(command.clone());
        if own.is_error() || redis.is_error() {
            return self.check(command, own, redis);
        }
        let width = if command.len() > 3 { 2 } else { 1 };
        let entries = |reply| BTreeSet::from_iter(Reply::entries(reply, width));
        let (drawn, taken) = (entries(own), entries(redis));
        let may_repeat = command.get(2).is_some_and(|count| count.starts_with(b"-"));
        let are_drawn = drawn.is_subset(&entries(all));
        if own.form() != redis.form() || !are_drawn || !may_repeat && drawn.len() != taken.len() {
            return self.differ(command, own, redis);
        }
        if name(command) == "SPOP" {
            // One by one: the set must neither be empty nor large in between.
            for (own, redis) in drawn.difference(&taken).zip(taken.difference(&drawn)) {
                for (edit, member) in [("SADD", own), ("SREM", redis)] {
                    let edit = [edit.into(), command[1].clone(), member[0].clone()].to_vec();
                    let reply = self.node.ask(&edit);
                    self.check(&edit, &reply, &Reply::One(':', b"1".into()))?;
                }
            }
        }
        Ok(())
    }

    fn check(&self, command: &Words, own: &Reply, redis: &Reply) -> Result<(), Difference> {
        if are_alike(command, own, redis, self.age) {
            Ok(())
        } else {
            self.differ(command, own, redis)
        }
    }

    fn differ(&self, command: &Words, own: &Reply, redis: &Reply) -> Result<(), Difference> {
        let is_related = |said: &&Words| {
            command.len() == 1 || said[1..].iter().any(|word| command[1..].contains(word))
        };
        let mut before: Vec<_> = self.said.iter().rev().filter(is_related).take(SHOWN).collect();
        before.reverse();
        let before: String = before.iter().map(|said| format!("\n    {}", shown(said))).collect();
        let command = shown(command);
        Err(format!("{command}\n  own:   {own}\n  Redis: {redis}\n  after{before}"))
    }
}
