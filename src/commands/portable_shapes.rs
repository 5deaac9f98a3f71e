//! The reply shapes that have a name, by which one node asks another to write a reply.

use crate::keys::{Dump, ENCODING_REPLY, MEMORY_USAGE_REPLY};
use crate::table::{PortableShape, ReplyShape};

impl PortableShape {
    /// The name of a shape, if it has one.
    pub fn of(shape: ReplyShape) -> Option<PortableShape> {
        match shape {
            // These differ only in short replies.
            ReplyShape::Plain | ReplyShape::Lookup => Some(PortableShape::Plain),
            ReplyShape::Portable(name, _) => Some(name),
            ReplyShape::Kind => Some(PortableShape::Kind),
            ReplyShape::NilAsArray => Some(PortableShape::NilAsArray),
            ReplyShape::Keyed => Some(PortableShape::Keyed),
            _ => None,
        }
    }

    /// The shape with this name.
    pub fn shape(self) -> ReplyShape {
        match self {
            PortableShape::Plain => ReplyShape::Plain,
            PortableShape::Dump => Dump::PAYLOAD,
            PortableShape::NilAsArray => ReplyShape::NilAsArray,
            PortableShape::Keyed => ReplyShape::Keyed,
            PortableShape::Kind => ReplyShape::Kind,
            PortableShape::Encoding => ENCODING_REPLY,
            PortableShape::MemoryUsage => MEMORY_USAGE_REPLY,
        }
    }
}
