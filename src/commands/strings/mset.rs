//! MSET, MSETNX and MSETEX. Each sets all its keys atomically, or none.

use nodesync_base::types::{Version, Write};

use super::condition::When;
use super::set::{cost_to_set, event_of};
use crate::Exists;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("mset", -3, "write denyoom", &[range(1, -1, 2, "OW update")],
        Store(mset), "string", "Sets the string values of one or more keys.")
        .syntax("(key value)..."),
    spec("msetnx", -3, "write denyoom", &[range(1, -1, 2, "OW insert")],
        Store(msetnx), "string",
        "Sets the string values of one or more keys only when all of them don't exist.")
        .syntax("(key value)..."),
    spec("msetex", -4, "write denyoom movablekeys", &[counted_pairs(1, "OW update")],
        Store(msetex), "string",
        "Sets the string values of one or more keys, with one expiration time.")
        .syntax("numkeys (key value)... [NX|XX] [EX seconds|PX milliseconds|EXAT \
            unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]"),
];

fn mset(args: Args<'_>) -> Parsed<'_> {
    set_all(args, "mset", false)
}

fn msetnx(args: Args<'_>) -> Parsed<'_> {
    set_all(args, "msetnx", true)
}

fn set_all<'a>(args: Args<'a>, name: &str, only_new: bool) -> Parsed<'a> {
    if args.count().is_multiple_of(2) {
        return Err(wrong_count(name));
    }
    plain(MSet { pairs: pairs(args, 1..args.count()), only_new })
}

fn pairs(args: Args<'_>, words: std::ops::Range<usize>) -> Vec<(&[u8], &[u8])> {
    words.step_by(2).map(|index| (args.at(index), args.at(index + 1))).collect()
}

/// MSET → `Done`. MSETNX → `Integer`, 1 if no key existed and all were set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MSet<'a> {
    pub pairs: Vec<(&'a [u8], &'a [u8])>,
    /// True for MSETNX.
    pub only_new: bool,
}

const MSET: u8 = 17;
const MSETNX: u8 = 27;

scope!(MSet<'a> = keys { pairs });
opcodes!(MSet<'a> = MSET, MSETNX);
bindings!(MSet<'_> {});

impl<'a> BorrowedForm<'a> for MSet<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(if self.only_new { MSETNX } else { MSET });
        self.pairs.encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (tag, pairs) = <(u8, _)>::decode(reader)?;
        Ok(MSet { pairs, only_new: tag == MSETNX })
    }
}

impl<'a> Operation<'a> for MSet<'a> {
    access!(BlindWrite if |it| !it.only_new);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, GROWS)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        cost_to_set(estimate, &self.pairs, if self.only_new { When::Absent } else { When::Always })
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        if self.only_new && self.pairs.iter().any(|(key, _)| keys.exists(key)) {
            return Ok(Outcome::Integer(0));
        }
        let records = self.pairs.iter().map(|(key, value)| keys.string(key, value, None)).collect();
        keys.put_all(Event::Set, records);
        Ok(if self.only_new { Outcome::Integer(1) } else { Outcome::Done })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }

    fn push_writes(&self, _: UnixTime, writes: &mut Vec<Write>) {
        let write = |&(key, value)| Write::new(Version::default(), key, Some(value));
        writes.extend(self.pairs.iter().map(write));
    }

    fn split(&self, part: Part<'_>) -> Option<Outcome> {
        let when = if self.only_new { When::Absent } else { When::Always };
        let outcome =
            MSetEx { pairs: self.pairs.clone(), when, expiry: Expiry::Never }.split(part)?;
        Some(if self.only_new { outcome } else { Outcome::Done })
    }
}

fn msetex(args: Args<'_>) -> Parsed<'_> {
    let count = parse_integer(args.at(1)).filter(|count| (1..=i32::MAX.into()).contains(count));
    let end = 2 + 2 * count.ok_or(Reply::error("ERR invalid numkeys value"))? as usize;
    if end > args.count() {
        return Err(Reply::error("ERR wrong number of key-value pairs"));
    }
    let (mut when, mut time, mut index) = (When::Always, TimeOption::default(), end);
    while index < args.count() {
        if args.is(index, "nx") && when != When::Present {
            when = When::Absent;
        } else if args.is(index, "xx") && when != When::Absent {
            when = When::Present;
        } else {
            index += time.take(args, index, "keepttl")?;
        }
        index += 1;
    }
    let expiry = time.expiry("msetex")?.unwrap_or(Expiry::Never);
    plain(MSetEx { pairs: pairs(args, 2..end), when, expiry })
}

/// MSETEX → `Integer`, 1 if the condition holds for all keys and all were set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MSetEx<'a> {
    pub pairs: Vec<(&'a [u8], &'a [u8])>,
    pub when: When<'a>,
    pub expiry: Expiry,
}

const MSETEX: u8 = 70;

scope!(MSetEx<'a> = keys { pairs });
opcodes!(MSetEx<'a> = MSETEX);
bindings!(MSetEx<'_> { expiry: Expiry });

/// The flags are those of SET, without `get`.
impl<'a> BorrowedForm<'a> for MSetEx<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let ((when, compared), (expiry, millis)) = (self.when.split(), self.expiry.split());
        out.extend([MSETEX, when | expiry << 3]);
        self.pairs.encode(out);
        compared.iter().for_each(|compared| compared.encode(out));
        millis.iter().for_each(|millis| millis.encode(out));
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let ((_tag, flags), pairs) = <((u8, u8), _)>::decode(reader)?;
        let when = When::join(flags & !0b1_1000, reader)?;
        Ok(MSetEx { pairs, when, expiry: Expiry::join(flags >> 3, reader)? })
    }
}

impl<'a> Operation<'a> for MSetEx<'a> {
    access!(Write);
    needs!(Root if |it| it.when.compares());

    fn properties(&self) -> Properties {
        Properties::new(Level::STREAMS, GROWS)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        cost_to_set(estimate, &self.pairs, self.when)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let mut records = Vec::with_capacity(self.pairs.len());
        for (key, value) in &self.pairs {
            let held = self.when.find(keys, key);
            if self.when.check(held.as_ref()) != Ok(true) {
                return Ok(Outcome::Integer(0));
            }
            let expiry = self.expiry.deadline(keys.now(), held.as_ref().and_then(Record::deadline));
            records.push(keys.string(key, value, expiry));
        }
        keys.put_all(event_of(self.expiry), records);
        Ok(Outcome::Integer(1))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }

    fn split(&self, part: Part<'_>) -> Option<Outcome> {
        let MSetEx { ref pairs, when, expiry } = *self;
        if when != When::Always {
            let wanted = Outcome::Integer((when == When::Present).into());
            let found = pairs.iter().map(|(key, _)| part(Exists { keys: vec![key] }.into()));
            if found.filter(|found| *found != wanted).count() > 0 {
                return Some(Outcome::Integer(0));
            }
        }
        for &pair in pairs {
            part(MSetEx { pairs: vec![pair], when: When::Always, expiry }.into());
        }
        Some(Outcome::Integer(1))
    }
}
