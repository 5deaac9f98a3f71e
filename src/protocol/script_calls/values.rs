//! Converts the value that a Lua script returns into the reply for its client, and estimates the
//! memory of that value.

use nodesync_base::values::Score;
use nodesync_commands::table::Reply;
use nodesync_lua::Resp;

/// The deepest nesting of a script's result. Replies are written and freed by recursion, also on
/// the small stacks of clients' threads.
const DEPTH_MAX: usize = 100;

/// Converts the result of a script into a reply.
pub fn script_reply(result: Resp) -> Reply {
    nested(result, DEPTH_MAX)
}

/// The approximate memory of a script's result, before and after its conversion into a reply.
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
