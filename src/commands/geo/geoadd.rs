//! GEOADD, GEOPOS, GEOHASH and GEODIST. They set or get scores, which the connection converts.

use nodesync_base::values::geo::{Point, Unit};

use super::options::{SOURCE, point, unit};
use crate::collections::{LookupEach, edit};
use crate::prelude::*;
use crate::sorted_sets::{ScoredWhen, ZAdd};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("geoadd", -5, "write denyoom", &[key(1, "RW update")], Store(geoadd), "geo",
        "Adds members with their coordinates to a sorted set.")
        .syntax("key [NX|XX] [CH] (longitude=double latitude=double member)..."),
    spec("geopos", -2, "readonly", &[SOURCE], Store(geopos), "geo",
        "Returns the longitudes and latitudes of members.").syntax("key [member...]"),
    spec("geohash", -2, "readonly", &[SOURCE], Store(geohash), "geo",
        "Returns the coordinates of members as geohashes.").syntax("key [member...]"),
    spec("geodist", -4, "readonly", &[SOURCE], Store(geodist), "geo",
        "Returns the distance between two members.").syntax("key member1 member2 [M|KM|FT|MI]"),
];

fn geoadd(args: Args<'_>) -> Parsed<'_> {
    let is_option = |at: &usize| ["nx", "xx", "ch"].iter().any(|option| args.is(*at, option));
    let first = 2 + (2..args.count()).take_while(is_option).count();
    let has = |option| (2..first).any(|at| args.is(at, option));
    let when = ScoredWhen { absent: has("nx"), present: has("xx"), ..ScoredWhen::default() };
    let words = args.count() - first;
    if words == 0 || !words.is_multiple_of(3) || when.absent && when.present {
        return Err(syntax_error());
    }
    let member = |at| Ok((point(args, at)?.score(), args.at(at + 2)));
    let members = (first..args.count()).step_by(3).map(member).collect::<Result<_, Reply>>()?;
    edit(args, ZAdd { members, when, counts_changes: has("ch"), increments: false })
}

fn geopos(args: Args<'_>) -> Parsed<'_> {
    scores(args, usize::MAX, coordinates)
}

fn coordinates(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Score(score) => {
            Reply::Array(Point::of_score(score).coordinates().map(Reply::Double).into())
        }
        Outcome::Nil => Reply::NullArray,
        outcome => Reply::of_nested(outcome, coordinates),
    }
}

fn geohash(args: Args<'_>) -> Parsed<'_> {
    scores(args, usize::MAX, geohashes)
}

fn geohashes(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Score(score) => Reply::bulk(&Point::of_score(score).geohash()),
        outcome => Reply::of_nested(outcome, geohashes),
    }
}

fn geodist(args: Args<'_>) -> Parsed<'_> {
    let unit = match args.count() {
        4 => Unit::Metres,
        5 => unit(args.at(4))?,
        _ => return Err(syntax_error()),
    };
    // A format is a plain function, so each unit has its own.
    let format: fn(Outcome) -> Reply = match unit {
        Unit::Metres => |scores| distance(scores, Unit::Metres),
        Unit::Kilometres => |scores| distance(scores, Unit::Kilometres),
        Unit::Feet => |scores| distance(scores, Unit::Feet),
        Unit::Miles => |scores| distance(scores, Unit::Miles),
    };
    scores(args, 2, format)
}

fn distance(outcome: Outcome, unit: Unit) -> Reply {
    let Outcome::All(scores) = outcome else { return Reply::of(outcome) };
    let [Outcome::Score(from), Outcome::Score(to)] = scores[..] else { return Reply::Null };
    Reply::text(unit.show(Point::of_score(from).distance(Point::of_score(to))))
}

/// Parses to a lookup of the first `count` members.
fn scores(args: Args<'_>, count: usize, format: fn(Outcome) -> Reply) -> Parsed<'_> {
    let query = Query::from(LookupEach { names: args.rest(2).take(count).collect() });
    formatted(query.at(args.at(1), Kind::SortedSet), format)
}
