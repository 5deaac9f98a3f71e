//! The conditions of SET, and DELEX and DELIFEQ, which delete under the same conditions.

use nodesync_base::types::Content;

use crate::prelude::*;

/// The options that compare the value.
pub(super) const COMPARISONS: &[&str] = &["ifeq", "ifne", "ifdeq", "ifdne"];

const DELEX_KEY: &[KeySpec] = &[key(1, "RW delete")
    .by_option(2, &[(COMPARISONS, usage("RW delete").comparing()), (&[], usage("RM delete"))])];

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("delex", -2, "write fast", DELEX_KEY, Store(delex), "string",
        "Deletes a key, on request only if it has a given value or another one.")
        .syntax("key [IFEQ value|IFNE value|IFDEQ digest|IFDNE digest]"),
    spec("delifeq", 3, "write fast", &[key(1, "RM delete").comparing()],
        Store(delifeq), "string", "Deletes a key if it has a given value.").rest_at(2)
        .syntax("key value"),
];

/// A condition on the value of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When<'a> {
    /// Unconditionally.
    Always,
    /// If the key does not exist (NX).
    Absent,
    /// If the key exists (XX).
    Present,
    /// If the key has this value (IFEQ).
    Equal(&'a [u8]),
    /// If the key has another value or does not exist (IFNE).
    Differs(&'a [u8]),
    /// If the value of the key has this [digest](Content::digest) (IFDEQ).
    DigestEqual(&'a [u8]),
    /// If it has another one, or the key does not exist (IFDNE).
    DigestDiffers(&'a [u8]),
}

impl<'a> BorrowedForm<'a> for When<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let (code, compared) = self.split();
        out.push(code);
        compared.iter().for_each(|compared| compared.encode(out));
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        When::join(reader.u8("condition")?, reader)
    }
}

impl<'a> When<'a> {
    /// Parses the comparison that begins at word `index`, if one does.
    pub(super) fn comparison(args: Args<'a>, index: usize) -> Option<When<'a>> {
        let (is, value) = (|word| args.is(index, word), args.rest(index + 1).next()?);
        match value {
            _ if is("ifeq") => Some(When::Equal(value)),
            _ if is("ifne") => Some(When::Differs(value)),
            _ if is("ifdeq") => Some(When::DigestEqual(value)),
            _ if is("ifdne") => Some(When::DigestDiffers(value)),
            _ => None,
        }
    }

    /// Its code, and the bytes that it compares. SET puts other flags in bits 2 to 4 of the code.
    #[inline]
    pub(super) fn split(self) -> (u8, Option<&'a [u8]>) {
        match self {
            When::Always => (0, None),
            When::Absent => (1, None),
            When::Present => (2, None),
            When::Equal(value) => (0x03, Some(value)),
            When::Differs(value) => (0x23, Some(value)),
            When::DigestEqual(digest) => (0x43, Some(digest)),
            When::DigestDiffers(digest) => (0x63, Some(digest)),
        }
    }

    /// The condition with this code, which reads the bytes that it compares.
    #[inline]
    pub(super) fn join(code: u8, reader: &mut Reader<'a>) -> Result<When<'a>, Malformed> {
        Ok(match code {
            0 => When::Always,
            1 => When::Absent,
            2 => When::Present,
            0x03 => When::Equal(reader.bytes("compared value")?),
            0x23 => When::Differs(reader.bytes("compared value")?),
            0x43 => When::DigestEqual(reader.bytes("digest")?),
            0x63 => When::DigestDiffers(reader.bytes("digest")?),
            _ => return Err(Malformed("condition")),
        })
    }

    /// True if it compares a digest, which reads all of the value.
    #[inline]
    fn needs_digest(self) -> bool {
        matches!(self, When::DigestEqual(_) | When::DigestDiffers(_))
    }

    /// The properties of a write with this condition and these flags of its own.
    #[inline]
    pub(super) fn properties(self, flags: CostFlags) -> Properties {
        if self.needs_digest() {
            return Properties::new(Level::STREAMS, flags | LONG);
        }
        Properties::new(Level::FIRST, flags)
    }

    /// The work to check it.
    pub(super) fn work(self, key: &[u8], estimate: &Estimate<'_, impl Sizes>) -> u64 {
        if self.needs_digest() { estimate.size(key).len } else { 0 }
    }

    /// True if it holds for a key with this string.
    pub fn holds(self, value: Option<Content<'_>>) -> bool {
        match self {
            When::Always => true,
            When::Absent => value.is_none(),
            When::Present => value.is_some(),
            When::Equal(wanted) => value == Some(Content::Whole(wanted)),
            When::Differs(unwanted) => value != Some(Content::Whole(unwanted)),
            When::DigestEqual(wanted) => {
                value.is_some_and(|value| value.digest().as_bytes().eq_ignore_ascii_case(wanted))
            }
            When::DigestDiffers(unwanted) => !When::DigestEqual(unwanted).holds(value),
        }
    }

    /// True if it needs the key's value.
    pub(super) fn compares(self) -> bool {
        !matches!(self, When::Always | When::Absent | When::Present)
    }

    /// The record to [check](When::check). It may be a stub unless the condition compares.
    pub(super) fn find(self, keys: &impl Records, key: &[u8]) -> Option<Record> {
        if self.compares() { keys.find(key) } else { keys.see_stored(key, |held| held.cloned()) }
    }

    /// True if it holds for a key with this record, of any type.
    #[inline]
    pub(super) fn check(self, held: Option<&Record>) -> Result<bool, Failure> {
        match (self, held) {
            (When::Always, _) => Ok(true),
            (When::Absent, held) => Ok(held.is_none()),
            (When::Present, held) => Ok(held.is_some()),
            (_, Some(held)) if !held.is_text() => Err(Failure::WrongType),
            // Redis looks at the digest only once it has a value to compare.
            (When::DigestEqual(digest) | When::DigestDiffers(digest), Some(_))
                if digest.len() != 16 =>
            {
                Err(Failure::NotADigest)
            }
            (_, held) => Ok(self.holds(held.and_then(Record::content))),
        }
    }
}

/// Valkey's name for `DELEX key IFEQ value`.
fn delifeq(args: Args<'_>) -> Parsed<'_> {
    plain(DelEx { key: args.at(1), when: When::Equal(args.at(2)) })
}

fn delex(args: Args<'_>) -> Parsed<'_> {
    let when = match args.count() {
        2 => When::Always,
        4 => When::comparison(args, 2)
            .ok_or(Reply::error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?,
        _ => return Err(wrong_count("delex")),
    };
    plain(DelEx { key: args.at(1), when })
}

/// DELEX and DELIFEQ → `Integer`, 1 if the key was deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelEx<'a> {
    pub key: &'a [u8],
    pub when: When<'a>,
}

scope!(DelEx<'a> = keys { key });
encoding!(DelEx<'a> = 29 { key, when });
bindings!(DelEx<'_> {});

impl<'a> Operation<'a> for DelEx<'a> {
    access!(Write);
    needs!(Root if |it| it.when.compares());

    fn properties(&self) -> Properties {
        self.when.properties(CHEAP)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::of_work(self.when.work(self.key, estimate))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let held = self.when.find(keys, self.key);
        let deletes = held.is_some() && self.when.check(held.as_ref())?;
        Ok(Outcome::Integer(if deletes { keys.delete(&[self.key]) } else { 0 }))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
