//! GET, MGET, STRLEN, GETRANGE, SUBSTR, DIGEST and GETDEL.

use nodesync_base::codec::resumable::Encoder;
use nodesync_base::types::Streamed;

use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("get", 2, READ, &[key(1, "RO access")], Store(get), "string",
        "Returns the string value of a key.")
        .syntax("key"),
    spec("mget", -2, READ, &[keys_from(1, "RO access")], Store(mget), "string",
        "Returns the string values of one or more keys.")
        .syntax("key..."),
    spec("strlen", 2, READ, &[key(1, "RO")], Store(strlen), "string",
        "Returns the length of a string value.")
        .syntax("key"),
    spec("getrange", 4, "readonly", &[key(1, "RO access")], Store(getrange), "string",
        "Returns a substring of the string stored at a key.")
        .syntax("key start end"),
    spec("substr", 4, "readonly", &[key(1, "RO access")], Store(getrange), "string",
        "Returns a substring from a string value.")
        .syntax("key start end"),
    spec("digest", 2, READ, &[key(1, "RO access")], Store(digest), "string",
        "Returns the XXH3 hash of a string value.")
        .syntax("key"),
    spec("getdel", 2, "write fast", &[key(1, "RW access delete")], Store(getdel), "string",
        "Returns the string value of a key after deleting the key.")
        .syntax("key"),
];

fn get(args: Args<'_>) -> Parsed<'_> {
    parsed(Get { key: args.at(1) }, ReplyShape::Lookup)
}

/// GET → `Value` or `Nil`. For another type → `Collection`, which TYPE and OBJECT describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Get<'a> {
    pub key: &'a [u8],
}

const GET: u8 = 1;

scope!(Get<'a> = keys { key });
encoding!(Get<'a> = GET { key });
bindings!(Get<'_> {});

impl Get<'_> {
    pub(crate) const TAG: u8 = GET;
}

impl<'a> Operation<'a> for Get<'a> {
    access!(Read);
    needs!(Root);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        Ok(keys.see(self.key, any_value))
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(Vec::new())
    }
}

/// A share of a key's value, of any type.
#[inline(always)] // a call would cost a GET one percent
pub fn any_value(held: Option<&Record>) -> Outcome {
    let Some(held) = held else { return Outcome::Nil };
    let string = held.share_value().map(Outcome::Value);
    string.or_else(|| held.share_object().map(Outcome::Object)).unwrap_or(Outcome::Nil)
}

/// A share of a key's value, which must be a string.
pub fn string_value(held: Option<&Record>) -> Ran {
    let Some(held) = held else { return Ok(Outcome::Nil) };
    held.share_value().map(Outcome::Value).ok_or(Failure::WrongType)
}

fn mget(args: Args<'_>) -> Parsed<'_> {
    plain(MGet { keys: args.rest(1).collect() })
}

/// MGET → `Values`. A key of another type counts as missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MGet<'a> {
    pub keys: Vec<&'a [u8]>,
}

scope!(MGet<'a> = keys { keys });
encoding!(MGet<'a> = 2 { keys });
bindings!(MGet<'_> {});

impl<'a> Operation<'a> for MGet<'a> {
    access!(Read);
    needs!(Root);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let mut values = Vec::with_capacity(self.keys.len());
        keys.see_all(&self.keys, |held| values.push(held.and_then(Record::share_value)));
        Ok(Outcome::Values(values))
    }

    fn split(&self, part: Part<'_>) -> Option<Outcome> {
        let of_key = |key| part(MGet { keys: vec![key] }.into());
        Some(Outcome::joined_values(self.keys.iter().copied().map(of_key).collect()))
    }
}

fn strlen(args: Args<'_>) -> Parsed<'_> {
    plain(StrLen { key: args.at(1) })
}

/// STRLEN → `Integer`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrLen<'a> {
    pub key: &'a [u8],
}

scope!(StrLen<'a> = keys { key });
encoding!(StrLen<'a> = 3 { key });
bindings!(StrLen<'_> {});

impl<'a> Operation<'a> for StrLen<'a> {
    access!(Read);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let len = keys.info(self.key, |it| it.string_len()).unwrap_or(Some(0));
        len.map(Outcome::count).ok_or(Failure::WrongType)
    }
}

fn getrange(args: Args<'_>) -> Parsed<'_> {
    plain(GetRange { key: args.at(1), start: integer(args.at(2))?, end: integer(args.at(3))? })
}

/// GETRANGE and SUBSTR → `Value` or `Streamed`. Negative offsets count from the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetRange<'a> {
    pub key: &'a [u8],
    pub start: i64,
    pub end: i64,
}

scope!(GetRange<'a> = keys { key });
encoding!(GetRange<'a> = STRING_READ { key } 4 { start, end });
bindings!(GetRange<'_> {});

impl<'a> Operation<'a> for GetRange<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::of_work(work_in_range(estimate.size(self.key).len, self.start, self.end, 1))
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let held = keys.find_string(self.key)?;
        let bytes = held.as_ref().and_then(Record::content).unwrap_or_default();
        let range = clip(bytes.len(), self.start, self.end);
        let range = range.filter(|_| !is_reversed(self.start, self.end));
        let (first, len) = range.map_or((0, 0), |(first, last)| (first, last - first + 1));
        // After a write a slow reader keeps the whole old value, so a small part of it is copied.
        if len >= Streamed::LEN_MIN.max(bytes.len() / 8)
            && let Some(value) = held.as_ref().and_then(Record::share_value)
        {
            return Ok(Outcome::Streamed(streamed_range(value, first, len)));
        }
        Ok(Outcome::Value(Value::filled(len, |to| _ = bytes.read(first, to))))
    }
}

fn streamed_range(value: Value, first: usize, len: usize) -> Streamed {
    let measure = move |_: &Value| len;
    Streamed::new(value, measure, move |value| {
        Encoder::new(move |out| async move {
            let mut left = len;
            for piece in value.content().pieces(first) {
                if left <= piece.len() {
                    return out.put(&piece[..left]).await;
                }
                out.put(piece).await;
                left -= piece.len();
            }
        })
    })
}

/// The first and the last offset of a range among `len`, from ends that count from the end if
/// negative; `None` if the range is empty (Redis: GETRANGE, BITCOUNT, BITPOS).
pub fn clip(len: usize, start: i64, end: i64) -> Option<(usize, usize)> {
    let len = i64::try_from(len).unwrap_or(i64::MAX);
    let offset = |at: i64| if at < 0 { (len + at).max(0) } else { at };
    let (start, end) = (offset(start), offset(end).min(len - 1));
    (start <= end).then_some((start as usize, end as usize))
}

/// True if both ends count from the end, in the wrong order. GETRANGE and BITCOUNT find nothing
/// there, even if both are cut to the first offset; BITPOS looks at that offset.
pub fn is_reversed(start: i64, end: i64) -> bool {
    start < 0 && end < 0 && start > end
}

/// The bytes in a range of a string of `len` bytes. Each byte has `offsets_per_byte` offsets.
pub fn work_in_range(len: u64, start: i64, end: i64, offsets_per_byte: i64) -> u64 {
    let offsets = len.cast_signed().saturating_mul(offsets_per_byte);
    let offset = |at: i64| if at < 0 { at.saturating_add(offsets) } else { at };
    let (start, end) = (offset(start).max(0), offset(end).min(offsets - 1));
    (end.saturating_sub(start).saturating_add(1).max(0) / offsets_per_byte).cast_unsigned()
}

fn digest(args: Args<'_>) -> Parsed<'_> {
    plain(Digest { key: args.at(1) })
}

/// DIGEST → `Value` or `Nil`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digest<'a> {
    pub key: &'a [u8],
}

scope!(Digest<'a> = keys { key });
encoding!(Digest<'a> = STRING_READ { key } 50 {});
bindings!(Digest<'_> {});

impl<'a> Operation<'a> for Digest<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::STREAMS, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::of_work(estimate.size(self.key).len)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let held = keys.find_string(self.key)?;
        let value = held.as_ref().and_then(Record::content);
        Ok(value.map_or(Outcome::Nil, |value| Outcome::string(value.digest().as_bytes())))
    }
}

fn getdel(args: Args<'_>) -> Parsed<'_> {
    parsed(GetDel { key: args.at(1) }, ReplyShape::Lookup)
}

/// GETDEL → `Value` or `Nil`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetDel<'a> {
    pub key: &'a [u8],
}

scope!(GetDel<'a> = keys { key });
encoding!(GetDel<'a> = 20 { key });
bindings!(GetDel<'_> {});

impl<'a> Operation<'a> for GetDel<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let held = keys.find_string(self.key)?;
        if held.is_some() {
            keys.delete(&[self.key]);
        }
        string_value(held.as_ref())
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
