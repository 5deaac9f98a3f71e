//! Parses and prints `notify-keyspace-events`, which selects the keyspace notifications that a node
//! publishes. Each of Redis's letters is one bit of an [`EventClasses`].

use std::fmt;

/// Redis's letters, in the order of their bits. Raft groups exchange these bits, so the order is
/// fixed.
const LETTERS: &[u8] = b"g$lshzxetdnKEmocSTIVa";

/// The letters in the order in which Redis prints them.
const PRINTED: &[u8] = b"g$lshzxetdanocKEmSTIV";

/// The bits of `A`: the first ten letters. In Redis `A` also includes `a`, but NodeSync has no
/// arrays.
const ALL: u32 = (1 << 10) - 1;

/// A set of event classes, and of the channel types that carry them (the capital letters).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventClasses(u32);

impl EventClasses {
    /// Parses the letters of the setting. `None` if a letter is unknown.
    pub fn parse(letters: &str) -> Option<EventClasses> {
        let bit = |letter| match letter {
            b'A' => Some(ALL),
            _ => LETTERS.iter().position(|known| *known == letter).map(|place| 1 << place),
        };
        let bits = letters.bytes().map(bit).try_fold(0, |bits, bit| Some(bits | bit?))?;
        Some(EventClasses(bits))
    }

    /// True if the set has the class with this letter.
    pub fn has(self, letter: u8) -> bool {
        LETTERS.iter().position(|known| *known == letter).is_some_and(|at| self.0 >> at & 1 == 1)
    }

    /// True if any channel type for *subkeys*, the fields of hashes, is on.
    pub fn has_subkeys(self) -> bool {
        // S, T, I and V.
        self.0 >> 16 & 0b1111 != 0
    }

    /// True if the set has events that an older Raft group, of feature level 8, may not know.
    pub fn needs_newer_level(self) -> bool {
        self.has_subkeys() || self.has(b'o') || self.has(b'c')
    }

    /// The classes as a number that [`EventClasses::from_bits`] understands.
    pub fn bits(self) -> u32 {
        self.0
    }

    /// The inverse of [`EventClasses::bits`].
    pub fn from_bits(bits: u32) -> EventClasses {
        EventClasses(bits)
    }
}

/// Prints the letters as CONFIG GET returns them.
impl fmt::Display for EventClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_all = self.0 & ALL == ALL;
        if has_all {
            f.write_str("A")?;
        }
        // Redis omits `n` after `A`, although `A` does not include it. Here it is shown.
        let is_implied = |letter: u8| has_all && (letter == b'a' || EventClasses(ALL).has(letter));
        let mut shown = PRINTED.iter().filter(|letter| self.has(**letter) && !is_implied(**letter));
        shown.try_for_each(|letter| write!(f, "{}", char::from(*letter)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_printed_as_redis_prints_them() {
        for (letters, printed) in [
            ("", ""),
            ("gKE", "gKE"),
            ("$lshzxeKE", "$lshzxeKE"),
            ("KA", "AK"),
            ("EA", "AE"),
            ("KEVITSmcondtexa", "xetdanocKEmSTIV"),
            ("mEnAx", "AnEm"),
        ] {
            let classes = EventClasses::parse(letters).unwrap();
            assert_eq!(classes.to_string(), printed);
            assert_eq!(EventClasses::from_bits(classes.bits()), classes);
        }
        assert_eq!(EventClasses::parse("Kq"), None);
    }
}
