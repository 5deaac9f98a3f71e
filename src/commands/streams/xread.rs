//! XREAD and XREADGROUP, which read several streams atomically. With BLOCK the connection lets them
//! wait, except in a transaction or a script. `xreadgroup` has the delivery from one stream.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::{Awaited, Database, ReplyBudget};
use nodesync_base::values::StreamId;

use super::args::{ArgReader, id, name, wrong};
use super::edit::StreamEdit;
use super::groups::GroupConsumer;
use super::idle::{XReadIdle, scan_cost};
use super::outcomes::{Answer, no_key_or_group, ran, shared, stream_of};
use super::polls::{PolledEntries, ProbeConsumer};
use super::query::StreamQuery;
use super::xpending::XPending;
use super::xreadgroup::{IN_XREADGROUP, XReadGroup};
use crate::Poll;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xread", -4, "readonly blocking movablekeys", STREAMS, Store(xread), "stream",
        "Returns the entries after an id of each stream. May block until there is one.")
        .syntax("[COUNT count] [BLOCK milliseconds] (STREAMS key... id...)").waits_with(BLOCK),
    spec("xreadgroup", -7, "write blocking movablekeys", STREAMS, Store(xreadgroup), "stream",
        "Delivers new entries to a consumer, or its pending ones. May block until there is one.")
        .syntax("(GROUP group consumer) [COUNT count] [BLOCK milliseconds] [CLAIM min-idle-time] \
                 [NOACK] (STREAMS key... id...)").waits_with(BLOCK),
];

const BLOCK: &Begin = &Begin::Behind(option("block"));
const STREAMS: &[KeySpec] = &[half_behind(option("streams"), "RO access")];

/// An option of XREAD and XREADGROUP. No option follows STREAMS.
const fn option(name: &'static str) -> OptionValue {
    let values = &[
        ("block", 1),
        ("claim", 1),
        ("count", 1),
        ("group", 2),
        ("streams", u32::MAX as usize / 2),
    ];
    OptionValue { name, from: 1, values }
}

fn xread(args: Args<'_>) -> Parsed<'_> {
    parse(args, false)
}

fn xreadgroup(args: Args<'_>) -> Parsed<'_> {
    parse(args, true)
}

fn parse(args: Args<'_>, has_group: bool) -> Parsed<'_> {
    let only_with_group = |option| {
        if has_group {
            return Ok(());
        }
        wrong(&format!(
            "The {option} option is only supported by XREADGROUP. You called XREAD instead."
        ))
    };
    let mut words = ArgReader::new(args, 1);
    let (mut count, mut reader, mut needs_ack, mut idle_min) = (0, None, true, None);
    while words.len() < 2 || !words.flag("streams") {
        if let Some([millis]) = words.option("block") {
            timeout_in_millis(millis)?;
        } else if let Some([word]) = words.option("count") {
            count = integer(word)?.max(0).cast_unsigned();
        } else if let Some([group, consumer]) = words.option("group") {
            only_with_group("GROUP")?;
            let (group, consumer) = (name(group)?, name(consumer)?);
            reader = Some(Box::new(GroupConsumer { group, consumer }));
        } else if let Some([word]) = words.option("claim") {
            only_with_group("CLAIM")?;
            idle_min = Some(min_idle_time(word)?);
        } else if words.flag("noack") {
            only_with_group("NOACK")?;
            needs_ack = false;
        } else {
            return Err(syntax_error());
        }
    }
    let words: Vec<&[u8]> = words.collect();
    let (keys, ids) = words.split_at(words.len() / 2);
    if keys.len() != ids.len() {
        let (command, id) =
            if has_group { ("xreadgroup", "ID or '>'") } else { ("xread", "ID, '+', or '$'") };
        return wrong(&format!(
            "Unbalanced '{command}' list of streams: for each stream key an {id} must be specified."
        ));
    }
    if has_group && reader.is_none() {
        return wrong("Missing GROUP option for XREADGROUP");
    }
    let mut sources = Vec::with_capacity(keys.len());
    for (key, id) in keys.iter().zip(ids) {
        let from = match from(id, has_group)? {
            ReadFrom::New => idle_min.map_or(ReadFrom::New, ReadFrom::Idle),
            from => from,
        };
        sources.push(StreamSource { key, from });
    }
    if has_group && sources.len() > 1 {
        // Each would copy the same pending entries.
        let mut seen = BTreeSet::new();
        sources.retain(|source| seen.insert((source.key, source.from.is_new())));
    }
    let count = if count == 0 { u64::MAX } else { count };
    parsed(XRead { at: None, sources, count, reader, needs_ack }, ReplyShape::Keyed)
}

fn min_idle_time(word: &[u8]) -> Result<u64, Reply> {
    match parse_integer(word) {
        Some(millis @ 0..) => Ok(millis.cast_unsigned()),
        Some(_) => wrong("min-idle-time must be a positive integer"),
        None => wrong("min-idle-time is not an integer or out of range"),
    }
}

fn from(word: &[u8], has_group: bool) -> Result<ReadFrom, Reply> {
    match (word, has_group) {
        (b"$", false) | (b">", true) => Ok(ReadFrom::New),
        (b"+", false) => Ok(ReadFrom::Last),
        (b">", false) => wrong(
            "The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
             <consumer> option.",
        ),
        (&[sign @ (b'$' | b'+')], true) => wrong(&format!(
            "The {0} ID is meaningless in the context of XREADGROUP: you want to read the history \
             of this consumer by specifying a proper ID, or use the > ID to get new messages. The \
             {0} ID would just return an empty result set.",
            char::from(sign)
        )),
        _ => id(word).map(ReadFrom::After),
    }
}

/// Reads streams → `All`: for each stream with entries, `All` of its key and its entries. Without
/// any entry → `Nil`, or for XREAD with `$` or `+` → `Names`, the ids after which it would wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XRead<'a> {
    /// The time of a delivery: see [`StreamEdit::at`].
    pub at: Option<UnixTime>,
    pub sources: Vec<StreamSource<'a>>,
    /// The most entries of each stream.
    pub count: u64,
    /// The consumer of XREADGROUP.
    pub reader: Option<Box<GroupConsumer<'a>>>,
    /// False with NOACK.
    pub needs_ack: bool,
}

/// One stream of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamSource<'a> {
    pub key: &'a [u8],
    pub from: ReadFrom,
}

/// Where a read begins in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFrom {
    /// After this id. For a group: among the consumer's pending entries.
    After(StreamId),
    /// `$`: after all entries. For a group `>`: after all that it has delivered.
    New,
    /// `+`: at the last entry.
    Last,
    /// `>` with CLAIM: first the pending entries that have been idle for this many milliseconds.
    Idle(u64),
}

impl ReadFrom {
    /// True for `$` and `>`.
    fn is_new(self) -> bool {
        matches!(self, ReadFrom::New | ReadFrom::Idle(_))
    }

    fn claims(self) -> bool {
        matches!(self, ReadFrom::Idle(_))
    }
}

scope!(XRead<'a> = keys { sources });
encoding!(XRead<'a> = MULTI_KEY {} 32 { at, sources, count, reader, needs_ack });
bindings!(XRead<'_> { at: Time });
borrowed_form!(struct StreamSource<'a> { key, from });
borrowed_form!(enum ReadFrom { 0 After(id), 1 New, 2 Last, 3 Idle(idle_min) });

impl<'a> KeyField<'a> for StreamSource<'a> {
    fn visit(&self, visit: &mut dyn FnMut(&'a [u8])) {
        visit(self.key);
    }

    fn change(&mut self, change: &mut dyn FnMut(&mut &'a [u8])) {
        change(&mut self.key);
    }
}

impl<'a> Operation<'a> for XRead<'a> {
    access!(Write if |it| it.reader.is_some());

    fn needs(&self, visit: Needs<'_>) {
        for source in &self.sources {
            if let Some(to) = &self.reader {
                visit(source.key, Need::Edit(&self.delivery(source, **to)));
            } else {
                let id = if let ReadFrom::After(id) = source.from { id } else { StreamId::MAX };
                Command::count_awaited(&Awaited::Behind(id), source.key).needs(visit);
            }
        }
    }

    fn properties(&self) -> Properties {
        let claims = self.sources.iter().any(|source| source.from.claims());
        let level = if claims { Level::IDLE_CLAIMS } else { Level::STREAMS };
        match self.reader {
            // As in Redis, consumers may go on while memory is full.
            Some(_) => Properties::new(level, AMPLIFIES | LONG),
            None => Properties::new(level, CHEAP),
        }
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let Some(&to) = self.reader.as_deref() else { return Cost::BY_LENGTH };
        let each = self.sources.iter().map(|it| {
            let scan = if it.from.claims() { scan_cost(it.key, estimate) } else { Cost::BY_LENGTH };
            scan + to.delivery_cost(it.key, self.count, estimate)
        });
        each.fold(Cost::BY_LENGTH, |sum, cost| sum + cost)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let names: Vec<&[u8]> = self.sources.iter().map(|source| source.key).collect();
        ran(self.entries_of(&keys.find_all(&names)))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let to = *self.reader.as_deref().expect("only XREADGROUP writes");
        ran(self.deliver(keys, to).inspect(|outcome| self.note_pop(keys, to.group, outcome)))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }

    fn blocking(&self) -> Blocking<'a> {
        let group = self.reader.as_ref().map(|reader| Bytes::copy_from_slice(reader.group));
        let awaited = |from: ReadFrom| match (&group, from) {
            (Some(group), ReadFrom::Idle(idle_min)) => Awaited::Claimable(group.clone(), idle_min),
            (Some(group), _) => Awaited::Undelivered(group.clone()),
            (None, ReadFrom::After(id)) => Awaited::Behind(id),
            // The outcome of the first attempt brings the real id.
            (None, _) => Awaited::Behind(StreamId::MAX),
        };
        let keys = self.sources.iter().map(|source| (source.key, awaited(source.from))).collect();
        Blocking { keys, count: if group.is_some() { self.count } else { 0 } }
    }

    fn split(&self, part: Part<'_>) -> Option<Outcome> {
        if let Some(error) = self.reader.as_ref().and_then(|to| self.missing_group(to.group, part))
        {
            return Some(error);
        }
        let alone = |source| XRead { sources: vec![source], reader: self.reader.clone(), ..*self };
        let outcomes: Vec<_> = self.sources.iter().map(|it| part(alone(*it).into())).collect();
        let (mut found, mut lasts) = (Vec::new(), Vec::new());
        for (source, outcome) in self.sources.iter().zip(outcomes) {
            match (outcome, source.from) {
                (Outcome::All(streams), _) => found.extend(streams),
                (Outcome::Names(last), _) => lasts.extend(last),
                (Outcome::Nil, ReadFrom::After(id)) => {
                    lasts.push(id.to_string().into_bytes().into())
                }
                (Outcome::Nil, _) => {}
                (error, _) => return Some(error),
            }
        }
        Some(self.outcome(found, lasts))
    }
}

impl<'a> XRead<'a> {
    /// Its part of [`Command::as_poll`]. XREAD is a read anyway.
    pub(crate) fn as_poll(&self) -> Option<Poll<'a>> {
        let of = *self.reader.as_deref()?;
        let (mut probes, mut found) = (Vec::new(), Vec::new());
        for StreamSource { key, from } in self.sources.iter().copied() {
            let wanted = match from {
                ReadFrom::New | ReadFrom::Last => PolledEntries::New,
                ReadFrom::Idle(idle_min) => PolledEntries::NewOrIdle(idle_min),
                // The reply names a stream whose history is read, even without entries.
                ReadFrom::After(id) => {
                    found.push(keyed(key, Outcome::All(Vec::new())));
                    PolledEntries::OwnAfter(id)
                }
            };
            probes.push(StreamQuery::at(key, ProbeConsumer { of, wanted }));
        }
        Some(Poll { probes, outcome: self.outcome(found, []), consumer: Some(of) })
    }

    /// XREAD. `held` has the records of its keys.
    fn entries_of(&self, held: &[Option<Record>]) -> Answer {
        let (mut found, mut lasts) = (Vec::new(), Vec::new());
        for (source, held) in self.sources.iter().zip(held) {
            let stream = stream_of(held.as_ref())?;
            let last = match source.from {
                ReadFrom::After(id) => id,
                _ => stream.map_or(StreamId::MIN, |stream| stream.head().last),
            };
            lasts.push(last);
            let Some((stream, record)) = stream.zip(held.as_ref()) else { continue };
            let mut rows = stream.entries_behind(last);
            if source.from == ReadFrom::Last {
                rows.start = stream.entries().last().unwrap_or(rows.end);
            }
            if !rows.is_empty() {
                found.push(keyed(source.key, shared(record, rows, self.count, false)));
            }
        }
        Ok(self.outcome(found, lasts.iter().map(|id| id.to_string().into_bytes().into())))
    }

    /// The outcome for these streams with entries. `lasts` are the ids after which it would wait.
    fn outcome(&self, found: Vec<Outcome>, lasts: impl IntoIterator<Item = Value>) -> Outcome {
        let has_ids = self.sources.iter().all(|source| matches!(source.from, ReadFrom::After(_)));
        if !found.is_empty() {
            Outcome::All(found)
        } else if has_ids || self.reader.is_some() {
            Outcome::Nil
        } else {
            Outcome::Names(lasts.into_iter().collect())
        }
    }

    /// The error of the first stream that lacks this group. It must come before any delivery.
    fn missing_group(&self, group: &[u8], part: Part<'_>) -> Option<Outcome> {
        let (start, end) = (StreamId::MIN, StreamId::MIN);
        let probe = XPending { group, owner: None, start, end, count: 0, idle_min: 0 };
        let error =
            |source: &StreamSource<'_>| match part(StreamQuery::at(source.key, probe.clone())) {
                Outcome::Error(_) => Some(no_key_or_group(source.key, group, IN_XREADGROUP)),
                wrong_type @ Outcome::Failed(_) => Some(wrong_type),
                _ => None,
            };
        self.sources.iter().filter_map(error).reduce(|first, _| first)
    }

    /// XREADGROUP.
    fn deliver(&self, keys: &mut impl Keyspace, to: GroupConsumer<'_>) -> Answer {
        // One stream is changed in place. An atomic change would copy its pages.
        if self.sources.len() == 1 {
            return self.deliver_each(keys, to);
        }
        // An error must come before the first delivery.
        for StreamSource { key, .. } in &self.sources {
            let group = stream_of(keys.find(key).as_ref())?.and_then(|it| it.group(to.group));
            group.ok_or_else(|| no_key_or_group(key, to.group, IN_XREADGROUP))?;
        }
        keys.atomically(|keys| self.deliver_each(keys, to))
    }

    /// The edit by which one stream delivers.
    fn delivery<'e>(&self, source: &StreamSource<'_>, to: GroupConsumer<'e>) -> Edit<'e> {
        let XRead { at, count, needs_ack, .. } = *self;
        let after = if let ReadFrom::After(id) = source.from { Some(id) } else { None };
        let change = Box::new(match source.from {
            ReadFrom::Idle(idle_min) => XReadIdle { to, idle_min, count, needs_ack }.into(),
            _ => XReadGroup { to, after, count, needs_ack }.into(),
        });
        StreamEdit { at, change }.into()
    }

    fn deliver_each(&self, keys: &mut impl Keyspace, to: GroupConsumer<'_>) -> Answer {
        // Each edit meters its own entries, but many short deliveries add up.
        let memory = (self.sources.len() > 1).then(|| Arc::clone(keys.node_memory()));
        let (mut meter, mut found) = (memory.as_deref().map(ReplyOverdraft::new), Vec::new());
        for source in &self.sources {
            match keys.edit(source.key, &self.delivery(source, to)).map_err(Outcome::Failed)? {
                Outcome::Nil => {}
                Outcome::All(mut entries) => {
                    if let Some(meter) = &mut meter {
                        let is_dropped = |it: &&mut Outcome| meter.keep(it.own_bytes()).is_err();
                        entries
                            .iter_mut()
                            .filter(is_dropped)
                            .for_each(|it| *it = ReplyBudget::DROPPED);
                    }
                    found.push(keyed(source.key, Outcome::All(entries)));
                }
                error => return Err(error),
            }
        }
        Ok(if found.is_empty() { Outcome::Nil } else { Outcome::All(found) })
    }

    /// Tells the store which streams have delivered, so that waiting consumers take turns.
    fn note_pop(&self, keys: &mut impl Keyspace, group: &[u8], outcome: &Outcome) {
        // A consumer that reads its own pending entries never waits.
        if self.sources.iter().any(|source| !source.from.is_new()) {
            return;
        }
        // The outcome has the streams that have delivered, in the order of the sources.
        let streams: &[Outcome] = if let Outcome::All(streams) = outcome { streams } else { &[] };
        let mut streams = streams.iter().peekable();
        let attempts = self.sources.iter().map(|source| {
            let has_given = streams.next_if(|stream| is_keyed_by(stream, source.key)).is_some();
            (source.key, Awaited::Undelivered(Bytes::copy_from_slice(group)), has_given)
        });
        keys.note_pop(outcome, attempts);
    }
}

/// The part of an outcome for one stream: the client's name for its key, and its entries.
fn keyed(key: &[u8], entries: Outcome) -> Outcome {
    Outcome::All(vec![Outcome::string(Database::split(key).1), entries])
}

/// True if [`keyed`] has made `stream` for this key.
fn is_keyed_by(stream: &Outcome, key: &[u8]) -> bool {
    let Outcome::All(parts) = stream else { return false };
    matches!(parts.first(), Some(Outcome::Value(name)) if name[..] == *Database::split(key).1)
}
