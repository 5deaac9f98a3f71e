//! `/events/members?of=5001,2/6000` passes on the streams of `/events` of other members, for a page
//! that cannot read them itself. They share one response, because a browser opens only six
//! connections to an address.
//!
//! Each event's name begins with its member's: `5001 state`, `5001 history`, and `5001 message` for
//! an event without a name. `5001 gone` reports the end of that member's stream.
//!
//! The connection's own thread reads all streams, and never waits for a member. Opening a stream
//! blocks, so a thread of its own does that, for a few seconds at most.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::panic::resume_unwind;
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

use nodesync_client::tls::Wire;

use super::members::{self, MemberResponse, Visitor};
use super::{DeadlineSocket, events};
use crate::config::PeerAddress;
use crate::state::shared::Shared;

/// The most members of one response. The page asks for its own group, and for 30 other members.
const MEMBERS_MAX: usize = 64;

/// The time between two looks at all streams.
const INTERVAL: Duration = Duration::from_millis(50);

/// A stream is opened anew after this silence. A member sends five events a second.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The pause before a stream is opened again. It doubles with each failure.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(8);

/// Only a write shows that the browser has left, so a comment is sent after this silence.
const COMMENT_INTERVAL: Duration = Duration::from_secs(1);

/// Streams until the browser leaves, the node stops, or the users change after the revision
/// `users`. So the rights at this node always count, even if a member has older users.
pub fn stream(
    shared: &Shared,
    wire: &mut Wire<'_, DeadlineSocket<'_>>,
    visitor: Visitor<'_>,
    users: u64,
) -> io::Result<()> {
    if !events::begin(shared, wire, visitor.request)? {
        return Ok(());
    }
    let names = visitor.request.value("of").unwrap_or_default().split(',').take(MEMBERS_MAX);
    let names = BTreeSet::from_iter(names);
    thread::scope(|scope| {
        let mut feeds = Vec::from_iter(names.into_iter().map(Feed::new));
        let mut written_at = Instant::now();
        while !shared.stop.is_set() && shared.store.users().revision() == users {
            let heard = LazyCell::new(|| members::heard(shared));
            let (now, mut out) = (Instant::now(), Vec::new());
            for feed in &mut feeds {
                if matches!(feed.state, FeedState::Closed { until } if until <= now) {
                    feed.open(scope, shared, visitor, heard.get(feed.member));
                }
                feed.advance(&mut out);
            }
            if out.is_empty() && now >= written_at + COMMENT_INTERVAL {
                out.extend_from_slice(b":\n\n");
            }
            if !out.is_empty() {
                wire.write_all(&out)?;
                wire.flush()?;
                written_at = now;
            }
            shared.stop.wait_for(INTERVAL);
        }
        Ok(())
    })
}

/// The events of one member.
struct Feed<'scope> {
    /// The member's name, as in [`members::heard`].
    member: &'scope str,
    state: FeedState<'scope>,
    /// The pause after the next failure.
    retry: Duration,
}

enum FeedState<'scope> {
    Closed { until: Instant },
    Opening(ScopedJoinHandle<'scope, io::Result<MemberResponse>>),
    Open { response: MemberResponse, heard_at: Instant },
}

impl<'scope> Feed<'scope> {
    fn new(member: &'scope str) -> Feed<'scope> {
        Feed { member, state: FeedState::Closed { until: Instant::now() }, retry: RETRY_MIN }
    }

    /// Begins to open the stream. `address` is `None` while this node does not hear the member.
    fn open(
        &mut self,
        scope: &'scope Scope<'scope, '_>,
        shared: &'scope Shared,
        visitor: Visitor<'scope>,
        address: Option<&PeerAddress>,
    ) {
        let Some(address) = address.cloned() else {
            self.retry = RETRY_MIN;
            self.state = self.paused();
            return;
        };
        let open = move || {
            let seconds = visitor.request.value("history").and_then(|it| it.parse::<u64>().ok());
            let query = seconds.map_or(String::new(), |seconds| format!("?history={seconds}"));
            // With the browser's `Host`, the member hides the token of a lab as this node does.
            let (host, target) = (&visitor.request.authority, format!("/events{query}"));
            let response = MemberResponse::get(shared, visitor, &address, host, &target)?;
            response.set_nonblocking().map(|()| response)
        };
        let opening = thread::Builder::new().name("page-dial".into()).spawn_scoped(scope, open);
        self.state = opening.map_or_else(|_| self.paused(), FeedState::Opening);
    }

    /// Appends the member's new events to `out`. Never waits.
    fn advance(&mut self, out: &mut Vec<u8>) {
        let now = Instant::now();
        self.state = match std::mem::replace(&mut self.state, FeedState::Closed { until: now }) {
            FeedState::Opening(thread) if thread.is_finished() => {
                match thread.join().unwrap_or_else(|panic| resume_unwind(panic)) {
                    Ok(response) if response.status == 200 => {
                        FeedState::Open { response, heard_at: now }
                    }
                    // Each refused login is a line in the member's ACL LOG.
                    Ok(MemberResponse { status: 401 | 403, .. }) => {
                        FeedState::Closed { until: now + RETRY_MAX }
                    }
                    _ => self.paused(),
                }
            }
            FeedState::Open { mut response, heard_at } => match response.receive_arrived() {
                Ok(0) if now < heard_at + SILENCE_MAX => FeedState::Open { response, heard_at },
                Ok(1..) => {
                    move_events(self.member, &mut response.received, out);
                    self.retry = RETRY_MIN;
                    FeedState::Open { response, heard_at: now }
                }
                _ => {
                    move_events(self.member, &mut response.received, out);
                    out.extend(format!("event: {} gone\ndata:\n\n", self.member).bytes());
                    self.paused()
                }
            },
            state => state,
        };
    }

    /// The state after a failure.
    fn paused(&mut self) -> FeedState<'scope> {
        let until = Instant::now() + self.retry;
        self.retry = RETRY_MAX.min(2 * self.retry);
        FeedState::Closed { until }
    }
}

/// Moves the complete events from `received` to `out`, with the member's name before their own.
fn move_events(member: &str, received: &mut Vec<u8>, out: &mut Vec<u8>) {
    let Some(end) = received.windows(2).rposition(|pair| pair == b"\n\n") else { return };
    for event in String::from_utf8_lossy(&received[..end]).split("\n\n") {
        let field = |name| event.lines().find_map(|line| line.strip_prefix(name));
        if let Some(data) = field("data: ") {
            let name = field("event: ").unwrap_or("message");
            out.extend(format!("event: {member} {name}\ndata: {data}\n\n").bytes());
        }
    }
    received.drain(..end + 2);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_get_the_name_of_their_member_however_they_are_cut() {
        let stream = b"retry: 500\n\nevent: state\ndata: {}\n\ndata: [1]\n\nevent: sta";
        for len in 1..stream.len() {
            let (mut received, mut out) = (Vec::new(), Vec::new());
            for piece in stream.chunks(len) {
                received.extend_from_slice(piece);
                move_events("2/7", &mut received, &mut out);
            }
            assert_eq!(out, b"event: 2/7 state\ndata: {}\n\nevent: 2/7 message\ndata: [1]\n\n");
            assert_eq!(received, b"event: sta");
        }
    }
}
