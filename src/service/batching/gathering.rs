//! Decides whether an event loop polls its sockets again before it submits the requests that it has
//! read.
//!
//! A log entry costs three nodes a sync and several wake-ups, and a read round two messages each
//! way, however few clients they serve. While a loop reads from some clients, more clients send. So
//! the loop polls again as long as each poll brings more clients. It never blocks for a request, so
//! a single client loses no time.
//!
//! To the replica this looks like a loop that wakes up late, as the simulator's loops do at random.

/// The loop polls again if its latest poll has brought at least this many clients.
const GAIN_MIN: usize = 2;

/// The most further polls. This bounds the delay of the first client.
const LOOKS_MAX: usize = 8;

/// From this many clients on, each client's share of an entry's cost is too small to be worth a
/// delay.
const CLIENTS_MAX: usize = 64;

/// The polls of an event loop since it last submitted requests.
#[derive(Debug, Default)]
pub struct Gathering {
    looks: usize,
    /// The number of clients with a request after the latest poll.
    clients: usize,
}

impl Gathering {
    /// True if the loop should poll again, given that this many `clients` have a request.
    pub fn goes_on(&mut self, clients: usize) -> bool {
        let pays = (self.clients + GAIN_MIN..CLIENTS_MAX).contains(&clients);
        let goes_on = pays && self.looks < LOOKS_MAX;
        (self.looks, self.clients) = if goes_on { (self.looks + 1, clients) } else { (0, 0) };
        goes_on
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of the submitted groups of clients, if each poll brings the next of `gains`.
    fn sent(gains: impl IntoIterator<Item = usize>) -> Vec<usize> {
        let (mut gathering, mut clients, mut sent) = (Gathering::default(), 0, Vec::new());
        for gain in gains {
            clients += gain;
            if !gathering.goes_on(clients) {
                sent.push(std::mem::take(&mut clients));
            }
        }
        sent
    }

    #[test]
    fn a_single_client_and_a_crowd_are_sent_at_once() {
        assert_eq!(sent([1, 1, 64, 200]), [1, 1, 64, 200]);
    }

    #[test]
    fn requests_gather_while_more_come_but_not_for_ever() {
        assert_eq!(sent([10, 5, 2, 0, 3, 1, 40, 30]), [17, 4, 70]);
        assert_eq!(sent([2; 18]), [18, 18]);
    }
}
