//! The send buffer of a connection: the reply bytes that the socket has not taken yet.
//!
//! Short pieces are copied into one buffer. A long value is not copied: the output shares it with
//! the store by reference count, and sends it with a vectored write.
//!
//! So a client that asks for a large value many times and does not read costs only a few bytes.
//! Most replies are short: then the output is one buffer, and leaves with one plain write.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Write};
use std::iter;

use nodesync_base::types::{Content, Value};

/// From this length on, a value is shared. Below it, a copy is cheaper than a vectored write and
/// the reference count.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// The most pieces of one vectored write. The system takes at most 1024 (IOV_MAX).
const PIECES_MAX: usize = 64;

/// The bytes for a client, in order. A prefix of them may be written already.
#[derive(Debug, Default)]
pub struct Output {
    /// The copied bytes.
    own: Vec<u8>,
    /// The number of bytes of `own` that are written.
    own_written: usize,
    /// The shared values, each with the length of `own` before it.
    shares: VecDeque<(usize, Value)>,
    /// The number of bytes of the first shared value that are written.
    share_written: usize,
    /// The number of bytes of shared values that are not written.
    shared_len: usize,
    /// The number of shared values that were ever added.
    shares_added: u64,
}

impl Output {
    /// The number of bytes that are not written, including shared values.
    pub fn len(&self) -> usize {
        self.own.len() - self.own_written + self.shared_len
    }

    /// True if everything is written.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Writes once, as much as `writer` takes. Returns the number of written bytes.
    ///
    /// # Errors
    /// The errors of `writer`; `WriteZero` if it takes nothing.
    pub fn write_to(&mut self, writer: &mut impl Write) -> io::Result<usize> {
        let len = if self.shares.is_empty() {
            writer.write(&self.own[self.own_written..])?
        } else {
            let mut pieces = [IoSlice::new(&[]); PIECES_MAX];
            let count = self.pieces(&mut pieces);
            writer.write_vectored(&pieces[..count])?
        };
        if len == 0 && !self.is_empty() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.advance(len);
        Ok(len)
    }

    /// Takes all bytes out, with copies of shared values. For front ends without vectored writes.
    pub fn take(&mut self) -> Vec<u8> {
        if self.shares.is_empty() && self.own_written == 0 {
            return std::mem::take(&mut self.own);
        }
        let mut bytes = Vec::with_capacity(self.len());
        while !self.is_empty() {
            self.write_to(&mut bytes).expect("a vector takes all bytes");
        }
        bytes
    }

    /// The memory of the output, without shared values.
    pub fn own_bytes(&self) -> usize {
        self.own.capacity() + self.shares.capacity() * size_of::<(usize, Value)>()
    }

    /// Shrinks the buffers of an empty output to about `bytes` each.
    #[inline]
    pub fn shrink_to(&mut self, bytes: usize) {
        if self.own_bytes() > bytes && self.is_empty() {
            self.own.shrink_to(bytes);
            self.shares.shrink_to(bytes / size_of::<(usize, Value)>());
        }
    }

    /// The shared values that are not written.
    pub fn shares(&self) -> impl Iterator<Item = &Value> {
        self.shares.iter().map(|(_, value)| value)
    }

    /// The number of shared values that were ever added.
    pub fn shares_added(&self) -> u64 {
        self.shares_added
    }

    /// Appends a byte.
    pub(crate) fn push(&mut self, byte: u8) {
        self.own.push(byte);
    }

    /// Appends a copy of `bytes`.
    #[inline]
    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.own.extend_from_slice(bytes);
    }

    /// Appends bytes.
    pub(crate) fn extend(&mut self, bytes: impl Iterator<Item = u8>) {
        self.own.extend(bytes);
    }

    /// Appends a value. A long one is shared, any other is copied.
    pub fn put_value(&mut self, value: &Value) {
        // A share keeps its whole record (key and value) in memory. So copy a small part of a
        // record: a key must not pin its long value.
        if let Content::Whole(bytes) = value.content()
            && (bytes.len() < SHARED_BYTES_MIN || value.record_bytes() > 2 * bytes.len())
        {
            return self.own.extend_from_slice(bytes);
        }
        self.shares.push_back((self.own.len(), value.clone()));
        self.shared_len += value.len();
        self.shares_added += 1;
    }

    /// Appends another output, which must be wholly unwritten. Its long values stay shared.
    pub(crate) fn append(&mut self, other: Output) {
        let start = self.own.len();
        self.own.extend_from_slice(&other.own);
        self.shares.extend(other.shares.into_iter().map(|(at, value)| (start + at, value)));
        self.shared_len += other.shared_len;
        self.shares_added += other.shares_added;
    }

    /// The buffer of the copied bytes, to append to it.
    pub fn own(&mut self) -> &mut Vec<u8> {
        &mut self.own
    }

    /// Fills `pieces` from the front of the unwritten bytes. Returns their number.
    fn pieces<'a>(&'a self, pieces: &mut [IoSlice<'a>; PIECES_MAX]) -> usize {
        let starts = iter::once(self.own_written).chain(self.shares.iter().map(|(at, _)| *at));
        let written = iter::once(self.share_written).chain(iter::repeat(0));
        let shares = self.shares.iter().zip(starts).zip(written);
        let shares = shares.flat_map(|(((place, value), start), written)| {
            iter::once(&self.own[start..*place]).chain(value.content().pieces(written))
        });
        let last = self.shares.back().map_or(self.own_written, |(place, _)| *place);
        let all = shares.chain([&self.own[last..]]).filter(|piece| !piece.is_empty());
        pieces.iter_mut().zip(all).map(|(place, piece)| *place = IoSlice::new(piece)).count()
    }

    /// Drops the first `len` unwritten bytes.
    fn advance(&mut self, mut len: usize) {
        while let Some((place, value)) = self.shares.front() {
            let before = *place - self.own_written;
            let left = value.len() - self.share_written;
            let of_own = len.min(before);
            let of_share = (len - of_own).min(left);
            self.own_written += of_own;
            self.share_written += of_share;
            self.shared_len -= of_share;
            len -= of_own + of_share;
            if of_own < before || of_share < left {
                return;
            }
            self.shares.pop_front();
            self.share_written = 0;
        }
        self.own_written += len;
        if self.own_written == self.own.len() {
            self.own.clear();
            self.own_written = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A writer that takes at most this many bytes at once.
    struct SlowWriter {
        most: usize,
        taken: Vec<u8>,
    }

    impl Write for SlowWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let len = bytes.len().min(self.most);
            self.taken.extend_from_slice(&bytes[..len]);
            Ok(len)
        }

        fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
            let mut left = self.most;
            for piece in pieces {
                let len = piece.len().min(left);
                self.taken.extend_from_slice(&piece[..len]);
                left -= len;
            }
            Ok(self.most - left)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn long(byte: u8) -> Value {
        Value::from(vec![byte; SHARED_BYTES_MIN + usize::from(byte)])
    }

    /// Output with shared values at its beginning, one after the other, and at its end. Also
    /// returns its bytes.
    fn mixed(shares: u8) -> (Output, Vec<u8>) {
        let (mut output, mut bytes) = (Output::default(), Vec::new());
        for number in 0..shares {
            let value = long(number);
            output.put_value(&value);
            bytes.extend_from_slice(&value);
            if number % 3 == 1 {
                output.extend_from_slice(b"between");
                bytes.extend_from_slice(b"between");
            }
        }
        (output, bytes)
    }

    #[test]
    fn bytes_leave_in_order_however_few_the_socket_takes_at_a_time() {
        for shares in [0, 1, 2, 5, 40, 100] {
            for most in [1 << 10, SHARED_BYTES_MIN, 100_001, usize::MAX / 2] {
                let (mut output, bytes) = mixed(shares);
                let mut writer = SlowWriter { most, taken: Vec::new() };
                while !output.is_empty() {
                    let before = output.len();
                    let written = output.write_to(&mut writer).unwrap();
                    assert_eq!(output.len(), before - written);
                }
                assert!(writer.taken == bytes, "{shares} shares, {most} bytes at a time");
                assert!(output.shares.is_empty() && output.own.is_empty());
                let (mut again, _) = mixed(shares);
                assert!(again.take() == bytes && again.is_empty());
            }
        }
    }

    #[test]
    fn a_long_value_is_referred_to_and_a_short_one_copied() {
        let mut output = Output::default();
        let value = long(7);
        (0..1000).for_each(|_| output.put_value(&value));
        assert_eq!((output.own.capacity(), output.shares.len()), (0, 1000));
        output.put_value(&Value::from(&value[..SHARED_BYTES_MIN - 1]));
        assert_eq!((output.own.len(), output.shares.len()), (SHARED_BYTES_MIN - 1, 1000));
    }

    #[test]
    fn a_name_on_its_way_to_a_client_does_not_keep_its_value_in_memory() {
        use nodesync_base::types::{Record, Version};
        let key = vec![b'k'; SHARED_BYTES_MIN];
        let record = Record::new(Version(1), &key, Some(&vec![b'v'; 10 * key.len()]));
        let mut output = Output::default();
        output.put_value(&record.share_key());
        assert_eq!((output.own.len(), output.shares.len()), (key.len(), 0));
        output.put_value(&record.share_value().unwrap());
        assert_eq!((output.own.len(), output.shares.len()), (key.len(), 1));
    }

    #[test]
    fn a_writer_that_takes_nothing_is_an_error() {
        let (mut output, _) = mixed(2);
        let error = output.write_to(&mut SlowWriter { most: 0, taken: Vec::new() }).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WriteZero);
    }
}
