//! Replies as a script gets them, and its result as a reply.

use crate::commands::table::{Reply, ReplyShape};
use crate::protocol::framing::Protocol;
use crate::protocol::framing::output::Output;
use crate::protocol::framing::parts::Parts;
use crate::script::{Aborted, Resp};
use crate::values::Score;

/// The deepest nesting of a script's result. Replies are written and freed by recursion, also on
/// the small stacks of clients' threads.
const DEPTH_MAX: usize = 100;

/// Room for a usual reply, so that its buffer need not grow in steps.
const REPLY_BYTES: usize = 128;

/// A longer reply is written in steps of this length, so that its buffer may fail to grow.
const STEP_BYTES: usize = 256 << 10;

impl Reply {
    /// The bytes that a client of RESP2 or RESP3 reads: a script sees every shape exactly as that
    /// client does.
    ///
    /// # Errors
    /// A list exceeds `list_max` bytes, any reply exceeds `bytes_max`, or the allocator fails.
    pub fn for_script(
        self,
        is_resp3: bool,
        list_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<u8>, Aborted> {
        let (mut parts, mut out) = (Parts::default(), Output::default());
        out.own().reserve(REPLY_BYTES);
        let protocol = if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        parts.begin(&mut out, protocol, (ReplyShape::Plain, self), STEP_BYTES);
        if parts.is_empty() && out.len() <= STEP_BYTES {
            return Ok(out.take());
        }
        let mut bytes: Vec<u8> = Vec::new();
        while !out.is_empty() {
            // Until here a long value is only shared.
            let len = bytes.len() + out.len();
            if len > bytes_max || len > list_max && !parts.is_empty() {
                return Err(Aborted::OutOfMemory);
            }
            bytes.try_reserve(out.len()).map_err(|_| Aborted::AllocationFailed)?;
            while !out.is_empty() {
                out.write_to(&mut bytes).expect("a vector takes all bytes");
            }
            parts.write_on(&mut out, STEP_BYTES);
        }
        Ok(bytes)
    }

    /// The reply with the result of a script.
    pub fn of_script(result: Resp) -> Reply {
        nested(result, DEPTH_MAX)
    }
}

/// About the memory of a script's result, also as a reply.
pub fn result_bytes(result: &Resp) -> usize {
    size_of::<Reply>()
        + match result {
            Resp::Status(text) | Resp::Error(text) | Resp::Bulk(text) | Resp::BigNumber(text) => {
                text.len()
            }
            Resp::Verbatim { text, .. } => text.len(),
            Resp::Array(items) | Resp::Set(items) => items.iter().map(result_bytes).sum(),
            Resp::Map(pairs) => pairs.iter().map(|(a, b)| result_bytes(a) + result_bytes(b)).sum(),
            Resp::Integer(_) | Resp::Null | Resp::Double(_) | Resp::Boolean(_) => 0,
        }
}

fn nested(value: Resp, depth: usize) -> Reply {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let item = |value| nested(value, depth - 1);
    match value {
        _ if depth == 0 => Reply::error("ERR reached lua stack limit"),
        Resp::Status(line) => Reply::Status(text(&line)),
        Resp::Error(line) => Reply::error(text(&line)),
        Resp::Integer(number) => Reply::Integer(number),
        Resp::Bulk(bytes) => Reply::bulk(&bytes),
        Resp::Null => Reply::Null,
        Resp::Double(number) => Score::new(number).map_or(Reply::text("nan"), Reply::Double),
        Resp::Boolean(is_true) => Reply::Boolean(is_true),
        Resp::BigNumber(digits) => Reply::BigNumber(text(&digits)),
        Resp::Verbatim { text: bytes, .. } => Reply::Verbatim(text(&bytes)),
        Resp::Array(items) => Reply::Array(items.into_iter().map(item).collect()),
        Resp::Set(items) => Reply::Set(items.into_iter().map(item).collect()),
        Resp::Map(pairs) => {
            Reply::Map(pairs.into_iter().map(|(a, b)| (item(a), item(b))).collect())
        }
    }
}
