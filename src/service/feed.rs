//! The change feed: the latest changes of keys, kept in memory for the command CHANGES and for
//! Redis replicas. The log holds commands and not their effects, so it cannot serve these readers.
//!
//! A *position* is a log index: a client at a position knows all changes up to that entry. Every
//! node derives the same changes, so a client may continue at any node from a position that another
//! node has returned. No position lies between the changes of one entry, so they always come
//! together. Only a client that asks for [`commands`] gets a long entry in parts.
//!
//! Redis replicas read the same changes. They can also read older ones, from the [`backlog`].

mod backlog;
mod commands;
mod replica_stream;
mod replicas;

use std::collections::VecDeque;
use std::sync::Arc;

use backlog::{Backlog, move_oldest_entry};
use commands::Commands;
use nodesync_base::clock::Now;
use nodesync_base::types::glob::Glob;
use nodesync_base::types::libraries::{Libraries, Library};
use nodesync_base::types::{Database, GroupId, Index, Record, Version};
use nodesync_commands::{Delta, Event};
use nodesync_protocol::{Position, Reply};
use nodesync_store::{Change, Handover, Store, Writer};

use crate::pubsub::subscriptions::matches;
pub(crate) use replica_stream::ReplicaStream;
pub use replica_stream::{library_loss, replica_commands};
pub(crate) use replicas::{Checkpoint, HistoryId};
pub use replicas::{RedisReplicas, ReplicaLink, ReplicaNews};

/// The reply to CHANGES at a node without a feed.
pub const NO_FEED: &str = "ERR this node keeps no changes: start it with --feed-memory";

/// The latest changes that a node has applied, within a memory limit.
#[derive(Debug)]
pub struct Feed {
    /// The limit of `changes` and `backlog` together.
    bytes_max: usize,
    /// The memory of `changes`.
    bytes: usize,
    changes: VecDeque<Change>,
    backlog: Backlog,
    /// The latest entry that would take notably less memory in the backlog.
    latest_shrinkable: Index,
    /// The slots that have moved to another group during these changes, each with the index of its
    /// entry.
    departures: VecDeque<(Index, Handover)>,
    /// The earliest position from which no change is missing.
    oldest: Index,
    /// The last applied entry.
    latest: Index,
    /// The function libraries after the last applied entry.
    libraries: Arc<Libraries>,
}

/// The changes that follow a given position, up to the end of an entry.
#[derive(Debug, PartialEq, Eq)]
pub struct Page {
    /// The position to continue from.
    pub next: Index,
    /// All changes up to that position, in order.
    pub changes: Vec<Change>,
}

/// The error for a position whose next changes are no longer kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compacted {
    /// The earliest position from which all changes are kept.
    pub oldest: Index,
}

impl Feed {
    /// The feed of a node that has applied the log up to `applied`.
    pub fn new(bytes_max: usize, applied: Index) -> Feed {
        Feed {
            bytes_max,
            bytes: 0,
            changes: VecDeque::new(),
            backlog: Backlog::after(applied),
            latest_shrinkable: 0,
            departures: VecDeque::new(),
            oldest: applied,
            latest: applied,
            libraries: Arc::default(),
        }
    }

    /// The feed of a node, beginning after the last entry that `writer` has applied.
    pub fn of(bytes_max: usize, writer: &Writer) -> Feed {
        let libraries = writer.store().libraries();
        Feed { libraries, ..Feed::new(bytes_max, writer.applied().index) }
    }

    /// True if the feed keeps any changes.
    pub fn is_on(&self) -> bool {
        self.bytes_max > 0
    }

    /// The memory of the kept changes. They may share some of it with the store.
    pub fn bytes(&self) -> usize {
        self.bytes + self.backlog.bytes()
    }

    /// The earliest position from which no change is missing.
    pub fn oldest(&self) -> Index {
        self.oldest
    }

    /// The index of the latest entry that the feed has taken.
    pub fn latest(&self) -> Index {
        self.latest
    }

    /// True if a client at this position has changes to read, or has missed some.
    pub fn has_news(&self, since: Index) -> bool {
        since < self.oldest || self.changes.back().is_some_and(|change| change.index > since)
    }

    /// The slots that have left this group after a position.
    pub fn departures(&self, since: Index) -> Vec<Handover> {
        let first = self.departures.partition_point(|(index, _)| *index <= since);
        self.departures.range(first..).map(|(_, departure)| *departure).collect()
    }

    /// Takes the entry or snapshot that a writer has just applied. Returns the old changes that no
    /// longer fit. The caller frees them later, because freeing may be slow while readers wait for
    /// the feed.
    pub fn take_entry(&mut self, writer: &Writer) -> Vec<Change> {
        let (index, mut old) = (writer.applied().index, Vec::new());
        if writer.changes_are_bare() {
            self.restart(index);
        } else if writer.changes_are_shortened() {
            old = self.add_to_backlog(index, writer.changes());
        } else {
            old = self.add(index, writer.changes());
        }
        self.note_libraries(writer.store().libraries());
        old
    }

    /// Adds the changes of the next entry, and returns the old changes that no longer fit.
    pub fn add(&mut self, index: Index, changes: &[Change]) -> Vec<Change> {
        self.latest = index;
        let bytes = changes.iter().map(Change::bytes).sum::<usize>();
        if bytes > self.bytes_max {
            return self.add_to_backlog(index, changes);
        }
        if bytes >= short_bytes(changes) + Delta::SAVING_MIN {
            self.latest_shrinkable = index;
        }
        self.bytes += bytes;
        self.changes.extend(changes.iter().cloned());
        self.departures.extend(
            changes.iter().filter_map(Change::departure).map(|departure| (index, departure)),
        );
        self.trim()
    }

    /// Adds an entry that is too large for CHANGES or lacks its values, so CHANGES starts anew
    /// after it. Returns the old changes that no longer fit.
    fn add_to_backlog(&mut self, index: Index, changes: &[Change]) -> Vec<Change> {
        let mut old = Vec::from(std::mem::take(&mut self.changes));
        (self.bytes, self.oldest, self.latest) = (0, index, index);
        self.departures.clear();
        // Even in short form these changes exceed the limit, so do not copy them.
        if short_bytes(changes) > self.bytes_max {
            old.extend(std::mem::replace(&mut self.backlog, Backlog::after(index)).into_changes());
            return old;
        }
        self.backlog.extend(&old);
        self.backlog.extend(changes);
        old.extend(self.trim());
        old
    }

    /// Forgets all changes, and continues from the present state of a store. This is needed when
    /// the feed is turned on, because it has missed entries.
    pub fn begin_at(&mut self, store: &Store) {
        *self = Feed { libraries: store.libraries(), ..Feed::new(self.bytes_max, store.applied()) };
    }

    /// Changes the limit, and returns the old changes that no longer fit.
    pub fn set_bytes_max(&mut self, bytes_max: usize) -> Vec<Change> {
        self.bytes_max = bytes_max;
        self.trim()
    }

    /// Removes and returns the oldest changes, until the others fit.
    fn trim(&mut self) -> Vec<Change> {
        let mut old = Vec::new();
        while self.bytes() > self.bytes_max {
            // The backlog helps replicas only if an entry shrinks in it. In that case CHANGES and
            // the backlog may each use half of the memory.
            let feeds_backlog = self.latest_shrinkable > self.oldest;
            let backlog_bytes_max = if feeds_backlog { self.bytes_max / 2 } else { 0 };
            if self.backlog.bytes() > backlog_bytes_max && self.backlog.drop_entry(&mut old) {
                continue;
            }
            let first = old.len();
            let Some((index, bytes)) = move_oldest_entry(&mut self.changes, &mut old) else {
                break;
            };
            self.bytes -= bytes;
            self.oldest = index;
            if feeds_backlog {
                self.backlog.extend(&old[first..]);
            } else {
                self.backlog = Backlog::after(index);
            }
        }
        while self.departures.front().is_some_and(|(index, _)| *index <= self.oldest) {
            self.departures.pop_front();
        }
        old
    }

    /// Takes the function libraries after the latest entry, and adds their differences to that
    /// entry's changes.
    fn note_libraries(&mut self, libraries: Arc<Libraries>) {
        let former = std::mem::replace(&mut self.libraries, libraries);
        if self.latest == self.backlog.oldest() || Arc::ptr_eq(&former, &self.libraries) {
            return;
        }
        let lacks = |all: &Libraries, library: &Library| {
            all.get(&library.name).is_none_or(|own| own.sha != library.sha)
        };
        // Deletions come first, because a function may pass from one library to another.
        let deleted =
            former.iter().filter(|old| lacks(&self.libraries, old)).map(|old| (old, None));
        let loaded = self.libraries.iter().filter(|new| lacks(&former, new));
        for (library, code) in deleted.chain(loaded.map(|new| (new, Some(&new.code[..])))) {
            let record = Record::new(Version::default(), library.name.as_bytes(), code);
            let change = Change::new(self.latest, Event::Library, record.share_key());
            let change = Change { value: record.share_value(), ..change };
            if self.latest == self.oldest {
                self.backlog.extend(&[change]);
            } else {
                self.bytes += change.bytes();
                self.changes.push_back(change);
            }
        }
    }

    /// Starts anew after a snapshot, which has replaced the state up to `applied` and brings no
    /// changes.
    fn restart(&mut self, applied: Index) {
        *self = Feed::new(self.bytes_max, applied);
    }

    /// About `count` changes after `since`, always up to the end of an entry. Without `since`, the
    /// page is empty and gives the present position.
    ///
    /// # Errors
    /// [`Compacted`] if some of these changes are no longer kept.
    pub fn page(&self, since: Option<Index>, count: usize) -> Result<Page, Compacted> {
        let since = since.unwrap_or(self.latest);
        if since < self.oldest {
            return Err(Compacted { oldest: self.oldest });
        }
        Ok(Page::of(&self.changes, self.latest, since, count))
    }

    /// A [page](Feed::page) for a Redis replica, in which changes with a delta may lack their
    /// values.
    ///
    /// # Errors
    /// [`Compacted`] if some of these changes are no longer kept.
    pub fn replica_page(&self, since: Option<Index>, count: usize) -> Result<Page, Compacted> {
        let oldest = self.backlog.oldest();
        match since {
            Some(since) if since < oldest => Err(Compacted { oldest }),
            Some(since) if since < self.oldest => {
                Ok(Page::of(self.backlog.changes(), self.oldest, since, count))
            }
            _ => self.page(since, count),
        }
    }
}

impl Page {
    /// About `count` changes after `since`, from a list of `all` changes up to the entry `latest`.
    fn of(all: &VecDeque<Change>, latest: Index, since: Index, count: usize) -> Page {
        let first = all.partition_point(|change| change.index <= since);
        let last = all.get(first.saturating_add(count.max(1)) - 1);
        let Some(last) = last.map(|change| change.index) else {
            // A position never goes back, even if the client comes from a node that was ahead of
            // this one.
            return Page {
                next: latest.max(since),
                changes: all.range(first..).cloned().collect(),
            };
        };
        let end = all.partition_point(|change| change.index <= last);
        Page { next: last, changes: all.range(first..end).cloned().collect() }
    }
}

/// The approximate memory of these changes in the backlog.
fn short_bytes(changes: &[Change]) -> usize {
    changes.iter().map(Change::short_bytes).sum()
}

/// The arguments and the position of a CHANGES command that has not replied yet.
#[derive(Debug)]
pub struct Following {
    /// The database whose changes the client sees.
    pub database: Database,
    /// The position to continue from. `None` for the present one.
    pub since: Option<Position>,
    /// The number of changes to look through at a time.
    pub count: usize,
    /// The glob that keys must match.
    pub pattern: Option<Glob>,
    /// True if the client wants commands that replay the changes, instead of values.
    pub in_commands: bool,
    /// The time at which the client gets an empty reply if nothing has changed.
    pub deadline: Now,
    /// With `CLUSTER`: the group whose changes these are.
    pub group: Option<GroupId>,
}

/// The result of giving a page to a CHANGES command.
#[derive(Debug)]
pub enum Followed {
    /// The client's reply.
    Done(Reply),
    /// There were changes, but none for this client: read the next page at once.
    More,
    /// There is no new change.
    Nothing,
}

impl Following {
    /// Advances over the next page, and builds the reply if one is due.
    pub fn take(&mut self, now: Now, page: Result<Page, Compacted>) -> Followed {
        let Page { next, changes } = match page {
            Ok(page) => page,
            Err(Compacted { oldest }) => {
                return Followed::Done(Reply::error(format!("COMPACTED {oldest}")));
            }
        };
        let (position, told) = self.select(next, &changes);
        self.since = Some(position);
        if told.is_empty() && now < self.deadline {
            return if changes.is_empty() { Followed::Nothing } else { Followed::More };
        }
        let position = match self.in_commands {
            true => Reply::text(position.to_string()),
            false => Reply::Integer(next as i64),
        };
        Followed::Done(Reply::Array(vec![position, Reply::Array(told)]))
    }

    /// The replies for those changes up to `next` that the client wants, and the position after
    /// them.
    pub fn select(&self, next: Index, changes: &[Change]) -> (Position, Vec<Reply>) {
        if self.in_commands {
            return self.commands(next, changes);
        }
        let wanted = changes.iter().filter(|change| self.wants(change));
        (Position::behind(next), wanted.map(|change| reply(change, self.group)).collect())
    }

    /// True if no command can replay this change for the client: it flushes only some slots.
    /// FLUSHDB would also remove the keys that other groups have written since their own flush.
    pub fn has_no_commands(&self, change: &Change) -> bool {
        self.in_commands && change.flushed_slots().is_some() && self.wants(change)
    }

    /// True if the client wants to know of a change.
    fn wants(&self, change: &Change) -> bool {
        let (database, key) = Database::split(&change.key);
        match change.event {
            Event::Library => false,
            // A group without slots has flushed nothing of the cluster.
            _ if self.group.is_some() && change.flushed_slots().is_some_and(|it| it.is_empty()) => {
                false
            }
            // FLUSHALL and FLUSHDB remove the keys that this client follows, whatever its pattern.
            Event::Clear | Event::SlotsOut | Event::SlotsIn => true,
            _ if database != self.database => false,
            Event::ClearDatabase => true,
            _ => self.pattern.as_ref().is_none_or(|glob| matches(glob, key)),
        }
    }

    /// The changes up to `next` as `[index, event, key, commands]`, and the position after them.
    /// Stops early, perhaps within an entry, when the reply is full.
    fn commands(&self, next: Index, changes: &[Change]) -> (Position, Vec<Reply>) {
        let (mut commands, mut told) = (Commands::default(), Vec::new());
        let since = self.since.unwrap_or_default();
        // The last complete entry, and the number of changes up to its end.
        let (mut index, mut before) = (since.index, 0);
        for (number, change) in changes.iter().enumerate().skip(since.changes) {
            if let Some(last) = number.checked_sub(1).map(|last| &changes[last])
                && last.index != change.index
            {
                (index, before) = (last.index, number);
            }
            let position = |at| Position { index, changes: number - before, at };
            if commands.is_full() {
                return (position(0), told);
            }
            if !self.wants(change) {
                continue;
            }
            let at = if number == since.changes { since.at } else { 0 };
            let rest = commands.repeat(change, at);
            let [index, event, key] = head(change, self.group);
            told.push(Reply::Array(vec![index, event, key, commands.take()]));
            if let Some(at) = rest {
                return (position(at), told);
            }
        }
        (Position::behind(next), told)
    }
}

/// The index, event and key of a change. In the feed of a whole cluster, the index also names the
/// `group`.
fn head(change: &Change, group: Option<GroupId>) -> [Reply; 3] {
    let key = match change.event.clears() {
        true => {
            let slots = group.and_then(|_| change.flushed_slots());
            slots.map_or(Reply::Null, |slots| Reply::text(slots.to_string()))
        }
        // The handover goes in place of the key: both forms of CHANGES have a key, but only one has
        // a value.
        false if change.event.hands_over() => {
            change.text().cloned().map_or(Reply::Null, Reply::Bulk)
        }
        false => Reply::Bulk(Database::client_key(change.key.clone())),
    };
    let event = Reply::text(change.event.name());
    let index = match group {
        Some(group) => Reply::text(format!("{group}:{}", change.index)),
        None => Reply::Integer(change.index as i64),
    };
    [index, event, key]
}

/// A change as `[index, event, key, value, expiry]`.
fn reply(change: &Change, group: Option<GroupId>) -> Reply {
    let [index, event, key] = head(change, group);
    let value = change.text().map_or(Reply::Null, |text| Reply::Bulk(text.clone()));
    let deadline = change.deadline.map_or(Reply::Null, |at| Reply::Integer(at.0 as i64));
    Reply::Array(vec![index, event, key, value, deadline])
}

#[cfg(test)]
mod tests {
    use nodesync_base::codec::BorrowedForm;
    use nodesync_base::types::{Record, UnixTime, Value, Version};
    use nodesync_base::values::{Collection, Entry, Kind};
    use nodesync_commands::{Edit, End, Pop};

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
        assert_eq!(feed.page(None, 1), Ok(Page { next: 15, changes: vec![] }));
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

    fn following(pattern: Option<Glob>, in_commands: bool) -> Following {
        let since = Some(Position::default());
        Following {
            database: Database::ZERO,
            since,
            count: 1,
            pattern,
            in_commands,
            deadline: Now(5),
            group: None,
        }
    }

    fn look(client: &mut Following, feed: &Feed, now: Now) -> Followed {
        client.take(now, feed.page(client.since.map(|since| since.index), client.count))
    }

    #[test]
    fn a_client_waits_for_the_keys_that_it_wants() {
        let mut feed = Feed::new(1 << 20, 0);
        feed.add(1, &[change(1, "other")]);
        let pattern = Some(Glob::new(b"k*"));
        let mut client = following(pattern, false);
        let mut look = |feed: &Feed, now| look(&mut client, feed, Now(now));
        assert!(matches!(look(&feed, 0), Followed::More));
        assert!(matches!(look(&feed, 0), Followed::Nothing));
        let Followed::Done(Reply::Array(empty)) = look(&feed, 5) else { panic!("too long") };
        assert_eq!(empty, [Reply::Integer(1), Reply::Array(vec![])]);
        feed.add(2, &[change(2, "key")]);
        let Followed::Done(Reply::Array(items)) = look(&feed, 0) else { panic!("no change") };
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
        feed.add(
            1,
            &[Change { edits: edits(&pops), ..popped }, Change::new(1, Event::Clear, key(""))],
        );
        let deadline = Some(UnixTime(9));
        feed.add(
            2,
            &[
                Change::new(2, Event::RenameFrom, key("old")),
                Change { value: set.share_object(), deadline, ..renamed },
            ],
        );
        let mut client = Following { count: 10, ..following(None, true) };
        let mut parts = Vec::new();
        while client.since != Some(Position::behind(2)) {
            let Followed::Done(Reply::Array(items)) = look(&mut client, &feed, Now(0)) else {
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
        let [Reply::Integer(index), Reply::Text(event), _, Reply::Array(commands)] = &items[..]
        else {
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
}
