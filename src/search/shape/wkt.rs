//! Points and polygons in well-known text: `POINT(1 2)`, `POLYGON((0 0, 0 9, 9 0, 0 0), (hole))`.

use super::point::{CoordinateSystem, Vertex};
use super::ring::invalid;
use crate::words::{parse_number, quoted};
use crate::{Budget, Error};

/// The most vertices of a shape, …
const VERTICES_MAX: usize = 32_768;

/// … and the most rings. Each hole is compared with each other one.
const RINGS_MAX: usize = 1024;

/// The memory of a vertex, with its boxes.
const VERTEX_BYTES: usize = 176;

/// The coordinates in a text.
pub enum Wkt {
    Point(Vertex),
    /// There is at least one ring.
    Polygon(Vec<Vec<Vertex>>),
}

/// Reads a text. The budget holds the memory of its shape.
pub fn parse(text: &[u8], system: CoordinateSystem, budget: &mut Budget<'_>) -> Result<Wkt, Error> {
    budget.spend(20 + text.len() as u64)?;
    let mut reader = WktReader { rest: text, system };
    let shape = if reader.accept("POINT") {
        reader.expect("(")?;
        Wkt::Point(reader.vertex()?)
    } else if reader.accept("POLYGON") {
        reader.expect("(")?;
        Wkt::Polygon(reader.rings(budget)?)
    } else {
        return Err(Error::new("unknown geometry type"));
    };
    reader.expect(")")?;
    if reader.rest.trim_ascii().is_empty() { Ok(shape) } else { Err(reader.expected("the end")) }
}

struct WktReader<'a> {
    rest: &'a [u8],
    system: CoordinateSystem,
}

impl WktReader<'_> {
    fn rings(&mut self, budget: &mut Budget<'_>) -> Result<Vec<Vec<Vertex>>, Error> {
        let (mut rings, mut count) = (Vec::new(), 0);
        while rings.is_empty() || self.accept(",") {
            self.expect("(")?;
            let mut ring = Vec::new();
            while ring.is_empty() || self.accept(",") {
                count += 1;
                if count > VERTICES_MAX || rings.len() == RINGS_MAX {
                    return Err(Error::new(format!(
                        "a shape is limited to {VERTICES_MAX} vertices in {RINGS_MAX} rings"
                    )));
                }
                budget.hold(VERTEX_BYTES)?;
                budget.push(&mut ring, self.vertex()?)?;
            }
            self.expect(")")?;
            rings.push(ring);
        }
        Ok(rings)
    }

    fn vertex(&mut self) -> Result<Vertex, Error> {
        let (x, y) = (self.number()?, self.number()?);
        self.system.vertex(x, y).ok_or_else(|| invalid(&format!("{x:?} {y:?} is out of range")))
    }

    fn number(&mut self) -> Result<f64, Error> {
        self.rest = self.rest.trim_ascii_start();
        let is_part = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
        let (digits, rest) = self.rest.split_at(self.rest.iter().take_while(is_part).count());
        let number = parse_number(digits).ok_or_else(|| self.expected("a number"))?;
        self.rest = rest;
        Ok(number)
    }

    fn accept(&mut self, word: &str) -> bool {
        self.rest = self.rest.trim_ascii_start();
        let start = self.rest.get(..word.len());
        let is_next = start.is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()));
        if is_next {
            self.rest = &self.rest[word.len()..];
        }
        is_next
    }

    fn expect(&mut self, sign: &str) -> Result<(), Error> {
        if self.accept(sign) { Ok(()) } else { Err(self.expected(&format!("'{sign}'"))) }
    }

    fn expected(&self, wanted: &str) -> Error {
        Error::new(format!("Expected {wanted} at '{}'", quoted(self.rest)))
    }
}
