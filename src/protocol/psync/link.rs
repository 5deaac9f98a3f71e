//! A replica's connection to its *source*, the Redis or Valkey master that it replicates, for
//! REPLICAOF and for `nodesync import --follow`.
//!
//! [`Link`] logs in, sends PSYNC, and reads the RDB file of a full resynchronization (the *full
//! copy*). It then hands out the raw bytes of the command stream, and sends `REPLCONF ACK`. All
//! calls block, on any `Read + Write`.

use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::time::Duration;

use super::Error;
use super::stream::{Malformed, READ_BYTES, number};

/// The silence after which a source counts as gone (Redis: `repl-timeout`). A live source sends
/// something every 10 seconds.
pub const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Strips the quoted arguments from an "unknown command" error, because they may be data or a
/// password.
pub fn without_arguments(error: &str) -> &str {
    error.split_once(", with args").map_or(error, |(head, _)| head)
}

/// The length of a replication id, and of the mark that ends a diskless copy.
const ID_LEN: usize = 40;

/// The longest reply of the handshake.
const LINE_BYTES_MAX: usize = 4096;

/// The most values in a reply to HELLO or CLUSTER NODES.
const REPLY_VALUES_MAX: usize = 1024;
/// The longest string in such a reply.
const STRING_BYTES_MAX: u64 = 1 << 20;

/// The version that this replica claims to Valkey. Its RDB format is one that `rdb` reads.
///
/// Valkey sends a diskless copy in the format of its replica's version. The default format cannot
/// hold the TTLs of fields.
const VALKEY_VERSION: &str = "9.1.0";

/// A replica's credentials at its source. The type has no `Debug`, because of the password.
#[derive(Clone, Default)]
pub struct Login {
    /// Redis's `masteruser`; `None` for the user `default`.
    pub user: Option<String>,
    /// Redis's `masterauth`.
    pub password: Option<String>,
}

/// A position in a source's replication stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The replication id, which names the history: 40 hexadecimal digits.
    pub id: String,
    /// The number of bytes of the stream up to here, as in `master_repl_offset`.
    pub offset: u64,
}

/// The answer to PSYNC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resync {
    /// A [full copy](Link::full_copy) follows, and then the stream from this position on.
    Full(Position),
    /// The stream continues at the requested offset. The replication id is new if the source was
    /// promoted or restarted meanwhile.
    Partial(Position),
}

/// A connection to a source.
///
/// A time-out of the socket is an error, except in [`Link::receive`]. A live source is silent for
/// at most `repl-ping-replica-period`, 10 s by default.
pub struct Link<S> {
    socket: S,
    /// The bytes `start..end` are received and not yet taken.
    buffer: Box<[u8]>,
    start: usize,
    end: usize,
}

impl<S: Read + Write> Link<S> {
    /// A link over a new connection.
    pub fn new(socket: S) -> Link<S> {
        Link { socket, buffer: vec![0; READ_BYTES].into(), start: 0, end: 0 }
    }

    /// The connection, to change its time-outs.
    pub fn socket_mut(&mut self) -> &mut S {
        &mut self.socket
    }

    /// Logs in, if the login has a password.
    pub fn log_in(&mut self, login: &Login) -> Result<(), Error> {
        match (&login.user, &login.password) {
            (Some(user), Some(password)) => _ = self.call("AUTH", &[user, password])?,
            (None, Some(password)) => _ = self.call("AUTH", &[password])?,
            (_, None) => {}
        }
        Ok(())
    }

    /// Fails if the source has only a share of the keys of a Redis Cluster.
    pub fn refuse_shard(&mut self) -> Result<(), Error> {
        // Every user may send HELLO, but Redis before version 6 knows only CLUSTER.
        let hello = self.query("HELLO", &["2"])?;
        let is_cluster = hello.windows(2).any(|pair| pair == ["mode", "cluster"]);
        if !hello.is_empty() && !is_cluster {
            return Ok(());
        }
        let nodes = self.query("CLUSTER", &["NODES"])?.concat();
        if has_other_shard(&nodes).unwrap_or(is_cluster) { Err(Error::Shard) } else { Ok(()) }
    }

    /// Asks for the stream after `from`, or for a full copy.
    pub fn handshake(&mut self, from: Option<&Position>) -> Result<Resync, Error> {
        self.psync(from).map_err(|error| match error {
            Error::Refused { command, reply } if reply.starts_with("ERR unknown command") => {
                Error::NoReplication { command }
            }
            error => error,
        })
    }

    fn psync(&mut self, from: Option<&Position>) -> Result<Resync, Error> {
        // Announce port 0. Sentinel reconfigures and promotes the replicas that the source lists,
        // but never connects to port 0 (`sentinelReconnectInstance`).
        self.call("REPLCONF", &["listening-port", "0"])?;
        self.call("REPLCONF", &["capa", "eof", "capa", "psync2"])?;
        match self.call("REPLCONF", &["version", VALKEY_VERSION]) {
            // Redis does not know this option.
            Ok(_) | Err(Error::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
        // PSYNC names the first byte that the replica lacks, and counts from 1.
        let reply = match from {
            Some(from) => self.call("PSYNC", &[&from.id, &(from.offset + 1).to_string()])?,
            None => self.call("PSYNC", &["?", "-1"])?,
        };
        let words: Vec<&str> = reply.split(' ').collect();
        let resync = match (&words[..], from) {
            (["FULLRESYNC", id, offset], _) => position(id, offset.parse().ok()).map(Resync::Full),
            (["CONTINUE", id], Some(from)) => position(id, Some(from.offset)).map(Resync::Partial),
            (["CONTINUE"], Some(from)) => Some(Resync::Partial(from.clone())),
            _ => None,
        };
        Ok(resync.ok_or(Malformed("an unknown reply to PSYNC"))?)
    }

    /// A reader for the RDB file that follows [`Resync::Full`].
    ///
    /// Read it to its end, then [acknowledge](Link::acknowledge): after a diskless copy, the source
    /// starts the stream only then.
    pub fn full_copy(&mut self) -> Result<FullCopy<'_, S>, Error> {
        let line = self.reply("PSYNC")?;
        let end = match (line.strip_prefix(b"$EOF:"), line.strip_prefix(b"$")) {
            (Some(mark), _) => mark.try_into().ok().map(CopyEnd::Mark),
            (None, len) => len.and_then(number).map(CopyEnd::After),
        };
        let end = end.ok_or(Malformed("a full copy without a length or a mark"))?;
        Ok(FullCopy { link: self, end, ready: 0 })
    }

    /// The next bytes of the stream; none if the socket's time-out has passed.
    pub fn receive(&mut self) -> io::Result<&[u8]> {
        if self.start == self.end
            && let Err(error) = self.fill()
            && !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
        {
            return Err(error);
        }
        let start = std::mem::replace(&mut self.start, self.end);
        Ok(&self.buffer[start..self.end])
    }

    /// Acknowledges `offset` to the source, deliberately one byte off. Call it about once a second.
    ///
    /// The source's WAIT counts these acknowledgements, and the source drops a replica that is
    /// silent for `repl-timeout`.
    pub fn acknowledge(&mut self, offset: u64) -> io::Result<()> {
        // FAILOVER hands over to the first replica that has acknowledged exactly the source's
        // offset (`updateFailoverStatus`), so always be one byte off. WAIT still counts this
        // replica, because its GETACK lengthens the stream. The price is that SHUTDOWN waits for
        // its whole `shutdown-timeout`.
        let inexact = offset.checked_sub(1).unwrap_or(1);
        self.send("REPLCONF", &["ACK", &inexact.to_string()])
    }

    fn send(&mut self, name: &str, arguments: &[&str]) -> io::Result<()> {
        let mut request = format!("*{}\r\n", 1 + arguments.len()).into_bytes();
        for word in [name].iter().chain(arguments) {
            write!(request, "${}\r\n{word}\r\n", word.len())?;
        }
        self.socket.write_all(&request)?;
        self.socket.flush()
    }

    /// Sends a command of the handshake, and returns its simple string.
    fn call(&mut self, name: &'static str, arguments: &[&str]) -> Result<String, Error> {
        self.send(name, arguments)?;
        let line = self.reply(name)?;
        let text = line.strip_prefix(b"+").ok_or(Malformed("a reply that Redis does not give"))?;
        Ok(String::from_utf8_lossy(text).into_owned())
    }

    /// Sends a command, and returns the bulk strings at any depth of its reply; none for an error.
    fn query(&mut self, name: &'static str, arguments: &[&str]) -> Result<Vec<String>, Error> {
        self.send(name, arguments)?;
        let (mut strings, mut values_left) = (Vec::new(), 1_u64);
        for _ in 0..REPLY_VALUES_MAX {
            let line = match self.reply(name) {
                Err(Error::Refused { .. }) => return Ok(Vec::new()),
                line => line?,
            };
            match (line[0], number(&line[1..])) {
                (b'*', Some(len)) => values_left = values_left.saturating_add(len),
                (b'$', Some(len)) if len > STRING_BYTES_MAX => break,
                (b'$', Some(len)) => {
                    // The next reply skips the line end after the string.
                    let mut string = FullCopy { link: self, end: CopyEnd::After(len), ready: 0 };
                    let mut bytes = Vec::new();
                    string.read_to_end(&mut bytes)?;
                    strings.push(String::from_utf8_lossy(&bytes).into_owned());
                }
                _ => {}
            }
            values_left -= 1;
            if values_left == 0 {
                return Ok(strings);
            }
        }
        Err(Malformed("a reply without an end").into())
    }

    /// Reads the next line that is not empty. A source sends bare line feeds while it prepares a
    /// copy.
    fn reply(&mut self, command: &'static str) -> Result<Vec<u8>, Error> {
        loop {
            let unread = &self.buffer[self.start..self.end];
            let Some(len) = unread.iter().position(|byte| *byte == b'\n') else {
                if unread.len() > LINE_BYTES_MAX {
                    return Err(Malformed("a reply without an end").into());
                }
                self.fill()?;
                continue;
            };
            self.start += len + 1;
            match unread[..len].trim_ascii_end() {
                [] => {}
                [b'-', text @ ..] => {
                    let reply = without_arguments(&String::from_utf8_lossy(text)).to_owned();
                    return Err(Error::Refused { command, reply });
                }
                line => return Ok(line.to_vec()),
            }
        }
    }

    /// Reads once from the socket. The buffer must be nearly empty.
    fn fill(&mut self) -> io::Result<()> {
        self.buffer.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, self.end - self.start);
        loop {
            match self.socket.read(&mut self.buffer[self.end..]) {
                Ok(0) => {
                    let text = "the source has closed the connection";
                    return Err(io::Error::new(ErrorKind::ConnectionAborted, text));
                }
                Ok(len) => {
                    self.end += len;
                    return Ok(());
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// True if a reply to CLUSTER NODES gives slots to a node other than its sender and the sender's
/// master. A line is `id address flags master ping pong epoch link slot…`.
fn has_other_shard(nodes: &str) -> Option<bool> {
    let own = nodes.lines().find(|line| line.contains(" myself,"))?;
    let (id, master) = (own.split(' ').next(), own.split(' ').nth(3));
    let mut owners = nodes.lines().filter(|line| line.split(' ').count() > 8);
    Some(owners.any(|line| ![id, master].contains(&line.split(' ').next())))
}

fn position(id: &str, offset: Option<u64>) -> Option<Position> {
    let is_id = id.len() == ID_LEN && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    // Redis counts in a signed number.
    let offset = offset.filter(|offset| is_id && i64::try_from(*offset).is_ok())?;
    Some(Position { id: id.to_owned(), offset })
}

/// Where a full copy ends.
enum CopyEnd {
    /// After this many further bytes.
    After(u64),
    /// Before this random mark. A diskless copy does not know its length in advance.
    Mark([u8; ID_LEN]),
}

/// Reads the RDB file of a full copy from a [`Link`], and stops at the end of the file.
///
/// A connection that closes earlier is an error.
pub struct FullCopy<'a, S> {
    link: &'a mut Link<S>,
    end: CopyEnd,
    /// The number of bytes at the front of the link's buffer that surely belong to the file.
    ready: usize,
}

impl<S: Read + Write> BufRead for FullCopy<'_, S> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.ready == 0 && !matches!(self.end, CopyEnd::After(0)) {
            let unread = &self.link.buffer[self.link.start..self.link.end];
            match &mut self.end {
                CopyEnd::After(left) => {
                    self.ready = (unread.len() as u64).min(*left) as usize;
                    *left -= self.ready as u64;
                }
                CopyEnd::Mark(mark) => match memchr::memmem::find(unread, mark) {
                    Some(0) => {
                        self.link.start += ID_LEN;
                        self.end = CopyEnd::After(0);
                        break;
                    }
                    Some(len) => self.ready = len,
                    // The last bytes may be the beginning of the mark.
                    None => self.ready = unread.len().saturating_sub(ID_LEN - 1),
                },
            }
            if self.ready == 0 {
                self.link.fill()?;
            }
        }
        Ok(&self.link.buffer[self.link.start..][..self.ready])
    }

    fn consume(&mut self, len: usize) {
        self.link.start += len;
        self.ready -= len;
    }
}

impl<S: Read + Write> Read for FullCopy<'_, S> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.fill_buf()?.read(out)?;
        self.consume(len);
        Ok(len)
    }
}
