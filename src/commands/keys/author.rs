//! The user in the log entry of a mass deletion. It changes no result.

use crate::prelude::*;

/// The tag of the deletions that name their user.
pub(super) const WITH_AUTHOR: u8 = FAMILY_TAG_MIN + 10;

/// The feature level of a deletion that has the level `plain` without its user.
pub(super) fn level_with(by: Option<&str>, plain: Level) -> Level {
    if by.is_some() { Level::UNDO } else { plain }
}

/// Like `encoding!`, for an operation with the field `by`. With a user, [`WITH_AUTHOR`], the subtag
/// and the name take the place of the released tag.
macro_rules! encoding_with_author {
    ($operation:ty = $tag:literal or $subtag:literal { $($field:ident $(as $form:ident)?),* }) => {
        opcodes!($operation = opcode($tag, 0), opcode(WITH_AUTHOR, $subtag));

        impl<'a> BorrowedForm<'a> for $operation {
            #[inline]
            fn encode(&self, out: &mut Vec<u8>) {
                if let Some(user) = &self.by {
                    out.extend_from_slice(&[WITH_AUTHOR, $subtag]);
                    nodesync_base::codec::ByteForm::put(user, out);
                } else {
                    out.push($tag);
                }
                $(encoding!(@encode $($form)?)(&self.$field, out);)*
            }

            #[inline]
            fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
                let mut by = None;
                if reader.u8("tag")? == WITH_AUTHOR {
                    reader.u8("subtag")?;
                    by = Some(nodesync_base::codec::ByteForm::take(reader)?);
                }
                Ok(Self { $($field: encoding!(@decode $($form)?)(reader)?,)* by })
            }
        }
    };
}

pub(super) use encoding_with_author;
