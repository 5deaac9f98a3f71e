//! The wait of SYNC: a ReadIndex, and then the pieces of an RDB file.
//!
//! The file is no RESP reply, because it lacks the final line break, so it goes to the output as it
//! is. Once it has begun, only the end of the connection can tell the client of a failure.

use std::time::Duration;

use nodesync_base::types::Rejected;
use nodesync_protocol::{NodeRequest, RdbContent, Reply};

use super::Next;
use super::context::{Polled, RunContext};
use crate::completion::ClientAnswer;
use crate::node_view::NodeView;

/// The interval at which the node is asked whether its next piece is ready.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// More unread output than any piece has means that the client sends requests instead of reading.
const UNREAD_BYTES_MAX: usize = 16 << 20;

/// An RDB file on its way to the client.
pub(super) struct RdbTransfer {
    content: RdbContent,
    /// True once the client has got a byte of it.
    has_begun: bool,
}

impl RdbTransfer {
    pub fn new(content: RdbContent) -> RdbTransfer {
        RdbTransfer { content, has_begun: false }
    }

    /// Takes the ReadIndex, after which the node has every write that was acknowledged before SYNC.
    pub fn take(cx: &mut RunContext, view: &impl NodeView, answer: &ClientAnswer<'_>) -> Polled {
        match answer {
            ClientAnswer::MayRead => Polled::Continue,
            answer => cx.reply(view, Reply::Unserved(answer.unserved())),
        }
    }

    /// Sends the next piece, if it is ready.
    pub fn poll(&mut self, cx: &mut RunContext, view: &impl NodeView) -> Polled {
        let RdbTransfer { content, has_begun } = *self;
        let must_end = must_end(cx, view);
        let reply = if must_end {
            Reply::Unserved(Rejected::Stopping.into())
        } else {
            view.answer(cx.session.profile(), &NodeRequest::Rdb(content))
        };
        match reply {
            Reply::Null => return Polled::sleep_until(view.now() + LOOK_INTERVAL),
            Reply::Bulk(piece) => {
                cx.session.responder_mut().put_raw(&piece);
                self.has_begun = true;
                return Polled::Need(Next::Flush);
            }
            reply if has_begun || must_end => {
                cx.session.finish_ask(Reply::Several(Vec::new()));
                if reply != Reply::OK {
                    cx.session.conn_mut().close();
                }
            }
            refusal => cx.session.finish_ask(refusal),
        }
        cx.done(view)
    }
}

/// True if the client may get no further data.
pub(super) fn must_end(cx: &mut RunContext, view: &impl NodeView) -> bool {
    view.is_stopping()
        || cx.session.conn_mut().has_other_rights()
        || cx.session.output().len() > UNREAD_BYTES_MAX
}
