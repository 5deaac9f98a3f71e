//! Scalar quantization: a vector in one byte for each dimension.
//!
//! A search is bound by memory, and a code is a quarter of a FLOAT32 vector. Each code knows its
//! distance from its vector, so two codes give a true lower bound for the distance of their
//! vectors. A scan reads a vector only if that bound leaves it a chance. So the codes change no
//! result of a scan, and data that they fit badly is only slower.

use super::distance::{Vector, rounded};
use super::kernels::code_product;
use super::options::{ElementType, Metric, VectorOptions};
use crate::Error;

/// The bytes of a [`Header`], which follows the elements of a code.
const HEADER_LEN: usize = 12;

/// Outside of this range of the largest element, sums of FLOAT32 may overflow or underflow.
const MAGNITUDES: std::ops::RangeInclusive<f64> = 1e-15..=1e15;

/// A bound for the relative rounding error of a sum in `kernels`, which has some 1,060 steps of
/// 2^-24 with the most dimensions.
const ROUNDING: f64 = 1e-4;

/// The figures of a code. Its elements times `scale` are the point that stands for the vector.
#[derive(Clone, Copy)]
struct Header {
    scale: f64,
    /// The point's squared length.
    norm: f64,
    /// The vector is at most this far from the point, with a margin for all rounding. Infinite if
    /// the code says nothing.
    error: f64,
}

/// The bytes of a code.
pub fn code_len(options: &VectorOptions) -> usize {
    options.dimensions + HEADER_LEN
}

/// The code of a vector; under COSINE that of its direction.
pub fn quantize(options: &VectorOptions, vector: &Vector) -> Vec<u8> {
    let numbers = vector.numbers(options);
    // Positive floats have the order of their bits, and integers need no care for NaN.
    let largest = f64::from_bits(numbers.iter().map(|it| it.abs().to_bits()).max().unwrap_or(0));
    let mut code = Vec::with_capacity(code_len(options));
    let (mut scale, mut error) = (0.0, f64::INFINITY);
    if MAGNITUDES.contains(&largest) {
        let (steps_per_unit, mut residue) = (f64::from(i8::MAX) / largest, 0.0);
        code.extend(numbers.iter().map(|number| {
            let steps = number * steps_per_unit;
            let element = (steps + 0.5_f64.copysign(steps)) as i32;
            residue += (steps - f64::from(element)).powi(2);
            element as u8
        }));
        let unit = if options.metric == Metric::Cosine { vector.length() } else { 1.0 };
        scale = 1.0 / (steps_per_unit * unit);
        error = residue.sqrt() * scale + 2.0 * ROUNDING * vector.length() / unit;
    }
    code.resize(options.dimensions, 0);
    let squares = code_product(&code, &code).to_le_bytes();
    code.extend([(scale as f32).to_le_bytes(), squares, (error as f32).to_le_bytes()].concat());
    code
}

/// A vector for which a code holds too, in place of the one that it was made from.
pub fn approximate(options: &VectorOptions, code: &[u8]) -> Result<Vector, Error> {
    let (elements, header) = Header::split(code);
    // Only the direction counts under COSINE, and integers could not hold one of length 1.
    let scale = if options.metric == Metric::Cosine { 1.0 } else { header.scale };
    let numbers = elements.iter().map(|it| f64::from(it.cast_signed()) * scale);
    let numbers = numbers.map(|number| match options.element_type {
        ElementType::Int8 => f64::from(number.round() as i8),
        ElementType::Uint8 => f64::from(number.round() as u8),
        _ => number,
    });
    Vector::from_numbers(options, &numbers.collect::<Vec<_>>())
}

/// About the [`distance`](Vector::distance) between the vectors of two codes. `None` if one of them
/// says nothing.
#[inline]
pub fn estimate(options: &VectorOptions, a: &[u8], b: &[u8]) -> Option<f64> {
    let (a, b, product) = multiply(a, b);
    (a.error + b.error).is_finite().then(|| match options.metric {
        Metric::L2 => a.norm + b.norm - 2.0 * product,
        Metric::Cosine => (a.norm + b.norm) / 2.0 - product,
        Metric::InnerProduct => 1.0 - product,
    })
}

/// A lower bound for the [`distance`](Vector::distance) between the vectors of two codes.
#[inline]
pub fn distance_min(options: &VectorOptions, a: &[u8], b: &[u8]) -> f64 {
    let (a, b, product) = multiply(a, b);
    let bound = match options.metric {
        Metric::L2 => squared_gap(a, b, product),
        // Between two directions, the squared distance is twice the COSINE distance.
        Metric::Cosine => squared_gap(a, b, product) / 2.0 - 2.0 * ROUNDING,
        // Cauchy-Schwarz, for each of the three terms that have an error in them.
        Metric::InnerProduct => {
            1.0 - (product + a.norm.sqrt() * b.error + a.error * b.length_max())
        }
    };
    if bound.is_nan() { f64::NEG_INFINITY } else { rounded(options, bound) }
}

/// A lower bound for the [`link_distance`](Vector::link_distance) between them.
#[inline]
pub fn link_distance_min(options: &VectorOptions, a: &[u8], b: &[u8]) -> f64 {
    if options.metric != Metric::InnerProduct {
        return distance_min(options, a, b);
    }
    let (a, b, product) = multiply(a, b);
    squared_gap(a, b, product) / (a.length_max() * b.length_max()).powi(2)
}

/// The headers of two codes, and the inner product of their points.
#[inline]
fn multiply(a: &[u8], b: &[u8]) -> (Header, Header, f64) {
    let ((a_elements, a), (b_elements, b)) = (Header::split(a), Header::split(b));
    (a, b, a.scale * b.scale * f64::from(code_product(a_elements, b_elements)))
}

/// The least squared distance of two vectors, by the triangle inequality.
#[inline]
fn squared_gap(a: Header, b: Header, product: f64) -> f64 {
    let between_points = (a.norm + b.norm - 2.0 * product).max(0.0).sqrt();
    (between_points - a.error - b.error).max(0.0).powi(2)
}

impl Header {
    /// The elements and the header of a code.
    #[inline]
    fn split(code: &[u8]) -> (&[u8], Header) {
        let (elements, header) = code.split_at(code.len() - HEADER_LEN);
        let words = header.as_chunks().0;
        let scale = f64::from(f32::from_le_bytes(words[0]));
        let norm = scale * scale * f64::from(i32::from_le_bytes(words[1]));
        (elements, Header { scale, norm, error: f32::from_le_bytes(words[2]).into() })
    }

    /// The vector is no longer than this.
    #[inline]
    fn length_max(self) -> f64 {
        self.norm.sqrt() + self.error
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::rng::Rng;

    use super::super::options::Algorithm;
    use super::*;

    fn options(element_type: ElementType, metric: Metric, dimensions: usize) -> VectorOptions {
        VectorOptions { algorithm: Algorithm::Flat, element_type, dimensions, metric }
    }

    /// The lower bound and the true value of both distances.
    fn bounds(options: &VectorOptions, a: &[f64], b: &[f64]) -> [(f64, f64); 2] {
        let [a, b] = [a, b].map(|numbers| Vector::from_numbers(options, numbers).unwrap());
        let (a_code, b_code) = (quantize(options, &a), quantize(options, &b));
        [
            (distance_min(options, &a_code, &b_code), a.distance(&b, options)),
            (link_distance_min(options, &a_code, &b_code), a.link_distance(&b, options)),
        ]
    }

    fn draw(rng: &mut Rng, dimensions: usize) -> Vec<f64> {
        (0..dimensions).map(|_| rng.below(2_000_001) as f64 / 1e6 - 1.0).collect()
    }

    #[test]
    fn no_bound_exceeds_its_distance() {
        let mut rng = Rng::new(3);
        let sizes = [0.0, 1e-30, 1e-15, 1e-3, 1.0, 127.0, 6e4, 1e15, 1e30, 1e200, f64::NAN];
        for round in 0..6_000 {
            let element_type = ElementType::ALL[round % 6];
            let dimensions =
                if round < 18 { VectorOptions::DIMENSIONS_MAX } else { 1 + round % 41 };
            let options = options(element_type, Metric::ALL[round / 6 % 3], dimensions);
            let mut pick = |all: &[f64]| all[rng.below(all.len() as u64) as usize];
            // Near twins, opposites and multiples make the bounds tightest.
            let (size, factor) = (pick(&sizes), pick(&[1.0, 1.0, -1.0, 0.5, 1e-9]));
            let noise = size * pick(&[0.0, 1e-6, 1e-2, 1.0]);
            let a: Vec<f64> = draw(&mut rng, dimensions).iter().map(|it| it * size).collect();
            let b = draw(&mut rng, dimensions).into_iter().zip(&a);
            let b = b.map(|(offset, own)| own * factor + offset * noise).collect();
            let [a, b] = [a, b].map(|numbers: Vec<f64>| match element_type {
                ElementType::Int8 => numbers.iter().map(|it| f64::from(*it as i8)).collect(),
                ElementType::Uint8 => numbers.iter().map(|it| f64::from(*it as u8)).collect(),
                _ => numbers,
            });
            for (bound, distance) in bounds(&options, &a, &b) {
                assert!(bound <= distance, "round {round}: {bound} > {distance}");
            }
        }
    }

    #[test]
    fn the_bounds_of_usual_vectors_are_close() {
        let mut rng = Rng::new(4);
        let [a, b] = [(); 2].map(|()| draw(&mut rng, 384));
        let [a, b] = [a, b].map(|it| Vec::from_iter(it.iter().map(|number| number / 11.0)));
        for metric in Metric::ALL {
            for (bound, distance) in bounds(&options(ElementType::Float32, metric, 384), &a, &b) {
                assert!(bound > 0.95 * distance, "{metric:?}: {bound} for {distance}");
            }
        }
    }
}
