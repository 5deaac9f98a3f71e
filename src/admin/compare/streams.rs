//! Compares two streams: entries, head, groups, consumers, and pending entries.
//!
//! Not compared: times and `entries-read`. They differ even between a Redis and its replicas.

use nodesync_base::values::StreamId;
use nodesync_client::Reply;

use super::side::{Pair, Request};
use super::values::{FIRST_COUNT, Paging, next_count};
use crate::admin::Failure;
use crate::admin::reply::{bytes, field, id, items};

/// The fields of XINFO STREAM that are data. Redis 6 has only the first.
const HEAD: [&str; 3] = ["last-generated-id", "entries-added", MAX_DELETED];

const MAX_DELETED: &str = "max-deleted-entry-id";

/// The places in an item of XRANGE or XPENDING: the id, and the fields or the consumer.
const ID_AND_CONTENT: &[usize] = &[0, 1];

/// The same, and the count of deliveries in an item of XPENDING.
const WITH_DELIVERIES: &[usize] = &[0, 1, 3];

/// The first difference of two streams in words, if they have one.
pub fn difference(pair: &mut Pair, key: &[u8]) -> Result<Option<String>, Failure> {
    let entries =
        |start: &str, count: &str| Request::new("XRANGE", key).with([start, "+", "COUNT", count]);
    if !have_equal_pages(pair, &entries, ID_AND_CONTENT)? {
        return Ok(Some(Paging::Stream.difference()));
    }
    let [first, second] = pair.ask(Request::new("XINFO STREAM", key))?;
    let differs = |name: &&str| {
        let both = field(&first, name).zip(field(&second, name));
        // A replica may have the lowest id in place of none: see `service/feed/replica_stream.rs`.
        let is_lowest =
            |it| *name == MAX_DELETED && matches!(bytes(Some(it)), Some(b"0-0" | b"0-1"));
        both.is_some_and(|(first, second)| {
            first != second && !(is_lowest(first) && is_lowest(second))
        })
    };
    if let Some(name) = HEAD.into_iter().find(differs) {
        return Ok(Some(format!("{name} differs")));
    }
    let groups = pair.ask(Request::new("XINFO GROUPS", key))?;
    let [first, second] = groups.each_ref().map(|groups| named(groups, "last-delivered-id"));
    if first != second {
        return Ok(Some("the groups or their last delivered ids differ".into()));
    }
    for (group, _) in first {
        let name = group.escape_ascii();
        // The pending entries name all consumers that are not idle.
        if !pair.is_replicated {
            let consumers = pair.ask(Request::new("XINFO CONSUMERS", key).with([group]))?;
            if named(&consumers[0], "name") != named(&consumers[1], "name") {
                return Ok(Some(format!("the consumers of the group {name} differ")));
            }
        }
        let pending = |start: &str, count: &str| {
            Request::new("XPENDING", key).with([group]).with([start, "+", count])
        };
        let places = if pair.is_replicated { ID_AND_CONTENT } else { WITH_DELIVERIES };
        if !have_equal_pages(pair, &pending, places)? {
            let has_equal_owners = have_equal_pages(pair, &pending, ID_AND_CONTENT)?;
            let what = if has_equal_owners { "delivery counts" } else { "pending entries" };
            return Ok(Some(format!("the {what} of the group {name} differ")));
        }
    }
    Ok(None)
}

/// The names in a list of maps, in order, each with the value of one more field.
fn named<'r>(list: &'r Reply, other: &str) -> Vec<(&'r [u8], Option<&'r [u8]>)> {
    let read = |map| Some((bytes(field(map, "name"))?, bytes(field(map, other))));
    let mut named: Vec<_> = items(list).iter().filter_map(read).collect();
    named.sort_unstable();
    named
}

/// Pages through XRANGE or XPENDING, which `ask` makes of a first id and a count. Compares these
/// `places` of each item.
fn have_equal_pages(
    pair: &mut Pair,
    ask: &dyn Fn(&str, &str) -> Request,
    places: &[usize],
) -> Result<bool, Failure> {
    let (mut start, mut count) = (Some(StreamId::MIN), FIRST_COUNT);
    while let Some(first_id) = start {
        let pages = pair.ask(ask(&first_id.to_string(), &count.to_string()))?;
        let [first, second] = pages.each_ref().map(|page| {
            items(page).iter().flat_map(|item| places.iter().map(|place| items(item).get(*place)))
        });
        if !first.eq(second) {
            return Ok(false);
        }
        let last = items(&pages[0]).get(count - 1);
        start = last.and_then(|item| id(items(item).first())).and_then(StreamId::next);
        count = next_count(count, &pages[0]);
    }
    Ok(true)
}
