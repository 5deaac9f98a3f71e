//! ZADD and ZINCRBY.

use nodesync_base::values::Score;

use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("zadd", -4, WRITE, &[key(1, "RW update")], Store(zadd), "sorted-set",
        "Adds members to a sorted set, or changes their scores.")
        .syntax("key [NX|XX] [GT|LT] [CH] [INCR] (score=double member)..."),
    spec("zincrby", 4, WRITE, &[key(1, "RW access update")], Store(zincrby),
        "sorted-set", "Adds a number to the score of a member.")
        .syntax("key increment=double member"),
];

/// Parses a score.
pub fn parse_score(word: &[u8]) -> Result<Score, Reply> {
    Score::parse(word).ok_or_else(|| Reply::error("ERR value is not a valid float"))
}

fn zadd(args: Args<'_>) -> Parsed<'_> {
    let (mut when, mut counts_changes, mut increments) = (ScoredWhen::default(), false, false);
    let mut first = 2;
    while first < args.count() {
        let option = ["nx", "xx", "gt", "lt", "ch", "incr"].map(|name| args.is(first, name));
        let Some(option) = option.iter().position(|is_it| *is_it) else { break };
        *[
            &mut when.absent,
            &mut when.present,
            &mut when.greater,
            &mut when.less,
            &mut counts_changes,
            &mut increments,
        ][option] = true;
        first += 1;
    }
    let words = args.count() - first;
    if words == 0 || !words.is_multiple_of(2) {
        return Err(syntax_error());
    }
    if when.absent && when.present {
        return Err(Reply::error("ERR XX and NX options at the same time are not compatible"));
    }
    if [when.absent, when.greater, when.less].into_iter().filter(|is_set| *is_set).count() > 1 {
        let text = "ERR GT, LT, and/or NX options at the same time are not compatible";
        return Err(Reply::error(text));
    }
    if increments && words > 2 {
        return Err(Reply::error("ERR INCR option supports a single increment-element pair"));
    }
    let member = |at: usize| Ok((parse_score(args.at(at))?, args.at(at + 1)));
    let members: Vec<(Score, &[u8])> =
        (first..args.count()).step_by(2).map(member).collect::<Result<_, Reply>>()?;
    when.skips_sum = when.absent && increments && members[0].0.get().is_infinite();
    edit(args, ZAdd { members, when, counts_changes, increments })
}

fn zincrby(args: Args<'_>) -> Parsed<'_> {
    let (members, when) = (vec![(parse_score(args.at(2))?, args.at(3))], ScoredWhen::default());
    edit(args, ZAdd { members, when, counts_changes: false, increments: true })
}

/// Gives members their scores → `Integer`, the number of new members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZAdd<'a> {
    pub members: Vec<(Score, &'a [u8])>,
    pub when: ScoredWhen,
    /// CH: the outcome also counts the members whose scores have changed.
    pub counts_changes: bool,
    /// INCR: the score is added to that of the only member → `Score`, or `Nil` unless `when` holds.
    pub increments: bool,
}

/// When ZADD gives a member its score.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScoredWhen {
    /// NX: only if the member is new.
    pub absent: bool,
    /// XX: only if the member exists.
    pub present: bool,
    /// GT: an existing member takes only a higher score.
    pub greater: bool,
    /// LT: an existing member takes only a lower score.
    pub less: bool,
    /// NX is checked before INCR, so a sum that is no number is no error.
    pub skips_sum: bool,
}

impl ScoredWhen {
    fn holds(self, old: Option<Score>, new: Score) -> bool {
        let Some(old) = old else { return !self.present };
        !self.absent
            && (!self.greater || new.mark() > old.mark())
            && (!self.less || new.mark() < old.mark())
    }
}

const ZADD: u8 = 12;

opcodes!(ZAdd<'a> = ZADD);
bindings!(ZAdd<'_> {});

impl<'a> BorrowedForm<'a> for ZAdd<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let ScoredWhen { absent, present, greater, less, skips_sum } = self.when;
        let flags =
            [absent, present, greater, less, self.counts_changes, self.increments, skips_sum];
        let flags: u8 = flags.into_iter().enumerate().map(|(at, flag)| u8::from(flag) << at).sum();
        (ZADD, flags).encode(out);
        self.members.encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (_tag, flags @ 0..128) = <(u8, u8)>::decode(reader)? else {
            return Err(Malformed("score flags"));
        };
        let has = |at: u8| flags & (1 << at) != 0;
        let when = ScoredWhen {
            absent: has(0),
            present: has(1),
            greater: has(2),
            less: has(3),
            skips_sum: has(6),
        };
        let members = BorrowedForm::decode(reader)?;
        Ok(ZAdd { members, when, counts_changes: has(4), increments: has(5) })
    }
}

impl<'a> CollectionEdit<'a> for ZAdd<'a> {
    fn properties(&self) -> EditProperties {
        let is_bulk = self.members.len() > BULK_MIN;
        let level = if self.when.skips_sum { Level::CORRECTED_RESULTS } else { Level::COLLECTIONS };
        EditProperties { kind: Kind::SortedSet, level, flags: GROWS, is_bulk }
    }

    fn downgrade(&self, log: Level) -> Option<Edit<'a>> {
        let when = ScoredWhen { skips_sum: false, ..self.when };
        (self.when.skips_sum && !log.rules().has_corrected_results)
            .then(|| ZAdd { when, ..self.clone() }.into())
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add_each(key, Kind::SortedSet, self.members.iter().map(|(_, name)| name.len()))
    }

    fn apply(&self, set: &mut Collection, _: EditContext<'_>) -> Result<Edited, Failure> {
        let (mut new, mut changed, mut last) = (0, 0, Outcome::Nil);
        for &(score, member) in &self.members {
            let old = set.as_ref().score(member);
            let score = match old {
                Some(old) if self.increments && !self.when.skips_sum => {
                    Score::new(old.get() + score.get()).ok_or(Failure::NotANumber)?
                }
                _ => score,
            };
            if self.when.holds(old, score) {
                // Zero and its negative are equal: the old one stays.
                if old.is_none_or(|old| old.mark() != score.mark()) {
                    set.change_score(member, old, score);
                    changed += 1;
                }
                new += usize::from(old.is_none());
                last = Outcome::Score(score);
            }
        }
        let event = (changed > 0).then_some(if self.increments { "zincr" } else { "zadd" });
        let count = if self.counts_changes { changed } else { new };
        let outcome = if self.increments { last } else { Outcome::count(count) };
        Ok(Edited { outcome, event, work: 0, rewritten: 0 })
    }

    fn propagate(&self, changed: CollectionRef<'_>, _: &Outcome, out: &mut Vec<u8>) {
        let scored =
            self.members.iter().filter_map(|&(_, name)| Some((changed.score(name)?, name)));
        let (members, when): (Vec<_>, _) = (scored.collect(), ScoredWhen::default());
        let add = |members| {
            ZAdd { members, when, counts_changes: false, increments: false }.encode(out);
        };
        in_parts(&members, |(_, name)| name.len(), add);
    }

    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        let words = Words::new("ZADD", key);
        Some(self.members.iter().fold(words, |words, &(score, name)| words.text(score).all([name])))
    }

    fn named_elements(&self) -> usize {
        self.members.len()
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }

    fn prefetch_hint(&self) -> PrefetchHint<'a> {
        self.members
            .first()
            .map_or(PrefetchHint::Nothing, |&(score, name)| PrefetchHint::Scored(name, score))
    }
}
