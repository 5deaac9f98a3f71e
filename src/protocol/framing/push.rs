//! Push messages, which a client gets without a request: Pub/Sub messages, invalidations of
//! client-side caching, and maintenance notices.
//!
//! One message may go to thousands of clients, so it is encoded once per protocol and its bytes are
//! shared. A long Pub/Sub message is not even copied once, unless the line protocol must escape it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use nodesync_base::codec::sharing::LONG_LEN;
use nodesync_base::types::{Consumer, Index, Key, Value, WorkingMemory};
use nodesync_commands::table::{Reply, ReplyShape};

use crate::framing::output::Output;
use crate::framing::{Protocol, line, resp};

/// The channel on which a RESP2 client gets invalidations.
pub const CHANNEL: &str = "__redis__:invalidate";

/// A push message for any number of clients.
///
/// It is encoded when the first client of each protocol gets it. The other clients share the bytes.
#[derive(Clone, Debug)]
pub struct Push {
    reply: Reply,
    /// The RESP2 form of the message, if it differs. RESP2 sends an invalidation on a channel.
    in_resp2: Option<Reply>,
    /// For an invalidation: the log index of the change, or 0 for a change outside the log.
    pub entry: Option<Index>,
    len: usize,
    /// The heap memory of `reply` and `in_resp2`.
    reply_bytes: usize,
    /// The bytes in RESP2, in RESP3 and on a line.
    encodings: [OnceLock<Value>; 3],
}

impl Push {
    /// A message with `reply`, which is a [`Reply::Push`] or anything else that the client expects.
    pub fn new(reply: Reply) -> Push {
        let encodings = [const { OnceLock::new() }; 3];
        let (len, reply_bytes) = (len(&reply), reply.own_bytes());
        Push { len, reply_bytes, reply, in_resp2: None, entry: None, encodings }
    }

    /// Tells a client that `keys` have changed. `None` stands for all keys.
    pub fn invalidation(keys: Option<Vec<Key>>) -> Push {
        let list_bytes = keys.as_ref().map_or(0, Vec::len) * size_of::<Reply>();
        // The name of a stored key shares its record, and would keep the value in memory.
        let bulk = |key: Key| if key.has_key() { Reply::bulk(&key) } else { Reply::Bulk(key) };
        let bulks = |keys: Vec<Key>| Reply::Array(keys.into_iter().map(bulk).collect());
        let keys = keys.map_or(Reply::Null, bulks);
        let words = [Reply::text("message"), Reply::text(CHANNEL)];
        let in_resp2 = Some(Reply::Push(words.into_iter().chain([keys.clone()]).collect()));
        let push = Push::new(Reply::Push(vec![Reply::text("invalidate"), keys]));
        // Both replies share the names.
        let reply_bytes = push.reply_bytes + 3 * size_of::<Reply>() + list_bytes;
        Push { in_resp2, reply_bytes, ..push }
    }

    /// Names the log entry whose change this invalidation reports.
    pub fn of_entry(self, entry: Index) -> Push {
        Push { entry: Some(entry), ..self }
    }

    /// The keys of an invalidation. `None` if it concerns all keys.
    pub fn invalidated_keys(&self) -> Option<impl Iterator<Item = &Key>> {
        let Reply::Push(words) = &self.reply else { return None };
        let [_, Reply::Array(keys)] = &words[..] else { return None };
        Some(
            keys.iter()
                .filter_map(|item| if let Reply::Bulk(key) = item { Some(key) } else { None }),
        )
    }

    /// True if this invalidation reports a change of the log entry `entry`, or of a later entry.
    pub fn is_since(&self, entry: Index) -> bool {
        self.entry >= Some(entry)
    }

    /// Tells a client that its tracking is broken, because its REDIRECT client has disconnected.
    pub fn broken_redirect(redirect: i64) -> Push {
        let words = vec![Reply::text("tracking-redir-broken"), Reply::Integer(redirect)];
        // RESP2 has no such message.
        Push { in_resp2: Some(Reply::Several(Vec::new())), ..Push::new(Reply::Push(words)) }
    }

    /// Tells a client that the node is about to stop, where to reconnect, and within which time. If
    /// two messages have the same `number`, the client ignores the second.
    pub fn moving(number: i64, time: Duration, address: Option<String>) -> Push {
        let address = address.map_or(Reply::Null, Reply::text);
        let time = Reply::Integer(time.as_secs().try_into().unwrap_or(i64::MAX));
        let words = vec![Reply::text("MOVING"), Reply::Integer(number), time, address];
        Push { in_resp2: Some(Reply::Several(Vec::new())), ..Push::new(Reply::Push(words)) }
    }

    /// Makes StackExchange.Redis read the roles of all nodes again.
    ///
    /// That library publishes the same message itself after it has changed a master.
    pub fn role_reminder() -> Push {
        let words = ["message", "__Booksleeve_MasterChanged", "*"];
        Push::new(Reply::Push(words.map(Reply::text).into()))
    }

    /// True for an invalidation, and for the other messages that RESP2 has no push form for.
    ///
    /// Only a client that speaks RESP3, or has subscribed to [`CHANNEL`], gets these messages.
    pub fn is_invalidation(&self) -> bool {
        self.in_resp2.is_some()
    }

    /// The approximate number of bytes that each client gets.
    #[expect(clippy::len_without_is_empty, reason = "no message is empty")]
    pub fn len(&self) -> usize {
        self.len
    }

    /// The heap memory of the message. It grows with the first receiver of each protocol.
    pub fn own_bytes(&self) -> usize {
        let encodings = self.encodings.iter().filter_map(OnceLock::get);
        self.reply_bytes + encodings.map(Value::record_bytes).sum::<usize>()
    }

    /// Appends the message for a client that speaks `protocol`. A long Pub/Sub message is lost if
    /// it needs a copy that the process has no memory for.
    #[inline]
    pub fn write(&self, out: &mut Output, protocol: Protocol, memory: &Arc<WorkingMemory>) {
        if self.len < LONG_LEN || self.is_invalidation() || !matches!(self.reply, Reply::Push(_)) {
            out.put_value(self.encoded(protocol));
        } else if protocol != Protocol::Line {
            resp::write(out, &self.reply, protocol == Protocol::Resp3);
        } else if let Some(line) = self.long_line(memory) {
            out.put_value(line);
        }
    }

    #[cold]
    fn long_line(&self, memory: &Arc<WorkingMemory>) -> Option<&Value> {
        let encoding = self.encoding(Protocol::Line);
        encoding.get().or_else(|| {
            // An escape doubles a byte. The line is then copied from its buffer.
            let (len_max, mut bytes) = (2 * self.len, Vec::new());
            let _reserved = memory.try_overdraw(Consumer::Reply, 2 * len_max)?;
            bytes.try_reserve_exact(len_max).ok()?;
            line::write(&mut bytes, ReplyShape::Plain, &self.reply);
            Value::try_copy(&bytes).map(|line| encoding.get_or_init(|| line))
        })
    }

    fn encoding(&self, protocol: Protocol) -> &OnceLock<Value> {
        &self.encodings[match protocol {
            Protocol::Undecided | Protocol::Resp2 => 0,
            Protocol::Resp3 => 1,
            Protocol::Line => 2,
        }]
    }

    /// The bytes for a client that speaks `protocol`, in one piece.
    pub fn encoded(&self, protocol: Protocol) -> &Value {
        self.encoding(protocol).get_or_init(|| {
            let mut out = Output::default();
            let is_resp3 = protocol == Protocol::Resp3;
            let reply = self.in_resp2.as_ref().filter(|_| !is_resp3).unwrap_or(&self.reply);
            match protocol {
                Protocol::Line => line::write(out.own(), ReplyShape::Plain, reply),
                _ => resp::write(&mut out, reply, is_resp3),
            }
            Value::from(out.take())
        })
    }
}

/// The approximate length of an encoded reply.
fn len(reply: &Reply) -> usize {
    const FRAME: usize = 8;
    FRAME
        + match reply {
            Reply::Bulk(value) => value.len(),
            Reply::Text(text) => text.len(),
            Reply::Status(text) => text.len(),
            Reply::Array(items) | Reply::Push(items) => items.iter().map(len).sum(),
            _ => 0,
        }
}
