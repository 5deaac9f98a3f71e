//! Sends an RDB file to a client, as for SYNC: first a ReadIndex, then the file in pieces.
//!
//! The file is no RESP reply, because it lacks the final line break, so its bytes go to the output
//! unchanged. Once the file has begun, only closing the connection can tell the client of a
//! failure.

use std::time::Duration;

use nodesync_base::types::Rejected;
use nodesync_protocol::{NodeRequest, RdbContent, Reply};

use crate::connection::{Connection, Next};
use crate::node_view::NodeView;

/// How often the connection asks the node whether the file's next piece is ready.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// This much unread output is more than any piece: the client sends requests instead of reading.
const UNREAD_BYTES_MAX: usize = 16 << 20;

/// An RDB file on its way to the client.
pub(crate) struct RdbTransfer {
    content: RdbContent,
    /// True once a byte of the file is in the output.
    has_begun: bool,
}

impl RdbTransfer {
    pub fn new(content: RdbContent) -> RdbTransfer {
        RdbTransfer { content, has_begun: false }
    }

    /// Sends the next piece, if it is ready.
    pub fn poll(&mut self, conn: &mut Connection, view: &impl NodeView) -> Option<Next> {
        let RdbTransfer { content, has_begun } = *self;
        let must_end = must_end(conn, view);
        let reply = if must_end {
            Reply::Unserved(Rejected::Stopping.into())
        } else {
            view.answer(conn.profile(), &NodeRequest::Rdb(content))
        };
        match reply {
            Reply::Null => return conn.sleep_until(view.now() + LOOK_INTERVAL),
            Reply::Bulk(piece) => {
                conn.output().extend_from_slice(&piece);
                self.has_begun = true;
                return Some(Next::Flush);
            }
            reply if has_begun || must_end => {
                conn.finish_ask(Reply::Several(Vec::new()));
                if reply != Reply::OK {
                    conn.state.close();
                }
            }
            refusal => conn.finish_ask(refusal),
        }
        conn.done(view)
    }
}

/// True if the client may get no further data.
pub(crate) fn must_end(conn: &mut Connection, view: &impl NodeView) -> bool {
    view.is_stopping() || conn.state.has_other_rights() || conn.output().len() > UNREAD_BYTES_MAX
}
