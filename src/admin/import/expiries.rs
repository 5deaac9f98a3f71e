//! Expiries that are held back while `--follow` repeats the commands of a Redis in a cluster.
//!
//! A Redis that follows a master lets no key expire: a later command may still change the key or
//! extend its life, and a DEL follows where it has really expired. A cluster that takes writes of
//! clients goes by its own time. So each expiry is moved more than a thousand years into the future
//! while the commands are repeated, and moved back at the end.

use nodesync_base::types::{UnixTime, VALUE_LEN_MAX, parse_integer};
use nodesync_base::values::{Collection, DEADLINE_MAX, Object};
use nodesync_commands::rdb;
use nodesync_protocol::psync::Command;

use crate::admin::transfer::{Content, Item, payload};

/// Held expiries lie from this time on, up to twice as much: in the years 3079 to 4188.
const SHIFT_MS: u64 = 35_000_000_000_000;

const _: () = assert!(2 * SHIFT_MS <= DEADLINE_MAX, "a field must be able to have a held expiry");

/// The expiries that have been held. Fields come with keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Held {
    #[default]
    Nothing,
    Keys,
    Fields,
}

/// Moves a time, or a TTL, in units of this many milliseconds.
fn held(time: u64, unit_ms: u64) -> u64 {
    let shift = SHIFT_MS / unit_ms;
    // A real expiry in those years must not be taken for a held one.
    if time < shift { time + shift } else { time.max(2 * shift) }
}

/// The real expiry, if this one is held.
pub fn released(expiry: u64) -> Option<u64> {
    (SHIFT_MS..2 * SHIFT_MS).contains(&expiry).then(|| expiry - SHIFT_MS)
}

/// Holds the expiries of a key and its fields.
pub fn hold_item(item: &mut Item) -> Held {
    item.deadline = item.deadline.map(|expiry| UnixTime(held(expiry.0, 1)));
    match &mut item.value {
        Content::Elements(hash) if hash.as_ref().has_deadlines() => {
            move_fields(hash, |expiry| held(expiry, 1));
            Held::Fields
        }
        _ if item.deadline.is_some() => Held::Keys,
        _ => Held::Nothing,
    }
}

fn move_fields(hash: &mut Collection, moved: impl Fn(u64) -> u64) {
    if hash.as_ref().has_deadlines() {
        let before = hash.clone();
        for (field, expiry) in before.as_ref().deadlines_from(0) {
            hash.set_deadline(field, Some(moved(expiry)));
        }
    }
}

/// Holds the expiry that a command sets. Redis 7 writes absolute times, and older ones also TTLs.
pub fn hold_command(command: &mut Command) -> Held {
    let (name, words) = (command.words[0].to_ascii_lowercase(), &mut command.words);
    let (place, of) = match &name[..] {
        b"expire" | b"expireat" | b"setex" => (Some((2, 1000)), Held::Keys),
        b"pexpire" | b"pexpireat" | b"psetex" => (Some((2, 1)), Held::Keys),
        b"restore" => (Some((2, 1)), Held::Keys),
        b"hexpire" | b"hexpireat" => (Some((2, 1000)), Held::Fields),
        b"hpexpire" | b"hpexpireat" => (Some((2, 1)), Held::Fields),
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
    if let Some((at, unit_ms)) = place
        && let Some(time) = positive(words, at)
    {
        (words[at], all) = (held(time, unit_ms).to_string().into_bytes(), of);
    }
    if name == b"restore"
        && let Some(dump) = words.get_mut(3)
        && let Ok(rdb::Content::Collection(mut hash)) = rdb::payload::restore(dump, VALUE_LEN_MAX)
        && hash.as_ref().has_deadlines()
    {
        move_fields(&mut hash, |expiry| held(expiry, 1));
        (*dump, all) = (payload(Object::Collection(hash)).to_vec(), Held::Fields);
    }
    all
}

/// The place of the time after EX, PX, EXAT or PXAT from the word `first` on, and its unit.
fn option_place(words: &[Vec<u8>], first: usize) -> Option<(usize, u64)> {
    let options = words.iter().enumerate().skip(first);
    let mut options = options.take_while(|(_, word)| !word.eq_ignore_ascii_case(b"fields"));
    options.find_map(|(at, word)| {
        let unit_ms = match &word.to_ascii_lowercase()[..] {
            b"ex" | b"exat" => 1000,
            b"px" | b"pxat" => 1,
            _ => return None,
        };
        // The value of IFEQ may read like an option.
        positive(words, at + 1).map(|_| (at + 1, unit_ms))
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
            ("SET px 5 PXAT 7", "SET px 5 PXAT 35000000000007", Held::Keys),
            ("set k v ifeq px ex 7", "set k v ifeq px ex 35000000007", Held::Keys),
            ("SETEX k 7 8", "SETEX k 35000000007 8", Held::Keys),
            ("MSETEX 2 a px 5 b PX 7", "MSETEX 2 a px 5 b PX 35000000000007", Held::Keys),
            ("HSETEX h PX 7 FIELDS 1 a b", "HSETEX h PX 35000000000007 FIELDS 1 a b", Held::Fields),
            ("HSETEX h FIELDS 1 px 7", "HSETEX h FIELDS 1 px 7", Held::Nothing),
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
        for expiry in [1, SHIFT_MS - 1, SHIFT_MS, 2 * SHIFT_MS - 1, 2 * SHIFT_MS, 1 << 62] {
            let back = released(held(expiry, 1)).unwrap_or(held(expiry, 1));
            let is_in_those_years = released(expiry).is_some();
            assert_eq!(back, if is_in_those_years { 2 * SHIFT_MS } else { expiry });
        }
    }
}
