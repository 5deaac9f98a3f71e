//! Floats of 16 bits. Stable Rust has no such type.

/// The bits of a FLOAT16's fraction.
pub const FLOAT16_FRACTION_BITS: u32 = 10;

/// The bits of a BFLOAT16's fraction.
pub const BFLOAT16_FRACTION_BITS: u32 = 7;

/// The value of a FLOAT16. The compiler turns the branches into selections, so loops over this
/// function run on vector instructions.
#[inline(always)]
pub fn widen_float16(bytes: [u8; 2]) -> f32 {
    let bits = u32::from(u16::from_le_bytes(bytes));
    // The biases of the two exponents differ by 112.
    let rebiased = ((bits & 0x7fff) << 13) + (112 << 23);
    let magnitude = if bits & 0x7c00 == 0 {
        // A subnormal number counts units of 2^-24.
        (bits & 0x3ff) as f32 / 16_777_216.0
    } else if bits & 0x7c00 == 0x7c00 {
        f32::from_bits(rebiased | 0x7f80_0000)
    } else {
        f32::from_bits(rebiased)
    };
    f32::from_bits(magnitude.to_bits() | (bits & 0x8000) << 16)
}

/// The value of a BFLOAT16.
#[inline(always)]
pub fn widen_bfloat16(bytes: [u8; 2]) -> f32 {
    f32::from_bits(u32::from(u16::from_le_bytes(bytes)) << 16)
}

/// The nearest 16-bit float with this many bits of fraction. Ties go to the even one, and too large
/// a number becomes infinite.
pub fn narrow(number: f64, fraction_bits: u32) -> u16 {
    let infinity = 0x7fff >> fraction_bits << fraction_bits;
    if number.is_nan() {
        return 0x7fff;
    }
    let exponent_min = 2 - (1 << (14 - fraction_bits));
    // Subnormal numbers share the smallest exponent.
    let exponent = ((number.abs().to_bits() >> 52) as i32 - 1023).max(exponent_min);
    let units = libm::scalbn(number.abs(), fraction_bits as i32 - exponent).round_ties_even();
    // The units include the leading one. It carries into the exponent, and so does rounding up.
    let below = ((exponent - exponent_min) as u32) << fraction_bits;
    let magnitude = below.saturating_add(units as u32).min(infinity) as u16;
    magnitude | u16::from(number.is_sign_negative()) << 15
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_values_are_read() {
        let known = [(0x3c00, 1.0), (0xc000, -2.0), (0x7bff, 65504.0), (1, 2f32.powi(-24))];
        for (bits, value) in known {
            assert_eq!(widen_float16(u16::to_le_bytes(bits)), value);
        }
        assert_eq!(widen_float16([0x00, 0xfc]), f32::NEG_INFINITY);
        assert!(widen_float16([0x00, 0x7e]).is_nan());
        assert_eq!(widen_bfloat16([0x49, 0x40]), 3.140625);
    }

    #[test]
    fn every_value_is_kept_and_every_tie_goes_to_even() {
        let check = |widen: fn([u8; 2]) -> f32, fraction_bits, infinity: u16| {
            let widen = |bits: u16| widen(bits.to_le_bytes());
            for bits in 0..infinity {
                let (low, high) = (f64::from(widen(bits)), f64::from(widen(bits + 1)));
                assert_eq!(narrow(low, fraction_bits), bits);
                assert_eq!(narrow(-low, fraction_bits), bits | 0x8000);
                if high.is_finite() {
                    let tie = low.midpoint(high);
                    assert_eq!(narrow(tie.next_down(), fraction_bits), bits);
                    assert_eq!(narrow(tie, fraction_bits), bits + bits % 2);
                    assert_eq!(narrow(tie.next_up(), fraction_bits), bits + 1);
                }
            }
            assert_eq!(narrow(1e39, fraction_bits), infinity);
            assert_eq!(narrow(f64::INFINITY, fraction_bits), infinity);
            assert!(widen(narrow(f64::NAN, fraction_bits)).is_nan());
        };
        check(widen_float16, FLOAT16_FRACTION_BITS, 0x7c00);
        check(widen_bfloat16, BFLOAT16_FRACTION_BITS, 0x7f80);
    }
}
