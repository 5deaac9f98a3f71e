//! A long string that is encoded from a stored value while its reader takes it.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::BufMut;

use crate::codec::resumable::Encoder;
use crate::types::Value;

/// The reply to DUMP, GETRANGE or JSON.GET of a large value. It shares the value with the store.
#[derive(Clone)]
pub struct Streamed(Arc<Recipe>);

struct Recipe {
    /// Encoders share this pointer, so [`Value::is_shared`] still tells whether others hold it.
    source: Arc<Value>,
    encode: Box<dyn Fn(Arc<Value>) -> Encoder + Send + Sync>,
    measure: Box<dyn Fn(&Value) -> usize + Send + Sync>,
    len: OnceLock<usize>,
}

impl Streamed {
    /// A read copies a shorter string: that is faster, and keeps no replaced value in memory.
    pub const LEN_MIN: usize = 1 << 20;

    /// The string that `encode` makes of `source`. `measure` returns its length.
    pub fn new(
        source: Value,
        measure: impl Fn(&Value) -> usize + Send + Sync + 'static,
        encode: impl Fn(Arc<Value>) -> Encoder + Send + Sync + 'static,
    ) -> Streamed {
        Streamed(Arc::new(Recipe {
            source: Arc::new(source),
            encode: Box::new(encode),
            measure: Box::new(measure),
            len: OnceLock::new(),
        }))
    }

    /// The value that it keeps in memory.
    pub fn source(&self) -> &Value {
        &self.0.source
    }

    /// The number of its bytes. The first call may have to walk the whole value.
    #[expect(clippy::len_without_is_empty, reason = "only long strings are streamed")]
    pub fn len(&self) -> usize {
        *self.0.len.get_or_init(|| (self.0.measure)(self.source()))
    }

    /// True if [`Streamed::len`] returns at once.
    pub fn is_measured(&self) -> bool {
        self.0.len.get().is_some()
    }

    /// Takes the length from a caller that has counted the bytes of an encoder. That can pause,
    /// but is slower than [`Streamed::len`], which copies no byte and computes no checksum.
    pub fn set_len(&self, len: usize) {
        self.0.len.get_or_init(|| len);
    }

    /// An encoder at its first byte.
    pub fn encoder(&self) -> Encoder {
        (self.0.encode)(Arc::clone(&self.0.source))
    }

    /// A copy of all its bytes.
    pub fn to_value(&self) -> Value {
        Value::filled(self.len(), |mut rest| {
            self.encoder().advance(usize::MAX, &mut |piece| rest.put_slice(piece));
        })
    }
}

impl PartialEq for Streamed {
    fn eq(&self, other: &Streamed) -> bool {
        self.to_value() == other.to_value()
    }
}

impl Eq for Streamed {}

impl fmt::Debug for Streamed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streamed").finish_non_exhaustive()
    }
}
