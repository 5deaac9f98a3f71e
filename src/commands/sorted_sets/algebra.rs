//! ZUNION, ZINTER, ZDIFF, ZUNIONSTORE, ZINTERSTORE, ZDIFFSTORE and ZINTERCARD. Their sources may
//! also be sets, whose members have the score 1.

use nodesync_base::values::Score;

use crate::collections::*;
use crate::prelude::*;
use crate::sets::{InterCard, SetOperator, SourceSizes, Sources};

/// The work for each member that a union visits once more, because its key is repeated.
const REPEAT_WORK: u64 = ELEMENT_WORK / 16;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("zunion", -3, "readonly movablekeys", &[counted(1, "RO access")],
        Store(zunion), "sorted-set",
        "Returns the members that any of the sorted sets has.")
        .syntax("numkeys key... [WEIGHTS weight...] [AGGREGATE <SUM|MIN|MAX|COUNT>] [WITHSCORES]"),
    spec("zinter", -3, "readonly movablekeys", &[counted(1, "RO access")],
        Store(zinter), "sorted-set", "Returns the members that all sorted sets have.")
        .syntax("numkeys key... [WEIGHTS weight...] [AGGREGATE <SUM|MIN|MAX|COUNT>] [WITHSCORES]"),
    spec("zdiff", -3, "readonly movablekeys", &[counted(1, "RO access")], Store(zdiff),
        "sorted-set", "Returns the members of the first sorted set that no other one has.")
        .syntax("numkeys key... [WITHSCORES]"),
    spec("zunionstore", -4, "write denyoom movablekeys",
        &[key(1, "OW update"), counted(2, "RO access")], Store(zunionstore),
        "sorted-set", "Stores the members that any of the sorted sets has.")
        .syntax("destination numkeys key... [WEIGHTS weight...] [AGGREGATE <SUM|MIN|MAX|COUNT>]"),
    spec("zinterstore", -4, "write denyoom movablekeys",
        &[key(1, "OW update"), counted(2, "RO access")], Store(zinterstore),
        "sorted-set", "Stores the members that all sorted sets have.")
        .syntax("destination numkeys key... [WEIGHTS weight...] [AGGREGATE <SUM|MIN|MAX|COUNT>]"),
    spec("zdiffstore", -4, "write denyoom movablekeys",
        &[key(1, "OW update"), counted(2, "RO access")], Store(zdiffstore),
        "sorted-set", "Stores the members of the first sorted set that no other one has.")
        .syntax("destination numkeys key..."),
    spec("zintercard", -3, "readonly movablekeys", &[counted(1, "RO access")],
        Store(zintercard), "sorted-set",
        "Counts the members that all sorted sets have, up to a limit.")
        .syntax("numkeys key... [LIMIT limit]"),
];

fn zunion(args: Args<'_>) -> Parsed<'_> {
    parse(args, "zunion", SetOperator::Union, None)
}

fn zinter(args: Args<'_>) -> Parsed<'_> {
    parse(args, "zinter", SetOperator::Intersection, None)
}

fn zdiff(args: Args<'_>) -> Parsed<'_> {
    parse(args, "zdiff", SetOperator::Difference, None)
}

fn zunionstore(args: Args<'_>) -> Parsed<'_> {
    parse(args, "zunionstore", SetOperator::Union, Some(args.at(1)))
}

fn zinterstore(args: Args<'_>) -> Parsed<'_> {
    parse(args, "zinterstore", SetOperator::Intersection, Some(args.at(1)))
}

fn zdiffstore(args: Args<'_>) -> Parsed<'_> {
    parse(args, "zdiffstore", SetOperator::Difference, Some(args.at(1)))
}

fn parse<'a>(args: Args<'a>, name: &str, how: SetOperator, to: Option<&'a [u8]>) -> Parsed<'a> {
    let (keys, first) = source_keys(args, if to.is_some() { 2 } else { 1 }, name)?;
    let (weights, aggregate, shown) = (Vec::new(), Aggregate::Sum, ReplyFormat::Names);
    let adds_by_size = how != SetOperator::Difference && keys.len() > 1;
    let mut algebra = SortedSetAlgebra { how, keys, weights, aggregate, adds_by_size, to, shown };
    match algebra.read_options(args, first) {
        Ok(()) => plain(algebra),
        Err(error) => late_error(algebra.keys, error),
    }
}

fn zintercard(args: Args<'_>) -> Parsed<'_> {
    let (keys, first) = source_keys(args, 1, "zintercard")?;
    let mut limit = 0;
    for index in (first..args.count()).step_by(2) {
        let value = args.rest(index + 1).next().filter(|_| args.is(index, "limit"));
        match value.map(parse_u64) {
            Some(Some(number)) => limit = number,
            Some(None) => return late_error(keys, "ERR LIMIT can't be negative"),
            None => return late_error(keys, SYNTAX_ERROR),
        }
    }
    plain(InterCard { kind: Kind::SortedSet, keys, limit })
}

/// The keys, whose number is word `at`, and the position of the word after them.
fn source_keys<'a>(args: Args<'a>, at: usize, name: &str) -> Result<(Vec<&'a [u8]>, usize), Reply> {
    let numkeys = integer(args.at(at))?;
    if numkeys < 1 {
        let text = format!("ERR at least 1 input key is needed for '{name}' command");
        return Err(Reply::error(text));
    }
    let numkeys = usize::try_from(numkeys).ok().filter(|&numkeys| numkeys < args.count() - at);
    let numkeys = numkeys.ok_or_else(syntax_error)?;
    Ok((args.rest(at + 1).take(numkeys).collect(), at + 1 + numkeys))
}

/// Parses to the error in an option. Redis checks the types of all keys before the options.
fn late_error<'a>(keys: Vec<&'a [u8]>, error: &'static str) -> Parsed<'a> {
    let check = InterCard { kind: Kind::SortedSet, keys, limit: 1 };
    parsed(check, ReplyShape::Late(error, Keyless::Same))
}

/// Combines sorted sets → `Elements`. With a destination → `Integer`, the number of stored members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SortedSetAlgebra<'a> {
    pub how: SetOperator,
    pub keys: Vec<&'a [u8]>,
    /// One for each key, or none.
    pub weights: Vec<Score>,
    pub aggregate: Aggregate,
    /// True if scores are added as in Redis, from the smallest set to the largest. Otherwise they
    /// are added in the order of the keys, which may round differently.
    pub adds_by_size: bool,
    pub to: Option<&'a [u8]>,
    pub shown: ReplyFormat,
}

/// How the scores of a member in several sorted sets become one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights of the sets that have the member.
    Count,
}

/// Each at the position of its number in the log.
const AGGREGATES: [(&str, Aggregate); 4] = [
    ("sum", Aggregate::Sum),
    ("min", Aggregate::Min),
    ("max", Aggregate::Max),
    ("count", Aggregate::Count),
];

const SUBTAG: u8 = 5;

scope!(SortedSetAlgebra<'a> = keys { keys, to });
opcodes!(SortedSetAlgebra<'a> = opcode(MULTI_KEY, SUBTAG));
bindings!(SortedSetAlgebra<'_> {});

impl<'a> BorrowedForm<'a> for SortedSetAlgebra<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        ([MULTI_KEY, SUBTAG], self.how).encode(out);
        self.keys.encode(out);
        self.weights.encode(out);
        out.push(self.aggregate as u8 | (u8::from(self.adds_by_size) << 2));
        list_of_one::encode(&self.to, out);
        self.shown.encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (_tags, how) = <([u8; 2], SetOperator)>::decode(reader)?;
        let (keys, weights) = <(Vec<&'a [u8]>, Vec<Score>)>::decode(reader)?;
        if !weights.is_empty() && weights.len() != keys.len() {
            return Err(Malformed("weights"));
        }
        let bits @ 0..8 = reader.u8("aggregate")? else { return Err(Malformed("aggregate")) };
        Ok(SortedSetAlgebra {
            how,
            keys,
            weights,
            aggregate: AGGREGATES[usize::from(bits & 3)].1,
            adds_by_size: bits & 4 != 0,
            to: list_of_one::decode(reader)?,
            shown: ReplyFormat::decode(reader)?,
        })
    }
}

impl<'a> Operation<'a> for SortedSetAlgebra<'a> {
    access!(Write if |it| it.to.is_some());
    needs!(Value of keys);

    fn properties(&self) -> Properties {
        let level = match self.aggregate {
            Aggregate::Count => Level::NEWER_OPTIONS,
            _ if self.adds_by_size => Level::CORRECTED_RESULTS,
            _ => Level::COLLECTIONS,
        };
        Properties::new(level, if self.to.is_some() { STORES } else { LONG })
    }

    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        (self.adds_by_size && !log.rules().has_corrected_results)
            .then(|| SortedSetAlgebra { adds_by_size: false, ..self.clone() }.into())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let (sizes, work) = self.sizes_and_work(|key| estimate.size(key));
        sizes.cost(work, self.to, Kind::SortedSet, estimate)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let set = self.combine(&keys.find_all(&self.keys), keys.headroom())?;
        Ok(listed(Kind::SortedSet, &mut set.as_ref().from(0), self.shown))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let to = self.to.expect("only a command with a destination writes");
        let (_, work) = self.sizes_and_work(|key| keys.value_size(key));
        keys.count_work(work);
        let held = keys.find_all(&self.keys);
        let set = self.combine(&held, keys.write_headroom())?;
        Ok(keys.store(["zunionstore", "zinterstore", "zdiffstore"][self.how as usize], to, set))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::replaces(self.to)
    }
}

impl SortedSetAlgebra<'_> {
    /// Reads the options from word `index` on.
    fn read_options(&mut self, args: Args<'_>, mut index: usize) -> Result<(), &'static str> {
        let (numkeys, adds_scores) = (self.keys.len(), self.how != SetOperator::Difference);
        while index < args.count() {
            let rest = args.count() - index - 1;
            if adds_scores && rest >= numkeys && args.is(index, "weights") {
                let weights = args.rest(index + 1).take(numkeys).map(Score::parse);
                self.weights =
                    weights.collect::<Option<_>>().ok_or("ERR weight value is not a float")?;
                index += numkeys;
            } else if adds_scores && rest >= 1 && args.is(index, "aggregate") {
                index += 1;
                let named = AGGREGATES.iter().find(|(name, _)| args.is(index, name));
                self.aggregate = named.ok_or(SYNTAX_ERROR)?.1;
            } else if self.to.is_none() && args.is(index, "withscores") {
                self.shown = ReplyFormat::Pairs;
            } else {
                return Err(SYNTAX_ERROR);
            }
            index += 1;
        }
        Ok(())
    }

    /// The sizes of the sources, and the work to combine them.
    fn sizes_and_work(&self, size: impl Fn(&[u8]) -> Size) -> (SourceSizes, u64) {
        let sizes = SourceSizes::of(self.how, &self.keys, &size);
        let repeated_keys = (self.keys.len() - sizes.sets.len()) as u64;
        let counts = sizes.sets.iter().map(|set| set.count);
        // The scores of a repeated key are added each time. Only this can exceed the limit of work.
        let repeats = match self.how {
            SetOperator::Union if repeated_keys > 0 => {
                let named: u64 = self.keys.iter().map(|&key| size(key).count).sum();
                named.saturating_sub(counts.sum()).saturating_mul(REPEAT_WORK)
            }
            SetOperator::Intersection => {
                counts.min().unwrap_or(0).saturating_mul(repeated_keys * SCAN_WORK)
            }
            SetOperator::Union | SetOperator::Difference => 0,
        };
        let work = sizes.work().max(repeats);
        (sizes, work)
    }

    /// The result for the records of its keys.
    fn combine(
        &self,
        held: &[Option<Record>],
        mut headroom: Headroom,
    ) -> Result<Collection, Failure> {
        let mut sources = Sources::of(held, Kind::SortedSet)?;
        let positions = self.adds_by_size.then(|| sources.sort_by_size());
        // Infinity times zero is no number, and neither is infinity less infinity. Redis takes 0.
        let or_zero = |number: f64| if number.is_nan() { 0.0 } else { number };
        let product = |at: usize, score: f64| {
            let position = positions.as_ref().map_or(at, |positions| positions[at]);
            let weight = self.weights.get(position).map_or(1.0, |weight| weight.get());
            if self.aggregate == Aggregate::Count { weight } else { score * weight }
        };
        // In an intersection Redis takes 0 only for the first product. A later one that is no
        // number makes a sum 0, and leaves a minimum or a maximum as it is.
        let keeps_nan = self.adds_by_size && self.how == SetOperator::Intersection;
        let weighted = |at: usize, score: f64| {
            if keeps_nan && at > 0 { product(at, score) } else { or_zero(product(at, score)) }
        };
        let add = |sum: f64, score: f64| match self.aggregate {
            Aggregate::Sum | Aggregate::Count => or_zero(sum + score),
            Aggregate::Min => sum.min(score),
            Aggregate::Max => sum.max(score),
        };
        let (mut members, mut fits) = (Vec::new(), Ok(()));
        let mut put = |name, score| {
            fits =
                headroom.take_element(Kind::SortedSet, name).map(|()| members.push((score, name)));
            fits.is_ok()
        };
        match self.how {
            SetOperator::Union => members = sources.scored_union(weighted, add, &mut headroom)?,
            SetOperator::Intersection => sources.intersection(|member, scores| {
                let named = sources.named.iter().flatten().enumerate();
                let scores = named.map(|(at, index)| weighted(at, scores[*index]));
                put(member, scores.reduce(add).unwrap_or_default())
            }),
            SetOperator::Difference => sources.difference(put),
        }
        fits?;
        let scored = |(score, member)| (Score::new(score).unwrap_or_default(), member);
        Ok(Collection::of_scores(members.into_iter().map(scored).collect()))
    }
}

#[cfg(test)]
mod tests;
