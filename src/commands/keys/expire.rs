//! The commands that set and read the expiry of a key: EXPIRE, PERSIST, GETEX, TTL and their
//! relatives.

use nodesync_base::types::{ExpireWhen, Lifetime};

use crate::prelude::*;
use crate::strings::{Get, string_value};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("expire", -3, "write fast", &[key(1, "RW update")], Store(expire), "generic",
        "Sets the expiration time of a key in seconds.")
        .syntax("key seconds [NX|XX|GT|LT]"),
    spec("pexpire", -3, "write fast", &[key(1, "RW update")], Store(pexpire), "generic",
        "Sets the expiration time of a key in milliseconds.")
        .syntax("key milliseconds [NX|XX|GT|LT]"),
    spec("expireat", -3, "write fast", &[key(1, "RW update")], Store(expireat), "generic",
        "Sets the expiration time of a key to a Unix timestamp.")
        .syntax("key unix-time-seconds [NX|XX|GT|LT]"),
    spec("pexpireat", -3, "write fast", &[key(1, "RW update")], Store(pexpireat), "generic",
        "Sets the expiration time of a key to a Unix milliseconds timestamp.")
        .syntax("key unix-time-milliseconds [NX|XX|GT|LT]"),
    spec("persist", 2, "write fast", &[key(1, "RW update")], Store(persist), "generic",
        "Removes the expiration time of a key.")
        .syntax("key"),
    spec("getex", -2, "write fast", &[key(1, "RW access update")], Store(getex), "string",
        "Returns the string value of a key after setting its expiration time.")
        .syntax("key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT \
            unix-time-milliseconds|PERSIST]"),
    spec("ttl", 2, READ, &[key(1, "RO access")], Store(ttl), "generic",
        "Returns the expiration time in seconds of a key.")
        .syntax("key"),
    spec("pttl", 2, READ, &[key(1, "RO access")], Store(pttl), "generic",
        "Returns the expiration time in milliseconds of a key.")
        .syntax("key"),
    spec("expiretime", 2, READ, &[key(1, "RO access")], Store(expiretime), "generic",
        "Returns the expiration time of a key as a Unix timestamp.")
        .syntax("key"),
    spec("pexpiretime", 2, READ, &[key(1, "RO access")], Store(pexpiretime), "generic",
        "Returns the expiration time of a key as a Unix milliseconds timestamp.")
        .syntax("key"),
];

fn expire(args: Args<'_>) -> Parsed<'_> {
    expire_at(args, "expire", 1000, true)
}

fn pexpire(args: Args<'_>) -> Parsed<'_> {
    expire_at(args, "pexpire", 1, true)
}

fn expireat(args: Args<'_>) -> Parsed<'_> {
    expire_at(args, "expireat", 1000, false)
}

fn pexpireat(args: Args<'_>) -> Parsed<'_> {
    expire_at(args, "pexpireat", 1, false)
}

fn expire_at<'a>(args: Args<'a>, name: &str, unit: i64, is_relative: bool) -> Parsed<'a> {
    let (mut nx, mut xx, mut gt, mut lt) = (false, false, false, false);
    for index in 3..args.count() {
        match args.at(index).to_ascii_lowercase().as_slice() {
            b"nx" => nx = true,
            b"xx" => xx = true,
            b"gt" => gt = true,
            b"lt" => lt = true,
            _ => {
                let option = String::from_utf8_lossy(args.at(index));
                return Err(Reply::error(format!("ERR Unsupported option {option}")));
            }
        }
    }
    if nx && (xx || gt || lt) {
        let text = "ERR NX and XX, GT or LT options at the same time are not compatible";
        return Err(Reply::error(text));
    }
    if gt && lt {
        let text = "ERR GT and LT options at the same time are not compatible";
        return Err(Reply::error(text));
    }
    // A key without an expiry never ends, so GT implies XX.
    let when = match (nx, xx, gt, lt) {
        (true, ..) => ExpireWhen::Unset,
        (_, _, true, _) => ExpireWhen::Later,
        (_, true, _, true) => ExpireWhen::SetAndEarlier,
        (_, _, _, true) => ExpireWhen::Earlier,
        (_, true, ..) => ExpireWhen::Set,
        _ => ExpireWhen::Always,
    };
    let expiry = moment(unix_millis(args.at(2), unit, name)?, is_relative, name)?;
    plain(Expire { key: args.at(1), expiry, when, get: false })
}

fn persist(args: Args<'_>) -> Parsed<'_> {
    plain(Expire { key: args.at(1), expiry: Expiry::Never, when: ExpireWhen::Set, get: false })
}

fn getex(args: Args<'_>) -> Parsed<'_> {
    let (key, mut time, mut index) = (args.at(1), TimeOption::default(), 2);
    while index < args.count() {
        index += 1 + time.take(args, index, "persist")?;
    }
    // Redis looks at the key and its type before it reads the time.
    let late = |error| parsed(Get { key }, ReplyShape::Late(error, Keyless::Null));
    let expiry = match time.expiry("getex") {
        Ok(None) => return parsed(Get { key }, ReplyShape::Lookup),
        Ok(Some(Expiry::Keep)) => Expiry::Never,
        Ok(Some(expiry)) => expiry,
        Err(error) if error == not_an_integer() => return late(NOT_AN_INTEGER),
        Err(_) => return late("ERR invalid expire time in 'getex' command"),
    };
    parsed(Expire { key, expiry, when: ExpireWhen::Always, get: true }, ReplyShape::Lookup)
}

/// Sets or removes an expiry → `Integer`, 1 if the key exists and the condition holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expire<'a> {
    pub key: &'a [u8],
    pub expiry: Expiry,
    pub when: ExpireWhen,
    /// True for GETEX → `Value` or `Nil`.
    pub get: bool,
}

const EXPIRE: u8 = 28;

scope!(Expire<'a> = keys { key });
opcodes!(Expire<'a> = EXPIRE);
bindings!(Expire<'_>, |it, visit| {
    visit(Binding::Expiry(&mut it.expiry));
    // A script logs only commands that have changed something.
    visit(Binding::Condition(&mut |_| it.when = ExpireWhen::Always));
});

/// The bits of the flags: expiry 0 to 1, `get` 2, the condition from 3 on.
impl<'a> BorrowedForm<'a> for Expire<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let (expiry, millis) = self.expiry.split();
        let flags = expiry | u8::from(self.get) << 2 | (self.when as u8) << 3;
        ((EXPIRE, self.key), flags).encode(out);
        millis.iter().for_each(|millis| millis.encode(out));
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let ((_tag, key), flags) = <((u8, _), u8)>::decode(reader)?;
        let when = ExpireWhen::decode(&mut Reader::new(&[flags >> 3]))?;
        Ok(Expire { key, expiry: Expiry::join(flags, reader)?, when, get: flags & 4 != 0 })
    }
}

impl<'a> Operation<'a> for Expire<'a> {
    access!(Write);
    needs!(Root);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, CHEAP)
    }

    /// It lets memory be freed, so it is never refused. An expiry adds 8 bytes once for a key.
    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let held = if self.get { keys.find_string(self.key)? } else { keys.find(self.key) };
        let is_set = held.as_ref().is_some_and(|held| self.set(keys, held));
        if self.get { string_value(held.as_ref()) } else { Ok(Outcome::Integer(is_set.into())) }
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(Vec::new())
    }
}

impl Expire<'_> {
    /// Gives a key its expiry. False if the condition does not hold.
    fn set(&self, keys: &mut impl Keyspace, held: &Record) -> bool {
        let (old, new) = (held.deadline(), self.expiry.deadline(keys.now(), held.deadline()));
        let holds = self.when.holds(old, new);
        if holds && old != new {
            // Redis: an expiry that is now deletes the key at once.
            let record = if new.is_some_and(|expiry| expiry <= keys.now()) {
                Record::new(keys.version(), self.key, None)
            } else {
                keys.share(held.clone(), self.key, new, false)
            };
            keys.put(
                if self.expiry == Expiry::Never { Event::Persist } else { Event::Expire },
                record,
            );
        }
        holds
    }
}

fn ttl(args: Args<'_>) -> Parsed<'_> {
    formatted(Ttl { key: args.at(1) }, reply::<true, 1000>)
}

fn pttl(args: Args<'_>) -> Parsed<'_> {
    formatted(Ttl { key: args.at(1) }, reply::<true, 1>)
}

fn expiretime(args: Args<'_>) -> Parsed<'_> {
    formatted(Ttl { key: args.at(1) }, reply::<false, 1000>)
}

fn pexpiretime(args: Args<'_>) -> Parsed<'_> {
    formatted(Ttl { key: args.at(1) }, reply::<false, 1>)
}

/// The remaining time or the Unix time of an expiry, rounded to units of `UNIT` milliseconds.
fn reply<const IS_RELATIVE: bool, const UNIT: i64>(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Nil => Reply::Integer(-2),
        Outcome::Lifetime(Lifetime { deadline: None, .. }) => Reply::Integer(-1),
        Outcome::Lifetime(Lifetime { deadline: Some(expiry), now, .. }) => {
            let millis = millis_until(expiry, if IS_RELATIVE { now } else { UnixTime(0) });
            Reply::Integer(millis.saturating_add(UNIT / 2) / UNIT)
        }
        outcome => Reply::of(outcome),
    }
}

/// The times of a key → `Lifetime`, or `Nil` if the key does not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ttl<'a> {
    pub key: &'a [u8],
}

scope!(Ttl<'a> = keys { key });
encoding!(Ttl<'a> = 5 { key });
bindings!(Ttl<'_> {});

impl<'a> Operation<'a> for Ttl<'a> {
    access!(Read);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let times = keys.info(self.key, |it| (it.last_access(), it.expiry()));
        Ok(times.map_or(Outcome::Nil, |(written, deadline)| {
            Outcome::Lifetime(Lifetime { written, deadline, now: keys.now() })
        }))
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(Vec::new())
    }
}
