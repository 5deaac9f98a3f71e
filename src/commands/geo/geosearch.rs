//! GEOSEARCH, GEOSEARCHSTORE, GEORADIUS, GEORADIUS_RO, GEORADIUSBYMEMBER and GEORADIUSBYMEMBER_RO.

use nodesync_base::values::Score;
use nodesync_base::values::geo::{Area, Point};

use super::options::{Centre, Draft, Form, GeoOptions, GeoQuery, SOURCE, centre, circle};
use crate::collections::{of_kind, positions_of_ranks};
use crate::prelude::*;

/// The destination after an option of GEORADIUS, whose options begin at word `from`.
const fn stored(name: &'static str, from: usize) -> KeySpec {
    let values = &[("count", 1), ("store", 1), ("storedist", 1)];
    behind(OptionValue { name, from, values }, "OW update")
}

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("geosearch", -7, "readonly", &[SOURCE], Store(geosearch), "geo",
        "Returns the members within a circle, a box or a polygon.")
        .syntax("key <<FROMMEMBER member|FROMLONLAT longitude=double latitude=double> \
            <BYRADIUS radius=double <M|KM|FT|MI>|BYBOX width=double height=double <M|KM|FT|MI>>|\
            BYPOLYGON num-vertices=integer longitude1=double latitude1=double \
            longitude2=double latitude2=double (longitude=double latitude=double)...> \
            [ASC|DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]"),
    spec("geosearchstore", -8, "write denyoom", &[key(1, "OW update"), key(2, "RO access")],
        Store(geosearchstore), "geo", "Stores the members within a circle, a box or a polygon.")
        .syntax("destination source \
            <<FROMMEMBER member|FROMLONLAT longitude=double latitude=double> \
            <BYRADIUS radius=double <M|KM|FT|MI>|BYBOX width=double height=double <M|KM|FT|MI>>|\
            BYPOLYGON num-vertices=integer longitude1=double latitude1=double \
            longitude2=double latitude2=double (longitude=double latitude=double)...> \
            [ASC|DESC] [COUNT count [ANY]] [STOREDIST]"),
    spec("georadius", -6, "write denyoom movablekeys",
        &[SOURCE, stored("store", 6), stored("storedist", 6)], Store(georadius), "geo",
        "Returns or stores the members within a distance from a point.")
        .syntax("key longitude=double latitude=double radius=double <M|KM|FT|MI> [WITHCOORD] \
            [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC] [STORE key|STOREDIST key]"),
    spec("georadius_ro", -6, "readonly", &[SOURCE], Store(georadius_ro), "geo",
        "Returns the members within a distance from a point.")
        .syntax("key longitude=double latitude=double radius=double <M|KM|FT|MI> [WITHCOORD] \
            [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC]"),
    spec("georadiusbymember", -5, "write denyoom movablekeys",
        &[SOURCE, stored("store", 5), stored("storedist", 5)], Store(georadiusbymember), "geo",
        "Returns or stores the members within a distance from a member.")
        .syntax("key member radius=double <M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
            [COUNT count [ANY]] [ASC|DESC] [STORE key|STOREDIST key]"),
    spec("georadiusbymember_ro", -5, "readonly", &[SOURCE], Store(georadiusbymember_ro), "geo",
        "Returns the members within a distance from a member.")
        .syntax("key member radius=double <M|KM|FT|MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
            [COUNT count [ANY]] [ASC|DESC]"),
];

fn geosearch(args: Args<'_>) -> Parsed<'_> {
    let query = Draft::default().read(args, 2, Form::Search)?.into();
    plain(GeoSearch { from: args.at(1), to: None, query })
}

fn geosearchstore(args: Args<'_>) -> Parsed<'_> {
    let to = Some(args.at(1));
    let query = Draft { to, ..Draft::default() }.read(args, 3, Form::SearchStore)?.into();
    plain(GeoSearch { from: args.at(2), to, query })
}

fn georadius(args: Args<'_>) -> Parsed<'_> {
    around(args, centre(args, 2)?, 4, Form::Radius)
}

fn georadius_ro(args: Args<'_>) -> Parsed<'_> {
    around(args, centre(args, 2)?, 4, Form::RadiusReadOnly)
}

fn georadiusbymember(args: Args<'_>) -> Parsed<'_> {
    around(args, Centre::Member(args.at(2)), 3, Form::Radius)
}

fn georadiusbymember_ro(args: Args<'_>) -> Parsed<'_> {
    around(args, Centre::Member(args.at(2)), 3, Form::RadiusReadOnly)
}

/// Parses one of the older searches, whose radius is word `at`.
fn around<'a>(args: Args<'a>, centre: Centre<'a>, at: usize, form: Form) -> Parsed<'a> {
    let options = GeoOptions { is_older_form: true, ..GeoOptions::default() };
    let (centre, area) = (Some(centre), Some(circle(args, at)?));
    let mut draft = Draft { centre, area, options, ..Draft::default() };
    let query = draft.read(args, at + 2, form)?.into();
    plain(GeoSearch { from: args.at(1), to: draft.to, query })
}

/// Finds the members of a sorted set in an area → `All`. With `to` it stores them → `Integer`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GeoSearch<'a> {
    pub from: &'a [u8],
    pub to: Option<&'a [u8]>,
    pub query: Box<GeoQuery<'a>>,
}

scope!(GeoSearch<'a> = keys { from, to });
encoding!(GeoSearch<'a> = COMPUTED { from as one_key, to as list_of_one } 1 { query });
bindings!(GeoSearch<'_> {});

/// A member in the area.
#[derive(Clone, Copy)]
struct Hit<'r> {
    member: &'r [u8],
    score: Score,
    /// From the centre, in metres.
    distance: f64,
}

/// The memory of a [`Hit`]. It is a fixed number, because all replicas must count alike.
const HIT_BYTES: u64 = 32;

/// The memory to find the rank of a hit for `has_redis_ties`.
const POSITION_BYTES: u64 = 8;

/// The work of testing one member against one edge of a polygon.
const EDGE_WORK: u64 = 16;

const TOO_MANY_VERTICES: &str =
    "ERR not done: the polygon has too many vertices for the number of members near it";

impl<'a> Operation<'a> for GeoSearch<'a> {
    access!(Write if |it| it.to.is_some());
    needs!(Value of from);

    fn properties(&self) -> Properties {
        let level = match self.query.area {
            Area::Polygon { .. } => Level::NEWER_OPTIONS,
            _ if self.query.options.has_redis_ties => Level::CORRECTED_RESULTS,
            _ => Level::STREAMS,
        };
        Properties::new(level, if self.to.is_some() { STORES } else { LONG })
    }

    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        (self.query.options.has_redis_ties && !log.rules().has_corrected_results).then(|| {
            let mut older = self.clone();
            older.query.options.has_redis_ties = false;
            older.into()
        })
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let all = estimate.size(self.from);
        let work = (all.count * (ELEMENT_WORK / 8)).min(SEARCH_WORK_MAX);
        let near = if estimate.is_best_case { 0 } else { all.count };
        let work = work.max(edge_work(&self.query.area, near).min(COMMAND_WORK_MAX));
        let Some(to) = self.to else { return Cost::of_work(work) };
        let count = all.count.min(self.query.options.count.unwrap_or(all.count));
        let stored = estimate.store(to, Kind::SortedSet, Size { count, ..all });
        // All members in the area are gathered before COUNT cuts them.
        Cost { work, scratch: stored.scratch + all.count * hit_bytes(self.query.options), ..stored }
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let GeoQuery { unit, options, .. } = *self.query;
        let item = |Hit { member, score, distance }| {
            if !(options.with_distance || options.with_hash || options.with_coordinates) {
                return Outcome::string(member);
            }
            let coordinates = || Point::of_score(score).coordinates().map(Outcome::Score).into();
            let parts = [
                Some(Outcome::string(member)),
                options.with_distance.then(|| Outcome::string(unit.show(distance).as_bytes())),
                options.with_hash.then(|| Outcome::Integer(score.get() as i64)),
                options.with_coordinates.then(|| Outcome::All(coordinates())),
            ];
            Outcome::All(parts.into_iter().flatten().collect())
        };
        let held = keys.find(self.from);
        let (hits, visited) = match find(held.as_ref(), &self.query, keys.headroom()) {
            Err(Failure::TooMuchWork) => return Ok(error(TOO_MANY_VERTICES)),
            found => found?,
        };
        keys.count_read_work(edge_work(&self.query.area, visited));
        Ok(Outcome::All(hits.into_iter().map(item).collect()))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let to = self.to.expect("only a search with a destination writes");
        let GeoQuery { unit, options, .. } = *self.query;
        let held = keys.find(self.from);
        let (hits, visited) = match find(held.as_ref(), &self.query, keys.write_headroom()) {
            Err(Failure::TooMuchWork) => return Ok(error(TOO_MANY_VERTICES)),
            found => found?,
        };
        let scored = hits.into_iter().map(|hit| {
            let distance = || Score::new(hit.distance / unit.metres()).unwrap_or_default();
            (if options.with_distance { distance() } else { hit.score }, hit.member)
        });
        let set = Collection::of_scores(scored.collect());
        drop(held);
        // The search may have visited many more members than the result has.
        keys.count_work(visited * (ELEMENT_WORK / 2) + edge_work(&self.query.area, visited));
        let event = if options.is_older_form { "georadiusstore" } else { "geosearchstore" };
        Ok(keys.store(event, to, set))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::replaces(self.to)
    }
}

/// The memory for each member in the area.
fn hit_bytes(options: GeoOptions) -> u64 {
    HIT_BYTES + if options.has_redis_ties { POSITION_BYTES } else { 0 }
}

/// The work of testing this many members against the edges of a polygon.
fn edge_work(area: &Area, members: u64) -> u64 {
    let Area::Polygon { vertices } = area else { return 0 };
    members.saturating_mul(vertices.len() as u64 * EDGE_WORK)
}

/// The members that a search finds, and the number of members that it has visited.
fn find<'r>(
    held: Option<&'r Record>,
    query: &GeoQuery<'_>,
    mut headroom: Headroom,
) -> Result<(Vec<Hit<'r>>, u64), Failure> {
    let GeoQuery { centre, ref area, unit, options } = *query;
    let Some(set) = of_kind(held, Kind::SortedSet)? else { return Ok((Vec::new(), 0)) };
    let centre = match centre {
        Centre::At(longitude, latitude) => Point::at([longitude, latitude]),
        Centre::Member(member) => Point::of_score(set.score(member).ok_or(Failure::NoSuchPlace)?),
    };
    let cells = area.scores(unit, centre);
    let ranks = cells.iter().map(|cell| set.below(cell.start, false)..set.below(cell.end, false));
    let ranks: Vec<_> = ranks.collect();
    if edge_work(area, ranks.iter().map(|cell| cell.len() as u64).sum()) > COMMAND_WORK_MAX {
        return Err(Failure::TooMuchWork);
    }
    let candidates = ranks.into_iter().flat_map(|cell| set.from(cell.start).take(cell.len()));
    let mut visited = 0;
    let within = candidates.filter_map(|entry| {
        visited += 1;
        let score = Score::unpack(entry.second);
        let distance = area.distance_within(unit, centre, Point::of_score(score))?;
        Some(Hit { member: entry.first, score, distance })
    });
    let count = options.count.and_then(|count| count.try_into().ok()).unwrap_or(usize::MAX);
    let within = within.take(if options.takes_any { count } else { usize::MAX });
    let within = within.map(|hit| headroom.take(hit_bytes(options)).map(|()| hit));
    let mut hits = within.collect::<Result<Vec<_>, _>>()?;
    let order = |a: &Hit<'_>, b: &Hit<'_>| {
        let order = a.distance.total_cmp(&b.distance);
        if options.is_reversed { order.reverse() } else { order }
    };
    if options.has_redis_ties && count < hits.len() {
        let chosen = positions_of_ranks(hits.len(), 0..count, &|a, b| order(&hits[a], &hits[b]));
        hits = chosen.into_iter().map(|at| hits[at]).collect();
    } else if options.is_sorted {
        // A stable sort: members at the same distance stay in the order of their cells.
        hits.sort_by(order);
    }
    hits.truncate(count);
    hits.iter().try_for_each(|hit| headroom.take_element(Kind::SortedSet, hit.member))?;
    Ok((hits, visited))
}
