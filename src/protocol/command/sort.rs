//! SORT and SORT_RO: from arguments to a [`Command`].

use crate::protocol::args::Args;
use crate::protocol::command::collections::integer;
use crate::protocol::command::errors::syntax_error;
use crate::protocol::command::spec::{Parsed, parsed};
use crate::protocol::reply::ReplyShape;
use crate::types::{Command, Computed, Formula, Limit, Sort};

/// `SORT key [BY pattern] [LIMIT offset count] [GET pattern …] [ASC|DESC] [ALPHA] [STORE key]`
pub fn sort(args: Args<'_>) -> Parsed<'_> {
    read(args, true)
}

/// `SORT_RO`: the same without STORE.
pub fn sort_ro(args: Args<'_>) -> Parsed<'_> {
    read(args, false)
}

fn read(args: Args<'_>, may_store: bool) -> Parsed<'_> {
    let (mut sort, mut to, mut at) = (Sort::default(), None, 2);
    while at < args.count() {
        let is = |option, values| args.is(at, option) && at + values < args.count();
        at += if is("asc", 0) || is("desc", 0) {
            sort.is_reversed = is("desc", 0);
            1
        } else if is("alpha", 0) {
            sort.is_alpha = true;
            1
        } else if is("limit", 2) {
            let (skip, take) = (integer(args.at(at + 1))?, integer(args.at(at + 2))?);
            sort.limit = Limit { skip: skip.max(0).cast_unsigned(), take: take.try_into().ok() };
            3
        } else if is("by", 1) {
            // As in Redis, no later pattern undoes one that sorts nothing.
            sort.by = if sort.keeps_order() { sort.by } else { Some(args.at(at + 1)) };
            2
        } else if is("get", 1) {
            sort.gets.push(args.at(at + 1));
            2
        } else if is("store", 1) && may_store {
            to = Some(args.at(at + 1));
            2
        } else {
            return Err(syntax_error());
        };
    }
    let computed = Computed { from: vec![args.at(1)], to, formula: Formula::Sort(sort) };
    parsed(Command::Computed(computed.into()), ReplyShape::Plain)
}
