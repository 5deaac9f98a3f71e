//! Whether a loop looks for more requests before it sends those that it has.
//!
//! An entry costs three nodes a sync and several wake-ups, and a round of reads two messages each
//! way, however few clients they serve. While a loop reads from some clients, others send. So it
//! looks again as long as that pays. It never waits for a request: a single client loses no time.
//!
//! To the replica this is a loop that wakes up late, as those of the simulator do by chance.

/// Another look follows one that has brought this many clients.
const GAIN_MIN: usize = 2;

/// The most further looks. They bound the delay of the first client.
const LOOKS_MAX: usize = 8;

/// From this many clients on, each one's share of an entry is too small to be worth a delay.
const CLIENTS_MAX: usize = 64;

/// The looks of a loop since it last sent requests.
#[derive(Debug, Default)]
pub struct Gathering {
    looks: usize,
    /// The number of clients with a request after the latest look.
    clients: usize,
}

impl Gathering {
    /// True if the loop should look again, now that this many `clients` have a request.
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

    /// The number of clients that are sent together, if each look brings so many.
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
