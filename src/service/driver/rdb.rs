//! The part of a driver that serves SYNC: a ReadIndex, and then the pieces of an RDB file.
//!
//! The file is no RESP reply, because it lacks the final line break, so it goes to the output as it
//! is. Once it has begun, only the end of the connection can tell the client of a failure.

use std::time::Duration;

use super::{Activity, Next, SessionDriver};
use crate::protocol::{Question, Reply};
use crate::service::completion::ClientAnswer;
use crate::service::node_view::NodeView;
use crate::types::Rejected;

/// The interval at which the node is asked whether its next piece is ready.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// More unread output than any piece has means that the client sends requests instead of reading.
const UNREAD_BYTES_MAX: usize = 16 << 20;

/// An RDB file on its way to the client.
#[derive(Clone, Copy)]
pub(super) struct RdbTransfer {
    pub only_functions: bool,
    /// True once the client has got a byte of it.
    pub has_begun: bool,
}

impl SessionDriver {
    /// Takes the ReadIndex, after which the node has every write that was acknowledged before SYNC.
    pub(super) fn begin_rdb(&mut self, transfer: RdbTransfer, answer: &ClientAnswer<'_>) {
        match answer {
            ClientAnswer::Unserved(unserved) => self.session.finish_ask(Reply::Unserved(*unserved)),
            _ => self.activity = Activity::Rdb(transfer),
        }
    }

    /// Continues SYNC. Returns the client's next need until the file has ended.
    pub(super) fn send_rdb(&mut self, view: &impl NodeView, transfer: RdbTransfer) -> Option<Next> {
        let RdbTransfer { only_functions, has_begun } = transfer;
        let must_end = view.is_stopping()
            || self.session.has_other_rights()
            || self.session.output().len() > UNREAD_BYTES_MAX;
        let reply = if must_end {
            Reply::Unserved(Rejected::Stopping.into())
        } else {
            view.answer(self.session.profile(), &Question::Rdb { only_functions })
        };
        match reply {
            Reply::Null => {
                return self.sleep(Activity::Rdb(transfer), Next::Wait(view.now() + LOOK_INTERVAL));
            }
            Reply::Bulk(piece) => {
                self.session.put_raw(&piece);
                self.activity = Activity::Rdb(RdbTransfer { has_begun: true, ..transfer });
                return Some(Next::Flush);
            }
            reply if has_begun || must_end => {
                self.session.finish_ask(Reply::Several(Vec::new()));
                if reply != Reply::OK {
                    self.session.close();
                }
            }
            refusal => self.session.finish_ask(refusal),
        }
        self.note_time(view);
        None
    }
}
