//! The checks that the tests of all sketches share.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::values::{CommandWords, ValueType};

pub fn encoded(sketch: &impl ValueType) -> Vec<u8> {
    let mut bytes = Vec::new();
    sketch.encode(&mut |piece| bytes.extend_from_slice(piece));
    bytes
}

/// The length and a hash of the encoding, and the digest. Snapshots hold the encoding, and replicas
/// compare the digest.
pub fn pinned(sketch: &impl ValueType) -> (usize, u64, u64) {
    let bytes = encoded(sketch);
    (bytes.len(), xxh3_64_with_seed(&bytes, 0), sketch.digest())
}

/// Checks that a sketch comes back from its encoding and from its commands.
pub fn assert_round_trips<T: ValueType>(sketch: &T) {
    let bytes = encoded(sketch);
    assert_eq!(bytes.len(), sketch.encoded_len());
    assert!(sketch.memory() as u64 <= T::memory_bound(bytes.len() as u64));
    assert!(sketch.count() <= bytes.len() / 2);
    let owned = |words: CommandWords<'_>| words.into_iter().map(Vec::from).collect();
    let commands: Vec<Vec<Vec<u8>>> = sketch.rewrite(b"k", 0).map(owned).collect();
    for from in 0..=commands.len() {
        assert!(sketch.rewrite(b"k", from).map(owned).eq(commands[from..].to_vec()));
    }
    let replay = |built, command: &Vec<_>| {
        let built = T::replay(built, command).unwrap();
        // A snapshot may be taken between two chunks.
        assert_eq!(T::decode(&encoded(&built)).as_ref(), Ok(&built));
        Some(built)
    };
    let replayed = commands.iter().fold(None, replay).unwrap();
    for copy in [T::decode(&bytes).unwrap(), replayed] {
        assert_eq!(&copy, sketch);
        assert!(encoded(&copy) == bytes);
        assert_eq!((copy.digest(), copy.memory()), (sketch.digest(), sketch.memory()));
    }
}

/// Checks that an encoding with any bit flipped is refused, or is another sketch that `works`.
pub fn assert_survives_damage<T: ValueType>(sketch: &T, works: impl Fn(&mut T) -> bool) {
    let bytes = encoded(sketch);
    assert!((0..bytes.len()).all(|len| T::decode(&bytes[..len]).is_err()));
    assert!(T::decode(&[&bytes[..], &[0; 8]].concat()).is_err());
    for bit in 0..8 * bytes.len() {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let Ok(mut other) = T::decode(&damaged) else { continue };
        assert_ne!(other.digest(), sketch.digest(), "{bit}");
        assert_eq!(encoded(&other), damaged);
        assert!(works(&mut other), "{bit}");
        assert_eq!(T::decode(&encoded(&other)).unwrap().digest(), other.digest(), "{bit}");
    }
}
