//! The frames of calls between groups, and of their responses. One connection carries the calls of
//! its dialer, and the responses to them in any order.
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 4 | length of the rest behind the checksum, u32 |
//! | 4 | 4 | CRC-32 of that rest, u32 |
//! | 8 | 8 | the caller's number for the call, u64 |
//! | 16 | … | the call or the response (`groups/wire/message.rs`) |

use bytes::{Buf, BufMut, Bytes, BytesMut};
use nodesync_base::codec::Malformed;

use super::{FrameError, HEAD_LEN, check};

/// The beginning of a frame. No checksum has confirmed it yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHead {
    /// The caller's number for the call.
    pub number: u64,
    /// The length of the whole frame.
    pub frame_len: usize,
}

impl FrameHead {
    /// The bytes of a frame before its content.
    pub const LEN: usize = HEAD_LEN + size_of::<u64>();

    /// The head of the first frame in these bytes, if it has come.
    pub fn of(input: &[u8]) -> Option<FrameHead> {
        let mut head = input.get(..FrameHead::LEN)?;
        let (len, _checksum) = (head.get_u32_le() as usize, head.get_u32_le());
        Some(FrameHead { number: head.get_u64_le(), frame_len: HEAD_LEN + len })
    }
}

/// Appends a frame.
pub fn put_frame(number: u64, content: &[u8], out: &mut BytesMut) {
    put_head(number, content, out);
    out.put_slice(content);
}

/// Appends the bytes of a frame that precede its content.
pub fn put_head(number: u64, content: &[u8], out: &mut BytesMut) {
    let mut checksum = crate::checksum::hasher();
    checksum.update(&number.to_le_bytes());
    checksum.update(content);
    let len = u32::try_from(size_of::<u64>() + content.len());
    out.put_u32_le(len.expect("limits keep calls below 4 GiB"));
    out.put_u32_le(checksum.finalize());
    out.put_u64_le(number);
}

/// Takes the first frame out of the bytes that have come, if all of it has.
///
/// # Errors
/// The stream cannot be trusted any more: close it.
pub fn take_frame(
    input: &mut BytesMut,
    bytes_max: usize,
) -> Result<Option<(u64, Bytes)>, FrameError> {
    let Some(mut head) = input.get(..HEAD_LEN) else { return Ok(None) };
    let (len, checksum) = (head.get_u32_le() as usize, head.get_u32_le());
    if len > bytes_max {
        return Err(FrameError::TooLong(len));
    }
    let Some(body) = input.get(HEAD_LEN..HEAD_LEN + len) else { return Ok(None) };
    check(checksum, body)?;
    input.advance(HEAD_LEN);
    let mut body = input.split_to(len).freeze();
    let number = body.try_get_u64_le().map_err(|_| Malformed("number of a call"))?;
    Ok(Some((number, body)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_taken_once_it_is_whole_and_sound() {
        let mut frame = BytesMut::new();
        put_frame(7, b"call", &mut frame);
        for cut in 0..frame.len() {
            assert_eq!(take_frame(&mut frame[..cut].into(), 100), Ok(None));
            let mut damaged = BytesMut::from(&[&frame[..], &[0; 100]].concat()[..]);
            damaged[cut] ^= 1;
            assert!(take_frame(&mut damaged, 100).is_err(), "byte {cut}");
        }
        assert_eq!(take_frame(&mut frame.clone(), 11), Err(FrameError::TooLong(12)));
        assert_eq!(take_frame(&mut frame, 12), Ok(Some((7, Bytes::from_static(b"call")))));
        assert!(frame.is_empty());
    }
}
