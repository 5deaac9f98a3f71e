//! The byte form in which the reply of a forwarded script or transaction returns to its node.

use nodesync_base::codec::{ByteForm, Malformed, Reader};

use super::reply::Reply;

/// The deepest nesting of a reply: that of a script's result, and a margin.
const DEPTH_MAX: usize = 110;

/// An array gets capacity for this many items before they are read. Its count may be wrong.
const ITEMS_AHEAD_MAX: usize = 16;

impl ByteForm for Reply {
    /// Only the replies of steps have one.
    fn put(&self, out: &mut Vec<u8>) {
        fn tagged(out: &mut Vec<u8>, tag: u8, content: &impl ByteForm) {
            out.push(tag);
            content.put(out);
        }
        match self {
            Reply::Simple(word) => tagged(out, 0, &String::from(*word)),
            Reply::Status(line) => tagged(out, 0, line),
            Reply::Error(text) => tagged(out, 1, &text.to_string()),
            Reply::Unserved(unserved) => tagged(out, 2, unserved),
            Reply::Integer(number) => tagged(out, 3, number),
            Reply::Double(score) => tagged(out, 4, score),
            Reply::BigNumber(digits) => tagged(out, 5, digits),
            Reply::Boolean(is_true) => tagged(out, 6, is_true),
            Reply::Bulk(value) => tagged(out, 7, value),
            Reply::Text(text) => tagged(out, 7, &text.to_string()),
            Reply::Verbatim(text) => tagged(out, 8, text),
            Reply::Array(items) => tagged(out, 9, items),
            Reply::Set(items) => tagged(out, 10, items),
            Reply::Map(pairs) => tagged(out, 11, pairs),
            Reply::Null => out.push(12),
            other => unreachable!("no step replies {other:?}"),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Reply, Malformed> {
        take_nested(reader, DEPTH_MAX)
    }
}

fn take_nested(reader: &mut Reader<'_>, depth: usize) -> Result<Reply, Malformed> {
    let item = |reader: &mut Reader<'_>| take_nested(reader, depth - 1);
    Ok(match reader.u8("reply")? {
        0 => Reply::Status(ByteForm::take(reader)?),
        1 => Reply::error(String::take(reader)?),
        2 => Reply::Unserved(ByteForm::take(reader)?),
        3 => Reply::Integer(ByteForm::take(reader)?),
        4 => Reply::Double(ByteForm::take(reader)?),
        5 => Reply::BigNumber(ByteForm::take(reader)?),
        6 => Reply::Boolean(ByteForm::take(reader)?),
        7 => Reply::Bulk(ByteForm::take(reader)?),
        8 => Reply::Verbatim(ByteForm::take(reader)?),
        tag @ (9 | 10) if depth > 0 => {
            let count = reader.count(1, "items")?;
            let mut items = Vec::with_capacity(count.min(ITEMS_AHEAD_MAX));
            for _ in 0..count {
                items.push(item(reader)?);
            }
            if tag == 9 { Reply::Array(items) } else { Reply::Set(items) }
        }
        11 if depth > 0 => {
            let pairs = (0..reader.count(2, "pairs")?).map(|_| Ok((item(reader)?, item(reader)?)));
            Reply::Map(pairs.collect::<Result<_, _>>()?)
        }
        12 => Reply::Null,
        _ => return Err(Malformed("reply")),
    })
}
