//! Items with their increments, as CMS.INCRBY and TOPK.INCRBY take them.

use crate::collections::in_parts;
use crate::prelude::*;

/// An item, and how often it has occurred.
pub type Increment<'a> = (&'a [u8], u64);

/// The items after the key, each with the number that follows it; `None` if that is no integer.
pub fn parse_increments<'a>(
    args: Args<'a>,
    name: &str,
) -> Result<impl Iterator<Item = (&'a [u8], Option<i64>)> + use<'a>, Reply> {
    if !args.count().is_multiple_of(2) {
        return Err(wrong_count(name));
    }
    Ok((2..args.count()).step_by(2).map(move |at| (args.at(at), parse_integer(args.at(at + 1)))))
}

/// Reports increments as the command `name`. Those of 0 have changed nothing.
pub fn propagate_increments(
    event: &'static str,
    name: &str,
    increments: &[Increment<'_>],
    propagation: &mut Propagation<'_>,
) {
    let changes: Vec<_> = increments.iter().filter(|(_, increment)| *increment > 0).collect();
    let len = |(item, increment): &&Increment<'_>| item.len() + increment.ilog10() as usize + 9;
    let words = |(item, increment): &Increment<'_>| [item.to_vec(), increment.to_string().into()];
    in_parts(&changes, len, |part| {
        propagation.command(event, name, part.into_iter().flat_map(words))
    });
}
