//! Samplers create time series with compaction rules, add and delete samples in every way, rename
//! either end, and read both ends. `state/compactions.rs` judges the replies.

use std::mem;
use std::time::Duration;

use nodesync_base::rng::Rng;

use crate::features::Feature;
use crate::journal::Broken;
use crate::linearizability::Seen;
use crate::resp::{encoded, parse};
use crate::state::compactions::{Readings, check_together, points};
use crate::state::samplers::{Expected, Family, Point, RULES, Sampler};
use crate::state::{SimEvent, TAGS};
use crate::world::World;

const SAMPLERS: u64 = 3;

/// The longest pause between two turns of any sampler, in microseconds.
const PAUSE_MICROS: u64 = 12_000;

/// A sampler hangs up after this time without all replies.
const PATIENCE: Duration = Duration::from_millis(2_500);

/// A family gets no further samples after this timestamp, so that its ranges stay short.
const TIME_MAX: u64 = 150;

/// Runs its arguments as one command.
const CALL: &str = "return(redis.call(unpack(ARGV)))";

/// Reads the ranges of its keys, the last two with LATEST.
const RANGES: &str = "local\tr={}for\ti,k\tin\tipairs(KEYS)do\t\
    r[i]=redis.pcall('TS.RANGE',k,'-','+',unpack(i>4\tand{'LATEST'}or{}))end\treturn\tr";

/// Commands, each with the meaning of its reply.
type Requests = Vec<(String, Expected)>;

impl World {
    /// Adds the samplers, and schedules their first turn.
    pub fn begin_samplers(&mut self) {
        for _ in 0..SAMPLERS {
            let client = self.add_reader(0);
            self.samplers.all.push(Sampler { client, ..Sampler::default() });
        }
        self.scheduler.at_once(SimEvent::SamplerTurn);
    }

    /// A sampler looks for its replies, or sends its next pipeline.
    pub fn sampler_turn(&mut self) {
        if self.nemesis.is_calm() && self.samplers.are_content() {
            return;
        }
        let pause = Duration::from_micros(1 + self.rng.below(PAUSE_MICROS));
        self.scheduler.after(pause, SimEvent::SamplerTurn);
        let at = self.rng.below(SAMPLERS) as usize;
        if !self.samplers.all[at].expected.is_empty() {
            return self.look_for_samples(at);
        }
        let families = &mut self.samplers.families;
        let latest = families.len().saturating_sub(1);
        let position = if self.nemesis.is_calm() { self.samplers.verified } else { latest };
        let known = families.get(position).map_or(0, |family| family.acknowledged.len());
        let requests = match families.get_mut(position) {
            Some(family) if self.nemesis.is_calm() => read_together(family, false),
            Some(family) if family.time < TIME_MAX => {
                (0..=self.rng.below(4)).flat_map(|_| draw(family, &mut self.rng)).collect()
            }
            _ if self.nemesis.is_calm() || at > 0 => return,
            _ => self.create_family(),
        };
        (self.samplers.all[at].family, self.samplers.all[at].known) = (position, known);
        self.send_samples(at, requests);
    }

    fn create_family(&mut self) -> Requests {
        let place = self.membership.as_ref().map_or(0, |membership| membership.place);
        // With few tags, both ends of a rule are often in one group.
        let tags = 1 + self.rng.below(TAGS.len() as u64);
        let names = [["s", "S"], ["d", "D"], ["e", "E"]].map(|pair| {
            pair.map(|it| {
                format!(
                    "ts{place}.{}{it}{}",
                    self.scheduler.now().0,
                    TAGS[self.rng.below(tags) as usize]
                )
            })
        });
        let source = &names[0][0];
        let mut lines = vec![format!("TS.CREATE {source} DUPLICATE_POLICY SUM CHUNK_SIZE 48")];
        for ((aggregator, duration), [key, _]) in RULES.iter().zip(&names[1..]) {
            lines.push(format!("TS.CREATE {key}"));
            lines.push(format!("TS.CREATERULE {source} {key} AGGREGATION {aggregator} {duration}"));
        }
        let is_growing = self.rng.chance(1, 2);
        let family = Family { names, is_growing, time: 0, acknowledged: Vec::new(), sent_sum: 0 };
        transaction(lines, Expected::Created(Box::new(family)))
    }

    fn send_samples(&mut self, at: usize, mut requests: Requests) {
        let client = self.samplers.all[at].client;
        if self.load.clients[client].connection.is_none() || self.rng.chance(1, 8) {
            if let Some(connection) = self.load.clients[client].connection {
                self.close_connection(connection);
            }
            self.load.clients[client].node = self.rng.below(self.nodes.len() as u64) as usize;
        }
        let Some(connection) = self.connect_client(client) else { return };
        // The searchers of a single group may flush database 0.
        let select = format!("SELECT {}", u8::from(self.membership.is_none()));
        requests.insert(0, (select, Expected::Selected));
        let (lines, expected): (Vec<_>, Vec<_>) = requests.into_iter().unzip();
        self.note(self.load.clients[client].node, [90, 0, 0], || format!("is asked {lines:?}"));
        let bytes: Vec<u8> = lines.iter().flat_map(|line| encoded(line)).collect();
        self.send_bytes(connection, &bytes, false);
        (self.samplers.all[at].sent_at, self.samplers.all[at].expected) =
            (self.scheduler.now(), expected);
    }

    fn look_for_samples(&mut self, at: usize) {
        let sampler = &mut self.samplers.all[at];
        let client = &mut self.load.clients[sampler.client];
        let mut rest = &client.replies[..];
        let replies: Option<Vec<_>> = sampler.expected.iter().map(|_| take(&mut rest)).collect();
        if replies.is_none()
            && client.connection.is_some()
            && self.scheduler.now() < sampler.sent_at + PATIENCE
        {
            return;
        }
        let (expected, node) = (mem::take(&mut sampler.expected), client.node);
        client.replies.clear();
        match (replies, client.connection) {
            (Some(replies), _) => {
                self.note(node, [91, 0, 0], || format!("answers {}", Seen::List(replies.clone())));
                if let Err((invariant, how)) = self.judge_samples(at, expected, &replies) {
                    self.fail(invariant, how);
                }
            }
            (None, Some(connection)) => self.close_connection(connection),
            (None, None) => {}
        }
    }

    fn judge_samples(
        &mut self,
        at: usize,
        expected: Vec<Expected>,
        replies: &[Seen],
    ) -> Result<(), Broken> {
        let Sampler { family: position, known, .. } = self.samplers.all[at];
        let (families, mut readings) = (&mut self.samplers.families, Readings::default());
        if let Some(family) = families.get(position) {
            readings.added.extend(family.acknowledged.iter().take(known));
        }
        for (expected, reply) in expected.into_iter().zip(replies) {
            match (expected, reply) {
                (Expected::Selected, Seen::Failed) => break,
                (Expected::Created(family), Seen::List(all)) if !all.contains(&Seen::Failed) => {
                    families.push(*family);
                }
                (Expected::Added(point), Seen::Integer(_)) => {
                    readings.added.push(point);
                    families[position].acknowledged.push(point);
                }
                (Expected::Source, _) if let Some(source) = points(reply) => {
                    readings.see_source(&families[position], source)?;
                }
                (Expected::Destination(rule, is_latest), _) if let Some(seen) = points(reply) => {
                    readings.see_destination(rule, is_latest, seen)?;
                }
                (Expected::All, Seen::List(all)) if !all.contains(&Seen::Failed) => {
                    let source = check_together(all)?;
                    if !source.is_empty() {
                        self.coverage.exercise(Feature::TimeSeries);
                    }
                    readings.see_source(&families[position], source)?;
                    let verified = &mut self.samplers.verified;
                    *verified += usize::from(self.nemesis.is_calm() && position == *verified);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Takes a whole reply. A missing key is `Nil`, and any other error is `Failed`.
fn take(bytes: &mut &[u8]) -> Option<Seen> {
    let (whole, (reply, len)) = (*bytes, parse(bytes)?);
    *bytes = &whole[len..];
    let end = whole.iter().position(|byte| *byte == b'\r')?;
    let (line, mut items) = (&whole[1..end], &whole[end + 2..len]);
    Some(match whole[0] {
        b'*' => Seen::List(std::iter::from_fn(|| take(&mut items)).collect()),
        // RESP2 has the value of a sample as a simple string.
        b'+' => Seen::Value(line.to_vec()),
        b'-' if line == b"ERR TSDB: the key does not exist" => Seen::Nil,
        _ => reply.unwrap_or(Seen::Failed),
    })
}

/// The next few commands on a family.
fn draw(family: &mut Family, rng: &mut Rng) -> Requests {
    let source = family.names[0][0].clone();
    match rng.below(10) {
        0..2 => read_together(family, rng.chance(1, 2)),
        2..4 if family.is_growing => {
            let (rule, is_latest) = (rng.below(2) as usize, rng.chance(1, 2));
            let read = (range(&source, false), Expected::Source);
            let line = range(&family.names[1 + rule][0], is_latest);
            vec![read.clone(), (line, Expected::Destination(rule, is_latest)), read]
        }
        2..5 => {
            let lines = (0..=rng.below(3)).map(|_| draw_write(family, rng).0).collect();
            transaction(lines, Expected::Nothing)
        }
        5 => {
            let (line, expected) = draw_write(family, rng);
            vec![(format!("EVAL {CALL} 1 {source} {line}"), expected)]
        }
        _ => vec![draw_write(family, rng)],
    }
}

fn draw_write(family: &mut Family, rng: &mut Rng) -> (String, Expected) {
    let (time, value) = draw_sample(family, rng);
    let ([source, renamed], side) = (&family.names[0], rng.below(2) as usize);
    let line = match rng.below(8) {
        _ if family.is_growing => {
            return (format!("TS.ADD {source} {time} {value}"), Expected::Added((time, value)));
        }
        0..2 => {
            let names = &family.names[rng.below(3) as usize];
            format!("RENAME {} {}", names[side], names[1 - side])
        }
        2 => {
            let from = time.saturating_sub(rng.below(30));
            format!("TS.DEL {} {from} {time}", family.names[0][side])
        }
        // Only if all its keys exist, the store tries to append in place.
        3 => format!("TS.MADD {source} {time} {value}"),
        // Unlike TS.ADD, it creates no series at the unused name.
        _ => format!("TS.MADD {source} {time} {value} {renamed} {time} {value}"),
    };
    (line, Expected::Nothing)
}

fn draw_sample(family: &mut Family, rng: &mut Rng) -> Point {
    family.time += rng.below(6);
    let delay = if rng.chance(1, 4) { rng.below(40) } else { 0 };
    let value = 1 + rng.below(9);
    family.sent_sum += value;
    (family.time.saturating_sub(delay), value)
}

fn range(key: &str, is_latest: bool) -> String {
    format!("TS.RANGE {key} - +{}", if is_latest { " LATEST" } else { "" })
}

fn read_together(family: &Family, is_script: bool) -> Requests {
    let names = family.names.as_flattened();
    if is_script {
        return vec![(format!("EVAL {RANGES} 6 {}", names.join(" ")), Expected::All)];
    }
    let lines = names.iter().enumerate().map(|(at, key)| range(key, at >= 4));
    transaction(lines.collect(), Expected::All)
}

fn transaction(lines: Vec<String>, expected: Expected) -> Requests {
    let queued = ["MULTI".to_owned()].into_iter().chain(lines).map(|it| (it, Expected::Nothing));
    queued.chain([("EXEC".to_owned(), expected)]).collect()
}
