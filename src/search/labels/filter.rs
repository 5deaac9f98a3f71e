//! The expressions that select time series by their labels.

use nodesync_base::codec::put_bytes;

use crate::Error;
use crate::shared::CompactBytes;

/// The most bytes of a filter, in which a label counts once for each of its values.
const FILTER_BYTES_MAX: usize = 1 << 20;

/// The conditions that a series must all satisfy.
#[derive(Debug)]
pub struct LabelFilter {
    /// A series has one term of each list. There is at least one list.
    pub(super) required: Vec<Vec<CompactBytes>>,
    /// It has none of these terms.
    pub(super) excluded: Vec<CompactBytes>,
}

/// The entry of an index for a label with this value. The empty value stands for any value.
pub(super) fn term(name: &[u8], value: &[u8]) -> CompactBytes {
    let mut term = Vec::with_capacity(size_of::<u32>() + name.len() + value.len());
    put_bytes(&mut term, name);
    term.extend_from_slice(value);
    term[..].into()
}

impl LabelFilter {
    /// Reads one expression from each word.
    ///
    /// # Errors
    /// The reply of Redis, or the filter is too long.
    pub fn parse(words: &[&[u8]]) -> Result<LabelFilter, Error> {
        let mut filter = LabelFilter { required: Vec::new(), excluded: Vec::new() };
        let (mut bytes, mut requires_value) = (0, false);
        for word in words {
            let equals_at = word.iter().position(|byte| *byte == b'=').ok_or_else(malformed)?;
            let (name, value) = (&word[..equals_at], &word[equals_at + 1..]);
            let is_negated = name.ends_with(b"!");
            let name = &name[..name.len() - usize::from(is_negated)];
            bytes += word.len() + name.len() * value.iter().filter(|byte| **byte == b',').count();
            if bytes > FILTER_BYTES_MAX {
                let text = format!("ERR TSDB: a filter may have at most {FILTER_BYTES_MAX} bytes");
                return Err(Error::new(text));
            }
            let terms = terms(name, value).ok_or_else(malformed)?;
            requires_value |= !is_negated && !value.is_empty();
            // `label!=` requires the label, and `label=` excludes it.
            if is_negated == value.is_empty() {
                filter.required.push(terms);
            } else {
                filter.excluded.extend(terms);
            }
        }
        if !requires_value {
            return Err(Error::new("ERR TSDB: please provide at least one matcher"));
        }
        Ok(filter)
    }
}

/// The terms for a value, or for a list of values in parentheses.
fn terms(name: &[u8], value: &[u8]) -> Option<Vec<CompactBytes>> {
    match value {
        _ if name.is_empty() => None,
        b"()" => Some(Vec::new()),
        [b'(', list @ .., b')'] => {
            let values = list.split(|byte| *byte == b',');
            values.map(|value| (!value.is_empty()).then(|| term(name, value))).collect()
        }
        [b'(', ..] => None,
        _ => Some(vec![term(name, value)]),
    }
}

fn malformed() -> Error {
    Error::new("ERR TSDB: failed parsing labels")
}
