//! Some data is too long for one response, so another node (the *reader*) pulls it from this node,
//! one piece (*window*) at a time. Responses can get lost, and readers can die. A stream therefore
//! keeps its latest window until the reader confirms it, and closes when its lease ends.
//!
//! A stream's source only supplies the next window. There are three kinds of source, each with its
//! own variants of `Call` to read and to close:
//!
//! | source | file | read | close |
//! |---|---|---|---|
//! | a client's reply | `kept_replies` | `Window` | `RenewReplies` |
//! | any other long response | `offers` | `Fetch` | `Dismiss` |
//! | a value of a transaction | `transactions/exports` | `ReadPart` | `EndExport` |
//!
//! Released versions know the calls under these names. A backup's snapshot needs no stream: it is a
//! file, so any read can be repeated, and the backup has its own lease.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use nodesync_base::clock::Now;
use nodesync_base::types::Reserved;

use crate::wire::message::Body;

/// The open streams with one kind of source, by their handles.
///
/// Invariant: a source makes each window once, and in order. A repeated read gets the same bytes.
/// An empty window leaves the offset where it was, so a repeated read asks the source again.
#[derive(Debug)]
pub(crate) struct PullStreams<Id, Source>(BTreeMap<Id, PullStream<Source>>);

#[derive(Debug)]
struct PullStream<Source> {
    source: Source,
    /// The number of bytes in all windows so far.
    next_offset: u64,
    /// The latest window, until the reader confirms it. A broken link may have lost it.
    unconfirmed: Option<Window>,
    /// The time from which the reader counts as gone.
    lease_end: Now,
}

/// The next bytes of a source.
#[derive(Debug)]
pub(crate) struct Window {
    /// The response that carries the bytes.
    body: Body,
    len: u64,
    _reserved: Reserved,
}

impl Window {
    /// `reserved` is held until the reader has confirmed these `len` bytes.
    pub fn new(body: Body, len: usize, reserved: Reserved) -> Window {
        Window { body, len: len as u64, _reserved: reserved }
    }
}

/// The reason why a read gets no window.
#[derive(Debug)]
pub(crate) enum NoWindow {
    /// A background thread is preparing the window. The gateway, which serves calls, keeps the call
    /// and reads again later.
    Pending,
    /// The source responds with this body instead, and stays at its offset.
    Answered(Body),
    /// The stream is closed, or has passed the offset.
    Gone,
}

impl NoWindow {
    /// The response to the read; `None` while it is pending. `gone` is the response for a closed
    /// stream.
    pub fn response(self, gone: Body) -> Option<Body> {
        match self {
            NoWindow::Pending => None,
            NoWindow::Answered(body) => Some(body),
            NoWindow::Gone => Some(gone),
        }
    }
}

impl<Id, Source> Default for PullStreams<Id, Source> {
    fn default() -> Self {
        PullStreams(BTreeMap::new())
    }
}

impl<Id: Ord + Copy, Source> PullStreams<Id, Source> {
    pub fn open(&mut self, id: Id, source: Source, lease_end: Now) {
        self.0.insert(id, PullStream { source, next_offset: 0, unconfirmed: None, lease_end });
    }

    pub fn is_open(&self, id: Id) -> bool {
        self.0.contains_key(&id)
    }

    pub fn source_mut(&mut self, id: Id) -> Option<&mut Source> {
        self.0.get_mut(&id).map(|stream| &mut stream.source)
    }

    /// The response with the window at `offset`. It calls `next` only for a new window.
    pub fn read(
        &mut self,
        id: Id,
        offset: u64,
        next: impl FnOnce(&mut Source) -> Result<Window, NoWindow>,
    ) -> Result<Body, NoWindow> {
        let stream = self.0.get_mut(&id).ok_or(NoWindow::Gone)?;
        if offset == stream.next_offset {
            // This read confirms the previous window, whose memory the next window may need.
            stream.unconfirmed = None;
            let window = next(&mut stream.source)?;
            stream.next_offset += window.len;
            stream.unconfirmed = Some(window);
        }
        // Only the latest window is kept: the reader has confirmed all earlier ones.
        match &stream.unconfirmed {
            Some(window) if offset == stream.next_offset - window.len => Ok(window.body.clone()),
            _ => Err(NoWindow::Gone),
        }
    }

    /// Frees the latest window if the reader has `received` all bytes so far.
    pub fn confirm(&mut self, id: Id, received: u64) {
        if let Some(stream) = self.0.get_mut(&id).filter(|stream| stream.next_offset == received) {
            stream.unconfirmed = None;
        }
    }

    /// Extends the leases of these streams.
    pub fn renew(&mut self, ids: impl RangeBounds<Id>, lease_end: Now) {
        self.0.range_mut(ids).for_each(|(_, stream)| stream.lease_end = lease_end);
    }

    pub fn close(&mut self, id: Id) {
        self.0.remove(&id);
    }

    /// Closes the streams whose leases have ended.
    pub fn expire(&mut self, now: Now) {
        self.0.retain(|_, stream| stream.lease_end > now);
    }

    /// The end of the shortest lease.
    pub fn next_expiry(&self) -> Option<Now> {
        self.0.values().map(|stream| stream.lease_end).min()
    }

    /// Closes the streams whose sources `keep` rejects. Sources are visited in the order of their
    /// handles.
    pub fn retain(&mut self, mut keep: impl FnMut(&Source) -> bool) {
        self.0.retain(|_, stream| keep(&stream.source));
    }

    pub fn sources(&self) -> impl Iterator<Item = &Source> {
        self.0.values().map(|stream| &stream.source)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads stream 1, whose windows have ten bytes and are numbered.
    fn read(streams: &mut PullStreams<u8, u8>, offset: u64) -> Option<u8> {
        let read = streams.read(1, offset, |count| {
            *count += 1;
            Ok(Window::new(Body::Job(vec![*count].into()), 10, Reserved::default()))
        });
        if let Ok(Body::Job(bytes)) = read { Some(bytes[0]) } else { None }
    }

    #[test]
    fn only_the_unconfirmed_window_can_be_read_again() {
        let mut streams = PullStreams::default();
        streams.open(1, 0, Now(9));
        let windows = [0, 0, 10, 0, 30, 10].map(|offset| read(&mut streams, offset));
        assert_eq!(windows, [Some(1), Some(1), Some(2), None, None, Some(2)]);
        streams.confirm(1, 10);
        assert_eq!(read(&mut streams, 10), Some(2));
        streams.confirm(1, 20);
        assert_eq!(read(&mut streams, 10), None);
    }

    #[test]
    fn a_stream_ends_with_its_lease() {
        let mut streams = PullStreams::default();
        streams.open(1, 0, Now(5));
        streams.renew(1..=1, Now(9));
        streams.expire(Now(8));
        assert_eq!(read(&mut streams, 0), Some(1));
        streams.expire(Now(9));
        assert_eq!(read(&mut streams, 10), None);
    }
}
