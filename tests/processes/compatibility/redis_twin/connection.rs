//! A connection to a node or to Redis, and the ways in which it sends commands.

use std::collections::BTreeSet;
use std::io::{self, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};

use super::language::{Words, about, name, shown, words};
use super::reply::Reply;
use crate::common::SOON;
use crate::common::client::request;

/// Calls of SCAN in one walk. The longest has some hundred.
const CALLS_MAX: usize = 10_000;

/// The functions that the conversations call.
const LIBRARY: &str = "#!lua name=twin
local function any(_, args) return redis.pcall(unpack(args)) end
redis.register_function{function_name='any', callback=any, flags={'no-writes'}, description='a'}";

/// How commands are sent, and how their replies are compared.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Manner {
    /// The commands are sent together.
    Pipeline,
    /// A pipeline in which a script calls each command on keys.
    Scripts,
    /// A pipeline that reads the types, values and TTLs of all keys.
    Inspection,
    /// A command that returns all candidates, then one that returns random ones.
    Draw,
    /// SCAN or one of its relatives, repeated to its end. The reply is the set of all it has seen.
    Walk,
    /// `DUMP from to` with an option restores the payload of one key as another key. Each server
    /// has payloads of its own, so the reply is that of RESTORE.
    Copy,
    /// Each reply comes in an array, followed by the notifications that its command has caused.
    Notified,
}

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

    /// Connects with a version of RESP, and resets the server to the start of a conversation.
    pub fn begin(port: u16, resp: u64) -> Connection {
        let mut server = Connection::to(port).unwrap();
        assert!(!server.ask(&words(&format!("HELLO {resp}"))).is_error());
        server.ask(&words("FLUSHALL"));
        let load = ["FUNCTION", "LOAD", "REPLACE", LIBRARY].map(Vec::from);
        assert!(!server.ask(&load.into()).is_error());
        server.ask(&words("SET watched 0"));
        server.ask(&words("HSET watched-hash f 0"));
        server
    }

    /// Sends commands, and returns one reply for each.
    pub fn send(&mut self, manner: Manner, commands: &[Words]) -> Vec<Reply> {
        match manner {
            Manner::Pipeline | Manner::Inspection | Manner::Draw => self.pipeline(commands),
            Manner::Scripts => self.pipeline(&commands.iter().map(in_script).collect::<Vec<_>>()),
            Manner::Walk => commands.iter().map(|command| self.walk(command)).collect(),
            Manner::Copy => commands.iter().map(|command| self.copy(command)).collect(),
            Manner::Notified => commands.iter().map(|command| self.notified(command)).collect(),
        }
    }

    pub fn ask(&mut self, command: &Words) -> Reply {
        self.pipeline(std::slice::from_ref(command)).remove(0)
    }

    fn pipeline(&mut self, commands: &[Words]) -> Vec<Reply> {
        let bytes: Vec<u8> = commands.iter().flat_map(|words| request(words)).collect();
        self.0.get_mut().write_all(&bytes).unwrap();
        commands.iter().map(|_| Reply::read(&mut self.0)).collect()
    }

    fn walk(&mut self, command: &Words) -> Reply {
        let has_key = name(command) != "SCAN";
        let width = if ["HSCAN", "ZSCAN"].contains(&&name(command)[..]) { 2 } else { 1 };
        let (mut command, mut seen) = (command.clone(), BTreeSet::new());
        for _ in 0..CALLS_MAX {
            let reply = self.ask(&command);
            let [Reply::One(_, cursor), entries] = reply.items() else { return reply };
            seen.extend(entries.entries(width));
            if cursor == b"0" {
                let seen = seen.into_iter().flatten().map(|text| Reply::One('$', text));
                return Reply::Many('~', seen.collect());
            }
            command[1 + usize::from(has_key)].clone_from(cursor);
        }
        panic!("this walk does not end: {}", shown(&command));
    }

    fn notified(&mut self, command: &Words) -> Reply {
        let mut listener = Connection::to(self.0.get_ref().peer_addr().unwrap().port()).unwrap();
        listener.ask(&words("PSUBSCRIBE __*key*"));
        let mut replies = vec![self.ask(command)];
        let mut next = listener.ask(&words("PING"));
        while let [_, _, channel, message] = next.items() {
            replies.extend([channel.clone(), message.clone()]);
            next = Reply::read(&mut listener.0);
        }
        Reply::Many('*', replies)
    }

    fn copy(&mut self, command: &Words) -> Reply {
        let payload = self.ask(&about("DUMP", &command[1], ""));
        let Reply::One('$', payload) = payload else { return payload };
        let mut restore = about("RESTORE", &command[2], "0");
        restore.push(payload);
        restore.extend_from_slice(&command[3..]);
        self.ask(&restore)
    }
}

/// The call of a script that calls a command, or the command itself if no script may call it.
fn in_script(command: &Words) -> Words {
    let name = name(command);
    // Redis 7.0 lets no script call a pop that may wait.
    let waits = name.starts_with('B') && !name.starts_with("BIT");
    let is_for_connection = ["MULTI", "EXEC", "DISCARD", "WATCH", "UNWATCH", "SELECT", "SWAPDB"];
    let is_function = name.starts_with("FCALL") || name.starts_with("FUNCTION");
    if waits || is_function || is_for_connection.contains(&&name[..]) {
        return command.clone();
    }
    let call = ["EVAL", "return redis.pcall(unpack(ARGV))", "0"].map(Vec::from);
    call.into_iter().chain(command.iter().cloned()).collect()
}
