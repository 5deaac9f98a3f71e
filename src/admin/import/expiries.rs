//! Expiries that are held back while `--follow` repeats the commands of a Redis in a cluster.
//!
//! A Redis that follows a master lets no key expire: a later command may still change the key or
//! extend its life, and a DEL follows where it has really expired. A cluster that takes writes of
//! clients goes by its own time. So each expiry is moved more than a thousand years into the future
//! while the commands are repeated, and moved back at the end.

use std::ops::Range;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::{UnixTime, VALUE_LEN_MAX, parse_integer};
use nodesync_base::values::{Collection, DEADLINE_MAX, Object};
use nodesync_commands::rdb;
use nodesync_protocol::psync::Command;

use crate::admin::transfer::{Content, Item, payload};

/// The real expiries that are held: from 2023 to 2099. No import lasts until a later one.
const REAL: Range<u64> = 1_700_000_000_000..4_100_000_000_000;

/// The distance between a real expiry and its held one.
///
/// A held expiry shows only by its value, so the release takes a real one in the same years for a
/// held one. The shifts therefore lead to years that no application is likely to use.
#[derive(Clone, Copy)]
pub struct Shift {
    millis: u64,
}

const _: () = assert!(Shift::FIELDS.millis + REAL.end <= DEADLINE_MAX, "a field has no later one");

impl Shift {
    /// More than 200,000 years, which is still exact as a double.
    pub const KEYS: Shift = Shift { millis: 7_000_000_000_000_000 };

    /// To the years 3132 to 3209. Up to 0.4.0, keys had this shift too.
    pub const FIELDS: Shift = Shift { millis: 35_000_000_000_000 };

    fn held(self, expiry: u64) -> u64 {
        match expiry {
            // An earlier expiry has passed, as `REAL.start` has.
            _ if expiry < REAL.end => expiry.max(REAL.start) + self.millis,
            // A real expiry among the held ones must not come back earlier.
            _ if self.released(expiry).is_some() => REAL.end + self.millis,
            _ => expiry,
        }
    }

    /// The real expiry, if this one is held.
    pub fn released(self, expiry: u64) -> Option<u64> {
        expiry.checked_sub(self.millis).filter(|real| REAL.contains(real))
    }
}

/// True if `--follow` holds this expiry of a key.
pub fn is_held(expiry: UnixTime) -> bool {
    Shift::KEYS.released(expiry.0).is_some()
}

/// The meaning of a time in a command.
#[derive(Clone, Copy)]
struct TimeForm {
    unit_ms: u64,
    is_ttl: bool,
}

const EX: TimeForm = TimeForm { unit_ms: 1000, is_ttl: true };
const PX: TimeForm = TimeForm { unit_ms: 1, is_ttl: true };
const EXAT: TimeForm = TimeForm { unit_ms: 1000, is_ttl: false };
const PXAT: TimeForm = TimeForm { unit_ms: 1, is_ttl: false };

impl TimeForm {
    /// The time in this form that holds the expiry of `time`.
    fn held(self, time: u64, shift: Shift) -> u64 {
        let base = if self.is_ttl { wall_micros() / 1000 } else { 0 };
        let expiry = time.saturating_mul(self.unit_ms).saturating_add(base);
        time + (shift.held(expiry) - expiry).div_ceil(self.unit_ms)
    }
}

/// The expiries that have been held. Fields come with keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Held {
    #[default]
    Nothing,
    Keys,
    Fields,
}

/// Holds the expiries of a key and its fields.
pub fn hold_item(item: &mut Item) -> Held {
    item.deadline = item.deadline.map(|expiry| UnixTime(Shift::KEYS.held(expiry.0)));
    match &mut item.value {
        Content::Elements(hash) if hash.as_ref().has_deadlines() => {
            hold_fields(hash);
            Held::Fields
        }
        _ if item.deadline.is_some() => Held::Keys,
        _ => Held::Nothing,
    }
}

fn hold_fields(hash: &mut Collection) {
    let before = hash.clone();
    for (field, expiry) in before.as_ref().deadlines_from(0) {
        hash.set_deadline(field, Some(Shift::FIELDS.held(expiry)));
    }
}

/// Holds the expiry that a command sets. Redis 7 writes absolute times, and older ones also TTLs.
pub fn hold_command(command: &mut Command) -> Held {
    let (name, words) = (command.words[0].to_ascii_lowercase(), &mut command.words);
    let (place, of) = match &name[..] {
        b"expire" | b"setex" => (Some((2, EX)), Held::Keys),
        b"expireat" => (Some((2, EXAT)), Held::Keys),
        b"pexpireat" => (Some((2, PXAT)), Held::Keys),
        b"restore" if words.iter().skip(4).any(|word| word.eq_ignore_ascii_case(b"absttl")) => {
            (Some((2, PXAT)), Held::Keys)
        }
        b"pexpire" | b"psetex" | b"restore" => (Some((2, PX)), Held::Keys),
        b"hexpire" => (Some((2, EX)), Held::Fields),
        b"hexpireat" => (Some((2, EXAT)), Held::Fields),
        b"hpexpire" => (Some((2, PX)), Held::Fields),
        b"hpexpireat" => (Some((2, PXAT)), Held::Fields),
        b"set" => (option_place(words, 3), Held::Keys),
        b"getex" | b"increx" => (option_place(words, 2), Held::Keys),
        b"hsetex" | b"hgetex" => (option_place(words, 2), Held::Fields),
        b"msetex" => {
            let keys = positive(words, 1).and_then(|keys| usize::try_from(keys).ok());
            let keys = keys.unwrap_or_default().min(words.len());
            (option_place(words, 2 + 2 * keys), Held::Keys)
        }
        _ => return Held::Nothing,
    };
    let mut all = Held::Nothing;
    if let Some((at, form)) = place
        && let Some(time) = positive(words, at)
    {
        let shift = if of == Held::Fields { Shift::FIELDS } else { Shift::KEYS };
        (words[at], all) = (form.held(time, shift).to_string().into_bytes(), of);
    }
    if name == b"restore"
        && let Some(dump) = words.get_mut(3)
        && let Ok(rdb::Content::Collection(mut hash)) = rdb::payload::restore(dump, VALUE_LEN_MAX)
        && hash.as_ref().has_deadlines()
    {
        hold_fields(&mut hash);
        (*dump, all) = (payload(Object::Collection(hash)).to_vec(), Held::Fields);
    }
    all
}

/// The place of the time after EX, PX, EXAT or PXAT from the word `first` on, and its form.
fn option_place(words: &[Vec<u8>], first: usize) -> Option<(usize, TimeForm)> {
    let options = words.iter().enumerate().skip(first);
    let mut options = options.take_while(|(_, word)| !word.eq_ignore_ascii_case(b"fields"));
    options.find_map(|(at, word)| {
        let form = match &word.to_ascii_lowercase()[..] {
            b"ex" => EX,
            b"px" => PX,
            b"exat" => EXAT,
            b"pxat" => PXAT,
            _ => return None,
        };
        // The value of IFEQ may read like an option.
        positive(words, at + 1).map(|_| (at + 1, form))
    })
}

/// The number at this place, if it is above 0. RESTORE takes 0 for no expiry.
fn positive(words: &[Vec<u8>], at: usize) -> Option<u64> {
    parse_integer(words.get(at)?).filter(|number| *number > 0).map(i64::cast_unsigned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_of_a_command_is_moved() {
        for (line, expected, of) in [
            ("SET px 5 PXAT 1800000000007", "SET px 5 PXAT 7001800000000007", Held::Keys),
            ("set k v ifeq px ex 7", "set k v ifeq px ex 7000000000007", Held::Keys),
            ("SETEX k 7 8", "SETEX k 7000000000007 8", Held::Keys),
            ("MSETEX 2 a px 5 b PX 7", "MSETEX 2 a px 5 b PX 7000000000000007", Held::Keys),
            ("HSETEX h PX 7 FIELDS 1 a b", "HSETEX h PX 35000000000007 FIELDS 1 a b", Held::Fields),
            ("HSETEX h FIELDS 1 px 7", "HSETEX h FIELDS 1 px 7", Held::Nothing),
            ("EXPIREAT k 7", "EXPIREAT k 7001700000000", Held::Keys),
            ("EXPIRE k 3000000000", "EXPIRE k 3000000000", Held::Keys),
            ("RESTORE k 7 payload", "RESTORE k 7000000000000007 payload", Held::Keys),
            ("RESTORE k 7 payload ABSTTL", "RESTORE k 7001700000000000 payload ABSTTL", Held::Keys),
            ("RESTORE k 0 payload", "RESTORE k 0 payload", Held::Nothing),
            ("PEXPIREAT", "PEXPIREAT", Held::Nothing),
        ] {
            let mut command = Command::new(0, line.split(' ').map(Vec::from).collect());
            assert_eq!(hold_command(&mut command), of, "{line}");
            assert_eq!(String::from_utf8(command.words.join(&b' ')).unwrap(), expected);
        }
    }

    #[test]
    fn no_expiry_comes_back_earlier_than_it_was() {
        for shift in [Shift::KEYS, Shift::FIELDS] {
            let back = |expiry| shift.released(shift.held(expiry)).unwrap_or(shift.held(expiry));
            let (first, end) = (REAL.start + shift.millis, REAL.end + shift.millis);
            for expiry in [REAL.start, REAL.end - 1, REAL.end, first - 1, end, 1 << 62] {
                assert_eq!(back(expiry), expiry);
            }
            assert_eq!([1, first, end - 1].map(back), [REAL.start, end, end]);
        }
    }
}
