//! A command that waits until one of its keys has an element: BLPOP, XREAD and their relatives.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::Reader;
use nodesync_base::types::{Awaited, Key, SharedUsers, User, Value};
use nodesync_base::values::StreamId;
use nodesync_commands::table::{Args, Span};
use nodesync_commands::{Blocking, Command, ReadFrom};

use crate::connection::state::{Account, ConnState};

/// A pop that waits until one of its keys has an element. XREAD is one that takes nothing away.
#[derive(Debug, PartialEq, Eq)]
pub struct BlockingPop {
    /// The stored names of the keys, in the order in which they are looked at.
    pub keys: Vec<Key>,
    /// What it waits for at each of them.
    pub awaited: Vec<Awaited>,
    /// The encoded command that pops. Its outcome is nil if no key has an element.
    pub command: Bytes,
    /// The most elements that it takes: 0 if it only reads.
    pub count: u64,
    call: Option<Arc<PopCall>>,
}

/// The request of a pop and its user, whose rights may change while the pop waits.
struct PopCall {
    request: Vec<u8>,
    words: Vec<Span>,
    user: Account,
    users: SharedUsers,
}

impl PartialEq for PopCall {
    fn eq(&self, other: &PopCall) -> bool {
        (&self.request, &self.user) == (&other.request, &other.user)
    }
}

impl Eq for PopCall {}

impl fmt::Debug for PopCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a call of {:?}", self.user)
    }
}

impl BlockingPop {
    /// The pop that repeats a command until it has an outcome.
    pub fn new(command: &Command<'_>) -> BlockingPop {
        let Blocking { keys, count } = command.blocking();
        // A client may stay blocked for long, so nothing here has spare capacity.
        let awaited = keys.iter().map(|(_, awaited)| awaited.clone()).collect();
        let keys = keys.iter().map(|(key, _)| Key::from(*key)).collect();
        let command = Bytes::copy_from_slice(&command.to_vec());
        BlockingPop { keys, awaited, command, count, call: None }
    }

    /// The same pop for the client that has sent this request.
    pub fn called_by(self, conn: &ConnState, args: Args<'_>) -> BlockingPop {
        let (request, words) = args.to_owned();
        let (user, users) = (conn.profile.user.clone(), conn.server_info.access.users.clone());
        BlockingPop { call: Some(Arc::new(PopCall { request, words, user, users })), ..self }
    }

    /// The request of its client.
    pub(crate) fn request(&self) -> Option<Args<'_>> {
        self.call.as_ref().map(|call| Args::new(&call.request, &call.words))
    }

    /// The present rights of its client; `None` if the user is deleted.
    pub(crate) fn rights(&self) -> Option<Arc<User>> {
        self.call.as_ref().and_then(|call| call.users.get().get(call.user.name()))
    }

    /// Its memory.
    pub fn own_bytes(&self) -> usize {
        let call = |it: &PopCall| size_of_val(it) + it.request.len() + size_of_val(&it.words[..]);
        let key = |(key, awaited): (&Key, &Awaited)| {
            let group_len = awaited.group().map_or(0, Bytes::len);
            size_of::<(Key, Awaited)>() + key.record_bytes() + group_len
        };
        let keys: usize = self.wants().map(key).sum();
        size_of::<BlockingPop>() + keys + self.command.len() + self.call.as_deref().map_or(0, call)
    }

    /// The command that pops.
    pub fn decoded(&self) -> Command<'_> {
        Command::decode(&mut Reader::new(&self.command)).expect("this process has encoded it")
    }

    /// Its keys, and what it waits for at each.
    pub fn wants(&self) -> impl Iterator<Item = (&Key, &Awaited)> {
        self.keys.iter().zip(&self.awaited)
    }

    /// True for XREAD, which needs no entry in the log.
    pub fn only_reads(&self) -> bool {
        self.count == 0
    }

    /// True for XREADGROUP. Even an attempt that finds nothing makes the consumer.
    pub fn is_of_consumer(&self) -> bool {
        self.awaited.first().is_some_and(|awaited| awaited.group().is_some())
    }

    /// True for XREADGROUP with CLAIM.
    pub fn claims(&self) -> bool {
        matches!(self.awaited.first(), Some(Awaited::Claimable(..)))
    }

    /// The same XREAD behind these ids, which its first attempt has found for `$` and `+`.
    pub fn behind(&self, ids: &[Value]) -> BlockingPop {
        let mut command = self.decoded();
        if let Command::XRead(read) = &mut command {
            for (source, id) in read.sources.iter_mut().zip(ids) {
                source.from = StreamId::parse(id, 0).map_or(source.from, ReadFrom::After);
            }
        }
        BlockingPop { call: self.call.clone(), ..BlockingPop::new(&command) }
    }
}
