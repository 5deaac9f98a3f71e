//! A node and a Redis that hear the same.

use std::collections::BTreeSet;
use std::io::{self, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};

use super::language::{Words, name, shown};
use super::reply::{Reply, are_alike};
use crate::common::SOON;
use crate::common::client::request;

/// Calls of SCAN in one walk. The longest has some hundred.
const CALLS_MAX: usize = 10_000;

/// Commands before a difference that are shown.
const SHOWN: usize = 12;

/// Says in which reply the two differ.
pub type Difference = String;

/// A connection whose replies are read as they come.
pub struct Connection(BufReader<TcpStream>);

impl Connection {
    pub fn to(port: u16) -> io::Result<Connection> {
        let address: SocketAddr = ([127, 0, 0, 1], port).into();
        let stream = TcpStream::connect_timeout(&address, SOON)?;
        stream.set_read_timeout(Some(SOON))?;
        stream.set_nodelay(true)?;
        Ok(Connection(BufReader::new(stream)))
    }

    fn send(&mut self, commands: &[Words]) {
        let bytes: Vec<u8> = commands.iter().flat_map(|words| request(words)).collect();
        self.0.get_mut().write_all(&bytes).unwrap();
    }

    fn ask(&mut self, words: &Words) -> Reply {
        self.send(std::slice::from_ref(words));
        Reply::read(&mut self.0)
    }
}

/// A command with a key behind its name. In the end of the line are its other words.
fn about(name: &str, key: &[u8], others: &str) -> Words {
    let mut words = vec![name.into(), key.into()];
    words.extend(others.split_terminator(' ').map(Vec::from));
    words
}

/// The words of a line.
fn words(line: &str) -> Words {
    line.split(' ').map(Vec::from).collect()
}

/// The functions that the conversations call.
const LIBRARY: &str = "#!lua name=twin
local function any(_, args) return redis.pcall(unpack(args)) end
redis.register_function{function_name='any', callback=any, flags={'no-writes'}, description='a'}";

/// Connections to the node and to Redis.
pub struct Twins {
    servers: [Connection; 2],
    said: Vec<Words>,
    /// True if a script calls each compared command on keys.
    pub by_scripts: bool,
}

impl Twins {
    /// Connects to empty servers with a version of RESP.
    pub fn meet(ports: [u16; 2], version: u64) -> Twins {
        let mut servers = ports.map(|port| Connection::to(port).unwrap());
        for server in &mut servers {
            assert!(!server.ask(&words(&format!("HELLO {version}"))).is_error());
            server.ask(&words("FLUSHALL"));
            let load = ["FUNCTION", "LOAD", "REPLACE", LIBRARY].map(Vec::from);
            assert!(!server.ask(&load.into()).is_error());
            server.ask(&words("SET watched 0"));
            server.ask(&words("HSET watched-hash f 0"));
        }
        Twins { servers, said: Vec::new(), by_scripts: false }
    }

    /// Sends commands together, and compares all replies.
    pub fn compare(&mut self, commands: Vec<Words>) -> Result<Vec<Reply>, Difference> {
        let sent: Vec<Words> = commands.iter().map(|it| self.as_sent(it)).collect();
        self.servers.iter_mut().for_each(|server| server.send(&sent));
        // All of them first: commands without a reader would run into the next conversation.
        let mut read = || self.servers.each_mut().map(|server| Reply::read(&mut server.0));
        let pairs: Vec<_> = commands.iter().map(|_| read()).collect();
        let (mut replies, mut queued) = (Vec::new(), Vec::new());
        for (command, [own, redis]) in commands.into_iter().zip(pairs) {
            let name = name(&command);
            let is_queued = matches!(&own, Reply::One('+', text) if text == b"QUEUED");
            let counts = [&own, &redis].map(|reply| reply.items().len());
            self.said.push(command.clone());
            if name == "EXEC" && !queued.is_empty() && counts == [queued.len(); 2] {
                for ((command, own), redis) in queued.iter().zip(own.items()).zip(redis.items()) {
                    self.check(command, own, redis)?;
                }
            } else {
                self.check(&command, &own, &redis)?;
            }
            if is_queued {
                queued.push(command);
            } else if name == "EXEC" || name == "DISCARD" {
                queued.clear();
            }
            replies.push(redis);
        }
        Ok(replies)
    }

    /// A command, or the call of a script that calls it.
    fn as_sent(&self, command: &Words) -> Words {
        let name = name(command);
        // Redis 7.0 lets no script call a pop that may wait.
        let waits = name.starts_with('B') && !name.starts_with("BIT");
        let is_for_connection =
            ["MULTI", "EXEC", "DISCARD", "WATCH", "UNWATCH", "SELECT", "SWAPDB"];
        let is_function = name.starts_with("FCALL") || name.starts_with("FUNCTION");
        if !self.by_scripts || waits || is_function || is_for_connection.contains(&&name[..]) {
            return command.clone();
        }
        let call = ["EVAL", "return redis.pcall(unpack(ARGV))", "0"].map(Vec::from);
        call.into_iter().chain(command.iter().cloned()).collect()
    }

    /// Compares all keys: their types, values and deadlines.
    pub fn compare_keys(&mut self) -> Result<(), Difference> {
        let said = self.said.len();
        let keys = self.compare(vec![words("KEYS *")])?;
        let keys = keys[0].texts();
        let types = self.compare(keys.iter().map(|key| about("TYPE", key, "")).collect())?;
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
        self.compare(keys.iter().zip(&types).flat_map(questions).collect())?;
        self.said.truncate(said);
        Ok(())
    }

    /// Compares what holds for replies with chance in them: their form, and that each entry is one
    /// of the key's. After SPOP, gives the node's set the members that Redis has left.
    pub fn draw(&mut self, command: Words) -> Result<(), Difference> {
        let (name, has_values) = (name(&command), command.len() > 3);
        let all = match (&name[..], has_values) {
            ("HRANDFIELD", false) => about("HKEYS", &command[1], ""),
            ("HRANDFIELD", true) => about("HGETALL", &command[1], ""),
            ("ZRANDMEMBER", false) => about("ZRANGE", &command[1], "0 -1"),
            ("ZRANDMEMBER", true) => about("ZRANGE", &command[1], "0 -1 WITHSCORES"),
            ("RANDOMKEY", _) => words("KEYS *"),
            _ => about("SMEMBERS", &command[1], ""),
        };
        let all = self.servers[1].ask(&all);
        let [own, redis] = self.ask(&command);
        if own.is_error() || redis.is_error() {
            return self.check(&command, &own, &redis);
        }
        let width = if has_values { 2 } else { 1 };
        let entries = |reply| BTreeSet::from_iter(Reply::entries(reply, width));
        let (drawn, taken) = (entries(&own), entries(&redis));
        let may_repeat = command.get(2).is_some_and(|count| count.starts_with(b"-"));
        let are_drawn = drawn.is_subset(&entries(&all));
        if own.form() != redis.form() || !are_drawn || !may_repeat && drawn.len() != taken.len() {
            return self.differ(&command, &own, &redis);
        }
        if name == "SPOP" {
            // One by one: the set must neither be empty nor large in between.
            for (own, redis) in drawn.difference(&taken).zip(taken.difference(&drawn)) {
                for (edit, member) in [("SADD", own), ("SREM", redis)] {
                    let edit = [edit.into(), command[1].clone(), member[0].clone()].to_vec();
                    let reply = self.servers[0].ask(&edit);
                    self.check(&edit, &reply, &Reply::One(':', b"1".into()))?;
                }
            }
        }
        Ok(())
    }

    /// Compares all that SCAN or one of its relatives sees until its end.
    pub fn walk(&mut self, command: Words) -> Result<(), Difference> {
        let has_key = name(&command) != "SCAN";
        let width = if ["HSCAN", "ZSCAN"].contains(&&name(&command)[..]) { 2 } else { 1 };
        let [own, redis] = self.servers.each_mut().map(|server| {
            let (mut command, mut seen) = (command.clone(), BTreeSet::new());
            for _ in 0..CALLS_MAX {
                let reply = server.ask(&command);
                let [Reply::One(_, cursor), entries] = reply.items() else { return reply };
                seen.extend(entries.entries(width));
                if cursor == b"0" {
                    let seen = seen.into_iter().flatten().map(|text| Reply::One('$', text));
                    return Reply::Many('~', seen.collect());
                }
                command[1 + usize::from(has_key)].clone_from(cursor);
            }
            panic!("this walk does not end: {}", shown(&command));
        });
        self.said.push(command.clone());
        self.check(&command, &own, &redis)
    }

    /// `DUMP from to` with an option: restores the payload of one key as another one. Each server
    /// has payloads of its own.
    pub fn copy(&mut self, command: Words) -> Result<(), Difference> {
        self.said.push(command.clone());
        let [own, redis] = self.servers.each_mut().map(|server| {
            let payload = server.ask(&about("DUMP", &command[1], ""));
            let Reply::One('$', payload) = payload else { return payload };
            let mut restore = about("RESTORE", &command[2], "0");
            restore.push(payload);
            restore.extend_from_slice(&command[3..]);
            server.ask(&restore)
        });
        self.check(&command, &own, &redis)
    }

    fn ask(&mut self, command: &Words) -> [Reply; 2] {
        self.said.push(command.clone());
        self.servers.each_mut().map(|server| server.ask(command))
    }

    fn check(&self, command: &Words, own: &Reply, redis: &Reply) -> Result<(), Difference> {
        if are_alike(command, own, redis) { Ok(()) } else { self.differ(command, own, redis) }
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
