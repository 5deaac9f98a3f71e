//! Items with their increments, as CMS.INCRBY and TOPK.INCRBY take them.

use crate::commands::collections::in_parts;
use crate::commands::prelude::*;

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
    let mut changes = increments.iter().filter(|(_, increment)| *increment > 0);
    if !propagation.has_reader() {
        // Only the event is needed.
        if changes.next().is_some() {
            propagation.command(event, name, &[""; 0]);
        }
        return;
    }
    let changes: Vec<_> = changes.map(|(item, increment)| (*item, increment.to_string())).collect();
    in_parts(
        &changes,
        |(item, increment)| item.len() + increment.len() + 8,
        |part| {
            let words = part.iter().flat_map(|(item, increment)| [*item, increment.as_bytes()]);
            propagation.command(event, name, &Vec::from_iter(words));
        },
    );
}
