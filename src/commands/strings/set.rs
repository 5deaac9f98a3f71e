//! SET, SETEX, PSETEX, SETNX and GETSET.

use nodesync_base::types::{Version, Write};

use super::condition::{COMPARISONS, When};
use super::get::string_value;
use crate::prelude::*;

/// SET overwrites its key, unless an option asks for the old value.
const SET_KEY: &[KeySpec] = &[key(1, "RW access update").by_option(
    3,
    &[
        (&["get"], usage("RW access update")),
        (COMPARISONS, usage("RW update").comparing()),
        (&[], usage("OW update")),
    ],
)];

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("set", -3, "write denyoom", SET_KEY, Store(set), "string",
        "Sets the string value of a key, on request with a condition and an expiration time.")
        .rest_at(2)
        .syntax("key value [NX|XX|IFEQ value|IFNE value|IFDEQ digest|IFDNE digest] [GET] [EX \
            seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]"),
    spec("setex", 4, "write denyoom", &[key(1, "OW update")], Store(setex), "string",
        "Sets the string value of a key with an expiration time.").rest_at(3)
        .syntax("key seconds value"),
    spec("psetex", 4, "write denyoom", &[key(1, "OW update")], Store(psetex), "string",
        "Sets the string value of a key with an expiration time in milliseconds.").rest_at(3)
        .syntax("key milliseconds value"),
    spec("setnx", 3, WRITE, &[key(1, "OW insert")], Store(setnx), "string",
        "Sets the string value of a key only when the key doesn't exist.").rest_at(2)
        .syntax("key value"),
    spec("getset", 3, WRITE, &[key(1, "RW access update")], Store(getset), "string",
        "Returns the previous string value of a key after setting it to a new value.").rest_at(2)
        .syntax("key value"),
];

/// The options may come in any order.
fn set(args: Args<'_>) -> Parsed<'_> {
    let (mut when, mut get, mut time) = (When::Always, false, TimeOption::default());
    let mut index = 3;
    while index < args.count() {
        let is = |word| args.is(index, word);
        let is_free = when == When::Always;
        if is("nx") && (is_free || when == When::Absent) {
            when = When::Absent;
        } else if is("xx") && (is_free || when == When::Present) {
            when = When::Present;
        } else if is("get") {
            get = true;
        } else if is_free && let Some(comparison) = When::comparison(args, index) {
            when = comparison;
            index += 1;
        } else {
            index += time.take(args, index, "keepttl")?;
        }
        index += 1;
    }
    let expiry = time.expiry("set")?.unwrap_or(Expiry::Never);
    parsed(Set { key: args.at(1), value: args.at(2), when, get, expiry }, ReplyShape::Stored)
}

fn setex(args: Args<'_>) -> Parsed<'_> {
    let expiry = time_to_live(args.at(2), 1000, "setex")?;
    plain(Set { expiry, ..Set::new(args.at(1), args.at(3)) })
}

fn psetex(args: Args<'_>) -> Parsed<'_> {
    let expiry = time_to_live(args.at(2), 1, "psetex")?;
    plain(Set { expiry, ..Set::new(args.at(1), args.at(3)) })
}

fn setnx(args: Args<'_>) -> Parsed<'_> {
    let set = Set { when: When::Absent, ..Set::new(args.at(1), args.at(2)) };
    formatted(set, |outcome| match outcome {
        Outcome::Done => Reply::Integer(1),
        Outcome::Nil => Reply::Integer(0),
        outcome => Reply::of(outcome),
    })
}

fn getset(args: Args<'_>) -> Parsed<'_> {
    plain(Set { get: true, ..Set::new(args.at(1), args.at(2)) })
}

/// Sets a string → `Done`, or `Nil` if the condition does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Set<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub when: When<'a>,
    /// True if the outcome is the old `Value` or `Nil`, whether or not the condition holds.
    pub get: bool,
    pub expiry: Expiry,
}

impl<'a> Set<'a> {
    /// A SET without options.
    pub fn new(key: &'a [u8], value: &'a [u8]) -> Set<'a> {
        Set { key, value, when: When::Always, get: false, expiry: Expiry::Never }
    }

    #[inline]
    fn is_blind(&self) -> bool {
        matches!(self.when, When::Always) && !self.get && self.expiry != Expiry::Keep
    }
}

impl<'a> Command<'a> {
    /// A SET without options.
    pub fn set(key: &'a [u8], value: &'a [u8]) -> Command<'a> {
        Set::new(key, value).into()
    }
}

const SET: u8 = 16;

scope!(Set<'a> = keys { key });
opcodes!(Set<'a> = SET);
bindings!(Set<'_> { expiry: Expiry });

/// One byte of flags holds the code of the condition, `get` in bit 2, and the expiry in 3 and 4.
impl<'a> BorrowedForm<'a> for Set<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let ((when, compared), (expiry, millis)) = (self.when.split(), self.expiry.split());
        out.extend([SET, when | u8::from(self.get) << 2 | expiry << 3]);
        (self.key, self.value).encode(out);
        compared.iter().for_each(|compared| compared.encode(out));
        millis.iter().for_each(|millis| millis.encode(out));
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (_tag, flags) = <(u8, u8)>::decode(reader)?;
        let (key, value) = (reader.bytes("key")?, reader.bytes("value")?);
        let when = When::join(flags & !0b1_1100, reader)?;
        Ok(Set { key, value, when, get: flags & 4 != 0, expiry: Expiry::join(flags >> 3, reader)? })
    }
}

impl<'a> Operation<'a> for Set<'a> {
    access!(BlindWrite if |it| it.is_blind());
    needs!(Root if |it| it.get || it.when.compares());

    #[inline]
    fn properties(&self) -> Properties {
        self.when.properties(GROWS)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let work = self.when.work(self.key, estimate);
        Cost { work, ..cost_to_set(estimate, &[(self.key, self.value)], self.when) }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let held = match () {
            _ if self.is_blind() => None,
            _ if self.get => keys.find_string(self.key)?,
            _ => self.when.find(keys, self.key),
        };
        if !self.when.check(held.as_ref())? {
            return string_value(held.as_ref().filter(|_| self.get));
        }
        let expiry = self.expiry.deadline(keys.now(), held.as_ref().and_then(Record::deadline));
        let event = event_of(self.expiry);
        if self.get {
            keys.put(event, keys.string(self.key, self.value, expiry));
            return string_value(held.as_ref());
        }
        keys.overwrite(event, self.key, self.value, expiry);
        Ok(Outcome::Done)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }

    fn push_writes(&self, now: UnixTime, writes: &mut Vec<Write>) {
        let expiry = self.expiry.deadline(now, None);
        writes.push(Write::expiring(Version::default(), self.key, Some(self.value), expiry));
    }
}

/// The cost of setting strings under a condition.
pub(super) fn cost_to_set<'a>(
    estimate: &mut Estimate<'a, impl Sizes>,
    pairs: &[(&'a [u8], &'a [u8])],
    when: When<'_>,
) -> Cost {
    pairs.iter().fold(Cost::BY_LENGTH, |sum, (key, value)| {
        let size = Size::of_string(value.len() as u64);
        sum + match when {
            When::Always => estimate.replace(key, size),
            _ => estimate.may_replace(key, size),
        }
    })
}

/// The event of a string that is set with this expiry.
pub(super) fn event_of(expiry: Expiry) -> Event {
    match expiry {
        Expiry::At(_) | Expiry::After(_) => Event::SetWithExpiry,
        Expiry::Never | Expiry::Keep => Event::Set,
    }
}
