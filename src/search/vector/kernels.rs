//! The sums over two vectors, on the vector instructions that the processor has.
//!
//! All nodes must report the same distance, and the sum of floats depends on its order. So the
//! source fixes the order: a constant number of partial sums, which are then added pairwise. Rust
//! neither reorders floats nor fuses a multiplication with an addition, so a wider register only
//! holds more of these sums at once.

use std::ops::{Add, Mul, Sub};

use multiversion::multiversion;
use multiversion::target::match_target;
use nodesync_base::values::half::{widen_bfloat16, widen_float16};

use super::options::ElementType;

/// The number of partial sums. They fill four AVX registers, which hides the latency of additions.
/// Another number changes the last bits of distances, so nodes of two versions would disagree.
const LANES: usize = 32;

/// The contribution of two elements to a sum.
#[derive(Clone, Copy)]
pub enum Summand {
    Product,
    SquaredDifference,
}

/// The sum of `summand` over two blobs of one length.
///
/// AVX2 outruns memory already, so there is no variant for AVX-512. NEON needs none either: every
/// 64-bit ARM processor has it.
#[multiversion(targets("x86_64+avx2+f16c"))]
pub fn sum(summand: Summand, element_type: ElementType, a: &[u8], b: &[u8]) -> f64 {
    match_target! {
        "x86_64+avx2+f16c" => {
            #[cfg(not(target_feature = "f16c"))]
            if element_type == ElementType::Float16 {
                return x86::float16_sum(summand, a, b).into();
            }
        },
        _ => {},
    }
    portable_sum(summand, element_type, a, b)
}

/// The inner product of the elements of two codes, which are from -127 to 127.
#[multiversion(targets("x86_64+avx2+f16c"))]
pub fn code_product(a: &[u8], b: &[u8]) -> i32 {
    let (a_blocks, a_rest) = a.as_chunks::<LANES>();
    let (b_blocks, b_rest) = b.as_chunks::<LANES>();
    let portable = |a, b| integer_sum(Summand::Product, a, b, |byte| byte.cast_signed().into());
    match_target! {
        "x86_64+avx2+f16c" => {
            #[cfg(not(target_feature = "f16c"))]
            if !a_blocks.is_empty() {
                return x86::code_product(a_blocks, b_blocks) + portable(a_rest, b_rest);
            }
        },
        _ => {},
    }
    portable(a_blocks.as_flattened(), b_blocks.as_flattened()) + portable(a_rest, b_rest)
}

/// Asks for memory without waiting for it. The processor's own prefetch neither
/// foresees a jump nor crosses a page of 4 KB. Stable Rust has this instruction only for x86.
#[multiversion(targets("x86_64+avx2+f16c"))]
pub fn prefetch<T>(items: &[T]) {
    match_target! {
        "x86_64+avx2+f16c" => {
            #[cfg(not(target_feature = "f16c"))]
            x86::prefetch(items);
        },
        _ => {},
    }
    // The other variants do nothing with it.
    _ = items;
}

/// The body of every variant. It must be inlined to be compiled for the variant's instructions.
#[inline(always)]
fn portable_sum(summand: Summand, element_type: ElementType, a: &[u8], b: &[u8]) -> f64 {
    match element_type {
        ElementType::Float32 => float_sum(summand, a, b, f32::from_le_bytes).into(),
        ElementType::Float64 => float_sum(summand, a, b, f64::from_le_bytes),
        ElementType::Float16 => float_sum(summand, a, b, widen_float16).into(),
        ElementType::BFloat16 => float_sum(summand, a, b, widen_bfloat16).into(),
        ElementType::Int8 => integer_sum(summand, a, b, |byte| byte.cast_signed().into()).into(),
        ElementType::Uint8 => integer_sum(summand, a, b, i16::from).into(),
    }
}

#[inline(always)]
fn float_sum<F, const SIZE: usize>(
    summand: Summand,
    a: &[u8],
    b: &[u8],
    read: impl Fn([u8; SIZE]) -> F,
) -> F
where
    F: Copy + Default + Add<Output = F> + Sub<Output = F> + Mul<Output = F>,
{
    match summand {
        Summand::Product => sum_in_lanes(a, b, |x, y| read(x) * read(y)),
        Summand::SquaredDifference => sum_in_lanes(a, b, |x, y| {
            let difference = read(x) - read(y);
            difference * difference
        }),
    }
}

#[inline(always)]
fn sum_in_lanes<F: Copy + Default + Add<Output = F>, const SIZE: usize>(
    a: &[u8],
    b: &[u8],
    summand: impl Fn([u8; SIZE], [u8; SIZE]) -> F,
) -> F {
    let (a_blocks, a_rest) = a.as_chunks::<SIZE>().0.as_chunks::<LANES>();
    let (b_blocks, b_rest) = b.as_chunks::<SIZE>().0.as_chunks::<LANES>();
    let mut lanes = [F::default(); LANES];
    for (a, b) in a_blocks.iter().zip(b_blocks) {
        for lane in 0..LANES {
            lanes[lane] = lanes[lane] + summand(a[lane], b[lane]);
        }
    }
    // A short vector leaves only zeros in the lanes.
    if !a_blocks.is_empty() {
        for width in [16, 8, 4, 2, 1] {
            for lane in 0..width {
                lanes[lane] = lanes[lane] + lanes[lane + width];
            }
        }
    }
    a_rest.iter().zip(b_rest).fold(lanes[0], |sum, (&x, &y)| sum + summand(x, y))
}

/// Integer sums are exact, so the compiler may choose their order. The limit of dimensions keeps
/// them from overflowing.
#[inline(always)]
fn integer_sum(summand: Summand, a: &[u8], b: &[u8], read: impl Fn(u8) -> i16) -> i32 {
    let pairs = a.iter().zip(b).map(|(&x, &y)| (read(x), read(y)));
    match summand {
        Summand::Product => pairs.map(|(x, y)| i32::from(x) * i32::from(y)).sum(),
        Summand::SquaredDifference => pairs.map(|(x, y)| i32::from(x - y).pow(2)).sum(),
    }
}

/// The jobs for which the compiler does not find the instructions by itself.
///
/// A build for one processor (`-C target-cpu`) goes without them. It has no variants, and safe code
/// may call these functions only from a variant. Its distances are the same.
#[cfg(all(target_arch = "x86_64", not(target_feature = "f16c")))]
mod x86 {
    use std::arch::x86_64::*;

    use super::{LANES, Summand, widen_float16};

    /// The processor fetches the rest of a longer vector by itself.
    const PREFETCH_BYTES_MAX: usize = 8192;

    const CACHE_LINE_BYTES: usize = 64;

    #[target_feature(enable = "sse")]
    #[inline]
    pub fn prefetch<T>(items: &[T]) {
        let items = &items[..items.len().min(PREFETCH_BYTES_MAX / size_of::<T>())];
        for line in items.chunks(CACHE_LINE_BYTES / size_of::<T>()) {
            _mm_prefetch::<_MM_HINT_T0>(line.as_ptr().cast());
        }
    }

    /// Multiplies 32 pairs with one instruction. That takes one unsigned factor, so the sign of `a`
    /// moves to `b`. Without -128, neither that nor the sum of two products overflows.
    #[target_feature(enable = "avx2")]
    #[inline]
    pub fn code_product(a: &[[u8; LANES]], b: &[[u8; LANES]]) -> i32 {
        let load = |block: &[u8; LANES]| {
            let word = |at: usize| i64::from_le_bytes(block.as_chunks().0[at]);
            _mm256_set_epi64x(word(3), word(2), word(1), word(0))
        };
        let mut eight = _mm256_setzero_si256();
        for (a, b) in a.iter().zip(b) {
            let (a, b) = (load(a), load(b));
            let pairs = _mm256_maddubs_epi16(_mm256_abs_epi8(a), _mm256_sign_epi8(b, a));
            eight = _mm256_add_epi32(eight, _mm256_madd_epi16(pairs, _mm256_set1_epi16(1)));
        }
        let upper = _mm256_extracti128_si256::<1>(eight);
        let four = _mm_add_epi32(_mm256_castsi256_si128(eight), upper);
        let two = _mm_add_epi32(four, _mm_unpackhi_epi64(four, four));
        _mm_cvtsi128_si32(two) + _mm_extract_epi32::<1>(two)
    }

    /// Adds in the order of `sum_in_lanes`, but widens eight elements with one instruction.
    #[target_feature(enable = "avx2,f16c")]
    pub fn float16_sum(summand: Summand, a: &[u8], b: &[u8]) -> f32 {
        let widen = |bytes: [u8; 16]| {
            let bits = i128::from_le_bytes(bytes);
            _mm256_cvtph_ps(_mm_set_epi64x((bits >> 64) as i64, bits as i64))
        };
        let (a_blocks, a_rest) = a.as_chunks::<{ 2 * LANES }>();
        let (b_blocks, b_rest) = b.as_chunks::<{ 2 * LANES }>();
        let mut lanes = [_mm256_setzero_ps(); LANES / 8];
        for (a, b) in a_blocks.iter().zip(b_blocks) {
            for (at, lanes) in lanes.iter_mut().enumerate() {
                let (x, y) = (widen(a.as_chunks().0[at]), widen(b.as_chunks().0[at]));
                let summands = match summand {
                    Summand::Product => _mm256_mul_ps(x, y),
                    Summand::SquaredDifference => {
                        _mm256_mul_ps(_mm256_sub_ps(x, y), _mm256_sub_ps(x, y))
                    }
                };
                *lanes = _mm256_add_ps(*lanes, summands);
            }
        }
        let sixteen = [_mm256_add_ps(lanes[0], lanes[2]), _mm256_add_ps(lanes[1], lanes[3])];
        let eight = _mm256_add_ps(sixteen[0], sixteen[1]);
        let four = _mm_add_ps(_mm256_castps256_ps128(eight), _mm256_extractf128_ps::<1>(eight));
        let two = _mm_add_ps(four, _mm_movehl_ps(four, four));
        let mut sum = _mm_cvtss_f32(_mm_add_ss(two, _mm_movehdup_ps(two)));
        for (&x, &y) in a_rest.as_chunks().0.iter().zip(b_rest.as_chunks().0) {
            let (x, y) = (widen_float16(x), widen_float16(y));
            sum += match summand {
                Summand::Product => x * y,
                Summand::SquaredDifference => (x - y) * (x - y),
            };
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::rng::Rng;
    use xxhash_rust::xxh3::Xxh3;

    use super::super::options::VectorOptions;
    use super::*;

    /// Elements of similar size, so that the order of a sum shows in its last bits.
    fn blob(rng: &mut Rng, element_type: ElementType, dimensions: usize) -> Vec<u8> {
        let mut bytes: Vec<u8> =
            (0..dimensions * element_type.size()).map(|_| rng.bits() as u8).collect();
        for element in bytes.chunks_mut(element_type.size()) {
            if let [_, .., sign_and_exponent] = element {
                *sign_and_exponent = *sign_and_exponent & 0x80 | 0x3f;
            }
        }
        bytes
    }

    #[test]
    fn all_variants_and_processors_agree_bit_for_bit() {
        let (mut rng, mut digest) = (Rng::new(1), Xxh3::new());
        for element_type in ElementType::ALL {
            for dimensions in (1..=70).chain([384, 1001]) {
                let [a, b] = [(); 2].map(|()| blob(&mut rng, element_type, dimensions));
                for summand in [Summand::Product, Summand::SquaredDifference] {
                    let bits = sum(summand, element_type, &a, &b).to_bits();
                    assert_eq!(bits, portable_sum(summand, element_type, &a, &b).to_bits());
                    assert_eq!(bits, sum(summand, element_type, &b, &a).to_bits());
                    digest.update(&bits.to_le_bytes());
                }
            }
        }
        // The constant compares this processor and this build with all others.
        assert_eq!(digest.digest(), 9_082_009_463_097_191_019);
    }

    #[test]
    fn the_product_of_codes_is_that_of_their_integers() {
        let mut rng = Rng::new(2);
        for dimensions in (1..=70).chain([VectorOptions::DIMENSIONS_MAX]) {
            let mut draw = |_| [-127, -1, 0, 5, 127_i8][rng.below(5) as usize].cast_unsigned();
            let [a, b] = [(); 2].map(|()| Vec::from_iter((0..dimensions).map(&mut draw)));
            for b in [&a, &b] {
                let expected = sum(Summand::Product, ElementType::Int8, &a, b);
                assert_eq!(f64::from(code_product(&a, b)), expected);
            }
        }
    }

    #[test]
    fn all_variants_read_every_float16_alike() {
        let one = [[0x00, 0x3c]; LANES].concat();
        let mut blob = [0; 2 * LANES];
        for bits in 0..=u16::MAX {
            blob[..2].copy_from_slice(&bits.to_le_bytes());
            let read = sum(Summand::Product, ElementType::Float16, &blob, &one) as f32;
            let expected = widen_float16(bits.to_le_bytes());
            assert!(read == expected || read.is_nan() && expected.is_nan(), "{bits:x}");
        }
    }

    #[test]
    fn the_longest_integer_vectors_do_not_overflow() {
        let [zeros, ones] = [0, 255].map(|byte| vec![byte; VectorOptions::DIMENSIONS_MAX]);
        let largest = (255 * 255 * VectorOptions::DIMENSIONS_MAX) as f64;
        assert_eq!(sum(Summand::Product, ElementType::Uint8, &ones, &ones), largest);
        assert_eq!(sum(Summand::SquaredDifference, ElementType::Uint8, &zeros, &ones), largest);
    }
}
