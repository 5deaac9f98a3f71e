//! INCREX: an increment within bounds, with a deadline, and its byte form.

use bytes::BufMut;

use super::Expiry;
use super::codec::{expiry_code, take_expiry};
use crate::codec::{ByteForm, Malformed, Reader, put_bytes};

/// An increment of a counter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counting<'a> {
    /// The increment and the bounds.
    pub amounts: Amounts<'a>,
    /// True if a sum beyond a bound becomes that bound. Otherwise nothing is done.
    pub saturates: bool,
    /// The deadline of the key afterwards.
    pub expiry: Expiry,
    /// True if a key that has a deadline keeps it (ENX).
    pub keeps_deadline: bool,
}

/// An increment, and the lowest and the highest sum.
#[expect(missing_docs, reason = "the fields are what their names say")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Amounts<'a> {
    /// Of 64 bits.
    Integers { by: i64, lowest: i64, highest: i64 },
    /// The texts of finite numbers, as for INCRBYFLOAT. An empty bound is none.
    Floats { by: &'a [u8], lowest: &'a [u8], highest: &'a [u8] },
}

impl<'a> Counting<'a> {
    /// The bits of the first byte: expiry 0 to 1, `saturates` 2, `keeps_deadline` 3, floats 4.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let (expiry, millis) = expiry_code(self.expiry);
        let are_floats = matches!(self.amounts, Amounts::Floats { .. });
        let flags = [self.saturates, self.keeps_deadline, are_floats].map(u8::from);
        out.put_u8(expiry | flags[0] << 2 | flags[1] << 3 | flags[2] << 4);
        millis.into_iter().for_each(|millis| out.put_u64_le(millis));
        match self.amounts {
            Amounts::Integers { by, lowest, highest } => {
                [by, lowest, highest].into_iter().for_each(|number| out.put_i64_le(number));
            }
            Amounts::Floats { by, lowest, highest } => {
                [by, lowest, highest].into_iter().for_each(|number| put_bytes(out, number));
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader<'a>) -> Result<Counting<'a>, Malformed> {
        let flags = reader.u8("flags of a counter")?;
        let expiry = take_expiry(reader, flags & 3)?;
        let amounts = match flags >> 4 {
            0 => {
                let (by, (lowest, highest)) = ByteForm::take(reader)?;
                Amounts::Integers { by, lowest, highest }
            }
            1 => Amounts::Floats {
                by: reader.bytes("increment")?,
                lowest: reader.bytes("bound")?,
                highest: reader.bytes("bound")?,
            },
            _ => return Err(Malformed("flags of a counter")),
        };
        Ok(Counting { amounts, saturates: flags & 4 != 0, expiry, keeps_deadline: flags & 8 != 0 })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::{Command, Level, UnixTime, When};

    proptest! {
        #[test]
        fn the_newer_commands_on_strings_survive_their_byte_forms(
            (by, lowest, highest, millis) in any::<(i64, i64, i64, u64)>(),
            (key, text) in any::<(Vec<u8>, Vec<u8>)>(),
            (saturates, keeps_deadline, kind) in (any::<bool>(), any::<bool>(), 0..4_usize),
        ) {
            let (key, text) = (&key[..], &text[..]);
            let at = Expiry::At(UnixTime(millis));
            let expiry = [Expiry::Never, Expiry::Keep, at, Expiry::After(millis)][kind];
            let count = |amounts| {
                let counting = Box::new(Counting { amounts, saturates, expiry, keeps_deadline });
                Command::CountWithin { key, counting }
            };
            let when = When::DigestEqual(text);
            for command in [
                count(Amounts::Integers { by, lowest, highest }),
                count(Amounts::Floats { by: text, lowest: key, highest: b"" }),
                Command::SetManyIf { pairs: vec![(key, text); kind], when: When::Absent, expiry },
                Command::Set { key, value: key, when, get: saturates, expiry },
                Command::DeleteIf { key, when: When::DigestDiffers(text) },
            ] {
                let bytes = command.to_vec();
                prop_assert_eq!(command.level(), Level::STREAMS);
                prop_assert!(Command::decode_all(&bytes).eq([Ok(command)]));
            }
        }
    }
}
