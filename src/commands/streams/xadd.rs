//! XADD.

use nodesync_base::values::{Step, StreamId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::args::{ArgReader, id, name, wrong};
use super::edit::*;
use super::outcomes::{Answer, id_string};
use super::xtrim::{StreamTrim, TrimOptions};
use crate::collections::EditProperties;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xadd", -5, WRITE, &[key(1, "RW update")], Store(xadd), "stream",
        "Appends an entry to a stream, and creates the key if it is missing.")
        .syntax("key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [IDMPAUTO pid|IDMP pid iid] \
                 [<MAXLEN|MINID> [=|~] threshold [LIMIT count]] <*|id> (field value)..."),
];

fn xadd(args: Args<'_>) -> Parsed<'_> {
    let (mut words, mut trim) = (ArgReader::new(args, 2), TrimOptions::default());
    let (mut only_existing, mut idmp) = (false, None);
    loop {
        if words.flag("nomkstream") {
            only_existing = true;
        } else if let Some(named) = idmp_option(&mut words)? {
            if idmp.replace(named).is_some() {
                return wrong("syntax error, IDMP/IDMPAUTO specified multiple times");
            }
        } else if !trim.take(&mut words)? {
            break;
        }
    }
    let id = match words.next().unwrap_or(b"*") {
        b"*" => NewId::Any,
        [ms @ .., b'-', b'*'] if !ms.contains(&b'-') => NewId::Within(id(ms)?.ms),
        word => NewId::Exact(id(word)?),
    };
    if idmp.is_some() && id != NewId::Any {
        return wrong("syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs");
    }
    let (trim, words) = (trim.finish()?, words.collect::<Vec<_>>());
    if words.is_empty() || words.len() % 2 == 1 {
        return Err(wrong_count("xadd"));
    }
    if id == NewId::Exact(StreamId::MIN) {
        return wrong("The ID specified in XADD must be greater than 0-0");
    }
    change(args.at(1), XAdd { id, words, only_existing, trim, idmp })
}

fn idmp_option<'a>(words: &mut ArgReader<'a>) -> Result<Option<Idmp<'a>>, Reply> {
    let named = |word: &'a [u8], option, what| match word {
        [] => wrong(&format!("syntax error, {option} requires a non-empty {what} ID")),
        _ => name(word),
    };
    Ok(if let Some([producer]) = words.option("idmpauto") {
        Some(Idmp { producer: named(producer, "IDMPAUTO", "producer")?, message: None })
    } else if let Some([producer, message]) = words.option("idmp") {
        let producer = named(producer, "IDMP", "producer")?;
        Some(Idmp { producer, message: Some(named(message, "IDMP", "idempotent")?) })
    } else {
        None
    })
}

/// Appends an entry → `Value`, its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XAdd<'a> {
    pub id: NewId,
    /// Fields and values in turn.
    pub words: Vec<&'a [u8]>,
    /// NOMKSTREAM: a missing key stays missing, and the outcome is `Nil`.
    pub only_existing: bool,
    pub trim: Option<StreamTrim>,
    pub idmp: Option<Idmp<'a>>,
}

/// The id that XADD gives to its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewId {
    /// `*`: the present time, or the next id if the stream is ahead of it.
    Any,
    /// `ms-*`: the next one of this millisecond.
    Within(u64),
    /// This one.
    Exact(StreamId),
}

/// IDMP and IDMPAUTO: the name of a message that is added only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Idmp<'a> {
    pub producer: &'a [u8],
    /// `None` for a digest of its fields.
    pub message: Option<&'a [u8]>,
}

encoding!(XAdd<'a> = 0 { id, words, only_existing, trim, idmp });
bindings!(XAdd<'_>, |it, visit| {
    if let Some(trim) = &mut it.trim {
        visit(Binding::TrimStep(&mut trim.step));
    }
});
borrowed_form!(enum NewId { 0 Any, 1 Within(ms), 2 Exact(id) });
borrowed_form!(struct Idmp<'a> { producer, message });

impl<'a> ChangesStream<'a> for XAdd<'a> {
    fn properties(&self) -> EditProperties {
        self.trim.map_or(short(GROWS), |trim| trim.properties(GROWS))
    }

    fn scattered_rows(&self) -> Option<usize> {
        self.trim.map_or(Some(1), StreamTrim::scattered_rows)
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let work = self.trim.map_or(0, |trim| trim.work(key, estimate));
        let len: usize = self.words.iter().map(|word| word.len() + 8).sum();
        let names = self.idmp.map_or(0, |it| it.producer.len() + it.message.map_or(0, <[_]>::len));
        // A new list of field names gets a row too, and so does each name of IDMP, twice.
        let added = row_size(len) + row_size(3 * names) + row_size(0);
        Cost { work, ..estimate.add(key, Kind::Stream, added) }
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        let XAdd { id, ref words, only_existing, trim, idmp } = *self;
        if only_existing && !editor.held().exists() {
            return Ok(Outcome::Nil);
        }
        let mut head = editor.held().head();
        let digest = idmp.filter(|idmp| idmp.message.is_none()).map(|_| digest_of(words));
        let digest = digest.as_ref().map_or(&[][..], |digest| digest);
        let name = idmp.map(|idmp| (idmp.producer, idmp.message.unwrap_or(digest)));
        // With an exact id the entry comes from the source of REPLICAOF, which has added it.
        if let Some((producer, message)) = name.filter(|_| id == NewId::Any)
            && let Some(known) = editor.held().known(producer, message, editor.now)
        {
            head.duplicates = head.duplicates.saturating_add(1);
            editor.stream.set_head(head);
            editor.event = Some("(xadd-duplicate)");
            return Ok(id_string(known));
        }
        let id = new_id(id, head.last, editor.now)?;
        (head.last, head.added) = (id, head.added.saturating_add(1));
        head.once_added = head.once_added.saturating_add(name.is_some().into());
        editor.stream.set_head(head);
        editor.stream.add(id, words);
        if head.once_added > 0 {
            editor.stream.forget_old(&head, editor.now);
        }
        if let Some(name) = name {
            editor.stream.remember(&head, name, id);
        }
        editor.event = Some("xadd");
        editor.propagate(|| Step::Add { id, words: words.clone() });
        if let Some(trim) = trim {
            editor.trim(trim, "xadd xtrim");
        }
        Ok(id_string(id))
    }
}

/// The id of a new entry after `last`. It grows whatever the clock does.
fn new_id(wanted: NewId, last: StreamId, now: u64) -> Result<StreamId, Outcome> {
    const EXHAUSTED: &str =
        "ERR The stream has exhausted the last possible ID, unable to add more items";
    const TOO_LOW: &str =
        "ERR The ID specified in XADD is equal or smaller than the target stream top item";
    let next = last.next().ok_or_else(|| error(EXHAUSTED))?;
    let id = match wanted {
        NewId::Any => next.max(StreamId { ms: now, seq: 0 }),
        NewId::Within(ms) if ms == next.ms => next,
        NewId::Within(ms) => StreamId { ms, seq: 0 },
        NewId::Exact(id) => id,
    };
    if id > last { Ok(id) } else { Err(error(TOO_LOW)) }
}

/// The name of a message that IDMPAUTO adds: a digest of its fields in any order.
fn digest_of(words: &[&[u8]]) -> [u8; 16] {
    let pairs =
        words.as_chunks().0.iter().map(|[name, value]| xxh3_128_with_seed(value, xxh3_64(name)));
    pairs.fold(0, u128::wrapping_add).to_le_bytes()
}
