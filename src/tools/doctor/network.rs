//! The members as this machine reaches them: the time to each one and back, and its clock.

use std::time::{Duration, Instant, SystemTime};

use nodesync_client::{Error, Options, Reply};
use nodesync_node::config::CallError;
use nodesync_node::health::Report;

use crate::tools::status::{Answer, connect};

/// The questions to each member. The quickest answer tells most about its clock.
const PINGS: usize = 100;

/// A member, and what was measured there.
#[derive(Debug)]
pub struct Visit {
    /// Its address.
    pub address: String,
    /// What it says of itself, and the measurement; or the reason why there is none.
    pub found: Result<(Report, Network), CallError>,
}

/// The way to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network {
    /// The times to it and back, sorted.
    pub round_trips: Vec<Duration>,
    /// The difference between its clock and that of this machine, and the most by which this
    /// figure is wrong.
    pub clock_offset: (Duration, Duration),
}

/// Visits the members that have answered, one after the other.
pub fn visit(answers: Vec<Answer>, options: &Options) -> Vec<Visit> {
    let visits = answers.into_iter().map(|(address, answer)| {
        let found = answer.and_then(|report| {
            let network = measure(&address, options)?;
            Ok((report, network))
        });
        Visit { address, found }
    });
    visits.collect()
}

fn measure(address: &str, options: &Options) -> Result<Network, Error> {
    let mut node = connect(address, options)?.value;
    let mut round_trips = Vec::new();
    let mut clock_offset = (Duration::ZERO, Duration::MAX);
    for _ in 0..PINGS {
        let (begun, sent) = (Instant::now(), SystemTime::now());
        let reply = node.call(&["TIME"])?;
        let taken = begun.elapsed();
        round_trips.push(taken);
        // Its clock was read at some moment in between: the middle is wrong by half at most.
        if let Some(shown) = time(&reply).filter(|_| taken / 2 < clock_offset.1) {
            let here = sent.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default() + taken / 2;
            clock_offset = (shown.abs_diff(here), taken / 2);
        }
    }
    round_trips.sort();
    Ok(Network { round_trips, clock_offset })
}

/// The reply to TIME: seconds and microseconds since 1970.
fn time(reply: &Reply) -> Option<Duration> {
    let Reply::Array(items) = reply else { return None };
    let number = |item: &Reply| match item {
        Reply::Bulk(text) => std::str::from_utf8(text).ok()?.parse::<u64>().ok(),
        _ => None,
    };
    let [seconds, micros] = &items[..] else { return None };
    Some(Duration::from_secs(number(seconds)?) + Duration::from_micros(number(micros)?))
}
