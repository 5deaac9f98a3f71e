//! RENAME, RENAMENX, MOVE and COPY. The connection reads the database of MOVE and COPY, and gives
//! the destination its stored name (`protocol/admission/databases.rs`).

use nodesync_base::types::Database;

use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("rename", 3, "write", &[key(1, "RW access delete"), key(2, "OW update")],
        Store(rename), "generic",
        "Renames a key and overwrites the destination.")
        .syntax("key newkey"),
    spec("renamenx", 3, "write fast", &[key(1, "RW access delete"), key(2, "OW insert")],
        Store(renamenx), "generic",
        "Renames a key only when the target key name doesn't exist.")
        .syntax("key newkey"),
    spec("move", 3, "write fast", &[key(1, "RW access update")], Store(move_key),
        "generic", "Moves a key to another database.")
        .syntax("key db"),
    spec("copy", -3, "write denyoom", &[key(1, "RO access"), key(2, "OW update")],
        Store(copy), "generic",
        "Copies the value of a key to a new key.")
        .syntax("source destination [DB destination-db] [REPLACE]"),
];

fn rename(args: Args<'_>) -> Parsed<'_> {
    formatted(Move { from: args.at(1), to: args.at(2), replace: true, copy: false }, integer_as_ok)
}

fn renamenx(args: Args<'_>) -> Parsed<'_> {
    plain(Move { from: args.at(1), to: args.at(2), replace: false, copy: false })
}

fn move_key(args: Args<'_>) -> Parsed<'_> {
    plain(Move { from: args.at(1), to: args.at(1), replace: false, copy: false })
}

fn copy(args: Args<'_>) -> Parsed<'_> {
    let replace = (3..args.count()).any(|index| args.is(index, "replace"));
    plain(Move { from: args.at(1), to: args.at(2), replace, copy: true })
}

/// Gives a value and its expiry another key → `Integer`, 1 if it was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move<'a> {
    pub from: &'a [u8],
    pub to: &'a [u8],
    /// True if the destination may exist.
    pub replace: bool,
    /// True if the source stays.
    pub copy: bool,
}

impl Move<'_> {
    /// Its outcome in place of 1 if the value may have links. No client sees it.
    pub const OF_SERIES: Outcome = Outcome::Integer(2);
}

const MOVE: u8 = 30;

scope!(Move<'a> = keys { from, to });
opcodes!(Move<'a> = MOVE);
bindings!(Move<'_> {});

impl<'a> BorrowedForm<'a> for Move<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let flags = u8::from(self.replace) | u8::from(self.copy) << 1;
        ((MOVE, [self.from, self.to]), flags).encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let ((_tag, [from, to]), flags @ 0..4) = <((u8, [_; 2]), u8)>::decode(reader)? else {
            return Err(Malformed("flags of a move"));
        };
        Ok(Move { from, to, replace: flags & 1 != 0, copy: flags & 2 != 0 })
    }
}

impl<'a> Operation<'a> for Move<'a> {
    access!(Write);
    needs!(Root of from);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, if self.copy { STORES } else { CHEAP })
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let size = estimate.size(self.from);
        let copied = estimate.may_replace(self.to, size);
        if !self.copy {
            return Cost::of_growth(record_bytes(self.to));
        }
        // A copy shares its pages, but it pays for the later removal of its elements.
        let work = size.count.saturating_mul(ELEMENT_WORK).min(COMMAND_WORK_MAX);
        Cost { work: estimate.at_worst(work), ..copied }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let Move { from, to, replace, copy } = *self;
        let event = match Database::of(from) == Database::of(to) {
            _ if copy => Event::CopyTo,
            true => Event::RenameTo,
            false => Event::MoveTo,
        };
        let held = match keys.find(from) {
            None if event == Event::RenameTo => return Err(Failure::NoSuchKey),
            Some(held) if replace || !keys.exists(to) => held,
            _ => return Ok(Outcome::Integer(0)),
        };
        let is_series = from != to && may_have_links(&held);
        if from != to {
            let expiry = held.deadline();
            let moved = keys.share(held, to, expiry, copy);
            // The old name goes first, as in Redis's notifications.
            let gone = (!copy).then(|| Record::new(keys.version(), from, None));
            let records = gone.into_iter().chain([moved]).collect();
            let delta = if copy { Delta::Copy } else { Delta::Move };
            let delta = keys.wants_delta().then(|| delta(from.into()));
            keys.with_delta(delta, |keys| _ = keys.put_all(event, records));
        }
        Ok(if is_series { Move::OF_SERIES } else { Outcome::Integer(1) })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
