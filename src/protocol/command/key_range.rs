//! KEYRANGE: from arguments to a [`Command`].

use crate::protocol::args::Args;
use crate::protocol::command::errors::syntax_error;
use crate::protocol::command::sorted_sets::name_bound;
use crate::protocol::command::spec::{Parsed, parsed};
use crate::protocol::number::parse_u64;
use crate::protocol::reply::{Reply, ReplyShape};
use crate::types::{Command, KeyRange};

/// The keys of a page without LIMIT, and the most.
const LIMIT: u32 = 1_000;
const LIMIT_MAX: u32 = 100_000;

/// `KEYRANGE min max [PREFIX prefix] [REV] [LIMIT count] [WITHVALUES]`
pub fn keyrange(args: Args<'_>) -> Parsed<'_> {
    parsed(Command::Range(range(args)?.into()), ReplyShape::Plain)
}

/// The range that a KEYRANGE asks for.
pub fn range(args: Args<'_>) -> Result<KeyRange<'_>, Reply> {
    let (min, max) = (name_bound(args.at(1))?, name_bound(args.at(2))?);
    let mut range =
        KeyRange { min, max, prefix: b"", limit: LIMIT, is_reversed: false, with_values: false };
    let mut words = args.rest(3);
    while let Some(option) = words.next() {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        if is("rev") {
            range.is_reversed = true;
        } else if is("withvalues") {
            range.with_values = true;
        } else if is("prefix") {
            range.prefix = words.next().ok_or_else(syntax_error)?;
        } else if is("limit") {
            let limit = parse_u64(words.next().ok_or_else(syntax_error)?);
            let limit = limit.filter(|limit| (1..=LIMIT_MAX.into()).contains(limit));
            let error = || Reply::error(format!("ERR LIMIT must be from 1 to {LIMIT_MAX}"));
            range.limit = limit.ok_or_else(error)? as u32;
        } else {
            return Err(syntax_error());
        }
    }
    Ok(range)
}
