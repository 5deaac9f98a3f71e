//! Text files in any encoding that editors and Windows save, for secrets and certificates.

/// Converts a text to UTF-8 without a byte order mark. Windows also saves UTF-16, and marks it with
/// a byte order mark.
pub fn as_utf8(bytes: Vec<u8>) -> Vec<u8> {
    let units = |read: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().skip(1).map(|unit| read(*unit)).collect();
        String::from_utf16_lossy(&units).into_bytes()
    };
    match bytes[..] {
        [0xEF, 0xBB, 0xBF, ref text @ ..] => text.to_vec(),
        [0xFF, 0xFE, ..] => units(u16::from_le_bytes),
        [0xFE, 0xFF, ..] => units(u16::from_be_bytes),
        _ => bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_no_part_of_the_text() {
        let text = "sécret\r\n";
        let units = || std::iter::once(0xFEFF).chain(text.encode_utf16());
        for saved in [
            text.as_bytes().to_vec(),
            format!("\u{FEFF}{text}").into_bytes(),
            units().flat_map(u16::to_le_bytes).collect(),
            units().flat_map(u16::to_be_bytes).collect(),
        ] {
            assert_eq!(as_utf8(saved.clone()), text.as_bytes(), "{saved:?}");
        }
        assert_eq!(as_utf8(vec![0xFF]), [0xFF]);
    }
}
