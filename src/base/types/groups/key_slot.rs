//! The slot of a key. It is Redis Cluster's, so that clients and proxies that compute `CLUSTER
//! KEYSLOT` agree: CRC16/XMODEM of the key, or of its hash tag, modulo 16384 (Redis Cluster
//! specification, "Key distribution model" and "Hash tags").

/// The number of slots in a Redis Cluster.
pub const SLOTS: u16 = 16_384;

/// The slot of a key as a client names it. Keys with the same hash tag share a slot.
#[inline]
pub fn key_slot(key: &[u8]) -> u16 {
    crc16(hash_tag(key).unwrap_or(key)) % SLOTS
}

/// The hash tag of a key: the bytes between its first `{` and the first `}` after it. All keys that
/// begin with `key` have that tag, too.
#[inline]
pub fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    if !has_brace(key) {
        return None;
    }
    let open = key.iter().position(|&byte| byte == b'{')?;
    let inside = &key[open + 1..];
    let close = inside.iter().position(|&byte| byte == b'}')?;
    // An empty tag, as in `{}k`, is none: the whole key counts.
    (close > 0).then(|| &inside[..close])
}

/// True if a byte of `key` is a `{`. Takes eight bytes a step: a byte of `differing` is zero where
/// the key has a `{`, and only a subtraction from a zero borrows into its top bit.
#[inline]
fn has_brace(key: &[u8]) -> bool {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    let is_among = |eight: u64| {
        let differing = eight ^ (ONES * u64::from(b'{'));
        differing.wrapping_sub(ONES) & !differing & (ONES << 7) != 0
    };
    // The last step overlaps the one before it, so that no single bytes remain.
    if let Some(&last) = key.last_chunk() {
        let (eights, _) = key.as_chunks();
        return is_among(u64::from_ne_bytes(last))
            || eights.iter().any(|&eight| is_among(u64::from_ne_bytes(eight)));
    }
    match (key.first_chunk(), key.last_chunk()) {
        (Some(&first), Some(&last)) => {
            let [first, last] = [first, last].map(u32::from_ne_bytes).map(u64::from);
            is_among(first << 32 | last)
        }
        _ => key.contains(&b'{'),
    }
}

/// CRC16/XMODEM: polynomial 0x1021, start 0, most significant bit first, no final xor. Takes eight
/// bytes a step, then four, whose table look-ups are independent of each other.
#[inline(always)] // the call would add a fifth for a short key
fn crc16(bytes: &[u8]) -> u16 {
    let (eights, rest) = bytes.as_chunks::<8>();
    let (fours, rest) = rest.as_chunks::<4>();
    let crc = fours.iter().fold(eights.iter().fold(0, crc16_step), crc16_step);
    rest.iter().fold(crc, |crc: u16, &byte| {
        let [high, low] = crc.to_be_bytes();
        u16::from_be_bytes([low, 0]) ^ CRC16[0][usize::from(high ^ byte)]
    })
}

/// The checksum after two or more further bytes.
#[inline]
fn crc16_step<const LEN: usize>(crc: u16, bytes: &[u8; LEN]) -> u16 {
    let look_up = |at: usize, byte: u8| CRC16[LEN - 1 - at][usize::from(byte)];
    let [high, low] = crc.to_be_bytes();
    let first = look_up(0, bytes[0] ^ high) ^ look_up(1, bytes[1] ^ low);
    (2..LEN).fold(first, |crc, at| crc ^ look_up(at, bytes[at]))
}

/// The contribution of a byte to the checksum, with none to seven bytes behind it.
static CRC16: [[u16; 256]; 8] = {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 * tables.len() {
            crc = if crc & 0x8000 != 0 { crc << 1 ^ 0x1021 } else { crc << 1 };
            bit += 1;
            if bit % 8 == 0 {
                tables[bit / 8 - 1][byte] = crc;
            }
        }
        byte += 1;
    }
    tables
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_crc16_xmodem() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        assert_eq!(crc16(b""), 0);
    }

    #[test]
    fn the_checksum_is_that_of_one_bit_after_the_other_at_any_length() {
        let bytes: Vec<u8> = (0..40_u8).map(|i| i.wrapping_mul(89) ^ 0x5a).collect();
        for len in 0..bytes.len() {
            let shift = |crc: u16| crc << 1 ^ if crc & 0x8000 != 0 { 0x1021 } else { 0 };
            let plain = bytes[..len]
                .iter()
                .fold(0, |crc, &byte| (0..8).fold(crc ^ u16::from(byte) << 8, |crc, _| shift(crc)));
            assert_eq!(crc16(&bytes[..len]), plain, "{len}");
        }
    }

    #[test]
    fn slots_are_those_of_redis_cluster() {
        // The slots as CLUSTER KEYSLOT of Redis 7.0.15 returns them.
        for (key, slot) in [
            ("", 0),
            ("foo", 12_182),
            ("bar", 5_061),
            ("hello", 866),
            ("somekey", 11_058),
            ("123456789", 0x31c3),
            ("{foo}.bar", 12_182),
            ("a{foo}{bar}", 12_182),
            ("foo{}{bar}", 8_363),
            ("foo{{bar}}zap", 4_015),
            ("foo{bar", 15_278),
        ] {
            assert_eq!(key_slot(key.as_bytes()), slot, "{key}");
        }
    }

    #[test]
    fn keys_with_the_same_tag_share_a_slot() {
        assert_eq!(key_slot(b"{user1000}.following"), key_slot(b"{user1000}.followers"));
        assert_eq!(key_slot(b"{user1000}.following"), key_slot(b"user1000"));
        assert_eq!(key_slot(b"foo{hash_tag}"), 2_515);
        for before in 0..20 {
            let key = format!("{:before$}{{tag}}behind", "");
            assert_eq!(key_slot(key.as_bytes()), key_slot(b"tag"), "{key}");
        }
    }

    #[test]
    fn a_brace_is_found_at_any_position_of_a_key_of_any_length() {
        for len in 0..30 {
            assert!(!has_brace(&vec![b'z'; len]), "{len}");
            for at in 0..len {
                let mut key = vec![b'z'; len];
                key[at] = b'{';
                assert!(has_brace(&key), "{at} of {len}");
            }
        }
    }

    #[test]
    fn only_the_first_tag_counts_and_only_if_it_is_not_empty() {
        assert_eq!(key_slot(b"foo{{bar}}zap"), key_slot(b"{bar"));
        assert_eq!(key_slot(b"foo{bar}{zap}"), key_slot(b"bar"));
        assert_eq!(hash_tag(b"foo{}{bar}"), None);
        assert_eq!(hash_tag(b"}foo{bar"), None);
        assert_eq!(hash_tag(b"{"), None);
    }
}
