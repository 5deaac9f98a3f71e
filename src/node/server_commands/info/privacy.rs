//! INFO needs no administrative rights, and `/metrics` and the page repeat it. So it must not name
//! any user's key. But a SAVE, a backup, the archive, a Redis replica or REPLICAOF may fail at a
//! key. The node's log has such an error in full, and INFO has it without the key.
//!
//! The reason why REPLICAOF has stopped is a text in the replicated state, which older releases
//! have written too. So all these errors name their key as `Database::shown_key` does, and the name
//! is cut out of the finished text.

use std::borrow::Cow;

/// The end of a key's name in an error.
const NAME_END: &str = "' in database ";

/// An error without the name of its key.
pub fn without_key(error: &str) -> Cow<'_, str> {
    // A name may contain quotes, and even `NAME_END`. Cutting too much does no harm.
    let name = error.find('\'').zip(error.rfind(NAME_END));
    let Some((start, end)) = name else { return error.into() };
    format!("{}'...{} (the log names the key)", &error[..start], &error[end..]).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_name_is_left() {
        for name in ["", "cart:7", "it's", "a' in database 1: b"] {
            let error = format!("cannot copy '{name}' in database 2: it's long");
            let expected = "cannot copy '...' in database 2: it's long (the log names the key)";
            assert_eq!(without_key(&error), expected);
        }
        assert_eq!(without_key("the source's copy is damaged"), "the source's copy is damaged");
    }
}
