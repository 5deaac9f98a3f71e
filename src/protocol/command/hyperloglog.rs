//! Commands on HyperLogLogs: from arguments to a [`Command`].

use crate::protocol::args::Args;
use crate::protocol::command::errors::excerpt;
use crate::protocol::command::spec::{Handled, Parsed, Response, parsed};
use crate::protocol::conn_state::ConnState;
use crate::protocol::reply::{Reply, ReplyShape};
use crate::types::{Command, Computed, Formula, Probe};
use crate::values::hyperloglog::passes_self_test;

/// The limit of a sparse text until admission has put in the node's `hll-sparse-max-bytes`.
const NO_LIMIT: u32 = u32::MAX;

fn computed<'a>(from: Vec<&'a [u8]>, to: Option<&'a [u8]>, formula: Formula<'a>) -> Parsed<'a> {
    // The encoding is a status, like the reply of TYPE.
    let is_status = formula == Formula::Probe(Probe::Encoding);
    let shape = if is_status { ReplyShape::Kind } else { ReplyShape::Plain };
    parsed(Command::Computed(Computed { from, to, formula }.into()), shape)
}

/// `PFADD key [element …]`
pub fn pfadd(args: Args<'_>) -> Parsed<'_> {
    let formula =
        Formula::AddDistinct { elements: args.rest(2).collect(), sparse_len_max: NO_LIMIT };
    computed(Vec::new(), Some(args.at(1)), formula)
}

/// `PFCOUNT key …`
pub fn pfcount(args: Args<'_>) -> Parsed<'_> {
    computed(args.rest(1).collect(), None, Formula::CountDistinct)
}

/// `PFMERGE destkey [sourcekey …]`
pub fn pfmerge(args: Args<'_>) -> Parsed<'_> {
    let formula = Formula::MergeDistinct { sparse_len_max: NO_LIMIT };
    computed(args.rest(2).collect(), Some(args.at(1)), formula)
}

/// `PFDEBUG <ENCODING|GETREG|DECODE|TODENSE> key`
pub fn pfdebug(args: Args<'_>) -> Parsed<'_> {
    let probes =
        [("encoding", Probe::Encoding), ("getreg", Probe::Registers), ("decode", Probe::Runs)];
    match probes.into_iter().find(|(name, _)| args.is(1, name)) {
        Some((_, probe)) => computed(vec![args.at(2)], None, Formula::Probe(probe)),
        None if args.is(1, "todense") => {
            computed(Vec::new(), Some(args.at(2)), Formula::Probe(Probe::MakeDense))
        }
        None => {
            Err(Reply::error(format!("ERR Unknown PFDEBUG subcommand '{}'", excerpt(args.at(1)))))
        }
    }
}

/// `PFSELFTEST`
pub fn pfselftest(_: Args<'_>, _: &mut ConnState) -> Handled {
    match passes_self_test() {
        true => Ok(Response::plain(Reply::OK)),
        false => Err(Reply::error("TESTFAILED the encodings disagree, or the error is too large")),
    }
}
