//! The setting `notify-keyspace-events`: the changes of keys that a node publishes on channels.

use std::fmt;

/// Redis's letters, in the order in which it prints them. Each one is a bit.
const LETTERS: &[u8] = b"g$lshzxetdnKEm";

/// The first ten letters, which `A` stands for.
const ALL: u16 = (1 << 10) - 1;

/// A set of event classes, and of the channels for them (`K` and `E`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventClasses(u16);

impl EventClasses {
    /// The classes that these letters name; `None` if one of them is no class.
    pub fn parse(letters: &str) -> Option<EventClasses> {
        let bit = |letter| match letter {
            b'A' => Some(ALL),
            _ => LETTERS.iter().position(|known| *known == letter).map(|place| 1 << place),
        };
        let bits = letters.bytes().map(bit).try_fold(0, |bits, bit| Some(bits | bit?))?;
        Some(EventClasses(bits))
    }

    /// True if the class with this letter is among them.
    pub fn has(self, letter: u8) -> bool {
        LETTERS.iter().position(|known| *known == letter).is_some_and(|at| self.0 >> at & 1 == 1)
    }

    /// The classes as a number that [`EventClasses::from_bits`] understands.
    pub fn bits(self) -> u16 {
        self.0
    }

    /// The classes of [`EventClasses::bits`].
    pub fn from_bits(bits: u16) -> EventClasses {
        EventClasses(bits)
    }
}

/// As CONFIG GET returns them.
impl fmt::Display for EventClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_all = self.0 & ALL == ALL;
        if has_all {
            f.write_str("A")?;
        }
        // Redis omits `n` after `A`, although `A` does not include it. Here it is shown.
        let is_shown = |at: &usize| self.0 >> at & 1 == 1 && !(has_all && ALL >> at & 1 == 1);
        (0..LETTERS.len())
            .filter(is_shown)
            .try_for_each(|at| write!(f, "{}", char::from(LETTERS[at])))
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
            ("mEnAx", "AnEm"),
        ] {
            let classes = EventClasses::parse(letters).unwrap();
            assert_eq!(classes.to_string(), printed);
            assert_eq!(EventClasses::from_bits(classes.bits()), classes);
        }
        assert_eq!(EventClasses::parse("Kq"), None);
    }
}
