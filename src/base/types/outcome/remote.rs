//! The handle of a long reply that stays at a node of another group until its client reads it.

use std::sync::Arc;

use crate::codec::{ByteForm, Malformed, Reader, byte_form};
use crate::types::RequestId;

/// Names a reply in the whole cluster, so that it outlives the link that has brought its handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplyId {
    /// The id of the log of the group that has the reply.
    pub log: u64,
    /// The member that has it, its boot, and its number for the reply.
    pub request: RequestId,
}

byte_form!(struct ReplyId { log, request });

/// A reply at another node, which keeps it while a connection holds this handle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteReply(Arc<ReplyId>);

impl RemoteReply {
    /// The first handle of a reply.
    pub fn new(id: ReplyId) -> RemoteReply {
        RemoteReply(Arc::new(id))
    }

    /// The name of the reply.
    pub fn id(&self) -> ReplyId {
        *self.0
    }

    /// True while the handle has a clone.
    pub fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

impl ByteForm for RemoteReply {
    fn put(&self, out: &mut Vec<u8>) {
        self.id().put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<RemoteReply, Malformed> {
        ReplyId::take(reader).map(RemoteReply::new)
    }
}
