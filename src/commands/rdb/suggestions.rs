//! The module type `trietype0`, as RediSearch 2.10 writes it: the number of suggestions, and for
//! each its string, its score and its payload. Both strings end with one byte too many.

use std::io::{self, Write};

use nodesync_base::values::ValueType;
use nodesync_base::values::suggestions::{Suggestion, Suggestions};

use super::error::Error;
use super::item::Reason;
use super::module_fields::{Field, Fields, write_fields};
use super::output::Output;

/// The id of the type with its encoding, which is 1.
pub const SUGGESTIONS_ID: u64 = 0xb6b8_9eb7_2a5e_d001;

/// Reads the value after its id to its end: the suggestions, or the reason why they are left out.
pub fn read_suggestions(fields: &mut dyn Fields) -> Result<Result<Suggestions, Reason>, Error> {
    let (mut set, mut fits, mut len) = (Suggestions::default(), true, 0);
    for _ in 0..fields.integer()? {
        let (mut string, score, mut payload) = (fields.text()?, fields.double()?, fields.text()?);
        string.pop();
        payload.pop();
        fits &= set.put(Suggestion { string: &string, score: score as f32, payload: &payload });
        // A string that repeats costs work, although the set does not grow.
        len += string.len() + payload.len();
        fields.admit(set.encoded_len().max(len))?;
    }
    if fields.field()? != Field::End {
        return Err(Error::Damaged("suggestions"));
    }
    Ok(if fits { Ok(set) } else { Err(Reason::Suggestion) })
}

/// Writes what follows the type and the key.
pub async fn write_suggestions(set: &Suggestions, out: &mut Output<impl Write>) -> io::Result<()> {
    out.length(SUGGESTIONS_ID)?;
    write_fields(&[Field::Integer(set.count() as u64)], out).await?;
    for Suggestion { string, score, payload } in set.starting_at(0) {
        write_fields(&[terminated(string), Field::Double(score.into()), terminated(payload)], out)
            .await?;
    }
    write_fields(&[Field::End], out).await
}

fn terminated(string: &[u8]) -> Field {
    Field::String([string, &[0]].concat())
}
