//! The founding of a cluster, with the cluster id. The id tells the cluster from every other one,
//! even from one of the same name, members and ports.

use std::fmt;

use bytes::BufMut;

use super::date;
use crate::codec::{Malformed, Reader};

/// The founding of a cluster. The first leader draws the cluster id at random and appends it to the
/// log, so all members agree on it as they agree on any entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Founding {
    /// The cluster id, a random number; never 0.
    pub id: u64,
    /// The first leader's clock, in milliseconds since 1970. For people: only `id` is compared.
    pub at_ms: u64,
}

impl Founding {
    /// The most entries with which a new or restored cluster begins, up to its first feature level.
    pub const ENTRIES_MAX: u64 = 4;

    /// The length of the byte form, in bytes.
    pub const ENCODED_LEN: usize = 16;

    /// Appends the byte form: id u64, milliseconds u64; zeros stand for no founding.
    pub fn encode(founding: Option<Founding>, out: &mut Vec<u8>) {
        out.put_u64_le(founding.map_or(0, |founding| founding.id));
        out.put_u64_le(founding.map_or(0, |founding| founding.at_ms));
    }

    /// Reads what [`Founding::encode`] has written.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Option<Founding>, Malformed> {
        let (id, at_ms) = (reader.u64("founding")?, reader.u64("time of the founding")?);
        Ok((id != 0).then_some(Founding { id, at_ms }))
    }

    /// Reads the form that [`fmt::Display`] gives the id: sixteen hexadecimal digits.
    pub fn parse_id(text: &str) -> Option<u64> {
        let is_exact = text.len() == 16 && text.bytes().all(|b| b.is_ascii_hexdigit());
        u64::from_str_radix(text, 16).ok().filter(|id| is_exact && *id != 0)
    }
}

/// Both foundings, if both are known and their cluster ids differ.
pub fn conflict(ours: Option<Founding>, theirs: Option<Founding>) -> Option<(Founding, Founding)> {
    ours.zip(theirs).filter(|(ours, theirs)| ours.id != theirs.id)
}

impl fmt::Display for Founding {
    /// "7f3a09c41b5d2e68, founded 2026-11-26".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}, founded {}", self.id, date(self.at_ms / 86_400_000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_founding_is_named_by_its_number_and_its_day() {
        for (days, text) in [
            (0, "1970-01-01"),
            (789, "1972-02-29"),
            (11_016, "2000-02-29"),
            (11_017, "2000-03-01"),
            (20_818, "2026-12-31"),
            (20_819, "2027-01-01"),
        ] {
            let founding = Founding { id: 0x7f3a, at_ms: days * 86_400_000 + 86_399_999 };
            assert_eq!(founding.to_string(), format!("0000000000007f3a, founded {text}"));
        }
        assert_eq!(Founding::parse_id("0000000000007f3a"), Some(0x7f3a));
        for wrong in ["7f3a", "+000000000007f3a", "0000000000000000", "000000000000000g"] {
            assert_eq!(Founding::parse_id(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_founding_reads_back_and_none_is_zeros() {
        for founding in [None, Some(Founding { id: 7, at_ms: 9 })] {
            let mut bytes = Vec::new();
            Founding::encode(founding, &mut bytes);
            assert_eq!(bytes.len(), Founding::ENCODED_LEN);
            assert_eq!(Founding::decode(&mut Reader::new(&bytes)), Ok(founding));
        }
    }
}
