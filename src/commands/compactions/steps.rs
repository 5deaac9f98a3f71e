//! The steps that read or change one end of a link.

use nodesync_base::codec::{ByteForm, byte_form};
use nodesync_base::types::Database;
use nodesync_base::values::time_series::{
    Aggregator, Compaction, DuplicatePolicy, Links, Rule, Sample, SeriesRef, loading,
};

use crate::collections::{CollectionEdit, EditContext, EditProperties, Edited, Words};
use crate::prelude::*;
use crate::time_series::family::*;
use crate::time_series::{SeriesChange, SeriesEdit, SeriesSettings, cost_to_add};

/// The most bytes of a stored rule beside the name of its destination.
const RULE_BYTES: usize = 192;

/// Runs a step.
pub type Step<'s> = &'s mut dyn FnMut(&Command<'_>) -> Outcome;

/// Runs a step, whose failure ends its command.
pub fn take_step(step: Step<'_>, command: &Command<'_>) -> Ran {
    match step(command) {
        Outcome::Failed(failure) => Err(failure),
        outcome => Ok(outcome),
    }
}

/// The name by which a link knows a key.
pub fn name_of(key: &[u8]) -> &[u8] {
    Database::split(key).1
}

/// The key to which a link of `key` leads.
pub fn linked_key(key: &[u8], name: &[u8]) -> Vec<u8> {
    Database::of(key).qualify(name)
}

/// The part of a series that its other ends need.
#[derive(Debug, Default)]
pub struct LinkedSeries {
    pub links: Links,
    pub newest: Option<Sample>,
}

byte_form!(struct LinkedSeries { links, newest });

impl LinkedSeries {
    /// The series in the outcome of a [`LinkRead`].
    pub fn of(outcome: &Outcome) -> Option<LinkedSeries> {
        let Outcome::Value(bytes) = outcome else { return None };
        LinkedSeries::from_bytes(bytes).ok()
    }

    /// The open bucket of its rule for the destination with this name.
    pub fn open_bucket(&self, destination: &[u8]) -> Option<Sample> {
        self.links.rule_to(destination)?.open_sample(self.newest?)
    }

    /// Reads a key. One without a series has no links.
    pub(super) fn read(step: Step<'_>, key: &[u8]) -> Result<LinkedSeries, Failure> {
        Ok(LinkedSeries::of(&take_step(step, &LinkRead { key }.into())?).unwrap_or_default())
    }
}

/// Those links of a key whose other ends agree.
pub fn live_links(step: Step<'_>, key: &[u8], stored: &Links) -> Result<Links, Failure> {
    let mut other = |name: &[u8]| LinkedSeries::read(step, &linked_key(key, name));
    let mut live = Links::default();
    if let Some(source) = &stored.source
        && other(source)?.links.rule_to(name_of(key)).is_some()
    {
        live.source = Some(source.clone());
    }
    for rule in &stored.rules {
        if other(&rule.destination)?.links.source.as_deref() == Some(name_of(key)) {
            live.rules.push(rule.clone());
        }
    }
    Ok(live)
}

/// Reads one end → `Value` with its [`LinkedSeries`], or the `Error` for a key without a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkRead<'a> {
    pub key: &'a [u8],
}

scope!(LinkRead<'a> = keys { key });
encoding!(LinkRead<'a> = TIME_SERIES {} 22 { key });
bindings!(LinkRead<'_> {});

impl<'a> Operation<'a> for LinkRead<'a> {
    access!(Read);
    needs!(Root);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let stored = keys.see_stored(self.key, |held| held.cloned());
        // A dead link may lead to a cold value of any size.
        if stored.as_ref().is_some_and(|record| !may_have_links(record)) {
            return Ok(error(WRONG_TYPE));
        }
        read_series(stored.and_then(|it| keys.load(it)).as_ref(), |series| {
            let (links, newest) = (Links::of(series.collection()), series.last());
            Ok(Outcome::string(&LinkedSeries { links, newest }.to_bytes()))
        })
    }
}

/// The arguments of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Buckets {
    pub aggregator: Aggregator,
    pub duration: u64,
    pub alignment: u64,
}

byte_form!(struct Buckets { aggregator, duration, alignment });
owned_form!(Buckets);

/// A change of one end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkChange<'a> {
    /// A source gets a rule.
    AddRule(Buckets),
    /// TS.DELETERULE at the source.
    RemoveRule,
    /// A source forgets a rule whose destination is gone.
    PruneRule,
    /// A destination gets its source.
    SetSource,
    /// TS.DELETERULE at the destination.
    RemoveSource,
    /// The other end has got this name.
    Rename(&'a [u8]),
    /// A copy loses all links.
    Clear,
    /// A destination follows a change of its source.
    Compact(Compaction),
}

borrowed_form!(enum LinkChange<'a> {
    0 AddRule(buckets), 1 RemoveRule, 2 PruneRule, 3 SetSource, 4 RemoveSource, 5 Rename(name),
    6 Clear, 7 Compact(compaction),
});

impl<'a> LinkChange<'a> {
    /// Makes it at `key`, for the link to the key `other`. False if there is no such link.
    pub fn make(self, step: Step<'_>, key: &'a [u8], other: &'a [u8]) -> Result<bool, Failure> {
        let edit = LinkEdit { other: name_of(other), change: Box::new(self) };
        Ok(take_step(step, &LinkStep { key, edit }.into())? == Outcome::Done)
    }
}

/// A change of a series that concerns one link → `Done`, or `Nil` if it lacks the link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkEdit<'a> {
    /// The name of the other end.
    other: &'a [u8],
    change: Box<LinkChange<'a>>,
}

encoding!(LinkEdit<'a> = 34 { other, change });
bindings!(LinkEdit<'_> {});

impl LinkEdit<'_> {
    fn propagate_links(&self, changed: SeriesRef<'_>, out: &mut Vec<u8>) {
        if !matches!(*self.change, LinkChange::Rename(_) | LinkChange::Clear) {
            return self.encode(out);
        }
        // CHANGES shows RENAME and COPY as a new value, which mends no link at its reader.
        let words = loading(&[], changed.links_part().as_ref());
        let data = words.iter().skip(2).map(Vec::as_slice).collect();
        SeriesEdit::new(SeriesChange::LoadChunk(data)).encode(out);
    }

    /// Changes the links. Returns the event, unless they lack this one.
    fn relink(&self, links: &mut Links) -> Option<&'static str> {
        const UNANNOUNCED: &str = "(ts.relink)";
        let is_source = links.source.as_deref() == Some(self.other);
        let rule = links.rules.iter().position(|rule| rule.destination == self.other);
        // TS.CREATERULE has found all links in the other direction dead.
        match *self.change {
            LinkChange::AddRule(Buckets { aggregator, duration, alignment }) => {
                links.source = None;
                links.rules.push(Rule::new(self.other.to_vec(), aggregator, duration, alignment));
                Some("ts.createrule:src")
            }
            LinkChange::SetSource => {
                *links = Links { source: Some(self.other.to_vec()), rules: Vec::new() };
                Some("ts.createrule:dest")
            }
            LinkChange::RemoveRule => {
                rule.map(|at| links.rules.remove(at)).and(Some("ts.deleterule:src"))
            }
            LinkChange::PruneRule => rule.map(|at| links.rules.remove(at)).and(Some(UNANNOUNCED)),
            LinkChange::RemoveSource => {
                links.source.take_if(|_| is_source).and(Some("ts.deleterule:dest"))
            }
            LinkChange::Rename(name) if is_source => {
                links.source.replace(name.to_vec()).and(Some(UNANNOUNCED))
            }
            LinkChange::Rename(name) => {
                // The key that had this name is overwritten, or was gone.
                links.rules.retain(|rule| rule.destination != name);
                let rule = links.rules.iter_mut().find(|rule| rule.destination == self.other)?;
                rule.destination = name.to_vec();
                Some(UNANNOUNCED)
            }
            LinkChange::Clear => std::mem::take(links).names().next().and(Some(UNANNOUNCED)),
            LinkChange::Compact(ref it) if it.closes_bucket => is_source.then_some("ts.add:dest"),
            LinkChange::Compact(_) => is_source.then_some("(ts.add:dest)"),
        }
    }
}

impl<'a> CollectionEdit<'a> for LinkEdit<'a> {
    fn properties(&self) -> EditProperties {
        // The first step decides whether the command runs at `maxmemory`: TS.DEL and RENAME do.
        let flags = if matches!(*self.change, LinkChange::AddRule(_)) { GROWS } else { CHEAP };
        EditProperties { kind: Kind::TimeSeries, level: LEVEL, flags, is_bulk: false }
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        match &*self.change {
            // A deletion rewrites the chunks at both ends of its range.
            LinkChange::Compact(it) => cost_to_add(key, it.samples.len() + 2, 0, estimate),
            LinkChange::Rename(name) => cost_to_link(key, name, estimate),
            _ => cost_to_link(key, self.other, estimate),
        }
    }

    fn apply(&self, rows: &mut Collection, context: EditContext<'_>) -> Result<Edited, Failure> {
        let mut links = Links::of(rows.as_ref());
        let Some(event) = self.relink(&mut links).filter(|_| !rows.as_ref().is_empty()) else {
            return Ok(Edited::nothing(Outcome::Nil));
        };
        let LinkChange::Compact(compaction) = &*self.change else {
            links.store(rows);
            if let Some(out) = context.propagated {
                self.propagate_links(rows.series_mut().as_ref(), out);
            }
            return Ok(Edited::new(event, Outcome::Done));
        };
        let mut series = rows.series_mut();
        let Compaction { cleared, samples, .. } = series.take_compaction(compaction);
        let event = (cleared.is_some() || !samples.is_empty()).then_some(event);
        // A reader of CHANGES may follow only the destination. With the rule, it writes the same.
        if let Some(out) = context.propagated {
            if let Some((from, to)) = cleared {
                SeriesEdit::new(SeriesChange::Delete { from, to }).encode(out);
            }
            for sample in samples {
                let (policy, settings) = (Some(DuplicatePolicy::Last), SeriesSettings::default());
                SeriesEdit::new(SeriesChange::Add { sample, policy, settings }).encode(out);
            }
        }
        let work = ELEMENT_WORK + series.rewritten_samples() * SAMPLE_WORK;
        Ok(Edited { outcome: Outcome::Done, event, work, rewritten: 0 })
    }

    /// `apply` has propagated it.
    fn propagate(&self, _: CollectionRef<'_>, _: &Outcome, _: &mut Vec<u8>) {}

    /// The commands at the source change the destination too.
    fn rewrite(&self, key: &'a [u8]) -> Option<Words<'a>> {
        match *self.change {
            LinkChange::AddRule(Buckets { aggregator, duration, alignment }) => {
                let words = Words::new("TS.CREATERULE", key).all([self.other]).text("AGGREGATION");
                Some(words.text(aggregator.name()).text(duration).text(alignment))
            }
            LinkChange::RemoveRule => Some(Words::new("TS.DELETERULE", key).all([self.other])),
            _ => None,
        }
    }

    fn named_elements(&self) -> usize {
        1
    }

    fn fields(&self) -> Vec<&'a [u8]> {
        Vec::new()
    }
}

/// The cost of a link to a key with this name.
pub fn cost_to_link<'a>(
    key: &'a [u8],
    name: &[u8],
    estimate: &mut Estimate<'a, impl Sizes>,
) -> Cost {
    cost_to_add(key, 0, RULE_BYTES + name.len(), estimate)
}

/// A [`LinkEdit`] at a key, which may hold anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkStep<'a> {
    pub key: &'a [u8],
    pub edit: LinkEdit<'a>,
}

scope!(LinkStep<'a> = keys { key });
opcodes!(LinkStep<'a> = opcode(TIME_SERIES, 23));
bindings!(LinkStep<'_> {});

/// The tag of the edit is left out: the opcode implies it.
impl<'a> BorrowedForm<'a> for LinkStep<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        ([TIME_SERIES, 23], [self.key, self.edit.other]).encode(out);
        self.edit.change.encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        reader.take(2, "opcode")?;
        let ((key, other), change) = BorrowedForm::decode(reader)?;
        Ok(LinkStep { key, edit: LinkEdit { other, change } })
    }
}

impl<'a> Operation<'a> for LinkStep<'a> {
    access!(Write);

    fn needs(&self, visit: Needs<'_>) {
        visit(self.key, Need::Edit(&self.edit.clone().into()));
    }

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, self.edit.properties().flags | RECOMPUTES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.edit.cost(self.key, estimate)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        if !keys.see_stored(self.key, |held| held.is_some_and(may_have_links)) {
            return Ok(Outcome::Nil);
        }
        keys.edit(self.key, &self.edit.clone().into())
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
