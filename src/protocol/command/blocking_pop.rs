//! Describes a blocked BLPOP, XREAD or similar command, so that the node can retry it when one of
//! its keys gets an element.
//!
//! A [`BlockingPop`] has the keys to watch and the encoded command. It also keeps the client's
//! request and user, because the user's rights are checked again when the client is served.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::Reader;
use nodesync_base::types::{Awaited, Key, SharedUsers, User, Value};
use nodesync_base::values::StreamId;
use nodesync_commands::table::{Args, Span};
use nodesync_commands::{Blocking, Command, ReadFrom};

use crate::connection::state::{AclUser, ConnState};

/// A command that waits until one of its keys has an element. XREAD counts as a pop that removes
/// nothing.
#[derive(Debug, PartialEq, Eq)]
pub struct BlockingPop {
    /// The stored names (with the database prefix) of the keys, in the order in which they are
    /// tried.
    pub keys: Vec<Key>,
    /// What the command waits for at each key: any element, stream entries after an id, or entries
    /// for a consumer group.
    pub awaited: Vec<Awaited>,
    /// The encoded command that pops. Its outcome is nil if no key has an element.
    pub command: Bytes,
    /// The most elements that the command removes; 0 if it only reads.
    pub count: u64,
    call: Option<Arc<PopCall>>,
}

/// The request of a pop and its user, whose rights may change while the pop waits.
struct PopCall {
    request: Vec<u8>,
    words: Vec<Span>,
    user: AclUser,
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
    /// A pop that retries `command` until it finds an element.
    pub fn new(command: &Command<'_>) -> BlockingPop {
        let Blocking { keys, count } = command.blocking();
        // A client may stay blocked for long, so nothing here has spare capacity.
        let awaited = keys.iter().map(|(_, awaited)| awaited.clone()).collect();
        let keys = keys.iter().map(|(key, _)| Key::from(*key)).collect();
        let command = Bytes::copy_from_slice(&command.to_vec());
        BlockingPop { keys, awaited, command, count, call: None }
    }

    /// Attaches the client's request and user, for a later check of the rights.
    pub fn called_by(self, conn: &ConnState, args: Args<'_>) -> BlockingPop {
        let (request, words) = args.to_owned();
        let (user, users) = (conn.profile.user.clone(), conn.server_info.access.users.clone());
        BlockingPop { call: Some(Arc::new(PopCall { request, words, user, users })), ..self }
    }

    /// The client's original request.
    pub(crate) fn request(&self) -> Option<Args<'_>> {
        self.call.as_ref().map(|call| Args::new(&call.request, &call.words))
    }

    /// The present rights of the client's user; `None` if the user is deleted.
    pub(crate) fn rights(&self) -> Option<Arc<User>> {
        self.call.as_ref().and_then(|call| call.users.get().get(call.user.name()))
    }

    /// The memory of the pop, including the struct itself.
    pub fn own_bytes(&self) -> usize {
        let call =
            |call: &PopCall| size_of_val(call) + call.request.len() + size_of_val(&call.words[..]);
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

    /// Each key, and what the command waits for there.
    pub fn wants(&self) -> impl Iterator<Item = (&Key, &Awaited)> {
        self.keys.iter().zip(&self.awaited)
    }

    /// True for XREAD, which needs no entry in the log.
    pub fn only_reads(&self) -> bool {
        self.count == 0
    }

    /// True for XREADGROUP. Even an attempt that finds nothing creates the consumer.
    pub fn is_of_consumer(&self) -> bool {
        self.awaited.first().is_some_and(|awaited| awaited.group().is_some())
    }

    /// True for XREADGROUP with CLAIM.
    pub fn claims(&self) -> bool {
        matches!(self.awaited.first(), Some(Awaited::Claimable(..)))
    }

    /// A copy of this XREAD that reads after `ids`, to which its first attempt has resolved `$` and
    /// `+`.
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
