//! A closed line of a polygon, and the area that it encloses.

use std::cmp::Ordering;

use super::bounds::Bounds;
use super::point::{CoordinateSystem, Vertex, Xyz, dot, minus};
use crate::{Budget, Error};

/// The work of comparing two edges.
const EDGE_WORK: u64 = 8;

/// The most steps toward the centre of a ring on the sphere.
const CENTRE_STEPS_MAX: usize = 256;

pub fn invalid(reason: &str) -> Error {
    Error::new(format!("invalid geometry: {reason}"))
}

/// A ring whose area lies to the left of its edges.
pub struct Ring {
    system: CoordinateSystem,
    vertices: Vec<Vertex>,
    /// A binary tree of boxes: node `n` covers `2n` and `2n + 1`. The second half are the edges.
    tree: Vec<Bounds>,
    /// On the sphere, the centre of a hemisphere that holds the ring and its area.
    centre: Xyz,
}

/// Where the line of a ring runs, seen from the area of another ring.
#[derive(Default)]
pub struct Course {
    pub enters: bool,
    pub leaves: bool,
    /// The lines share a stretch, …
    pub follows: bool,
    /// … or at least a point.
    pub touches: bool,
}

impl Course {
    fn note(&mut self, side: Ordering) {
        self.enters |= side.is_gt();
        self.leaves |= side.is_lt();
        self.follows |= side.is_eq();
    }
}

impl Ring {
    /// The ring through these points, in either direction. The last may repeat the first.
    pub fn new(
        system: CoordinateSystem,
        mut vertices: Vec<Vertex>,
        budget: &mut Budget<'_>,
    ) -> Result<Ring, Error> {
        vertices.dedup_by_key(|it| it.xyz);
        let first = vertices.first().map(|it| it.xyz);
        vertices.pop_if(|last| Some(last.xyz) == first);
        let len = vertices.len();
        if len < 3 {
            return Err(invalid("Geometry has too few points"));
        }
        let is_flat = system == CoordinateSystem::Flat;
        let centre = if is_flat { [0.0; 3] } else { find_centre(&vertices, budget)? };
        // The ring is convex at an outermost vertex, so its turn there shows its direction.
        let reach = |at: usize| {
            let offset = minus(vertices[at].xyz, centre);
            if is_flat { offset } else { [dot(offset, offset); 3] }
        };
        let at = (1..len).fold(0, |best, at| if reach(at) > reach(best) { at } else { best });
        let [before, corner, after] = [len - 1, 0, 1].map(|step| &vertices[(at + step) % len]);
        if system.side(before, corner, after).is_lt() {
            vertices.reverse();
        }
        let mut ring = Ring { system, vertices, tree: budget.list(2 * len)?, centre };
        ring.tree.resize(2 * len, Bounds::default());
        for node in (1..2 * len).rev() {
            ring.tree[node] = match node.checked_sub(len) {
                Some(edge) => Bounds::of_edge(system, ring.edge(edge)),
                None => ring.tree[2 * node].union(&ring.tree[2 * node + 1]),
            };
        }
        Ok(ring)
    }

    /// A box around its area.
    pub fn bounds(&self, budget: &mut Budget<'_>) -> Result<Bounds, Error> {
        let mut bounds = self.tree[1];
        // An area on the sphere bulges beyond the box of its line only around the end of an axis.
        for axis in Vertex::AXES.iter().filter(|_| self.system == CoordinateSystem::Spherical) {
            if self.locate(axis, budget)?.is_gt() {
                bounds = bounds.union(&Bounds::of_edge(self.system, [axis, axis]));
            }
        }
        Ok(bounds)
    }

    /// True if it neither crosses nor touches itself. All other answers rely on that.
    pub fn is_simple(&self, budget: &mut Budget<'_>) -> Result<bool, Error> {
        let (len, mut is_simple) = (self.vertices.len(), true);
        for own in 0..len {
            let mut check = |other: usize| {
                let (edge, other_edge) = (self.edge(own), self.edge(other));
                is_simple &= other == own
                    || other == (own + 1) % len
                    || !self.system.crosses(edge, other_edge)
                        && !self.system.is_on(other_edge[0], edge);
            };
            budget.spend(self.visit(1, &|it| it.meets(&self.tree[len + own]), &mut check))?;
            if !is_simple {
                break;
            }
        }
        Ok(is_simple)
    }

    /// `Greater` if a point lies in its area, `Equal` on its line, and `Less` outside.
    pub fn locate(&self, point: &Vertex, budget: &mut Budget<'_>) -> Result<Ordering, Error> {
        let (system, [x, y, _]) = (self.system, point.xyz);
        // Count the edges that a ray crosses. On the sphere it follows a meridian to the opposite
        // point, which is outside because it is in the other hemisphere.
        let (toward, normal, level) = match system {
            CoordinateSystem::Flat => (None, [0.0, 1.0, 0.0], y),
            _ if dot(self.centre, point.xyz) <= 0.0 => return Ok(Ordering::Less),
            _ if point.is_pole() => (Some(Vertex::AXES[0]), [0.0, 1.0, 0.0], 0.0),
            _ => (Some(Vertex::AXES[5]), [y, -x, 0.0], 0.0),
        };
        let is_left = |vertex: &Vertex| match &toward {
            Some(toward) => system.side(point, toward, vertex).is_gt(),
            None => vertex.xyz[1] > y,
        };
        let (mut is_on_line, mut side) = (false, Ordering::Less);
        let mut count = |edge: usize| {
            let [a, b] = self.edge(edge);
            is_on_line |= system.is_on(point, [a, b]);
            let ends_left = is_left(b);
            if is_left(a) != ends_left && system.side(a, b, point).is_gt() == ends_left {
                side = side.reverse();
            }
        };
        budget.spend(self.visit(1, &|it| it.meets_plane(normal, level), &mut count))?;
        Ok(if is_on_line { Ordering::Equal } else { side })
    }

    /// Where its line runs, seen from the area of `other`.
    pub fn course_in(&self, other: &Ring, budget: &mut Budget<'_>) -> Result<Course, Error> {
        let (system, len, mut course) = (self.system, self.vertices.len(), Course::default());
        let mut near = budget.list(len)?;
        budget.spend(self.visit(1, &|it| it.meets(&other.tree[1]), &mut |own| near.push(own)))?;
        // The line changes sides only where it meets the other, so look where it goes from there.
        for own in near {
            let [a, b] = self.edge(own);
            let mut meet = |edge: usize| {
                let ([c, d], [_, e]) = (other.edge(edge), other.edge(edge + 1));
                if system.crosses([a, b], [c, d]) {
                    (course.enters, course.leaves) = (true, true);
                }
                if d.xyz != b.xyz && system.is_on(d, [a, b]) {
                    let (before, after) = (system.side(c, d, b), system.side(d, e, b));
                    let is_convex = system.side(c, d, e).is_ge();
                    course.note(if is_convex { before.min(after) } else { before.max(after) });
                }
                if a.xyz != c.xyz && a.xyz != d.xyz && system.is_on(a, [c, d]) {
                    course.note(system.side(c, d, b));
                }
            };
            budget.spend(other.visit(1, &|it| it.meets(&self.tree[len + own]), &mut meet))?;
        }
        course.touches = course.enters || course.leaves || course.follows;
        if !course.touches {
            course.note(other.locate(&self.vertices[0], budget)?);
        }
        Ok(course)
    }

    /// True if its area is a part of the other's.
    pub fn is_within(&self, other: &Ring, budget: &mut Budget<'_>) -> Result<bool, Error> {
        Ok(!self.course_in(other, budget)?.leaves)
    }

    fn edge(&self, at: usize) -> [&Vertex; 2] {
        [at, at + 1].map(|at| &self.vertices[at % self.vertices.len()])
    }

    /// Calls `see` for each edge below a node whose box is wanted. Returns the work.
    fn visit(
        &self,
        node: usize,
        wants: &dyn Fn(&Bounds) -> bool,
        see: &mut dyn FnMut(usize),
    ) -> u64 {
        match node.checked_sub(self.vertices.len()) {
            _ if !wants(&self.tree[node]) => 1,
            Some(edge) => {
                see(edge);
                EDGE_WORK
            }
            None => 1 + self.visit(2 * node, wants, see) + self.visit(2 * node + 1, wants, see),
        }
    }
}

/// The centre of a hemisphere that holds all vertices. Gilbert's algorithm moves toward the point
/// of their convex hull that is nearest to the origin.
fn find_centre(vertices: &[Vertex], budget: &mut Budget<'_>) -> Result<Xyz, Error> {
    let mut centre = vertices[0].xyz;
    for _ in 0..CENTRE_STEPS_MAX {
        budget.spend(vertices.len() as u64)?;
        let all = vertices.iter().map(|it| (dot(centre, it.xyz), it.xyz));
        let Some((product, farthest)) = all.min_by(|a, b| a.0.total_cmp(&b.0)) else { break };
        if product > 1e-9 {
            return Ok(centre);
        }
        let away = minus(centre, farthest);
        let share = dot(centre, away) / dot(away, away);
        centre = minus(centre, away.map(|it| it * share));
    }
    Err(invalid("a SPHERICAL polygon must lie well within one hemisphere"))
}
