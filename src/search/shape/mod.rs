//! The points and polygons of GEOSHAPE fields, in a plane or on a sphere.
//!
//! | file | holds |
//! |---|---|
//! | `point` | the two coordinate systems, and their exact predicates |
//! | `bounds` | bounding boxes, and their order in an index |
//! | `ring` | one closed line, and where a point or another ring lies |
//! | `relations` | shapes, their validity, and the four relations |
//! | `wkt` | their text |
//!
//! The crate `robust` has the exact arithmetic. It is the kernel of the crate `geo`, whose own
//! relations do not serve here. Their time can grow with the product of the shapes' edges, and no
//! time-out can interrupt them. They also know no sphere, and a projection into their plane rounds
//! a point on a meridian off the border that follows this meridian.

mod bounds;
mod point;
mod relations;
mod ring;
#[cfg(test)]
mod tests;
mod wkt;

pub use bounds::Window;
pub use point::CoordinateSystem;
pub use relations::{Relation, Shape};
