//! Reads the parts of a server's reply in RESP2. A part of another type counts as missing.

use nodesync_base::values::StreamId;
use nodesync_client::Reply;

/// The items of an array.
pub fn items(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { &[] }
}

/// The value of a name in a map.
pub fn field<'r>(map: &'r Reply, name: &str) -> Option<&'r Reply> {
    items(map).chunks(2).find(|pair| word(&pair[0]) == name.as_bytes())?.get(1)
}

/// The bytes of a bulk string.
pub fn bytes(reply: Option<&Reply>) -> Option<&[u8]> {
    if let Reply::Bulk(bytes) = reply? { Some(bytes) } else { None }
}

/// The bytes of a name or a number. Modules send simple strings where Redis sends bulks.
pub fn word(reply: &Reply) -> Vec<u8> {
    match reply {
        Reply::Simple(text) => text.clone().into(),
        Reply::Bulk(bytes) => bytes.clone(),
        Reply::Integer(number) => number.to_string().into(),
        _ => Vec::new(),
    }
}

/// An integer that is not negative.
pub fn number(reply: Option<&Reply>) -> Option<u64> {
    if let Reply::Integer(number) = reply? { (*number).try_into().ok() } else { None }
}

/// The id of an entry of a stream.
pub fn id(reply: Option<&Reply>) -> Option<StreamId> {
    StreamId::parse(bytes(reply)?, 0)
}

/// The timestamp and the value of a sample of a time series.
pub fn sample(reply: &Reply) -> Option<(u64, f64)> {
    let [timestamp, value] = items(reply) else { return None };
    Some((number(Some(timestamp))?, str::from_utf8(&word(value)).ok()?.parse().ok()?))
}

/// The next cursor and the items in a reply to SCAN or one of its relatives. The last page has no
/// next cursor.
pub fn page(reply: &Reply) -> (Option<&[u8]>, &[Reply]) {
    let cursor = bytes(items(reply).first()).filter(|cursor| *cursor != b"0");
    (cursor, items(reply).get(1).map(items).unwrap_or_default())
}

/// True for the error of a command on a key of another type. RedisJSON has its own text.
pub fn is_wrong_type(error: &str) -> bool {
    error.starts_with("WRONGTYPE") || error.contains("wrong Redis type")
}

/// The bytes of the bulk strings among these items.
pub fn strings(items: &[Reply]) -> impl Iterator<Item = &[u8]> {
    items.iter().filter_map(|item| bytes(Some(item)))
}
