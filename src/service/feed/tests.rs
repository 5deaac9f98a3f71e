//! Pages of the feed, and the replies of CHANGES.

use nodesync_base::clock::Now;
use nodesync_base::codec::BorrowedForm;
use nodesync_base::types::glob::Glob;
use nodesync_base::types::{Database, UnixTime, Value};
use nodesync_base::values::{Collection, Entry, Kind};
use nodesync_commands::{Edit, End, Pop};
use nodesync_protocol::{FeedPosition, Reply};

use super::*;

fn change(index: Index, key: &str) -> Change {
    let key = Value::from(key.as_bytes());
    Change { value: Some(key.clone()), ..Change::new(index, Event::Set, key) }
}

/// The position after a page, and the indexes of its changes.
fn page(feed: &Feed, since: Index, count: usize) -> Result<(Index, Vec<Index>), Compacted> {
    let page = feed.page(Some(since), count)?;
    Ok((page.next, page.changes.iter().map(|change| change.index).collect()))
}

#[test]
fn pages_follow_each_other_without_a_gap_or_a_repeat_and_part_no_entry() {
    let mut feed = Feed::new(1 << 20, 10);
    for (index, count) in [(11, 1), (12, 0), (13, 3), (14, 1), (15, 0)] {
        let changes: Vec<_> = (0..count).map(|_| change(index, "k")).collect();
        assert!(feed.add(index, &changes).is_empty());
    }
    assert_eq!(page(&feed, 10, 1), Ok((11, vec![11])));
    assert_eq!(page(&feed, 11, 1), Ok((13, vec![13, 13, 13])));
    assert_eq!(page(&feed, 10, 2), Ok((13, vec![11, 13, 13, 13])));
    assert_eq!(page(&feed, 13, usize::MAX), Ok((15, vec![14])));
    assert_eq!(page(&feed, 15, 1), Ok((15, vec![])));
    assert_eq!(page(&feed, 20, 1), Ok((20, vec![])), "this node is behind another one");
    assert_eq!(feed.page(None, 1), Ok(FeedPage { next: 15, changes: vec![] }));
    assert_eq!(page(&feed, 9, 1), Err(Compacted { oldest: 10 }));
}

#[test]
fn old_entries_go_as_a_whole_and_a_snapshot_begins_anew() {
    let one = change(1, "k").bytes();
    let mut feed = Feed::new(3 * one, 0);
    assert!(feed.add(1, &[change(1, "k"), change(1, "k")]).is_empty());
    assert!(feed.add(2, &[change(2, "k")]).is_empty());
    assert_eq!(feed.add(3, &[change(3, "k")]).len(), 2);
    assert_eq!(page(&feed, 0, 9), Err(Compacted { oldest: 1 }));
    assert_eq!(page(&feed, 1, 9), Ok((3, vec![2, 3])));
    // An entry that is larger than the feed leaves nothing, and is not copied.
    let large: Vec<_> = (0..4).map(|_| change(4, "k")).collect();
    assert_eq!(feed.add(4, &large).len(), 2);
    assert_eq!((page(&feed, 3, 9), feed.bytes), (Err(Compacted { oldest: 4 }), 0));
    feed.restart(50);
    assert_eq!(page(&feed, 49, 9), Err(Compacted { oldest: 50 }));
    assert_eq!(page(&feed, 50, 9), Ok((50, vec![])));
}

fn following(pattern: Option<Glob>, in_commands: bool) -> ChangesCursor {
    let since = Some(FeedPosition::default());
    ChangesCursor {
        database: Database::ZERO,
        since,
        count: 1,
        pattern,
        in_commands,
        deadline: Now(5),
        group: None,
    }
}

fn look(client: &mut ChangesCursor, feed: &Feed, now: Now) -> ChangesProgress {
    client.take(now, feed.page(client.since.map(|since| since.index), client.count))
}

#[test]
fn a_client_waits_for_the_keys_that_it_wants() {
    let mut feed = Feed::new(1 << 20, 0);
    feed.add(1, &[change(1, "other")]);
    let pattern = Some(Glob::new(b"k*"));
    let mut client = following(pattern, false);
    let mut look = |feed: &Feed, now| look(&mut client, feed, Now(now));
    assert!(matches!(look(&feed, 0), ChangesProgress::More));
    assert!(matches!(look(&feed, 0), ChangesProgress::Nothing));
    let ChangesProgress::Done(Reply::Array(empty)) = look(&feed, 5) else { panic!("too long") };
    assert_eq!(empty, [Reply::Integer(1), Reply::Array(vec![])]);
    feed.add(2, &[change(2, "key")]);
    let ChangesProgress::Done(Reply::Array(items)) = look(&feed, 0) else { panic!("no change") };
    let key = Reply::Bulk(Value::from(*b"key"));
    let change = [Reply::Integer(2), Reply::text("set"), key.clone(), key, Reply::Null];
    assert_eq!(items, [Reply::Integer(2), Reply::Array(vec![Reply::Array(change.into())])]);
}
#[test]
fn changes_are_told_in_commands_and_a_long_one_in_parts() {
    let edits = |edits: &[Edit<'_>]| {
        let mut bytes = Vec::new();
        edits.iter().for_each(|edit| edit.encode(&mut bytes));
        Some(Value::from(bytes))
    };
    let mut set = Collection::new(Kind::Set);
    let members: Vec<_> = (0..100).map(|at| vec![at; 50_000]).collect();
    members.iter().for_each(|member| _ = set.put(Entry::one(member)));
    let set = Record::of_collection(Version::default(), b"set", set, None);
    let count = Some(2);
    let pops = [End::Left, End::Right].map(|end| Edit::Pop(Pop { end, count }));
    let key = |name: &str| Value::from(name.as_bytes());
    let popped = Change::new(1, Event::Collection(Kind::List, "lpop"), key("l"));
    let renamed = Change::new(2, Event::RenameTo, key("set"));
    let mut feed = Feed::new(usize::MAX, 0);
    feed.add(1, &[Change { edits: edits(&pops), ..popped }, Change::new(1, Event::Clear, key(""))]);
    let deadline = Some(UnixTime(9));
    feed.add(
        2,
        &[
            Change::new(2, Event::RenameFrom, key("old")),
            Change { value: set.share_object(), deadline, ..renamed },
        ],
    );
    let mut client = ChangesCursor { count: 10, ..following(None, true) };
    let mut parts = Vec::new();
    while client.since != Some(FeedPosition::behind(2)) {
        let ChangesProgress::Done(Reply::Array(items)) = look(&mut client, &feed, Now(0)) else {
            panic!("there is more")
        };
        let [Reply::Text(position), Reply::Array(changes)] = &items[..] else { panic!() };
        let position = position.to_string();
        parts.push((position, changes.iter().map(told).collect::<Vec<_>>().join("; ")));
    }
    assert_eq!(parts[0].0, "1-1-21");
    let first = "1 lpop LPOP l 2, RPOP l 2; 1 flushall FLUSHDB; 2 rename_from DEL old; \
                 2 rename_to DEL set, SADD set +21";
    assert_eq!(parts[0].1, first);
    assert_eq!(parts[4], ("2".into(), "2 rename_to SADD set +16, PEXPIREAT set 9".into()));
}

/// Index, event and commands, with the number of long words.
fn told(change: &Reply) -> String {
    let Reply::Array(items) = change else { panic!("{change:?}") };
    let [Reply::Integer(index), Reply::Text(event), _, Reply::Array(commands)] = &items[..] else {
        panic!("{change:?}")
    };
    let command = |command: &Reply| {
        let Reply::Array(words) = command else { panic!("{command:?}") };
        let is_long = |word: &&Reply| matches!(word, Reply::Bulk(word) if word.len() > 100);
        let text = |word: &Reply| match word {
            Reply::Text(text) => text.to_string(),
            Reply::Bulk(text) => String::from_utf8(text.to_vec()).unwrap(),
            other => panic!("{other:?}"),
        };
        let mut text: Vec<_> = words.iter().filter(|word| !is_long(word)).map(text).collect();
        let long = words.iter().filter(is_long).count();
        text.extend((long > 0).then(|| format!("+{long}")));
        text.join(" ")
    };
    let commands: Vec<String> = commands.iter().map(command).collect();
    format!("{index} {event} {}", commands.join(", "))
}
