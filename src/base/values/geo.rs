//! Places on the Earth as scores of a sorted set, in Redis's form: a geohash of 52 bits.
//!
//! Replicas store what a search finds, and the distances. So sines and cosines come from `libm`,
//! whose results are the same on all machines, and not from the system's C library.

use std::f64::consts::PI;
use std::ops::Range;

use super::Score;
use crate::codec::borrowed_form;

/// The radius of Redis's Earth, which is a sphere, in metres.
const EARTH_RADIUS: f64 = 6_372_797.560_856;

/// Half of the equator on the Mercator map, in metres.
const HALF_EQUATOR: f64 = 20_037_726.37;

/// The map ends at these degrees, on both sides of zero (EPSG:3857).
const LONGITUDE_MAX: f64 = 180.0;
const LATITUDE_MAX: f64 = 85.051_128_78;

/// The bits of each coordinate in a score.
const BITS_MAX: u32 = 26;

const RADIANS_IN_DEGREE: f64 = PI / 180.0;

/// A place, in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Point {
    pub longitude: f64,
    pub latitude: f64,
}

/// A unit of distances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Unit {
    Metres,
    Kilometres,
    Feet,
    Miles,
}

borrowed_form!(enum Unit { 0 Metres, 1 Kilometres, 2 Feet, 3 Miles });

/// An area around a point, in any [`Unit`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Area {
    Circle {
        radius: Score,
    },
    Rectangle {
        width: Score,
        height: Score,
    },
    /// Longitudes and latitudes. As in Valkey, its edges are straight lines on a flat map.
    Polygon {
        vertices: Vec<[Score; 2]>,
    },
}

borrowed_form!(enum Area {
    0 Circle { radius }, 1 Rectangle { width, height }, 2 Polygon { vertices }
});

/// A cell of a grid that halves the map `bits` times in each direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cell {
    column: u32,
    row: u32,
    bits: u32,
}

/// The edges of a part of the map, in degrees.
struct Edges {
    west: f64,
    east: f64,
    south: f64,
    north: f64,
}

impl Unit {
    /// All units.
    pub const ALL: [Unit; 4] = [Unit::Metres, Unit::Kilometres, Unit::Feet, Unit::Miles];

    /// The unit that Redis calls so, in upper or lower case.
    pub fn named(name: &[u8]) -> Option<Unit> {
        let is_named = |own: &&str| name.eq_ignore_ascii_case(own.as_bytes());
        ["m", "km", "ft", "mi"].iter().position(is_named).map(|at| Unit::ALL[at])
    }

    /// Its length in metres.
    pub fn metres(self) -> f64 {
        [1.0, 1000.0, 0.3048, 1609.34][self as usize]
    }

    /// A distance in this unit, as replies show it.
    pub fn show(self, metres: f64) -> String {
        format!("{:.4}", metres / self.metres())
    }
}

impl Point {
    /// True if a score can hold it. The poles are not on the map.
    pub fn is_on_map(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    /// The score of a member at this place.
    pub fn score(self) -> Score {
        Cell::of(self, BITS_MAX, LATITUDE_MAX).scores().start
    }

    /// The place of a member: the middle of its cell. Any score is some place, as in Redis.
    pub fn of_score(score: Score) -> Point {
        let hash = (score.get() as i64).cast_unsigned();
        let cell = Cell { column: even_bits(hash >> 1), row: even_bits(hash), bits: BITS_MAX };
        let Edges { west, east, south, north } = cell.edges();
        Point {
            longitude: ((west + east) / 2.0).clamp(-LONGITUDE_MAX, LONGITUDE_MAX),
            latitude: ((south + north) / 2.0).clamp(-LATITUDE_MAX, LATITUDE_MAX),
        }
    }

    /// The place with this longitude and latitude.
    pub fn at([longitude, latitude]: [Score; 2]) -> Point {
        Point { longitude: longitude.get(), latitude: latitude.get() }
    }

    /// The centre of a polygon: the direction of the sum of its vertices as unit vectors.
    pub fn centre_of(vertices: &[[Score; 2]]) -> Point {
        let (mut x, mut y, mut z) = (0.0_f64, 0.0_f64, 0.0_f64);
        for vertex in vertices {
            let Point { longitude, latitude } = Point::at(*vertex);
            x += cosine(latitude) * cosine(longitude);
            y += cosine(latitude) * libm::sin(longitude * RADIANS_IN_DEGREE);
            z += libm::sin(latitude * RADIANS_IN_DEGREE);
        }
        Point {
            longitude: libm::atan2(y, x) / RADIANS_IN_DEGREE,
            latitude: libm::atan2(z, (x * x + y * y).sqrt()) / RADIANS_IN_DEGREE,
        }
    }

    /// True if a ray from here to the east crosses an odd number of a polygon's edges.
    fn is_in_polygon(self, vertices: &[[Score; 2]]) -> bool {
        let Some(mut to) = vertices.last().copied().map(Point::at) else { return false };
        let mut is_inside = false;
        for vertex in vertices {
            let from = Point::at(*vertex);
            if (from.latitude > self.latitude) != (to.latitude > self.latitude) {
                let (width, height) = (to.longitude - from.longitude, to.latitude - from.latitude);
                let crossing = width * (self.latitude - from.latitude) / height + from.longitude;
                is_inside ^= self.longitude < crossing;
            }
            to = from;
        }
        is_inside
    }

    /// Its coordinates as a reply shows them.
    pub fn coordinates(self) -> [Score; 2] {
        [self.longitude, self.latitude].map(|degrees| Score::new(degrees).unwrap_or_default())
    }

    /// The standard geohash, whose map reaches the poles. Its last letter is always `0`.
    pub fn geohash(self) -> [u8; 11] {
        const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let hash = Cell::of(self, BITS_MAX, 90.0).hash();
        std::array::from_fn(|at| match at {
            10 => LETTERS[0],
            _ => LETTERS[(hash >> (47 - 5 * at) & 31) as usize],
        })
    }

    /// The distance to another place in metres, by the haversine formula.
    pub fn distance(self, other: Point) -> f64 {
        let half_sine = |from: f64, to: f64| {
            libm::sin((to * RADIANS_IN_DEGREE - from * RADIANS_IN_DEGREE) / 2.0)
        };
        let across = half_sine(self.longitude, other.longitude);
        if across == 0.0 {
            return self.distance_north(other);
        }
        let along = half_sine(self.latitude, other.latitude);
        let cosines = cosine(self.latitude) * cosine(other.latitude);
        let haversine = along * along + cosines * across * across;
        // Rounding may take it above 1 for opposite places.
        2.0 * EARTH_RADIUS * libm::asin(haversine.min(1.0).sqrt())
    }

    /// The distance between the latitudes of two places, in metres.
    fn distance_north(self, other: Point) -> f64 {
        let radians = other.latitude * RADIANS_IN_DEGREE - self.latitude * RADIANS_IN_DEGREE;
        EARTH_RADIUS * radians.abs()
    }
}

impl Area {
    /// The distance of a place from the centre in metres, if the area holds the place.
    pub fn distance_within(&self, unit: Unit, centre: Point, place: Point) -> Option<f64> {
        let metres = |length: Score| length.get() * unit.metres();
        match *self {
            Area::Circle { radius } => {
                Some(centre.distance(place)).filter(|distance| *distance <= metres(radius))
            }
            Area::Rectangle { width, height } => {
                // The width counts at the latitude of the place.
                let beside = Point { latitude: place.latitude, ..centre };
                let is_within = place.distance_north(centre) <= metres(height) / 2.0
                    && place.distance(beside) <= metres(width) / 2.0;
                is_within.then(|| centre.distance(place))
            }
            Area::Polygon { ref vertices } => {
                place.is_in_polygon(vertices).then(|| centre.distance(place))
            }
        }
    }

    /// The scores of the cells that cover it: that of the centre, and up to eight neighbours. Cells
    /// and their order are Redis's, because a search without ASC or DESC shows that order.
    pub fn scores(&self, unit: Unit, mut centre: Point) -> Vec<Range<Score>> {
        let metres = unit.metres();
        let (wanted, reach) = match self {
            Area::Circle { radius } => {
                let radius = radius.get() * metres;
                (Edges::around(centre, radius, radius), radius)
            }
            Area::Rectangle { width, height } => {
                let (width, height) = (width.get() / 2.0, height.get() / 2.0);
                let reach = (width * width + height * height).sqrt();
                (Edges::around(centre, width * metres, height * metres), reach * metres)
            }
            Area::Polygon { vertices } => {
                // The centre of a wide polygon near a pole may be off the map, and have no cell.
                centre.latitude = centre.latitude.clamp(-LATITUDE_MAX, LATITUDE_MAX - 1e-9);
                let edges = Edges::of_polygon(vertices);
                let reach = edges.farthest_corner(centre);
                (edges, reach)
            }
        };
        let bits = bits_for(reach, centre.latitude);
        let mut cell = Cell::of(centre, bits, LATITUDE_MAX);
        let falls_short = cell.beside(0, 1).edges().north < wanted.north
            || cell.beside(0, -1).edges().south > wanted.south
            || cell.beside(1, 0).edges().east < wanted.east
            || cell.beside(-1, 0).edges().west > wanted.west;
        if falls_short && bits > 1 {
            cell = Cell::of(centre, bits - 1, LATITUDE_MAX);
        }
        let own = cell.edges();
        let mut scores = Vec::new();
        let steps = [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];
        for (east, north) in steps {
            let is_beyond = north < 0 && own.south < wanted.south
                || north > 0 && own.north > wanted.north
                || east < 0 && own.west < wanted.west
                || east > 0 && own.east > wanted.east;
            // In the coarsest grid the neighbours on both sides are the same cell.
            let range = cell.beside(east, north).scores();
            if (cell.bits == 1 || !is_beyond) && !scores.contains(&range) {
                scores.push(range);
            }
        }
        scores
    }
}

impl Edges {
    /// The bounding box of a polygon.
    fn of_polygon(vertices: &[[Score; 2]]) -> Edges {
        let (mut west, mut east) = (LONGITUDE_MAX, -LONGITUDE_MAX);
        let (mut south, mut north) = (LATITUDE_MAX, -LATITUDE_MAX);
        for [longitude, latitude] in vertices {
            (west, east) = (west.min(longitude.get()), east.max(longitude.get()));
            (south, north) = (south.min(latitude.get()), north.max(latitude.get()));
        }
        Edges { west, east, south, north }
    }

    /// The distance from a place to the farthest corner, in metres.
    fn farthest_corner(&self, from: Point) -> f64 {
        let corner = |longitude, latitude| from.distance(Point { longitude, latitude });
        let side = |longitude| corner(longitude, self.south).max(corner(longitude, self.north));
        side(self.west).max(side(self.east))
    }

    /// The edges at these distances from a place, in metres.
    fn around(centre: Point, half_width: f64, half_height: f64) -> Edges {
        let degrees = half_height / EARTH_RADIUS / RADIANS_IN_DEGREE;
        let (south, north) = (centre.latitude - degrees, centre.latitude + degrees);
        // Degrees of longitude are shortest at the edge that is nearer to its pole.
        let polar = if centre.latitude < 0.0 { south } else { north };
        let degrees = half_width / EARTH_RADIUS / cosine(polar) / RADIANS_IN_DEGREE;
        Edges { west: centre.longitude - degrees, east: centre.longitude + degrees, south, north }
    }
}

impl Cell {
    /// The cell of a place, on a map that ends at `latitude_max`.
    fn of(place: Point, bits: u32, latitude_max: f64) -> Cell {
        let number =
            |degrees: f64, max: f64| ((degrees + max) / (2.0 * max) * f64::from(1 << bits)) as u32;
        let column = number(place.longitude, LONGITUDE_MAX);
        Cell { column, row: number(place.latitude, latitude_max), bits }
    }

    /// The cell so many steps away. The map wraps around at its edges.
    fn beside(self, east: i32, north: i32) -> Cell {
        let step = |number: u32, by: i32| match by {
            0 => number,
            _ => number.wrapping_add_signed(by) % (1 << self.bits),
        };
        Cell { column: step(self.column, east), row: step(self.row, north), bits: self.bits }
    }

    fn edges(self) -> Edges {
        let edge = |number: f64, max: f64| -max + number / f64::from(1 << self.bits) * (2.0 * max);
        let (column, row) = (f64::from(self.column), f64::from(self.row));
        Edges {
            west: edge(column, LONGITUDE_MAX),
            east: edge(column + 1.0, LONGITUDE_MAX),
            south: edge(row, LATITUDE_MAX),
            north: edge(row + 1.0, LATITUDE_MAX),
        }
    }

    /// The bits of column and row in turn.
    fn hash(self) -> u64 {
        let spread = |number: u32| (0..32).map(move |at| u64::from(number >> at & 1) << (2 * at));
        spread(self.column).sum::<u64>() << 1 | spread(self.row).sum::<u64>()
    }

    /// The scores of all places in it.
    fn scores(self) -> Range<Score> {
        let score = |hash: u64| Score::new((hash << (2 * (BITS_MAX - self.bits))) as f64);
        let (start, end) = (score(self.hash()), score(self.hash().wrapping_add(1)));
        start.unwrap_or_default()..end.unwrap_or_default()
    }
}

/// The bits 0, 2, 4, … of a number, side by side.
fn even_bits(number: u64) -> u32 {
    let mut bits = number & 0x5555_5555_5555_5555;
    bits = (bits | bits >> 1) & 0x3333_3333_3333_3333;
    bits = (bits | bits >> 2) & 0x0f0f_0f0f_0f0f_0f0f;
    bits = (bits | bits >> 4) & 0x00ff_00ff_00ff_00ff;
    bits = (bits | bits >> 8) & 0x0000_ffff_0000_ffff;
    (bits | bits >> 16) as u32
}

/// The bits of a grid whose cells are about as wide as a circle with this radius in metres.
fn bits_for(radius: f64, latitude: f64) -> u32 {
    let doubled = std::iter::successors(Some(radius), |radius| Some(radius * 2.0));
    let doublings = doubled.take(32).take_while(|radius| *radius < HALF_EQUATOR).count() as u32;
    // Cells get narrow towards the poles.
    let fewer = 1 + u32::from(latitude.abs() > 66.0) + u32::from(latitude.abs() > 80.0);
    doublings.saturating_sub(fewer).clamp(1, BITS_MAX)
}

fn cosine(degrees: f64) -> f64 {
    libm::cos(degrees * RADIANS_IN_DEGREE)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PALERMO: Point = Point { longitude: 13.361389, latitude: 38.115556 };
    const CATANIA: Point = Point { longitude: 15.087269, latitude: 37.502669 };

    #[test]
    fn places_have_the_scores_and_distances_of_redis() {
        assert_eq!(PALERMO.score().get(), 3_479_099_956_230_698.0);
        let [palermo, catania] = [PALERMO, CATANIA].map(|place| Point::of_score(place.score()));
        assert_eq!(&palermo.geohash(), b"sqc8b49rny0");
        assert_eq!(Unit::Kilometres.show(palermo.distance(catania)), "166.2742");
    }

    /// GEOSEARCHSTORE stores distances. If a new version of `libm` changes one bit, replicas of two
    /// builds differ.
    #[test]
    fn distances_never_change() {
        let place =
            |at: i32| Point { longitude: f64::from(at) * 0.36, latitude: f64::from(at % 85) };
        let bits = (-500..500).map(|at| PALERMO.distance(place(at)).to_bits());
        assert_eq!(bits.fold(0, u64::wrapping_add), 6_528_071_386_730_856_109);
    }

    proptest! {
        #[test]
        fn the_cells_of_a_circle_hold_its_places(
            centre in (-179.0..179.0, -80.0..80.0),
            step in (-1.0..1.0, -1.0..1.0),
            scale in prop::sample::select(vec![1.0, 0.01, 0.000_1]),
        ) {
            let ((longitude, latitude), (east, north)): ((f64, f64), (f64, f64)) = (centre, step);
            let centre = Point { longitude, latitude };
            let (longitude, latitude) = (longitude + east * scale, latitude + north * scale);
            let score = Point { longitude, latitude }.score();
            let radius = Score::new(centre.distance(Point::of_score(score)) + 0.1).unwrap();
            let cells = Area::Circle { radius }.scores(Unit::Metres, centre);
            let cells = cells.iter().map(|cell| cell.start.get()..cell.end.get());
            prop_assert_eq!(cells.filter(|cell| cell.contains(&score.get())).count(), 1);
        }

        #[test]
        fn any_numbers_are_some_place_and_area(numbers in any::<[f64; 4]>()) {
            let [score, longitude, width, height] =
                numbers.map(|it| Score::new(it).unwrap_or_default());
            prop_assert!(Point::of_score(score).is_on_map());
            let centre = Point { longitude: longitude.get(), latitude: score.get() };
            Area::Rectangle { width, height }.scores(Unit::Miles, centre);
            let polygon = Area::Polygon { vertices: vec![[width, height], [longitude, score]] };
            polygon.scores(Unit::Metres, centre);
            polygon.distance_within(Unit::Metres, centre, Point::of_score(score));
        }
    }
}
