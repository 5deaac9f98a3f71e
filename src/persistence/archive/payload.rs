//! The stored form of entries and pieces: an LZ4 frame, perhaps inside a file of age.
//!
//! No node reads these objects. All others stay plain, so nodes need no secret key.

use std::io::{self, Cursor, ErrorKind, Read, Write};

use bytes::Bytes;
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use super::encryption::{Identities, Recipients};

/// Compresses `parts`, and encrypts them to any recipients.
pub(super) fn encode(parts: &[Bytes], to: &Recipients, out: &mut dyn Write) -> io::Result<()> {
    to.encrypt(out, &mut |out| {
        let info = FrameInfo::new().block_size(BlockSize::Max64KB);
        let mut frame = FrameEncoder::with_frame_info(info, out);
        parts.iter().try_for_each(|part| frame.write_all(part))?;
        Ok(frame.try_finish()?)
    })
}

/// The content of an object. The caller verifies a checksum.
pub(super) fn decode(stored: Vec<u8>, keys: &Identities) -> io::Result<Vec<u8>> {
    // The decoder would accept a frame without its end mark, but not these bytes in its place.
    let mut frame =
        FrameDecoder::new(keys.decrypt(Box::new(Cursor::new(stored)))?.chain(&[0xff; 4][..]));
    let mut content = Vec::new();
    match frame.read_to_end(&mut content) {
        Err(error) if error.kind() != ErrorKind::OutOfMemory => {
            Err(io::Error::new(ErrorKind::InvalidData, "cut or damaged: it cannot be decoded"))
        }
        read => read.map(|_| content),
    }
}
