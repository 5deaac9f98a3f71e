//! CMS.INITBYDIM and CMS.INITBYPROB, and CMS.LOADCHUNK, which Redis does not have.

use nodesync_base::values::Score;
use nodesync_base::values::count_min::{CountMin, dimensions_for};
use nodesync_base::values::sketch::Dimensions;

use super::sketch::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("cms.initbydim", 4, WRITE, CHANGED, initbydim,
        "Creates a count-min sketch with these dimensions.")
        .syntax("key width depth"),
    row("cms.initbyprob", 4, WRITE, CHANGED, initbyprob,
        "Creates a count-min sketch that exceeds this error only with this probability.")
        .syntax("key error probability"),
    row("cms.loadchunk", 4, "write denyoom", CHANGED,
        |args| load_chunk::<CountMin>(args, NOT_AN_INTEGER),
        "Restores a chunk of a count-min sketch from an export or from CHANGES.")
        .syntax("key iterator data"),
];

fn initbydim(args: Args<'_>) -> Parsed<'_> {
    let width = positive(args.at(2), "CMS: invalid width")?;
    init(args, Dimensions { width, depth: positive(args.at(3), "CMS: invalid depth")? })
}

fn initbyprob(args: Args<'_>) -> Parsed<'_> {
    let fraction = |at, error| {
        let number = Score::parse(args.at(at)).map(Score::get);
        number.filter(|it| *it > 0.0 && *it < 1.0).ok_or(Reply::error(error))
    };
    let error = fraction(2, "CMS: invalid overestimation value")?;
    init(args, dimensions_for(error, fraction(3, "CMS: invalid prob value")?))
}

fn init(args: Args<'_>, options: Dimensions) -> Parsed<'_> {
    let format = |outcome| Reply::of(wrong_type_as(CountMin::EXISTS, outcome));
    formatted(CmsInit { key: args.at(1), options }, format)
}

pub type CmsInit<'a> = Reserve<'a, CountMin>;

scope!(CmsInit<'a> = keys { key });
encoding!(CmsInit<'a> = COUNT_MIN {} 0 { key, options });
bindings!(CmsInit<'_> {});

pub type CmsLoadChunk<'a> = LoadChunk<'a, CountMin>;

scope!(CmsLoadChunk<'a> = keys { key });
encoding!(CmsLoadChunk<'a> = COUNT_MIN {} 5 { key, iterator, chunk, family });
bindings!(CmsLoadChunk<'_> {});
