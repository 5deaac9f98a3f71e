//! Searches for the members of a sorted set whose places lie in an area.

use crate::store::admission::Headroom;
use crate::types::{Centre, Failure, GeoSearch, Outcome, Record};
use crate::values::geo::Point;
use crate::values::{Collection, Kind, Score};

/// The memory of a [`Found`]. It is a number, because all replicas must count alike.
pub const FOUND_BYTES: u64 = 32;

/// A member in the area.
struct Found<'r> {
    member: &'r [u8],
    score: Score,
    /// From the centre, in metres.
    distance: f64,
}

/// The outcome of a search that stores nothing.
pub fn reply(
    held: Option<&Record>,
    search: &GeoSearch<'_>,
    mut headroom: Headroom,
) -> Result<Outcome, Failure> {
    let (options, text) = (search.options, |bytes: &[u8]| Outcome::Value(bytes.into()));
    let item = |Found { member, score, distance }| {
        if !(options.with_distance || options.with_hash || options.with_place) {
            return text(member);
        }
        let place = || Point::of_score(score).coordinates().map(Outcome::Score).into();
        let parts = [
            Some(text(member)),
            options.with_distance.then(|| text(search.unit.show(distance).as_bytes())),
            options.with_hash.then(|| Outcome::Integer(score.get() as i64)),
            options.with_place.then(|| Outcome::All(place())),
        ];
        Outcome::All(parts.into_iter().flatten().collect())
    };
    let (found, _) = find(held, search, &mut headroom)?;
    found.iter().try_for_each(|found| headroom.take_element(Kind::SortedSet, found.member))?;
    Ok(Outcome::All(found.into_iter().map(item).collect()))
}

/// The sorted set that a search stores, and the number of members that it has visited.
pub fn sorted_set(
    held: Option<&Record>,
    search: &GeoSearch<'_>,
    mut headroom: Headroom,
) -> Result<(Collection, usize), Failure> {
    let scored = |Found { member, score, distance }| match search.options.with_distance {
        true => (Score::new(distance / search.unit.metres()).unwrap_or_default(), member),
        false => (score, member),
    };
    let (found, visited) = find(held, search, &mut headroom)?;
    found.iter().try_for_each(|found| headroom.take_element(Kind::SortedSet, found.member))?;
    Ok((Collection::of_scores(found.into_iter().map(scored).collect()), visited))
}

/// The members that a search finds, and the number of those that it has visited.
fn find<'r>(
    held: Option<&'r Record>,
    search: &GeoSearch<'_>,
    headroom: &mut Headroom,
) -> Result<(Vec<Found<'r>>, usize), Failure> {
    let GeoSearch { centre, area, unit, options } = *search;
    let Some(held) = held else { return Ok((Vec::new(), 0)) };
    let set = held.collection().filter(|it| it.kind() == Kind::SortedSet);
    let set = set.ok_or(Failure::WrongType)?;
    let centre = match centre {
        Centre::At(longitude, latitude) => {
            Point { longitude: longitude.get(), latitude: latitude.get() }
        }
        Centre::Member(member) => Point::of_score(set.score(member).ok_or(Failure::NoSuchPlace)?),
    };
    let candidates = area.scores(unit, centre).into_iter().flat_map(|cell| {
        let (first, end) = (set.below(cell.start, false), set.below(cell.end, false));
        set.from(first).take(end.saturating_sub(first))
    });
    let mut visited = 0;
    let within = candidates.filter_map(|entry| {
        visited += 1;
        let score = Score::unpack(entry.second);
        let distance = area.distance_within(unit, centre, Point::of_score(score))?;
        Some(Found { member: entry.first, score, distance })
    });
    let count = options.count.and_then(|count| count.try_into().ok()).unwrap_or(usize::MAX);
    let within = within.take(if options.takes_any { count } else { usize::MAX });
    let within = within.map(|found| headroom.take(FOUND_BYTES).map(|()| found));
    let mut found = within.collect::<Result<Vec<_>, _>>()?;
    // A stable sort: members at the same distance stay in the order of their cells.
    match (options.is_sorted, options.is_reversed) {
        (false, _) => {}
        (true, false) => found.sort_by(|a, b| a.distance.total_cmp(&b.distance)),
        (true, true) => found.sort_by(|a, b| b.distance.total_cmp(&a.distance)),
    }
    found.truncate(count);
    Ok((found, visited))
}
