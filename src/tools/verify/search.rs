//! `--search`: a strong query finds every acknowledged write, and all of a transaction or nothing.
//!
//! Documents come in pairs, which a transaction or a script writes to two slots. Each write has a
//! new version. The version decides the pair's colour, which is indexed as a tag, a word, a number
//! and a vector. A query asks for one colour in one of these ways.
//!
//! Each pair has one writer, which knows exactly whether a query must find it. After a write with
//! an unknown fate the writer abandons the pair. Such pairs, and those of other writers, must still
//! be whole and have the right colour.

use std::collections::BTreeMap;

use nodesync_base::rng::Rng;
use nodesync_client::{Connection, Error, Reply};

use crate::tools::verify::ending;
use crate::tools::verify::history::Fate;
use crate::tools::verify::rover::Rover;
use crate::tools::verify::workload::Board;
use crate::tools::watch::Watch;

/// The number of clients.
pub const SEARCHERS: u64 = 3;
/// The pairs of each client.
const PAIRS: u64 = 32;
/// The pause between two requests, in the mean pauses of other clients.
const REST_PAUSES: u32 = 2;
const COLOURS: [&str; 3] = ["red", "green", "blue"];
const FIELDS: [&str; 4] = ["tag", "word", "number", "point"];
const SCHEMA: &str =
    "tag TAG word TEXT number NUMERIC point VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
const SCRIPT: &str = "for _, key in ipairs(KEYS) do redis.call('HSET', key, unpack(ARGV)) end";
/// Redis's error for a query that takes too long, as it does at a paused node. It has no code.
const TIMED_OUT: &str = "Timeout limit was reached";

/// The versions of the documents that a query has found, by the id of their pair.
type Hits = BTreeMap<u64, Vec<u64>>;

#[derive(Clone, Copy)]
struct Pair {
    /// Its remainder by [`SEARCHERS`] is the number of its writer.
    id: u64,
    /// `None` while the documents do not exist.
    version: Option<u64>,
}

fn words(line: &str) -> Vec<Vec<u8>> {
    line.split(' ').map(Vec::from).collect()
}

fn colour_of(version: u64) -> usize {
    nodesync_base::rng::mix(version) as usize % COLOURS.len()
}

fn point(colour: usize) -> Vec<u8> {
    (colour as f32).to_le_bytes().into()
}

/// Creates the index. It may be repeated.
pub fn create_index(board: &Board) -> Result<(), String> {
    let create = format!("FT.CREATE pairs PREFIX 1 {}doc: SCHEMA {SCHEMA}", board.prefix);
    let requests = [words(&create), words("FT.SEARCH pairs *")];
    match ending::connect(board, 0).and_then(|mut client| client.pipeline(&requests)) {
        Ok(replies) if replies[1].error().is_none() => Ok(()),
        other => Err(format!("FT.CREATE: {other:?}")),
    }
}

/// A client that writes pairs and queries them.
pub struct Searcher<'a> {
    rover: Rover<'a>,
    pairs: Vec<Pair>,
    /// Its latest id or version.
    counter: u64,
    /// The checked queries that have found documents.
    pub queries: u64,
    /// The acknowledged scripts.
    pub scripts: u64,
}

impl<'a> Searcher<'a> {
    /// The client with this number, which has written nothing yet.
    pub fn new(board: &'a Board, number: u64, rng: Rng) -> Searcher<'a> {
        let pairs = (0..PAIRS).map(|at| Pair { id: at * SEARCHERS + number, version: None });
        let (rover, counter) = (Rover::new(board, 0, rng), PAIRS * SEARCHERS + number);
        Searcher { rover, pairs: pairs.collect(), counter, queries: 0, scripts: 0 }
    }

    /// Works until the board says stop.
    pub fn run(&mut self) {
        while !self.rover.board.stopped() {
            self.rover.move_on();
            let rng = &mut self.rover.rng;
            if rng.chance(1, 2) {
                self.change();
            } else {
                let field = FIELDS[rng.below(FIELDS.len() as u64) as usize];
                let colour = rng.below(COLOURS.len() as u64) as usize;
                // A fault may leave a query without a result.
                let _ = self.query(field, colour);
            }
            std::thread::sleep(self.rover.board.pause * REST_PAUSES);
        }
    }

    /// Asks each query at each node, after the load.
    pub fn finish(&mut self, watch: &Watch) -> Result<(), String> {
        for node in 0..self.rover.board.addresses.len() {
            self.rover.node = node;
            for field in FIELDS {
                for colour in 0..COLOURS.len() {
                    ending::within(watch, ending::RECOVERY, || self.query(field, colour))?;
                }
            }
        }
        Ok(())
    }

    fn change(&mut self) {
        // The last pairs change rarely, so they live through restarts and moves.
        let bound = 1 + self.rover.rng.below(PAIRS);
        let at = self.rover.rng.below(bound) as usize;
        self.counter += SEARCHERS;
        let version = self.rover.rng.chance(5, 6).then_some(self.counter);
        let pair = Pair { version, ..self.pairs[at] };
        match self.write(pair) {
            Fate::Done(()) => self.pairs[at] = pair,
            Fate::Refused => {}
            _ => self.pairs[at] = Pair { id: self.counter, version: None },
        }
    }

    fn write(&mut self, Pair { id, version }: Pair) -> Fate<()> {
        let keys = ["a", "b"].map(|half| format!("{}doc:{half}:{id}", self.rover.board.prefix));
        let fields = version.map(|version| {
            let (colour, name) = (colour_of(version), COLOURS[colour_of(version)]);
            let line = format!("version {version} tag {name} word {name} number {colour} point");
            [words(&line), vec![point(colour)]].concat()
        });
        let is_script = self.rover.rng.chance(1, 2) && fields.is_some();
        let answer = self.rover.ask(|client| match fields {
            Some(fields) if is_script => {
                let head = ["EVAL", SCRIPT, "2", &keys[0], &keys[1]].map(Vec::<u8>::from);
                client.call(&[head.to_vec(), fields].concat())
            }
            Some(fields) => {
                let set = |key| [words(&format!("HSET {key}")), fields.clone()].concat();
                transact(client, keys.map(set))
            }
            None => transact(client, keys.map(|key| words(&format!("DEL {key}")))),
        });
        let fate = answer.map_or(Fate::Refused, |answer| Fate::of(answer, |_| Some(())));
        self.scripts += u64::from(is_script && fate == Fate::Done(()));
        if let Fate::Unexpected(text) = &fate {
            self.rover.report(&format!("a write of the documents of pair {id}: {text}"));
        }
        fate
    }

    /// Checks one query, and reports a wrong result. Fails if there is no result.
    fn query(&mut self, field: &str, colour: usize) -> Result<(), String> {
        let query = match field {
            "tag" => format!("@tag:{{{}}}", COLOURS[colour]),
            "word" => format!("@word:{}", COLOURS[colour]),
            "number" => format!("@number:[{colour} {colour}]"),
            _ => "@point:[VECTOR_RANGE 0.1 $point]".into(),
        };
        let mut request = words("FT.SEARCH pairs");
        request.push(query.clone().into());
        request.extend(words("RETURN 1 version LIMIT 0 10000 DIALECT 2 PARAMS 2 point"));
        request.push(point(colour));
        let answer = self.rover.ask(|client| client.call(&request));
        let answer = answer.ok_or("FT.SEARCH: no connection")?;
        let refusal = answer.as_ref().ok().and_then(Reply::error).unwrap_or("no reply").to_owned();
        let checked = match Fate::of(answer, hits_of) {
            Fate::Done(hits) => {
                self.queries += u64::from(!hits.is_empty());
                check(&self.pairs, colour, &hits).map(|()| self.delete_abandoned(&hits))
            }
            Fate::Unexpected(text) if text != TIMED_OUT => Err(text),
            _ => return Err(format!("FT.SEARCH: {refusal}")),
        };
        if let Err(finding) = checked {
            self.rover.report(&format!("FT.SEARCH {query}: {finding}"));
        }
        Ok(())
    }

    /// Deletes one of this client's abandoned pairs, so that they do not pile up.
    fn delete_abandoned(&mut self, hits: &Hits) {
        let mut own = hits.keys().copied().filter(|id| id % SEARCHERS == self.counter % SEARCHERS);
        if let Some(id) = own.find(|id| self.pairs.iter().all(|pair| pair.id != *id)) {
            self.write(Pair { id, version: None });
        }
    }
}

/// Runs two commands in a transaction. Returns the reply to EXEC, or the first error inside it.
fn transact(client: &mut Connection, [first, second]: [Vec<Vec<u8>>; 2]) -> Result<Reply, Error> {
    // After a refused MULTI the commands would run one by one.
    let begun = client.call(&["MULTI"])?;
    if !begun.is_ok() {
        return Ok(begun);
    }
    let reply = client.pipeline(&[first, second, words("EXEC")])?.swap_remove(2);
    let Reply::Array(results) = &reply else { return Ok(reply) };
    Ok(results.iter().find(|result| result.error().is_some()).unwrap_or(&reply).clone())
}

/// `None` if the reply has another form, or a wrong total.
fn hits_of(reply: &Reply) -> Option<Hits> {
    let last_number = |reply: &Reply| -> Option<u64> {
        let Reply::Bulk(text) = reply else { return None };
        str::from_utf8(text).ok()?.rsplit(':').next()?.parse().ok()
    };
    let Reply::Array(items) = reply else { return None };
    let [Reply::Integer(total), documents @ ..] = &items[..] else { return None };
    let mut hits = Hits::new();
    for document in documents.chunks(2) {
        let [key, Reply::Array(fields)] = document else { return None };
        hits.entry(last_number(key)?).or_default().push(last_number(fields.get(1)?)?);
    }
    (2 * total == documents.len() as i64).then_some(hits)
}

fn check(own: &[Pair], colour: usize, hits: &Hits) -> Result<(), String> {
    for (id, versions) in hits {
        if !matches!(versions[..], [first, second] if first == second) {
            return Err(format!("pair {id} is not whole: it has the versions {versions:?}"));
        }
        if colour_of(versions[0]) != colour {
            return Err(format!("version {} of pair {id} does not match", versions[0]));
        }
    }
    for Pair { id, version } in own {
        let expected = version.filter(|version| colour_of(*version) == colour);
        let found = hits.get(id).map(|versions| versions[0]);
        if found != expected {
            return Err(format!("pair {id} has the version {found:?} instead of {expected:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_stale_deleted_and_half_written_pairs_are_findings() {
        let colour = colour_of(100);
        let stale = (0..100).find(|version| colour_of(*version) == colour).unwrap();
        let other = (0..100).find(|version| colour_of(*version) != colour).unwrap();
        let own = [Pair { id: 0, version: Some(100) }, Pair { id: 3, version: None }];
        let passes = |id: u64, versions: &[u64]| {
            let mut hits = Hits::from([(0, vec![100, 100])]);
            hits.insert(id, versions.to_vec());
            check(&own, colour, &hits).is_ok()
        };
        assert!(passes(1, &[stale, stale]));
        assert!(check(&own, colour, &Hits::new()).is_err());
        assert!(!passes(0, &[stale, stale]) && !passes(3, &[stale, stale]));
        assert!(!passes(1, &[stale]) && !passes(1, &[stale, 100]) && !passes(1, &[other, other]));
    }
}
