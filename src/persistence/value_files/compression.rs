//! From content to the bytes of a block, and back.

use std::borrow::Cow;
use std::io;

use nodesync_base::codec::pieces;
use nodesync_base::types::Record;
use nodesync_base::values::cold::Address;

/// Longer content is not compressed, so that it can be written and sent in pieces.
const COMPRESSED_LEN_MAX: usize = 1 << 20;

/// The most bytes of one write, so that a file is synced within a huge block too.
pub const WRITE_LEN: usize = 256 << 10;

/// The content of a new block.
#[derive(Clone, Copy)]
pub enum BlockContent<'a> {
    /// A plain leaf or a branch. Its reference has no place for a second length.
    Uncompressed(&'a [u8]),
    Bytes(&'a [u8]),
    /// The string of a resident record, or the encoding of its object.
    Value(&'a Record),
}

impl BlockContent<'_> {
    fn show(self, put: &mut dyn FnMut(&[u8])) {
        match self {
            BlockContent::Uncompressed(bytes) | BlockContent::Bytes(bytes) => put(bytes),
            BlockContent::Value(record) => match record.content() {
                Some(string) => string.pieces(0).for_each(put),
                None => record.object().expect("a tombstone has no block").encode(put),
            },
        }
    }
}

/// Makes the blocks of a file.
#[derive(Default)]
pub struct BlockEncoder {
    /// The length of the file.
    pub offset: u64,
    /// The length of its blocks' content. A file ends by this, which bounds the work of moving it.
    pub plain_bytes: u64,
    joined: Vec<u8>,
    compressed: Vec<u8>,
}

impl BlockEncoder {
    /// Appends a block to the file. After an error the file takes no further block.
    pub fn append(
        &mut self,
        content: BlockContent<'_>,
        file: &mut dyn io::Write,
    ) -> io::Result<Address> {
        let plain_len = match content {
            BlockContent::Uncompressed(bytes) | BlockContent::Bytes(bytes) => bytes.len(),
            BlockContent::Value(record) => record.encoded_value_len().unwrap_or(0),
        };
        let narrow = |number: u64| u32::try_from(number).map_err(io::Error::other);
        let (offset, len) = (narrow(self.offset)?, narrow(plain_len as u64)?);
        let mut address = Address { offset, len, plain_len: len, checksum: 0 };
        let mut stored = content;
        if plain_len <= COMPRESSED_LEN_MAX && !matches!(content, BlockContent::Uncompressed(_)) {
            let plain = if let BlockContent::Bytes(bytes) = content {
                bytes
            } else {
                self.joined.clear();
                content.show(&mut |piece| self.joined.extend_from_slice(piece));
                &self.joined
            };
            let bytes = compress(plain, &mut self.compressed);
            (stored, address.len) = (BlockContent::Bytes(bytes), bytes.len() as u32);
        }
        let mut checksum = crc32fast::Hasher::new();
        let write = |piece: &[u8]| {
            checksum.update(piece);
            piece.chunks(WRITE_LEN).try_for_each(|part| file.write_all(part))
        };
        pieces::try_each(|put| stored.show(put), write)?;
        self.offset += u64::from(address.len);
        self.plain_bytes += u64::from(address.plain_len);
        Ok(Address { checksum: checksum.finalize(), ..address })
    }
}

/// The compressed bytes if they save an eighth, else the plain ones.
fn compress<'a>(plain: &'a [u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
    buffer.resize(lz4_flex::block::get_maximum_output_size(plain.len()).max(buffer.len()), 0);
    match lz4_flex::block::compress_into(plain, buffer) {
        Ok(len) if len < plain.len() - plain.len() / 8 => &buffer[..len],
        _ => plain,
    }
}

/// Checks the bytes of a block, and returns its content.
pub fn decode(address: Address, bytes: Cow<'_, [u8]>) -> Result<Cow<'_, [u8]>, &'static str> {
    if crc32fast::hash(&bytes) != address.checksum {
        return Err("checksum of a block");
    }
    if address.len == address.plain_len {
        return Ok(bytes);
    }
    // The reference may come from an archive, so its length is not trusted.
    let mut plain = vec![0; COMPRESSED_LEN_MAX.min(address.plain_len as usize)];
    match lz4_flex::block::decompress_into(&bytes, &mut plain) {
        Ok(len) if len == address.plain_len as usize => Ok(plain.into()),
        _ => Err("compression of a block"),
    }
}
