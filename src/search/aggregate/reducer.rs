//! The functions after REDUCE. Each has a state that takes rows and other states in any order, with
//! the same result.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, byte_form};
use nodesync_base::values::hyperloglog::{Histogram, REGISTERS, register_of};
use xxhash_rust::xxh3::xxh3_64;

use super::moments::Moments;
use super::rows::{Column, Rank, Values, compare_values, foreign_partial};
use crate::expression::Datum;
use crate::words::{Words, bad_arguments, keyword, quoted};
use crate::{Budget, Error};

/// The most values in a RANDOM_SAMPLE, as in Redis.
const SAMPLE_MAX: u64 = 1000;

/// About the bytes of a map's entry beside the datum in it.
const ENTRY_BYTES: usize = 32;

/// A reducer's name, with its arguments that are not properties.
#[derive(Clone, Copy, Debug)]
enum Function {
    Count,
    CountDistinct,
    CountDistinctish,
    Sum,
    Min,
    Max,
    Average,
    Deviation,
    Quantile(f64),
    ToList,
    FirstValue { is_descending: bool },
    RandomSample(usize),
}

/// One REDUCE.
#[derive(Clone, Debug)]
pub struct Reducer {
    function: Function,
    /// The column that it reduces, and for FIRST_VALUE then the one after BY.
    pub inputs: Vec<Column>,
}

/// The rows that a reducer has seen for one group.
#[derive(Clone, Debug)]
pub enum Accumulator {
    Count(u64),
    /// The map's values are not used: a map has a byte form.
    Distinct(BTreeMap<Datum, bool>),
    /// The registers of a HyperLogLog that are not zero.
    Registers(BTreeMap<u16, u8>),
    Moments(Box<Moments>),
    /// The least or greatest number.
    Extreme(Option<f64>),
    /// All numbers: an exact quantile needs them.
    Numbers(Vec<f64>),
    First(Option<Box<Candidate>>),
    /// The values whose rows have the least hashes of their ranks: a uniform sample, and the same
    /// one at every node.
    Sample(BTreeMap<(u64, Bytes), Datum>),
}

/// The best row so far of FIRST_VALUE.
#[derive(Clone, Debug)]
pub struct Candidate {
    by: Option<Datum>,
    rank: Bytes,
    value: Option<Datum>,
}

byte_form!(enum Accumulator {
    0 Count(count), 1 Distinct(values), 2 Registers(registers), 3 Moments(moments),
    4 Extreme(number), 5 Numbers(numbers), 6 First(candidate), 7 Sample(values),
});
byte_form!(struct Candidate { by, rank, value });

impl Reducer {
    /// Reads a reducer's name and arguments. `column` finds a property.
    pub fn parse(
        name: &[u8],
        arguments: &[&[u8]],
        column: &mut dyn FnMut(&[u8]) -> Result<Column, Error>,
    ) -> Result<Reducer, Error> {
        let (option, mut words, mut inputs) = (keyword(name), Words::new(arguments), Vec::new());
        let mut read_input = |words: &mut Words<'_>| {
            let missing = || Error::new(format!("Missing arguments for {option}"));
            column(words.next().ok_or_else(missing)?).map(|column| inputs.push(column))
        };
        let mut function = match option.as_str() {
            "COUNT" if !arguments.is_empty() => {
                return Err(Error::new("Count accepts 0 values only"));
            }
            "COUNT" => return Ok(Reducer { function: Function::Count, inputs }),
            "COUNT_DISTINCT" => Function::CountDistinct,
            "COUNT_DISTINCTISH" => Function::CountDistinctish,
            "SUM" => Function::Sum,
            "MIN" => Function::Min,
            "MAX" => Function::Max,
            "AVG" => Function::Average,
            "STDDEV" => Function::Deviation,
            "QUANTILE" => Function::Quantile(0.0),
            "TOLIST" => Function::ToList,
            "FIRST_VALUE" => Function::FirstValue { is_descending: false },
            "RANDOM_SAMPLE" => Function::RandomSample(0),
            _ => return Err(Error::new(format!("No such reducer: {}", quoted(name)))),
        };
        read_input(&mut words)?;
        match &mut function {
            Function::Quantile(share) => {
                *share = words.number(&option)?;
                if !(0.0..=1.0).contains(share) {
                    return Err(Error::new("Percentage must be between 0.0 and 1.0"));
                }
            }
            Function::RandomSample(size) => match words.unsigned(&option)? {
                wanted @ ..=SAMPLE_MAX => *size = wanted as usize,
                _ => return Err(Error::new("Sample size too large")),
            },
            Function::FirstValue { is_descending } if words.accept("BY") => {
                read_input(&mut words)?;
                *is_descending = !words.accept("ASC") && words.accept("DESC");
            }
            _ => {}
        }
        match words.next() {
            Some(word) => Err(bad_arguments(&option, &format!("Unexpected `{}`", quoted(word)))),
            None => Ok(Reducer { function, inputs }),
        }
    }

    /// Its state before the first row.
    pub fn start(&self, budget: &mut Budget<'_>) -> Result<Accumulator, Error> {
        // A map allocates a node for eleven entries with its first one.
        let node = |entry_bytes: usize| 11 * entry_bytes;
        let (state, bytes) = match self.function {
            Function::Count => (Accumulator::Count(0), 0),
            Function::CountDistinct | Function::ToList => {
                (Accumulator::Distinct(BTreeMap::new()), node(size_of::<Datum>()))
            }
            Function::CountDistinctish => (Accumulator::Registers(BTreeMap::new()), node(4)),
            Function::Sum | Function::Average | Function::Deviation => {
                (Accumulator::Moments(Box::default()), size_of::<Moments>())
            }
            Function::Min | Function::Max => (Accumulator::Extreme(None), 0),
            Function::Quantile(_) => (Accumulator::Numbers(Vec::new()), 0),
            Function::FirstValue { .. } => (Accumulator::First(None), size_of::<Candidate>()),
            Function::RandomSample(_) => {
                (Accumulator::Sample(BTreeMap::new()), node(2 * size_of::<Datum>()))
            }
        };
        budget.hold(size_of::<Accumulator>() + bytes).map(|()| state)
    }

    /// Takes a row. Ranks order the rows of a step, and no two rows have the same.
    pub fn add(
        &self,
        state: &mut Accumulator,
        row: &Values,
        rank: Rank<'_, '_>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let input = |position: usize| row[*self.inputs.get(position)?].as_ref();
        let value = input(0).filter(|value| !matches!(value, Datum::Null));
        budget.spend(
            2 + (value.map_or(0, Datum::size) + input(1).map_or(0, Datum::size)) as u64 / 8,
        )?;
        let number = || value.and_then(Datum::number);
        let ordered_number = || number().filter(|number| !number.is_nan());
        match (state, value) {
            (Accumulator::Count(count), _) => *count += 1,
            (Accumulator::First(best), _) if self.precedes(input(1), rank(), best) => {
                let (by, value) = (input(1).cloned(), value.cloned());
                let rank = Bytes::copy_from_slice(rank());
                replace(best, Box::new(Candidate { by, rank, value }), budget)?;
            }
            (Accumulator::First(_), _) | (_, None) => {}
            (Accumulator::Distinct(values), Some(value)) => {
                budget.spend(20)?;
                if let Entry::Vacant(entry) = values.entry(value.clone()) {
                    budget.hold(ENTRY_BYTES + value.size())?;
                    entry.insert(true);
                }
            }
            (Accumulator::Registers(registers), Some(value)) => {
                budget.reserve(value.size())?;
                let mut encoded = budget.list(value.size())?;
                value.put(&mut encoded);
                let (register, height) = register_of(&encoded);
                raise(registers, register, height, budget)?;
            }
            (Accumulator::Moments(moments), _) => {
                let Some(number) = number() else { return Ok(()) };
                let size = moments.size();
                moments.add(number, matches!(self.function, Function::Deviation));
                budget.hold(moments.size() - size)?;
            }
            (Accumulator::Extreme(extreme), _) => self.stretch(extreme, ordered_number()),
            (Accumulator::Numbers(numbers), _) => {
                budget.hold(2 * size_of::<f64>())?;
                budget.allocate(numbers, 1)?;
                numbers.extend(ordered_number());
            }
            (Accumulator::Sample(sample), Some(value)) => {
                self.offer(sample, (xxh3_64(rank()), rank()), value, budget)?;
            }
        }
        Ok(())
    }

    /// Takes the rows of another state of this reducer.
    pub fn merge(
        &self,
        state: &mut Accumulator,
        other: Accumulator,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        match (state, other) {
            (Accumulator::Count(count), Accumulator::Count(more)) => {
                *count = count.saturating_add(more)
            }
            (Accumulator::Distinct(values), Accumulator::Distinct(more)) => {
                for value in more.into_keys() {
                    let size = value.size();
                    budget.spend(size as u64 / 2)?;
                    if values.insert(value, true).is_none() {
                        budget.hold(ENTRY_BYTES + size)?;
                    }
                }
            }
            (Accumulator::Registers(registers), Accumulator::Registers(more)) => {
                for (register, height) in more {
                    if usize::from(register) >= REGISTERS || height >= 64 {
                        return Err(foreign_partial());
                    }
                    raise(registers, register, height, budget)?;
                }
            }
            (Accumulator::Moments(moments), Accumulator::Moments(more)) => {
                let size = moments.size();
                moments.absorb(&more);
                budget.hold(moments.size() - size)?;
            }
            (Accumulator::Extreme(extreme), Accumulator::Extreme(other)) => {
                self.stretch(extreme, other);
            }
            (Accumulator::Numbers(numbers), Accumulator::Numbers(more)) => {
                budget.hold(size_of_val(&more[..]))?;
                budget.allocate(numbers, more.len())?;
                numbers.extend(more);
            }
            (Accumulator::First(best), Accumulator::First(other)) => {
                if let Some(other) =
                    other.filter(|it| self.precedes(it.by.as_ref(), &it.rank, best))
                {
                    replace(best, other, budget)?;
                }
            }
            (Accumulator::Sample(sample), Accumulator::Sample(more)) => {
                for ((hash, rank), value) in &more {
                    self.offer(sample, (*hash, rank), value, budget)?;
                }
            }
            _ => return Err(foreign_partial()),
        }
        budget.spend(10)
    }

    /// Its result. As in Redis, a reducer of numbers gives 0 for a group without any.
    pub fn finish(&self, state: Accumulator, budget: &mut Budget<'_>) -> Result<Datum, Error> {
        let (number, work) = match (state, self.function) {
            (Accumulator::Count(count), _) => (count as f64, 1),
            (Accumulator::Distinct(values), Function::ToList) => {
                return Ok(Datum::List(budget.collect(values.into_keys())?.into()));
            }
            (Accumulator::Distinct(values), _) => (values.len() as f64, values.len()),
            (Accumulator::Registers(registers), _) => {
                let mut histogram = Histogram::default();
                registers.values().for_each(|height| histogram.add(*height));
                (histogram.estimate() as f64, 100 + registers.len())
            }
            (Accumulator::Moments(moments), Function::Deviation) => {
                (moments.deviation(), 50 + 4 * moments.size())
            }
            (Accumulator::Moments(moments), Function::Average) => (moments.mean(), 20),
            (Accumulator::Moments(moments), _) => (moments.sum(), 20),
            (Accumulator::Extreme(number), _) => (number.unwrap_or(0.0), 1),
            (Accumulator::Numbers(mut numbers), Function::Quantile(share))
                if !numbers.is_empty() =>
            {
                // Nearest rank: the least number that this share of the numbers does not exceed.
                let rank = ((share * numbers.len() as f64).ceil() as usize).clamp(1, numbers.len());
                (*numbers.select_nth_unstable_by(rank - 1, f64::total_cmp).1, numbers.len())
            }
            (Accumulator::Numbers(_), _) => (0.0, 1),
            (Accumulator::First(best), _) => {
                return Ok(best.and_then(|best| best.value).unwrap_or(Datum::Null));
            }
            (Accumulator::Sample(sample), _) => {
                return Ok(Datum::List(Vec::from_iter(sample.into_values()).into()));
            }
        };
        budget.spend(work as u64).map(|()| Datum::Number(number))
    }

    fn precedes(&self, by: Option<&Datum>, rank: &[u8], best: &Option<Box<Candidate>>) -> bool {
        let is_descending = matches!(self.function, Function::FirstValue { is_descending: true });
        best.as_ref().is_none_or(|best| {
            let order = compare_values(by, best.by.as_ref(), is_descending);
            order.then_with(|| rank.cmp(&best.rank)).is_lt()
        })
    }

    fn stretch(&self, extreme: &mut Option<f64>, number: Option<f64>) {
        let pick = if matches!(self.function, Function::Min) { f64::min } else { f64::max };
        *extreme = extreme.iter().copied().chain(number).reduce(pick);
    }

    fn offer(
        &self,
        sample: &mut BTreeMap<(u64, Bytes), Datum>,
        (hash, rank): (u64, &[u8]),
        value: &Datum,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let Function::RandomSample(size) = self.function else { return Ok(()) };
        budget.spend(5)?;
        if sample.len() >= size && sample.keys().next_back().is_none_or(|last| last.0 < hash) {
            return Ok(());
        }
        let bytes = |rank: &[u8], value: &Datum| 2 * ENTRY_BYTES + rank.len() + value.size();
        budget.hold(bytes(rank, value))?;
        sample.insert((hash, Bytes::copy_from_slice(rank)), value.clone());
        if sample.len() > size
            && let Some(((_, rank), value)) = sample.pop_last()
        {
            budget.release(bytes(&rank, &value));
        }
        Ok(())
    }
}

fn raise(
    registers: &mut BTreeMap<u16, u8>,
    register: u16,
    height: u8,
    budget: &mut Budget<'_>,
) -> Result<(), Error> {
    let count = registers.len();
    let known = registers.entry(register).or_default();
    *known = height.max(*known);
    budget.spend(5)?;
    budget.hold(8 * (registers.len() - count))
}

fn replace(
    best: &mut Option<Box<Candidate>>,
    better: Box<Candidate>,
    budget: &mut Budget<'_>,
) -> Result<(), Error> {
    let size = |it: &Candidate| {
        it.rank.len() + it.by.iter().chain(&it.value).map(Datum::size).sum::<usize>()
    };
    budget.release(best.as_deref().map_or(0, size));
    budget.hold(size(best.insert(better)))
}
