//! The replies of commands on streams, whose lists are nested and stand for maps.

use crate::protocol::reply::{Reply, ReplyShape};
use crate::types::Outcome;

impl ReplyShape {
    /// The reply for the outcome of a command that has one of the shapes of streams.
    pub(super) fn of_streams(self, outcome: Outcome, bytes_max: usize) -> Reply {
        match (self, outcome) {
            (ReplyShape::Streams, Outcome::Nil | Outcome::Names(_)) => Reply::NullArray,
            (ReplyShape::Streams, Outcome::All(streams)) => {
                let parts = |stream| if let Outcome::All(parts) = stream { parts } else { vec![] };
                // The fields of a deleted entry are an absent list.
                let parts = streams.into_iter().flat_map(parts);
                Reply::Keyed(parts.map(|part| ReplyShape::Listed.reply(part, bytes_max)).collect())
            }
            (ReplyShape::Described, Outcome::All(items)) => {
                let mut items = items.into_iter().peekable();
                let names = items.next_if(|first| matches!(first, Outcome::Names(_)));
                let items = items.map(|item| self.of_streams(item, bytes_max));
                match names {
                    Some(Outcome::Names(names)) => {
                        Reply::Map(names.into_iter().map(Reply::Bulk).zip(items).collect())
                    }
                    _ => Reply::Array(items.collect()),
                }
            }
            (ReplyShape::PendingSummary, Outcome::All(parts)) => {
                let shapes = [ReplyShape::Plain; 3].into_iter().chain([ReplyShape::Listed]);
                let parts = shapes.zip(parts).map(|(shape, part)| shape.reply(part, bytes_max));
                Reply::Array(parts.collect())
            }
            (_, outcome) => ReplyShape::Plain.reply(outcome, bytes_max),
        }
    }
}
