//! The receive buffer of a connection. It must hold a request of hundreds of megabytes, yet cost
//! little for each of thousands of idle clients.
//!
//! So its size follows the bytes that arrive, and an announced length alone costs no memory. The
//! buffer at most doubles per step, and grows only for a request longer than the buffer or after a
//! read that filled it. An idle buffer shrinks again. A request that has reserved its memory grows
//! within one allocation.

/// The least free space for a read. It is small because each of ten thousand idle clients keeps a
/// buffer of this size. A client that fills it gets a larger one.
pub const READ_BYTES: usize = 4 << 10;

/// The largest size that a buffer keeps between requests.
pub const KEEP_BYTES: usize = 256 << 10;

/// The size that the other buffers of an idle client keep while memory is tight: enough for a short
/// request and its reply.
pub const IDLE_BYTES: usize = 256;

/// A buffer larger than this shrinks at once, not only at the next read.
const RELEASE_BYTES: usize = 4 << 20;

/// The bytes that a client has sent, and that are not consumed yet.
#[derive(Debug, Default)]
pub struct InputBuffer {
    /// Initialised over its full length. `start..end` is received and not consumed.
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    /// The length of the latest read.
    latest: usize,
    /// The length of the latest consumed request. `latest` may be far less, if its last read was
    /// short.
    consumed: usize,
    /// The length of the request as far as it was known when the buffer last grew.
    grown_for: usize,
}

impl InputBuffer {
    /// The bytes that are received and not consumed.
    pub fn unread(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    /// The unread bytes, for unquoting in place.
    pub fn unread_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..self.end]
    }

    /// The latest `len` consumed bytes, unless they were overwritten since.
    pub fn consumed(&self, len: usize) -> Option<&[u8]> {
        self.start.checked_sub(len).map(|from| &self.bytes[from..self.start])
    }

    /// The memory that the buffer takes, without the untouched rest of a reserved allocation.
    pub fn capacity(&self) -> usize {
        self.bytes.len()
    }

    /// The bytes of a reserved allocation that were never written.
    pub fn untouched_bytes(&self) -> usize {
        self.bytes.capacity() - self.bytes.len()
    }

    /// Drops the first `len` unread bytes.
    pub fn consume(&mut self, len: usize) {
        self.start = self.end.min(self.start + len);
        self.consumed = len;
    }

    /// Frees the memory of a large request once its bytes are consumed: the client may stay silent
    /// for long.
    pub fn release(&mut self) {
        if self.start == self.end && self.bytes.len() > RELEASE_BYTES {
            self.start = self.end;
            self.resize(READ_BYTES);
        }
    }

    /// Frees the memory of a large request, even if the next request has begun to arrive.
    pub fn release_consumed(&mut self) {
        if self.start > RELEASE_BYTES {
            self.trim();
        }
    }

    /// Keeps only the memory for the unread bytes and one read.
    pub fn trim(&mut self) {
        self.resize(self.bytes.len().min(self.end - self.start + READ_BYTES));
    }

    /// Keeps only the memory for the unread bytes.
    pub fn fit(&mut self) {
        self.resize(self.end - self.start);
    }

    /// Frees the memory of a client that may stay silent, except for a request that is arriving.
    pub fn trim_idle(&mut self) {
        let unread = self.end - self.start;
        if unread == 0 {
            *self = InputBuffer::default();
        } else if unread <= self.bytes.len() / 4 {
            // A buffer that has just doubled stays. Otherwise each read would copy the request.
            self.trim();
        }
    }

    /// True if the buffer has reached the largest size that a pipeline of short requests causes.
    pub fn is_large(&self) -> bool {
        self.bytes.len() >= KEEP_BYTES
    }

    /// Allocates space for a whole request of `len` bytes at once, if the allocator can.
    ///
    /// Growing in steps would leave freed blocks behind. They are too short for the next step, and
    /// still count against `ulimit`.
    pub fn reserve(&mut self, len: usize) {
        if len > 2 * self.bytes.capacity() {
            let _ = self.bytes.try_reserve_exact(len + READ_BYTES - self.bytes.len());
        }
    }

    /// Drops all unread bytes.
    pub fn clear(&mut self) {
        self.start = self.end;
    }

    /// The free space for the next read. `needed` is the length of the current request, as far as
    /// it is known.
    pub fn space(&mut self, needed: usize) -> &mut [u8] {
        let unread = self.end - self.start;
        let len = self.bytes.len();
        // Keep the buffer of a client that writes values of some 10 KB. It would otherwise be
        // shrunk and zeroed again for each value.
        let is_needed = len <= KEEP_BYTES && self.consumed >= len / 8;
        let idle = unread == 0 && len > READ_BYTES && self.latest < len / 8 && !is_needed;
        let filled = self.latest > 0 && self.end == len && len < KEEP_BYTES;
        if idle {
            // Reads have become much smaller than the buffer: shrink it in steps.
            self.resize(if len > KEEP_BYTES { READ_BYTES } else { READ_BYTES.max(len / 2) });
        } else if filled || len - unread < READ_BYTES {
            // Grow to the announced length, but at most to twice the size. So the client has always
            // sent half of the buffer's size.
            let wanted = needed.max(unread) + READ_BYTES;
            let is_in_one_argument = needed == self.grown_for && needed >= unread;
            let wanted = if filled {
                wanted.max(2 * len)
            } else if is_in_one_argument {
                wanted
            } else {
                // A request of many arguments announces them one by one. Steps of one read would
                // copy the buffer again and again.
                wanted.max(len + len / 8)
            };
            self.grown_for = needed;
            self.resize(wanted.min(2 * len).max(unread + READ_BYTES));
        } else if unread == 0 {
            // Restart at the front. Otherwise long requests would drift to the end of the buffer,
            // be split there, and double it.
            (self.start, self.end) = (0, 0);
        } else if len - self.end < READ_BYTES {
            self.compact();
        }
        &mut self.bytes[self.end..]
    }

    /// Marks the first `len` bytes of [`InputBuffer::space`] as received.
    ///
    /// # Panics
    /// If the space was shorter.
    pub fn filled(&mut self, len: usize) {
        assert!(len <= self.bytes.len() - self.end, "more was read than there was space");
        self.end += len;
        self.latest = len;
    }

    /// Moves the unread bytes to the front.
    fn compact(&mut self) {
        self.bytes.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
    }

    /// Sets the length of the buffer to exactly `len` bytes, if the allocator has them.
    fn resize(&mut self, len: usize) {
        self.compact();
        if len > self.bytes.len() {
            let has_block = self.bytes.capacity() >= self.bytes.len() + READ_BYTES;
            let len = if has_block { len.min(self.bytes.capacity()) } else { len };
            // Under `ulimit` a large allocation may fail. The space then runs out, a read returns
            // no bytes, and the front end closes this client.
            if self.bytes.try_reserve_exact(len - self.bytes.len()).is_ok() {
                self.bytes.resize(len, 0);
            }
        } else {
            self.bytes.truncate(len);
            self.bytes.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One read that brings `len` bytes, or as many as fit.
    fn receive(input: &mut InputBuffer, len: usize, needed: usize) -> usize {
        let len = len.min(input.space(needed).len());
        input.filled(len);
        len
    }

    #[test]
    fn an_announced_length_costs_nothing_until_its_bytes_arrive() {
        let mut input = InputBuffer::default();
        let announced = 512 << 20;
        let mut received = receive(&mut input, 20, announced);
        assert_eq!(input.bytes.len(), READ_BYTES);
        while received < 3 << 20 {
            received += receive(&mut input, 1_000, announced);
            assert!(input.bytes.len() <= 2 * (received + READ_BYTES));
            assert!(input.bytes.len() - input.end >= READ_BYTES - 1_000);
        }
        assert_eq!(input.unread().len(), received);
    }

    #[test]
    fn the_buffer_of_a_value_is_no_longer_than_the_value_needs() {
        let mut input = InputBuffer::default();
        let (needed, mut received) = (1_000_000, 0);
        while received < needed {
            received += receive(&mut input, usize::MAX, needed).min(needed - received);
        }
        assert!(input.bytes.len() < needed + 2 * READ_BYTES, "{}", input.bytes.len());
    }

    #[test]
    fn a_short_last_read_of_a_request_leaves_the_buffer_as_it_is() {
        let (mut input, needed) = (InputBuffer::default(), 32_800);
        while input.end < needed - 100 {
            let left = needed - 100 - input.end;
            receive(&mut input, left, needed);
        }
        receive(&mut input, 100, needed);
        let len = input.bytes.len();
        input.consume(needed);
        input.space(0);
        assert_eq!(input.bytes.len(), len);
    }

    #[test]
    fn requests_of_one_length_soon_take_one_read_each() {
        let (mut input, needed) = (InputBuffer::default(), 32_800);
        while input.end < needed {
            let left = needed - input.end;
            receive(&mut input, left, needed);
        }
        for _ in 0..50 {
            input.consume(needed);
            assert_eq!(receive(&mut input, needed, 0), needed);
        }
        assert!(input.bytes.len() < 2 * needed);
    }

    #[test]
    fn an_idle_buffer_shrinks_to_what_a_read_needs() {
        let mut input = InputBuffer::default();
        while input.end < 4 << 20 {
            receive(&mut input, usize::MAX, 4 << 20);
        }
        input.clear();
        for _ in 0..20 {
            let len = receive(&mut input, 100, 0);
            input.consume(len);
        }
        assert_eq!(input.bytes.len(), READ_BYTES);
    }

    #[test]
    fn a_large_request_keeps_no_memory_once_it_is_consumed() {
        let mut input = InputBuffer::default();
        while input.end < 8 << 20 {
            receive(&mut input, usize::MAX, 8 << 20);
        }
        input.release();
        assert!(input.bytes.len() >= 8 << 20, "unread bytes stay");
        input.consume(input.unread().len());
        input.release();
        assert_eq!(input.bytes.len(), READ_BYTES);
        assert_eq!(receive(&mut input, 10, 0), 10);
    }

    #[test]
    fn a_pipeline_that_fills_the_buffer_gets_a_longer_one_up_to_what_is_kept() {
        let mut input = InputBuffer::default();
        for _ in 0..20 {
            receive(&mut input, usize::MAX, 0);
            input.clear();
        }
        assert_eq!(input.bytes.len(), KEEP_BYTES);
    }

    #[test]
    fn unread_bytes_survive_compaction_and_growth() {
        let mut input = InputBuffer::default();
        let mut expected = Vec::new();
        for round in 0..200usize {
            let byte = round as u8;
            let space = input.space(0);
            let len = (round * 97).min(space.len());
            space[..len].fill(byte);
            input.filled(len);
            expected.extend(std::iter::repeat_n(byte, len));
            let consumed = (round * 53).min(expected.len());
            input.consume(consumed);
            expected.drain(..consumed);
            assert_eq!(input.unread(), expected);
        }
    }
}
