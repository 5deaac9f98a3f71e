//! A peer secret as the key of HMAC-SHA-256 (RFC 2104).

use std::fmt;

use nodesync_base::codec::byte_form;
use sha2::block_api::compress256;
use sha2::{Digest, Sha256};

const BLOCK_LEN: usize = 64;

/// The state of SHA-256 before its first block (FIPS 180-4 §5.3.3).
const INITIAL_STATE: [u32; 8] = [
    0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19,
];

/// The states of SHA-256 after the two padded keys (RFC 2104 §4). They make proofs, but do not
/// reveal the key. So a node can store a secret that is also the password of its clients.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Secret {
    inner: [u8; 32],
    outer: [u8; 32],
}

byte_form!(struct Secret { inner, outer });

impl<T: AsRef<[u8]> + ?Sized> From<&T> for Secret {
    fn from(key: &T) -> Secret {
        let (key, mut block) = (key.as_ref(), [0; BLOCK_LEN]);
        // §2: a key that is longer than a block is hashed first.
        if key.len() > BLOCK_LEN {
            block[..32].copy_from_slice(&Sha256::digest(key));
        } else {
            block[..key.len()].copy_from_slice(key);
        }
        let padded = |pad: u8| compress(INITIAL_STATE, &block.map(|byte| byte ^ pad));
        Secret { inner: padded(0x36), outer: padded(0x5c) }
    }
}

impl Secret {
    /// The HMAC of a message.
    pub(super) fn sign(&self, message: &[u8]) -> [u8; 32] {
        finish(&self.outer, &finish(&self.inner, message))
    }
}

/// Shows nothing of the secret.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").finish_non_exhaustive()
    }
}

/// The digest of a text whose first block has led to `state`, and which goes on with `rest`.
fn finish(state: &[u8; 32], rest: &[u8]) -> [u8; 32] {
    // FIPS 180-4 §5.1.1: a one bit, zeros, and the length in bits at the end of a block.
    let mut blocks = [rest, &[0x80]].concat();
    blocks.resize((blocks.len() + 8).next_multiple_of(BLOCK_LEN) - 8, 0);
    blocks.extend((8 * (BLOCK_LEN + rest.len()) as u64).to_be_bytes());
    let (words, _) = state.as_chunks();
    compress(std::array::from_fn(|at| u32::from_be_bytes(words[at])), &blocks)
}

/// The state after these whole blocks.
fn compress(mut state: [u32; 8], blocks: &[u8]) -> [u8; 32] {
    compress256(&mut state, blocks.as_chunks().0);
    std::array::from_fn(|at| state[at / 4].to_be_bytes()[at % 4])
}

#[cfg(test)]
mod tests {
    use hmac::{Hmac, KeyInit, Mac};

    use super::*;

    #[test]
    fn a_signature_is_the_hmac_at_all_lengths_around_a_block() {
        let bytes: Vec<u8> = (0..=200).collect();
        for key in [0, 1, 63, 64, 65, 200].map(|len| &bytes[..len]) {
            for message in (0..=200).map(|len| &bytes[..len]) {
                let right = Hmac::<Sha256>::new_from_slice(key).unwrap().chain_update(message);
                right.verify_slice(&Secret::from(key).sign(message)).unwrap();
            }
        }
    }
}
