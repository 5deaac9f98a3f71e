//! Samplers create time series with compaction rules, add and delete samples in every way, rename
//! either end, and read both ends. `compactions.rs` judges the replies.

use std::mem;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;

use super::cluster::Cluster;
use super::compactions::{Readings, check_together, points};
use crate::features::Feature;
use crate::journal::Checked;
use crate::linearizability::Seen;
use crate::resp::{encoded, parse};
use crate::state::samplers::{Family, Point, RULES};
use crate::state::{SimEvent, TAGS};

const SAMPLERS: u64 = 3;

/// The longest pause between two turns of any sampler, in microseconds.
const PAUSE_MICROS: u64 = 12_000;

/// A sampler hangs up after this time without all replies.
const REPLY_TIMEOUT: Duration = Duration::from_millis(2_500);

/// A family gets no further samples after this timestamp, so that its ranges stay short.
const TIME_MAX: u64 = 150;

/// Runs its arguments as one command.
const CALL: &str = "return(redis.call(unpack(ARGV)))";

/// Reads the ranges of its keys, the last two with LATEST.
const RANGES: &str = "local\tr={}for\ti,k\tin\tipairs(KEYS)do\t\
    r[i]=redis.pcall('TS.RANGE',k,'-','+',unpack(i>4\tand{'LATEST'}or{}))end\treturn\tr";

/// Commands, each with the meaning of its reply.
type Requests = Vec<(String, Expected)>;

/// What the reply to a command tells.
#[derive(Clone, Debug)]
enum Expected {
    Nothing,
    /// The later commands are in the right database.
    Selected,
    /// This family exists.
    Created(Box<Family>),
    /// This sample is added.
    Added(Point),
    /// The samples of the source.
    Source,
    /// Those of this rule's destination, with its open bucket if the flag is true.
    Destination(usize, bool),
    /// The ranges at all names, of one point in time. Only the second rule's have LATEST.
    All,
}

/// One client.
#[derive(Debug, Default)]
struct Sampler {
    client: usize,
    sent_at: Now,
    /// One for each command of its pipeline.
    expected: Vec<Expected>,
    /// The position of that pipeline's family, …
    family: usize,
    /// … and the number of its samples that were acknowledged before.
    known: usize,
}

/// The clients of a world. Their keys are in all groups.
///
/// Invariant: a sampler has at most one pipeline in flight, with one expectation for each command.
#[derive(Debug, Default)]
pub struct Samplers {
    all: Vec<Sampler>,
    families: Vec<Family>,
    /// The number of families that were read in calm.
    verified: usize,
}

impl Samplers {
    /// True once each family was read in calm.
    pub fn are_content(&self) -> bool {
        self.verified == self.families.len() && self.all.iter().all(|it| it.expected.is_empty())
    }

    /// A restore takes some keys back in time, so the clients begin anew with other keys.
    pub fn forget(&mut self) {
        self.families = Vec::new();
        self.verified = 0;
        self.all.iter_mut().for_each(|sampler| sampler.expected.fill(Expected::Nothing));
    }

    /// Adds the samplers, and schedules their first turn.
    pub fn begin(&mut self, cluster: &mut impl Cluster) {
        for _ in 0..SAMPLERS {
            let client = cluster.new_client(0);
            self.all.push(Sampler { client, ..Sampler::default() });
        }
        cluster.wake_after(Duration::ZERO, SimEvent::SamplerTurn);
    }

    /// A sampler looks for its replies, or sends its next pipeline.
    pub fn turn(&mut self, cluster: &mut impl Cluster) -> Checked {
        if cluster.is_calm() && self.are_content() {
            return Ok(());
        }
        let pause = Duration::from_micros(1 + cluster.rng().below(PAUSE_MICROS));
        cluster.wake_after(pause, SimEvent::SamplerTurn);
        let at = cluster.rng().below(SAMPLERS) as usize;
        if !self.all[at].expected.is_empty() {
            return self.look_for_replies(cluster, at);
        }
        let families = &mut self.families;
        let latest = families.len().saturating_sub(1);
        let position = if cluster.is_calm() { self.verified } else { latest };
        let known = families.get(position).map_or(0, |family| family.acknowledged.len());
        let requests = match families.get_mut(position) {
            Some(family) if cluster.is_calm() => read_together(family, false),
            Some(family) if family.time < TIME_MAX => {
                (0..=cluster.rng().below(4)).flat_map(|_| draw(family, cluster.rng())).collect()
            }
            _ if cluster.is_calm() || at > 0 => return Ok(()),
            _ => create_family(cluster),
        };
        self.all[at].family = position;
        self.all[at].known = known;
        self.send(cluster, at, requests);
        Ok(())
    }

    fn send(&mut self, cluster: &mut impl Cluster, at: usize, mut requests: Requests) {
        let client = self.all[at].client;
        if !cluster.is_connected(client) || cluster.rng().chance(1, 8) {
            cluster.hang_up(client);
            cluster.move_to_any_node(client);
        }
        if !cluster.dial(client) {
            return;
        }
        // The searchers of a single group may flush database 0.
        let select = format!("SELECT {}", u8::from(cluster.group().is_none()));
        requests.insert(0, (select, Expected::Selected));
        let (lines, expected): (Vec<_>, Vec<_>) = requests.into_iter().unzip();
        cluster.trace(client, [90, 0, 0], || format!("is asked {lines:?}"));
        let bytes: Vec<u8> = lines.iter().flat_map(|line| encoded(line)).collect();
        cluster.write(client, &bytes, false);
        self.all[at].sent_at = cluster.now();
        self.all[at].expected = expected;
    }

    fn look_for_replies(&mut self, cluster: &mut impl Cluster, at: usize) -> Checked {
        let sampler = &mut self.all[at];
        let client = sampler.client;
        let mut rest = &cluster.received(client)[..];
        let replies: Option<Vec<_>> = sampler.expected.iter().map(|_| take(&mut rest)).collect();
        let may_come =
            cluster.is_connected(client) && cluster.now() < sampler.sent_at + REPLY_TIMEOUT;
        if replies.is_none() && may_come {
            return Ok(());
        }
        let expected = mem::take(&mut sampler.expected);
        cluster.received(client).clear();
        let Some(replies) = replies else {
            // Late replies would be taken for those of the next pipeline.
            cluster.hang_up(client);
            return Ok(());
        };
        cluster.trace(client, [91, 0, 0], || format!("answers {}", Seen::List(replies.clone())));
        self.judge(cluster, at, expected, &replies)
    }

    fn judge(
        &mut self,
        cluster: &mut impl Cluster,
        at: usize,
        expected: Vec<Expected>,
        replies: &[Seen],
    ) -> Checked {
        let Sampler { family: position, known, .. } = self.all[at];
        let families = &mut self.families;
        let mut readings = Readings::default();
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
                        cluster.coverage().exercise(Feature::TimeSeries);
                    }
                    readings.see_source(&families[position], source)?;
                    let verified = &mut self.verified;
                    *verified += usize::from(cluster.is_calm() && position == *verified);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn create_family(cluster: &mut impl Cluster) -> Requests {
    let place = cluster.group().unwrap_or(0);
    // With few tags, both ends of a rule are often in one group.
    let tags = 1 + cluster.rng().below(TAGS.len() as u64);
    let names = [["s", "S"], ["d", "D"], ["e", "E"]].map(|pair| {
        pair.map(|it| {
            format!("ts{place}.{}{it}{}", cluster.now().0, TAGS[cluster.rng().below(tags) as usize])
        })
    });
    let source = &names[0][0];
    let mut lines = vec![format!("TS.CREATE {source} DUPLICATE_POLICY SUM CHUNK_SIZE 48")];
    for ((aggregator, duration), [key, _]) in RULES.iter().zip(&names[1..]) {
        lines.push(format!("TS.CREATE {key}"));
        lines.push(format!("TS.CREATERULE {source} {key} AGGREGATION {aggregator} {duration}"));
    }
    let is_growing = cluster.rng().chance(1, 2);
    let family = Family { names, is_growing, time: 0, acknowledged: Vec::new(), sent_sum: 0 };
    transaction(lines, Expected::Created(Box::new(family)))
}

/// Takes a whole reply. A missing key is `Nil`, and any other error is `Failed`.
fn take(bytes: &mut &[u8]) -> Option<Seen> {
    let (whole, (reply, len)) = (*bytes, parse(bytes)?);
    *bytes = &whole[len..];
    let end = whole.iter().position(|byte| *byte == b'\r')?;
    let line = &whole[1..end];
    let mut items = &whole[end + 2..len];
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
            let rule = rng.below(2) as usize;
            let is_latest = rng.chance(1, 2);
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
    let [source, renamed] = &family.names[0];
    let side = rng.below(2) as usize;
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
