//! A vector, and the distance between two of them.

use bytes::Bytes;
use nodesync_base::values::half::{
    BFLOAT16_FRACTION_BITS, FLOAT16_FRACTION_BITS, narrow, widen_bfloat16, widen_float16,
};
use nodesync_base::values::{Allocation, PathCopy, Relocatable};

use super::kernels::{Summand, sum};
use super::options::{ElementType, Metric, VectorOptions};
use crate::Error;

/// About the allocation in which `Bytes` counts its clones.
const HANDLE_BYTES: usize = 64;

/// A vector that fits the options of its field.
#[derive(Clone, Debug, Default)]
pub struct Vector {
    /// The elements, as a blob has them.
    elements: Bytes,
    /// Their squared norm. Normalizing them for COSINE instead would round the narrow types badly.
    norm: f64,
    /// True if the elements are those in a record, and so take no memory of their own.
    is_shared: bool,
}

impl PartialEq for Vector {
    fn eq(&self, other: &Vector) -> bool {
        self.elements == other.elements
    }
}

impl Relocatable for Vector {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Vector> {
        if self.is_shared {
            return None;
        }
        walk.leaf(self, |it| Allocation::of(it.bytes()), || self.unshared())
    }
}

impl Vector {
    /// The vector in a query's parameter.
    ///
    /// # Errors
    /// The blob has another length than the field's vectors.
    pub fn from_blob(options: &VectorOptions, blob: &[u8]) -> Result<Vector, Error> {
        Vector::new(options, Bytes::copy_from_slice(blob), false)
    }

    /// The vector in a hash field, whose record `blob` shares.
    ///
    /// # Errors
    /// The blob has another length than the field's vectors.
    pub fn from_shared_blob(options: &VectorOptions, blob: Bytes) -> Result<Vector, Error> {
        Vector::new(options, blob, true)
    }

    fn new(options: &VectorOptions, elements: Bytes, is_shared: bool) -> Result<Vector, Error> {
        let (len, expected) = (elements.len(), options.blob_len());
        if len != expected {
            return Err(Error::new(format!(
                "Could not add vector with blob size {len} (expected size {expected})"
            )));
        }
        let norm = sum(Summand::Product, options.element_type, &elements, &elements);
        Ok(Vector { elements, norm, is_shared })
    }

    /// The vector in a JSON array. Each number is rounded to the nearest float of the field's type.
    ///
    /// # Errors
    /// The array has another length than the field's vectors, or an integer type lacks a number.
    pub fn from_numbers(options: &VectorOptions, numbers: &[f64]) -> Result<Vector, Error> {
        let (len, expected) = (numbers.len(), options.dimensions);
        if len != expected {
            return Err(Error::new(format!(
                "Invalid vector length. Expected {expected}, got {len}"
            )));
        }
        let mut blob = Vec::with_capacity(options.blob_len());
        for (at, &number) in numbers.iter().enumerate() {
            match options.element_type {
                ElementType::Float32 => blob.extend((number as f32).to_le_bytes()),
                ElementType::Float64 => blob.extend(number.to_le_bytes()),
                ElementType::Float16 => {
                    blob.extend(narrow(number, FLOAT16_FRACTION_BITS).to_le_bytes());
                }
                ElementType::BFloat16 => {
                    blob.extend(narrow(number, BFLOAT16_FRACTION_BITS).to_le_bytes());
                }
                ElementType::Int8 if f64::from(number as i8) == number => {
                    blob.push((number as i8).cast_unsigned());
                }
                ElementType::Uint8 if f64::from(number as u8) == number => blob.push(number as u8),
                ElementType::Int8 | ElementType::Uint8 => {
                    return Err(Error::new(format!("Invalid vector element at index {at}")));
                }
            }
        }
        Vector::new(options, blob.into(), false)
    }

    /// True if it keeps a record in memory.
    pub fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// A copy that keeps no record in memory.
    pub(super) fn unshared(&self) -> Vector {
        let elements = Bytes::copy_from_slice(&self.elements);
        Vector { elements, norm: self.norm, is_shared: false }
    }

    /// The same vector with equal elements at another address.
    pub(super) fn with_elements(&self, elements: Bytes) -> Vector {
        Vector { elements, ..*self }
    }

    /// About the bytes that it has allocated.
    pub(super) fn memory(&self) -> usize {
        HANDLE_BYTES + if self.is_shared { 0 } else { self.elements.len() }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.elements
    }

    pub(super) fn length(&self) -> f64 {
        self.norm.sqrt()
    }

    /// The values of its elements.
    pub(super) fn numbers(&self, options: &VectorOptions) -> Vec<f64> {
        fn read<const SIZE: usize, T: Into<f64>>(
            blob: &[u8],
            read: impl Fn([u8; SIZE]) -> T,
        ) -> Vec<f64> {
            blob.as_chunks().0.iter().map(|bytes| read(*bytes).into()).collect()
        }
        match options.element_type {
            ElementType::Float32 => read(&self.elements, f32::from_le_bytes),
            ElementType::Float64 => read(&self.elements, f64::from_le_bytes),
            ElementType::Float16 => read(&self.elements, widen_float16),
            ElementType::BFloat16 => read(&self.elements, widen_bfloat16),
            ElementType::Int8 => read(&self.elements, i8::from_le_bytes),
            ElementType::Uint8 => read(&self.elements, u8::from_le_bytes),
        }
    }

    /// The distance to another vector of the same field, as an index reports it. It is symmetric,
    /// and never NaN.
    #[inline]
    pub fn distance(&self, other: &Vector, options: &VectorOptions) -> f64 {
        let sum = |summand| sum(summand, options.element_type, &self.elements, &other.elements);
        let distance = match options.metric {
            Metric::L2 => sum(Summand::SquaredDifference),
            Metric::InnerProduct => 1.0 - sum(Summand::Product),
            Metric::Cosine => 1.0 - cosine(sum(Summand::Product), self.norm, other.norm),
        };
        // NaN has no rank, and its sign differs between processors. Such a vector comes last.
        if distance.is_nan() { f64::INFINITY } else { rounded(options, distance) }
    }

    /// The distance by which an HNSW graph chooses its links. It is never NaN.
    ///
    /// Under IP a few long vectors are nearest to all others, and their lists would overflow. So
    /// links follow the L2 distance after the map from x to x / |x|^2, which gathers the long
    /// vectors in the middle: Zhou et al., "Möbius transformation for fast inner product search on
    /// graph".
    #[inline]
    pub(super) fn link_distance(&self, other: &Vector, options: &VectorOptions) -> f64 {
        if options.metric != Metric::InnerProduct {
            return self.distance(other, options);
        }
        let (a, b) = (&self.elements, &other.elements);
        let distance = sum(Summand::SquaredDifference, options.element_type, a, b);
        let distance = distance / (self.norm * other.norm);
        if distance.is_nan() { f64::INFINITY } else { distance }
    }
}

/// Redis reports the distances of all types but FLOAT64 as FLOAT32. Further digits would be noise.
#[inline]
pub fn rounded(options: &VectorOptions, distance: f64) -> f64 {
    if options.element_type == ElementType::Float64 { distance } else { f64::from(distance as f32) }
}

#[inline]
fn cosine(product: f64, a_norm: f64, b_norm: f64) -> f64 {
    // One root gives exactly 1 for equal vectors. Two roots serve where the product leaves the
    // range of an f64.
    let squares = a_norm * b_norm;
    let norms = if squares.is_normal() { squares.sqrt() } else { a_norm.sqrt() * b_norm.sqrt() };
    if norms == 0.0 {
        // A zero vector has no direction. It counts as orthogonal to every vector.
        0.0
    } else if norms.is_finite() {
        (product / norms).clamp(-1.0, 1.0)
    } else {
        f64::NAN
    }
}

#[cfg(test)]
mod tests {
    use super::super::options::Algorithm;
    use super::*;

    fn options(element_type: ElementType, metric: Metric, dimensions: usize) -> VectorOptions {
        VectorOptions { algorithm: Algorithm::Flat, element_type, dimensions, metric }
    }

    fn between(element_type: ElementType, metric: Metric, a: &[f64], b: &[f64]) -> f64 {
        let options = options(element_type, metric, a.len());
        let [a, b] = [a, b].map(|numbers| Vector::from_numbers(&options, numbers).unwrap());
        a.distance(&b, &options)
    }

    #[test]
    fn every_type_follows_the_definitions() {
        for element_type in ElementType::ALL {
            let shift = if element_type == ElementType::Uint8 { 0.0 } else { 6.0 };
            let a: Vec<f64> = (0..77).map(|at| f64::from(at * 7 % 13) - shift).collect();
            let b: Vec<f64> = (0..77).map(|at| f64::from(at * 5 % 11) - shift).collect();
            let dot = |a: &[f64], b: &[f64]| a.iter().zip(b).map(|(x, y)| x * y).sum::<f64>();
            let (aa, ab, bb) = (dot(&a, &a), dot(&a, &b), dot(&b, &b));
            assert_eq!(between(element_type, Metric::L2, &a, &b), aa - 2.0 * ab + bb);
            assert_eq!(between(element_type, Metric::InnerProduct, &a, &b), 1.0 - ab);
            let cosine = between(element_type, Metric::Cosine, &a, &b);
            assert!((cosine - (1.0 - ab / (aa * bb).sqrt())).abs() < 1e-7);
            assert_eq!(between(element_type, Metric::Cosine, &a, &a), 0.0);
        }
    }

    #[test]
    fn odd_vectors_have_a_defined_distance() {
        let far = f64::INFINITY;
        for element_type in &ElementType::ALL[..4] {
            let to =
                |a: [f64; 2]| Metric::ALL.map(|it| between(*element_type, it, &a, &[3.0, 4.0]));
            assert_eq!(to([0.0, 0.0]), [25.0, 1.0, 1.0]);
            assert_eq!(to([f64::NAN, 1.0]), [far, far, far]);
            assert_eq!(to([far, 1.0]), [far, -far, far]);
        }
        let cosine = |size: f64| between(ElementType::Float64, Metric::Cosine, &[size], &[-size]);
        assert_eq!([cosine(1e150), cosine(1e-150)], [2.0, 2.0]);
    }

    #[test]
    fn misfits_are_refused() {
        let int8 = options(ElementType::Int8, Metric::L2, 2);
        let refusal = |numbers: &[f64]| Vector::from_numbers(&int8, numbers).unwrap_err().0;
        assert_eq!(refusal(&[1.0]), "Invalid vector length. Expected 2, got 1");
        assert_eq!(refusal(&[-128.0, 128.0]), "Invalid vector element at index 1");
        assert_eq!(refusal(&[0.5, 1.0]), "Invalid vector element at index 0");
        let uint8 = options(ElementType::Uint8, Metric::L2, 1);
        assert!(Vector::from_numbers(&uint8, &[-1.0]).is_err());
        let error = Vector::from_blob(&int8, b"abc").unwrap_err();
        assert_eq!(error.0, "Could not add vector with blob size 3 (expected size 2)");
    }
}
