//! An encoder that stops when its reader has enough, and goes on there later.
//!
//! The position in an encoding is a nest of iterators that borrow the value. An `async` block is
//! the only safe way to keep them together with that value, so an encoder is written as one. It is
//! a plain coroutine: it has no runtime, and waits for nothing but the next call.

use std::future::poll_fn;
use std::io::{self, Write};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::{fmt, mem};

use parking_lot::Mutex;

use super::pieces::Pieces;

/// A coroutine pauses after about this many bytes.
pub const WINDOW_LEN: usize = 16 << 10;

/// The rest of an encoding.
pub struct Encoder {
    /// `None` once it has ended.
    coroutine: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    window: Window,
    /// The number of bytes of the window that the reader has.
    taken: usize,
}

/// The bytes that a coroutine has made since its latest pause.
#[derive(Clone, Default)]
pub struct Window(Arc<Mutex<Vec<u8>>>);

impl Encoder {
    /// The encoder of the bytes that a coroutine puts into its window.
    pub fn new<F>(encode: impl FnOnce(Window) -> F) -> Encoder
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let window = Window::default();
        Encoder { coroutine: Some(Box::pin(encode(window.clone()))), window, taken: 0 }
    }

    /// Appends the next `len` bytes, or fewer at the end. Returns their number.
    pub fn fill(&mut self, out: &mut Vec<u8>, len: usize) -> usize {
        self.advance(len, &mut |piece| out.extend_from_slice(piece))
    }

    /// Drops the next `len` bytes, or fewer at the end. Returns their number.
    pub fn skip(&mut self, len: usize) -> usize {
        self.advance(len, &mut |_| {})
    }

    /// Calls `put` with the next `len` bytes in pieces, or fewer at the end. Returns their number.
    pub fn advance(&mut self, len: usize, put: &mut dyn FnMut(&[u8])) -> usize {
        let mut left = len;
        loop {
            let mut window = self.window.0.lock();
            let piece_len = left.min(window.len() - self.taken);
            put(&window[self.taken..][..piece_len]);
            self.taken += piece_len;
            left -= piece_len;
            let Some(coroutine) = self.coroutine.as_mut().filter(|_| left > 0) else {
                return len - left;
            };
            window.clear();
            self.taken = 0;
            drop(window);
            if coroutine.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
                self.coroutine = None;
            }
        }
    }
}

impl fmt::Debug for Encoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encoder").finish_non_exhaustive()
    }
}

impl Window {
    /// Appends bytes of any length, with a pause whenever the window is full.
    pub async fn put(&self, bytes: &[u8]) {
        for part in bytes.chunks(WINDOW_LEN) {
            if self.append(part) >= WINDOW_LEN {
                pause().await;
            }
        }
    }

    /// Appends all pieces of an encoding.
    pub async fn put_all(&self, pieces: Pieces<'_>) {
        for piece in pieces {
            self.put(&piece).await;
        }
    }

    /// Returns the new length.
    fn append(&self, bytes: &[u8]) -> usize {
        let mut window = self.0.lock();
        window.extend_from_slice(bytes);
        window.len()
    }
}

/// For a coroutine that also writes to files. It must [`pause`] by itself.
impl Write for Window {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.append(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Lets the reader take the window.
pub fn pause() -> impl Future<Output = ()> + Send {
    let mut has_paused = false;
    poll_fn(
        move |_| if mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending },
    )
}

/// Runs a coroutine to its end, for a sink that needs no pauses.
pub fn run_to_end<T>(coroutine: impl Future<Output = T>) -> T {
    let mut coroutine = pin!(coroutine);
    loop {
        if let Poll::Ready(result) =
            coroutine.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_any_length_give_the_same_bytes_through_a_small_window() {
        let bytes: Vec<u8> = (0..10 * WINDOW_LEN).map(|at| (at % 251) as u8).collect();
        for len in [7, WINDOW_LEN, 3 * WINDOW_LEN + 1, usize::MAX] {
            let source = bytes.clone();
            let mut encoder = Encoder::new(|out| async move {
                out.put(&source[..5]).await;
                out.put(&source[5..]).await;
            });
            let mut all = Vec::new();
            assert_eq!(encoder.skip(3), 3);
            while encoder.fill(&mut all, len) == len {}
            assert!(all == bytes[3..], "{len}");
            assert!(encoder.window.0.lock().capacity() <= 4 * WINDOW_LEN);
        }
    }
}
