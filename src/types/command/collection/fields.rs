//! Changes of the fields of a hash that concern their deadlines, and their byte form.

use bytes::BufMut;

use crate::codec::{ByteForm, Malformed, Reader, byte_form};
use crate::types::command::codec::{put_names, take_list};
use crate::types::{ExpireWhen, Expiry};

/// A change of some fields of a hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldEdit<'a> {
    /// The fields, which may repeat.
    pub names: Vec<&'a [u8]>,
    /// The new deadline of the fields. One that is not ahead deletes them; one that is too far
    /// ahead is `Failure::DeadlineTooLate`.
    pub expiry: Expiry,
    /// What else is done, and the outcome.
    pub action: FieldAction<'a>,
}

/// What a [`FieldEdit`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldAction<'a> {
    /// → `All` of `Integer`: -2 without the field, 1 if it has its new deadline, 2 if that has
    /// deleted it. If the condition does not hold, 0 (HEXPIRE), or -1 with `Expiry::Never`
    /// (HPERSIST)
    Expire(ExpireWhen),
    /// → `All` of `Value` or `Nil` (HGETEX, HGETDEL)
    Get,
    /// → `Integer`, 1, or 0 and nothing is done if a condition does not hold (HSETEX)
    Set {
        /// One for each field.
        values: Vec<&'a [u8]>,
        /// True if all fields must exist, false if none may.
        fields_exist: Option<bool>,
        /// The same for the key.
        key_exists: Option<bool>,
    },
    /// → `Done`. Removes the fields that have expired. No client asks for it, and the key keeps its
    /// version, because no reader sees a change
    Sweep,
}

byte_form!(enum Expiry { 0 Never, 1 Keep, 2 At(time), 3 After(millis) });
byte_form!(enum ExpireWhen { 0 Always, 1 Unset, 2 Set, 3 Later, 4 Earlier, 5 SetAndEarlier });

impl<'a> FieldEdit<'a> {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_names(out, &self.names);
        self.expiry.put(out);
        match &self.action {
            FieldAction::Expire(when) => {
                out.put_u8(0);
                when.put(out);
            }
            FieldAction::Get => out.put_u8(1),
            FieldAction::Set { values, fields_exist, key_exists } => {
                out.put_u8(2);
                put_names(out, values);
                (*fields_exist, *key_exists).put(out);
            }
            FieldAction::Sweep => out.put_u8(3),
        }
    }

    pub(super) fn decode(reader: &mut Reader<'a>) -> Result<FieldEdit<'a>, Malformed> {
        let (names, expiry) = (take_list(reader)?, Expiry::take(reader)?);
        let action = match reader.u8("change of fields")? {
            0 => FieldAction::Expire(ExpireWhen::take(reader)?),
            1 => FieldAction::Get,
            2 => {
                let values = take_list(reader)?;
                if values.len() != names.len() {
                    return Err(Malformed("values of fields"));
                }
                let (fields_exist, key_exists) = ByteForm::take(reader)?;
                FieldAction::Set { values, fields_exist, key_exists }
            }
            3 => FieldAction::Sweep,
            _ => return Err(Malformed("change of fields")),
        };
        Ok(FieldEdit { names, expiry, action })
    }
}

impl<'a> From<FieldEdit<'a>> for super::CollectionEdit<'a> {
    fn from(edit: FieldEdit<'a>) -> Self {
        super::CollectionEdit::Fields(Box::new(edit))
    }
}
