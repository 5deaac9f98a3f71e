//! Shapes, and the relations between them. A polygon is the area of its shell without those of its
//! holes, so each relation follows from those of single rings.

use std::cmp::Ordering;

use super::bounds::{Bounds, Window};
use super::point::{CoordinateSystem, Vertex};
use super::ring::{Ring, invalid};
use super::wkt::{self, Wkt};
use crate::{Budget, Error};

/// The relation of a document's shape to that of a query. FT.EXPLAIN shows the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Relation {
    Contains = 1,
    Within,
    Disjoint,
    Intersects,
}

impl Relation {
    /// Each relation with its word in a query.
    pub const ALL: [(&str, Relation); 4] = [
        ("WITHIN", Relation::Within),
        ("CONTAINS", Relation::Contains),
        ("INTERSECTS", Relation::Intersects),
        ("DISJOINT", Relation::Disjoint),
    ];
}

/// A point or a polygon. Each method fails when its budget ends.
pub struct Shape {
    system: CoordinateSystem,
    figure: Figure,
}

enum Figure {
    Point(Vertex),
    Polygon(Polygon),
}

struct Polygon {
    shell: Ring,
    holes: Vec<Ring>,
}

impl Shape {
    /// Reads well-known text, and checks the shape. The budget holds its memory.
    pub fn parse(
        text: &[u8],
        system: CoordinateSystem,
        budget: &mut Budget<'_>,
    ) -> Result<Shape, Error> {
        let shape = Shape::parse_valid(text, system, budget)?;
        if let Figure::Polygon(polygon) = &shape.figure {
            polygon.check(budget)?;
        }
        Ok(shape)
    }

    /// Reads a text that [`Shape::parse`] has accepted before.
    pub fn parse_valid(
        text: &[u8],
        system: CoordinateSystem,
        budget: &mut Budget<'_>,
    ) -> Result<Shape, Error> {
        let figure = match wkt::parse(text, system, budget)? {
            Wkt::Point(point) => Figure::Point(point),
            Wkt::Polygon(lines) => {
                let mut rings = Vec::new();
                for line in lines {
                    rings.push(Ring::new(system, line, budget)?);
                }
                Figure::Polygon(Polygon { shell: rings.swap_remove(0), holes: rings })
            }
        };
        Ok(Shape { system, figure })
    }

    /// Its key in an index.
    pub fn key(&self, budget: &mut Budget<'_>) -> Result<u128, Error> {
        Ok(self.bounds(budget)?.key(self.system))
    }

    /// The keys of all shapes that it may meet.
    pub fn window(&self, budget: &mut Budget<'_>) -> Result<Window, Error> {
        Ok(Window::around(&self.bounds(budget)?, self.system))
    }

    /// True if it has this relation to another shape.
    pub fn relates(
        &self,
        relation: Relation,
        other: &Shape,
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        use {Figure::*, Relation::*};
        Ok(match (&self.figure, relation, &other.figure) {
            (_, Contains, _) => other.relates(Within, self, budget)?,
            (_, Disjoint, _) => !self.relates(Intersects, other, budget)?,
            // As in Redis, a point does not even contain itself.
            (_, Within, Point(_)) => false,
            (Point(point), Within, Polygon(polygon)) => polygon.locate(point, budget)?.is_gt(),
            (Polygon(own), Within, Polygon(other)) => own.is_within(other, budget)?,
            (Point(own), Intersects, Point(other)) => own.xyz == other.xyz,
            (Point(point), Intersects, Polygon(polygon))
            | (Polygon(polygon), Intersects, Point(point)) => {
                polygon.locate(point, budget)?.is_ge()
            }
            (Polygon(own), Intersects, Polygon(other)) => {
                other.meets_line(&own.shell, budget)? || own.meets_line(&other.shell, budget)?
            }
        })
    }

    fn bounds(&self, budget: &mut Budget<'_>) -> Result<Bounds, Error> {
        match &self.figure {
            Figure::Point(point) => Ok(Bounds::of_edge(self.system, [point, point])),
            Figure::Polygon(polygon) => polygon.shell.bounds(budget),
        }
    }
}

impl Polygon {
    /// Rings may touch each other in single points.
    fn check(&self, budget: &mut Budget<'_>) -> Result<(), Error> {
        for ring in self.holes.iter().chain([&self.shell]) {
            if !ring.is_simple(budget)? {
                return Err(invalid("Geometry has invalid self-intersections"));
            }
        }
        for (at, hole) in self.holes.iter().enumerate() {
            let course = hole.course_in(&self.shell, budget)?;
            if course.leaves || course.follows {
                return Err(invalid("a hole is not inside of the outer ring"));
            }
            for other in &self.holes[..at] {
                let course = hole.course_in(other, budget)?;
                if course.enters || course.follows || other.is_within(hole, budget)? {
                    return Err(invalid("two holes overlap"));
                }
            }
        }
        Ok(())
    }

    /// `Greater` if a point lies inside, `Equal` on a ring, and `Less` outside or in a hole.
    fn locate(&self, point: &Vertex, budget: &mut Budget<'_>) -> Result<Ordering, Error> {
        let mut side = self.shell.locate(point, budget)?;
        for hole in &self.holes {
            side = side.min(hole.locate(point, budget)?.reverse());
        }
        Ok(side)
    }

    fn is_within(&self, other: &Polygon, budget: &mut Budget<'_>) -> Result<bool, Error> {
        if !self.shell.is_within(&other.shell, budget)? {
            return Ok(false);
        }
        // Each hole of the other must lie beside this shell, or within one of these holes.
        for hole in &other.holes {
            let mut is_spared = !self.shell.course_in(hole, budget)?.enters
                && !hole.is_within(&self.shell, budget)?;
            for own in &self.holes {
                is_spared = is_spared || hole.is_within(own, budget)?;
            }
            if !is_spared {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// True if it shares a point with the line of a ring.
    fn meets_line(&self, ring: &Ring, budget: &mut Budget<'_>) -> Result<bool, Error> {
        let course = ring.course_in(&self.shell, budget)?;
        if course.touches || course.leaves {
            return Ok(course.touches);
        }
        for hole in &self.holes {
            let course = ring.course_in(hole, budget)?;
            if course.touches || course.enters {
                return Ok(course.touches);
            }
        }
        Ok(true)
    }
}
