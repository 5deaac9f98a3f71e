//! The index of a NUMERIC or GEO field: all values in order, and a column by document.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use nodesync_base::values::geo::Point;
use nodesync_base::values::{Score, relocatable};
use roaring::RoaringBitmap;

use crate::document::geohash_of;
use crate::query::{Circle, NumericRange};
use crate::shared::{DocumentId, SharedMap, SharedVec, Union};
use crate::{Budget, Error};

/// In the column, for documents with no value and with several. No number has these marks.
const NONE: u64 = 0;
const SEVERAL: u64 = 1;

/// A look into the column costs as much as this many entries of a scan.
const ENTRIES_PER_LOOKUP: usize = 2;

/// The work of one distance on the sphere.
const DISTANCE_WORK: u64 = 10;

/// The bits of each coordinate in a geohash.
const GEOHASH_BITS: u32 = 26;

/// A value in a document. Without padding it has 12 bytes instead of 16.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(4))]
struct Entry {
    mark: u64,
    id: DocumentId,
}

/// The values of one field, each as its [`Score::mark`].
#[derive(Clone, Default)]
pub struct NumberIndex {
    entries: SharedMap<Entry, ()>,
    column: SharedVec<u64>,
}

relocatable!(plain Entry);
relocatable!(struct NumberIndex { entries, column });

/// What the column knows of a document.
pub enum Cell {
    Empty,
    One(u64),
    Several,
}

impl NumberIndex {
    /// The number of values.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn memory(&self) -> usize {
        self.entries.memory() + self.column.memory()
    }

    pub fn replace(&mut self, id: DocumentId, old: &[Score], new: &[Score]) {
        old.iter().for_each(|it| _ = self.entries.remove(&Entry { mark: it.mark(), id }));
        new.iter().for_each(|it| _ = self.entries.insert(Entry { mark: it.mark(), id }, ()));
        *self.column.entry(id as usize) = match new {
            [] => NONE,
            [only] => only.mark(),
            _ => SEVERAL,
        };
    }

    /// The marks of all values with their documents, in order.
    pub fn iter(&self) -> impl Iterator<Item = (u64, DocumentId)> {
        self.entries.iter().map(|(entry, ())| (entry.mark, entry.id))
    }

    /// Appends a value. False if it is no number, or out of order.
    pub fn push(&mut self, mark: u64, id: DocumentId) -> bool {
        let cell = self.column.entry(id as usize);
        *cell = if *cell == NONE { mark } else { SEVERAL };
        Score::of_mark(mark).is_some() && self.entries.push(Entry { mark, id }, ())
    }

    #[inline]
    pub fn cell(&self, id: DocumentId) -> Cell {
        match self.column.get(id as usize).copied().unwrap_or(NONE) {
            NONE => Cell::Empty,
            SEVERAL => Cell::Several,
            mark => Cell::One(mark),
        }
    }

    /// A rough number of the values in a range.
    pub fn estimate(&self, range: &NumericRange) -> usize {
        self.estimate_marks(&marks(range))
    }

    /// The documents of `within` that have a value in a range.
    pub fn in_range(
        &self,
        range: &NumericRange,
        within: Option<&RoaringBitmap>,
        budget: &mut Budget<'_>,
    ) -> Result<RoaringBitmap, Error> {
        self.find(&[marks(range)], within, budget, |_, _| Ok(true))
    }

    /// The documents of `within` that have a place in a circle.
    pub fn in_circle(
        &self,
        &Circle { centre, radius, unit }: &Circle,
        within: Option<&RoaringBitmap>,
        budget: &mut Budget<'_>,
    ) -> Result<RoaringBitmap, Error> {
        let metres = radius * unit.metres();
        self.find(&cells(centre, metres), within, budget, |mark, budget| {
            budget.spend(DISTANCE_WORK)?;
            let geohash = Score::of_mark(mark).unwrap_or_default();
            Ok(centre.distance(Point::of_score(geohash)) <= metres)
        })
    }

    fn estimate_marks(&self, marks: &RangeInclusive<u64>) -> usize {
        let rank = |mark, id| self.entries.estimate_rank(&Entry { mark, id });
        rank(*marks.end(), DocumentId::MAX).saturating_sub(rank(*marks.start(), 0))
    }

    fn find(
        &self,
        ranges: &[RangeInclusive<u64>],
        within: Option<&RoaringBitmap>,
        budget: &mut Budget<'_>,
        accepts: impl Fn(u64, &mut Budget<'_>) -> Result<bool, Error>,
    ) -> Result<RoaringBitmap, Error> {
        let mut found = Union::default();
        let scanned: usize = ranges.iter().map(|marks| self.estimate_marks(marks)).sum();
        // Few candidates are looked up in the column, unless one of them has several values.
        let mut needs_scan =
            within.is_none_or(|it| it.len() as usize * ENTRIES_PER_LOOKUP > scanned);
        for id in within.filter(|_| !needs_scan).into_iter().flatten() {
            budget.spend(1)?;
            match self.cell(id) {
                Cell::One(mark) if ranges.iter().any(|marks| marks.contains(&mark)) => {
                    if accepts(mark, budget)? {
                        found.add(id);
                    }
                }
                Cell::One(_) | Cell::Empty => {}
                Cell::Several => {
                    needs_scan = true;
                    break;
                }
            }
        }
        if !needs_scan {
            return Ok(found.finish());
        }
        for marks in ranges {
            let entries = self.entries.iter_from(&Entry { mark: *marks.start(), id: 0 });
            for (entry, ()) in entries.take_while(|(entry, ())| entry.mark <= *marks.end()) {
                budget.spend(1)?;
                if accepts(entry.mark, budget)? {
                    found.add(entry.id);
                }
            }
        }
        Ok(found.finish_within(within))
    }
}

/// The marks of the cells of the geohash grid that cover a circle. The nine cells of GEOSEARCH miss
/// places when a circle reaches over a pole, and they cover up to ten times the area.
fn cells(centre: Point, metres: f64) -> Vec<RangeInclusive<u64>> {
    let origin = Point { longitude: 0.0, latitude: 0.0 };
    // A little more, against rounding.
    let half_height = 1.001 * metres / origin.distance(Point { latitude: 1.0, ..origin });
    let polar = centre.latitude.abs() + half_height;
    let half_width = if polar < 90.0 { half_height / libm::cos(polar.to_radians()) } else { 180.0 };
    let (east, north) = (half_width.min(180.0) / 2.0, half_height.min(180.0) / 2.0);
    // No cell is smaller than these steps, so a lattice of five by five points meets each cell of
    // the circle's bounding box. The map is a little more than 170 degrees high.
    let bits = ((360.0 / east).min(170.0 / north) as u64).max(1).ilog2().min(GEOHASH_BITS);
    let cell_len = 1 << (2 * (GEOHASH_BITS - bits));
    let steps = [-2.0, -1.0, 0.0, 1.0, 2.0];
    let lattice = steps.into_iter().flat_map(|x| steps.map(|y| (x * east, y * north)));
    let starts = lattice.map(|(east, north)| {
        let longitude = (centre.longitude + east + 180.0).rem_euclid(360.0) - 180.0;
        let geohash = geohash_of(Point { longitude, latitude: centre.latitude + north });
        geohash.get() as u64 / cell_len * cell_len
    });
    let mark = |geohash: u64| Score::new(geohash as f64).unwrap_or_default().mark();
    let starts = BTreeSet::from_iter(starts).into_iter();
    starts.map(|start| mark(start)..=mark(start + cell_len - 1)).collect()
}

fn marks(range: &NumericRange) -> RangeInclusive<u64> {
    // The marks of the infinities are far from both ends of `u64`.
    let mark = |number| Score::new(number).unwrap_or_default().mark();
    mark(range.min) + u64::from(range.excludes_min)
        ..=mark(range.max) - u64::from(range.excludes_max)
}
