//! The estimates: TDIGEST.QUANTILE, CDF, RANK, REVRANK, BYRANK, BYREVRANK and TRIMMED_MEAN.

use nodesync_base::values::Score;
use nodesync_base::values::tdigest::{Distribution, TDigest};

use super::family::*;
use super::info::invalid;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("tdigest.quantile", -3, "readonly", ACCESSED, quantile,
        "Estimates the values below which these fractions of a t-digest lie.")
        .syntax("key quantile..."),
    row("tdigest.cdf", -3, "readonly", ACCESSED, cdf,
        "Estimates the fractions of a t-digest that lie below these values.")
        .syntax("key value..."),
    row("tdigest.rank", -3, "readonly", ACCESSED, |args| rank(args, false),
        "Estimates the ranks of values in a t-digest, from the lowest value on.")
        .syntax("key value..."),
    row("tdigest.revrank", -3, "readonly", ACCESSED, |args| rank(args, true),
        "Estimates the ranks of values in a t-digest, from the highest value on.")
        .syntax("key value..."),
    row("tdigest.byrank", -3, "readonly", ACCESSED, |args| by_rank(args, false),
        "Estimates the values with these ranks in a t-digest, from the lowest value on.")
        .syntax("key rank..."),
    row("tdigest.byrevrank", -3, "readonly", ACCESSED, |args| by_rank(args, true),
        "Estimates the values with these ranks in a t-digest, from the highest value on.")
        .syntax("key reverse_rank..."),
    row("tdigest.trimmed_mean", 4, "readonly", ACCESSED, trimmed_mean,
        "Estimates the mean of the values between two quantiles of a t-digest.")
        .syntax("key low_cut_quantile high_cut_quantile"),
];

/// The rank of any value in an empty t-digest, and that of a value before the first one.
const RANK_IN_EMPTY: i64 = -2;
const RANK_BEFORE_ALL: i64 = -1;

/// The arguments of a query, or the error for the first invalid one.
type Checked<T> = Result<T, &'static str>;

fn query(args: Args<'_>, question: Checked<Statistic>) -> Parsed<'_> {
    match question {
        Ok(question) => formatted(TDigestQuery { key: args.at(1), question }, nil_as_nan),
        Err(error) => invalid(args, error),
    }
}

fn is_fraction(number: Score) -> bool {
    (0.0..=1.0).contains(&number.get())
}

fn values(args: Args<'_>, error: &'static str) -> Checked<Vec<Score>> {
    args.rest(2).map(|word| Score::parse(word).ok_or(error)).collect()
}

fn quantile(args: Args<'_>) -> Parsed<'_> {
    let fraction = |word| match Score::parse(word) {
        None => Err("ERR T-Digest: error parsing quantile"),
        Some(fraction) if is_fraction(fraction) => Ok(fraction),
        Some(_) => Err("ERR T-Digest: quantile should be in [0,1]"),
    };
    query(args, args.rest(2).map(fraction).collect::<Checked<_>>().map(Statistic::Quantile))
}

fn cdf(args: Args<'_>) -> Parsed<'_> {
    query(args, values(args, "ERR T-Digest: error parsing cdf").map(Statistic::Cdf))
}

fn rank(args: Args<'_>, is_reverse: bool) -> Parsed<'_> {
    let values = values(args, "ERR T-Digest: error parsing value");
    query(args, values.map(|values| Statistic::Rank { values, is_reverse }))
}

fn by_rank(args: Args<'_>, is_reverse: bool) -> Parsed<'_> {
    let rank = |word| {
        let rank = parse_integer(word).ok_or("ERR T-Digest: error parsing rank")?;
        u64::try_from(rank).map_err(|_| "ERR T-Digest: rank needs to be non negative")
    };
    let ranks: Checked<_> = args.rest(2).map(rank).collect();
    query(args, ranks.map(|ranks| Statistic::ByRank { ranks, is_reverse }))
}

fn trimmed_mean(args: Args<'_>) -> Parsed<'_> {
    let question = match [2, 3].map(|at| Score::parse(args.at(at))) {
        [None, _] => Err("ERR T-Digest: error parsing low_cut_percentile"),
        [_, None] => Err("ERR T-Digest: error parsing high_cut_percentile"),
        [Some(low), Some(high)] if !is_fraction(low) || !is_fraction(high) => {
            Err("ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]")
        }
        [Some(low), Some(high)] if low.get() >= high.get() => {
            Err("ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile")
        }
        [Some(low), Some(high)] => Ok(Statistic::TrimmedMean { low, high }),
    };
    query(args, question)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Statistic {
    Quantile(Vec<Score>),
    Cdf(Vec<Score>),
    Rank { values: Vec<Score>, is_reverse: bool },
    ByRank { ranks: Vec<u64>, is_reverse: bool },
    TrimmedMean { low: Score, high: Score },
}

borrowed_form!(enum Statistic {
    0 Quantile(fractions),
    1 Cdf(values),
    2 Rank { values, is_reverse },
    3 ByRank { ranks, is_reverse },
    4 TrimmedMean { low, high },
});

impl Statistic {
    fn answer(&self, digest: &TDigest) -> Outcome {
        let distribution = digest.distribution();
        let estimate = |of: &dyn Fn(&Distribution) -> f64| number(distribution.as_deref().map(of));
        Outcome::All(match self {
            Statistic::Quantile(fractions) => {
                fractions.iter().map(|it| estimate(&|all| all.quantile(it.get()))).collect()
            }
            Statistic::Cdf(values) => {
                let cdf = |all: &Distribution, value| all.position_of(value) / all.count() as f64;
                values.iter().map(|it| estimate(&|all| cdf(all, it.get()))).collect()
            }
            Statistic::Rank { values, is_reverse } => {
                let rank = |value: &Score| match distribution.as_deref().zip(digest.extremes()) {
                    Some((all, extremes)) => rank_of(value.get(), all, extremes, *is_reverse),
                    None => RANK_IN_EMPTY,
                };
                values.iter().map(rank).map(Outcome::Integer).collect()
            }
            Statistic::ByRank { ranks, is_reverse } => {
                ranks.iter().map(|it| estimate(&|all| value_of(*it, all, *is_reverse))).collect()
            }
            Statistic::TrimmedMean { low, high } => {
                return estimate(&|all| all.trimmed_mean(low.get(), high.get()));
            }
        })
    }
}

/// The number of values before `value`, plus half of those that equal it, rounded down.
fn rank_of(value: f64, all: &Distribution, (min, max): (f64, f64), is_reverse: bool) -> i64 {
    let (position, count) = (all.position_of(value), all.count());
    let (is_before_all, is_after_all, before) = if is_reverse {
        (value > max, value < min, count as f64 - position)
    } else {
        (value < min, value > max, position)
    };
    if is_before_all {
        RANK_BEFORE_ALL
    } else if is_after_all {
        count.cast_signed()
    } else {
        (before as u64).min(count - 1).cast_signed()
    }
}

/// The value with this rank; an infinity after the last one.
fn value_of(rank: u64, all: &Distribution, is_reverse: bool) -> f64 {
    match (all.count() - 1).checked_sub(rank) {
        Some(mirrored) => all.value_of_rank(if is_reverse { mirrored } else { rank }),
        None if is_reverse => f64::NEG_INFINITY,
        None => f64::INFINITY,
    }
}

/// An estimate → `All` with one for each argument, or the trimmed mean alone. A rank is an
/// `Integer`. Any other estimate is a `Score`, or `Nil` if the t-digest is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TDigestQuery<'a> {
    pub key: &'a [u8],
    pub question: Statistic,
}

scope!(TDigestQuery<'a> = keys { key });
encoding!(TDigestQuery<'a> = TDIGEST {} 5 { key, question });
bindings!(TDigestQuery<'_> {});

impl<'a> Operation<'a> for TDigestQuery<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        cost_to_compress(nodes_max(self.key, estimate))
    }

    fn read(&self, keys: &impl Records) -> Ran {
        // The writer must not wait for the merge.
        keys.read_value(self.key, true, |digest: Option<&TDigest>| {
            digest.map_or_else(|| error(NOT_FOUND), |digest| self.question.answer(digest))
        })
    }
}
