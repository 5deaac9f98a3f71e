//! Sends the commands of a master to the cluster: in order, and each at most once.
//!
//! INCR and RPUSH must not be repeated. So only commands that are certainly not done are sent
//! again, and only if no later one is done. A node holds its clients' commands through an election,
//! so the death of another node costs nothing.

use nodesync_client::{Connection, Error, Reply, encode};
use nodesync_protocol::psync::{Command, without_arguments};
use nodesync_search::Catalog;

use crate::admin::Failure;
use crate::admin::import::destination::{Destination, RETRY_TIMEOUT, Refusal, is_not_done_yet};
use crate::admin::import::found::excerpt;
use crate::admin::reply::items;

/// One command, or those of a transaction. Never empty.
pub type Unit = Vec<Command>;

/// The connection to the cluster.
pub struct Applier<'a> {
    destination: &'a Destination,
    /// With the database that it has selected.
    connection: Option<(Connection, u32)>,
}

impl<'a> Applier<'a> {
    pub fn new(destination: &'a Destination) -> Applier<'a> {
        Applier { destination, connection: None }
    }

    /// Returns once all units are done. After a failure some of them may be.
    pub fn apply(&mut self, mut units: &[Unit]) -> Result<(), Failure> {
        if units.is_empty() {
            return Ok(());
        }
        let destination = self.destination;
        destination.with_retries(|| self.attempt(&mut units))
    }

    /// Sends the units once, and removes those that are done from the front.
    fn attempt(&mut self, units: &mut &[Unit]) -> Result<(), Refusal> {
        // The node may have ended during a pause, and a request to it would count as perhaps done.
        let open = self.connection.take().and_then(|mut open| open.0.is_idle().then_some(open));
        let (mut connection, mut selected) = match open {
            Some(open) => open,
            None => (self.destination.connect(units[0][0].database)?, units[0][0].database),
        };
        connection.set_timeout(RETRY_TIMEOUT);
        let mut bytes = Vec::new();
        let counts: Vec<usize> =
            units.iter().map(|it| write(it, &mut selected, &mut bytes)).collect();
        connection.send(&bytes).map_err(unanswered)?;
        let mut not_done = None;
        for (unit, count) in units.iter().zip(counts) {
            let replies = (0..count).map(|_| connection.receive().map_err(unanswered));
            match (outcome(unit, &replies.collect::<Result<Vec<_>, _>>()?), &not_done) {
                (Ok(()), None) => *units = &units[1..],
                (Ok(()), Some(text)) => {
                    return Err(Refusal::ForGood(format!("{text}, but later commands are done")));
                }
                (Err(Refusal::ForNow(text)), _) => not_done = not_done.or(Some(text)),
                (Err(refusal), _) => return Err(refusal),
            }
        }
        if let Some(text) = not_done {
            return Err(Refusal::ForNow(text));
        }
        self.connection = Some((connection, selected));
        Ok(())
    }
}

/// Appends the requests for a unit, and returns their number.
fn write(unit: &Unit, selected: &mut u32, out: &mut Vec<u8>) -> usize {
    let mut count = unit.len();
    let mut add = |words: &[&str], out: &mut Vec<u8>| {
        encode(words, out);
        count += 1;
    };
    for (at, command) in unit.iter().enumerate() {
        if std::mem::replace(selected, command.database) != command.database {
            add(&["SELECT", &command.database.to_string()], out);
        }
        if at == 0 && unit.len() > 1 {
            add(&["MULTI"], out);
        }
        encode(&command.words, out);
    }
    if unit.len() > 1 {
        add(&["EXEC"], out);
    }
    count
}

/// What the replies to a unit say about it.
fn outcome(unit: &Unit, replies: &[Reply]) -> Result<(), Refusal> {
    let (last, is_transaction) = (replies.last(), unit.len() > 1);
    let executed = match last {
        Some(Reply::Array(executed)) if is_transaction => &executed[..],
        _ => &[],
    };
    // Another master of a Redis Cluster has sent the same FUNCTION DELETE, or the same change of an
    // index. And the copy has named the indexes that it has left out.
    let is_harmless = |text: &&str| *text == "ERR Library not found" || Catalog::is_moot(text);
    // TS.MADD reports a refused sample among the others. A master passes on only accepted ones.
    let adds_samples = unit.iter().any(|command| command.is(0, "ts.madd"));
    let of_samples = replies.iter().chain(executed).filter(|_| adds_samples).flat_map(items);
    let mut errors = replies.iter().chain(executed).chain(of_samples).filter_map(Reply::error);
    let Some(error) = errors.find(|text| !is_harmless(text)) else { return Ok(()) };
    let kind = if is_transaction { "the transaction with " } else { "" };
    let error = without_arguments(error);
    let text = format!("{kind}{}: {error}", excerpt(&unit[0]));
    let is_not_done = is_not_done_yet(error) && last.is_some_and(|last| last.error().is_some());
    Err(if is_not_done { Refusal::ForNow(text) } else { Refusal::ForGood(text) })
}

fn unanswered(error: Error) -> Refusal {
    match error {
        Error::Lost(error) => Refusal::ForGood(format!("writes may or may not be done: {error}")),
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread;

    use nodesync_client::Options;
    use nodesync_node::config::ConnectionInfo;

    use super::*;

    /// Applies `INCR a`, `INCR b` and `INCR c` at a node that gives these replies, one text for
    /// each connection. Returns the result, and the keys that each connection has sent.
    fn apply_with(replies: &[&str]) -> (Result<(), String>, Vec<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addresses = vec![listener.local_addr().unwrap().to_string()];
        let (options, database, is_default) = (Options::default(), 0, false);
        let destination =
            Destination::new(ConnectionInfo { addresses, options, database, is_default });
        let increment = |key| vec![Command::new(0, vec!["INCR".into(), vec![key]])];
        let serve = |replies: &&str| {
            let (mut stream, mut received) = (listener.accept().unwrap().0, Vec::new());
            while !received.ends_with(b"c\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                received.extend(byte);
                if received.ends_with(b"cancel-on-close\r\n") {
                    stream.write_all(b"+OK\r\n").unwrap();
                    received.clear();
                }
            }
            stream.write_all(replies.as_bytes()).unwrap();
            received.into_iter().filter(u8::is_ascii_lowercase).map(char::from).collect()
        };
        thread::scope(|scope| {
            let node = scope.spawn(|| replies.iter().map(serve).collect());
            let result = Applier::new(&destination).apply(&b"abc".map(increment));
            (result.map_err(|failure| failure.text), node.join().unwrap())
        })
    }

    #[test]
    fn a_refused_sample_is_a_failure_also_within_a_transaction() {
        let madd = || Command::new(0, "TS.MADD a 1 1 a 1 2".split(' ').map(Vec::from).collect());
        let refused = || Reply::Array(vec![Reply::Integer(1), Reply::Error("ERR TSDB".into())]);
        let executed = Reply::Array(vec![refused(), refused()]);
        for (unit, reply) in [(vec![madd()], refused()), (vec![madd(), madd()], executed)] {
            assert!(matches!(outcome(&unit, &[reply]), Err(Refusal::ForGood(_))));
        }
    }

    #[test]
    fn a_command_is_sent_again_only_if_neither_it_nor_a_later_one_may_be_done() {
        let (result, sent) =
            apply_with(&[":1\r\n-TRYAGAIN x\r\n-CLUSTERDOWN y\r\n", ":1\r\n:1\r\n"]);
        assert_eq!((result, sent), (Ok(()), vec!["abc".to_owned(), "bc".to_owned()]));
        for (replies, why) in [
            (":1\r\n-TRYAGAIN x\r\n:1\r\n", "INCR b: TRYAGAIN x, but later commands are done"),
            (":1\r\n-UNKNOWN x\r\n-CLUSTERDOWN y\r\n", "INCR b: UNKNOWN x"),
            (":1\r\n", "may or may not be done"),
        ] {
            let error = apply_with(&[replies]).0.unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
