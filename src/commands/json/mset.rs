//! JSON.MSET.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::iter::once_with;

use nodesync_base::values::json::{Flat, Json, JsonRef, Path};

use super::edit::*;
use super::set::{NOT_AT_THE_ROOT, SetMode, cost_to_set, plan_set, replace_document};
use super::target::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("json.mset", -4, "write denyoom", &[range(1, -1, 3, "RW access update")], mset,
        "Atomically sets the JSON values at paths of one or more keys.")
        .syntax("(key path value)..."),
];

fn mset(args: Args<'_>) -> Parsed<'_> {
    if args.count() % 3 != 1 {
        return Err(wrong_count("json.mset"));
    }
    let item = |at| {
        Ok(Assignment {
            target: Target::parse(args, at)?,
            value: encode_value(args.at(at + 2), "")?,
        })
    };
    let assignments = (1..args.count()).step_by(3).map(item).collect::<Result<_, Reply>>()?;
    plain(JsonMSet { assignments, only_checks: false })
}

/// A place, and the encoding of its new value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment<'a> {
    pub target: Target<'a>,
    pub value: Cow<'a, [u8]>,
}

borrowed_form!(struct Assignment<'a> { target, value });

impl<'a> KeyField<'a> for Assignment<'a> {
    fn visit(&self, visit: &mut dyn FnMut(&'a [u8])) {
        self.target.visit(visit);
    }

    fn change(&mut self, change: &mut dyn FnMut(&mut &'a [u8])) {
        self.target.change(change);
    }
}

/// JSON.MSET → `Done`. Each assignment sees the earlier ones. After an error no key has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonMSet<'a> {
    pub assignments: Vec<Assignment<'a>>,
    /// True if it only reads whether it would succeed. Across groups all keys are checked first.
    pub only_checks: bool,
}

scope!(JsonMSet<'a> = keys { assignments });
encoding!(JsonMSet<'a> = JSON {} 1 { assignments, only_checks });
bindings!(JsonMSet<'_> {});

/// The next version of a document, and the assignments that have changed it.
struct Draft<'s> {
    key: &'s [u8],
    document: Option<Json>,
    applied: Vec<(&'s [u8], Flat<'s>)>,
}

impl<'s> Draft<'s> {
    fn assign(
        &mut self,
        assignment: &'s Assignment<'_>,
        budget: &mut EditBudget,
    ) -> Result<(), Refusal> {
        let (target, value) = (assignment.target, checked(&assignment.value)?);
        match &mut self.document {
            _ if target.is_root() => {
                budget.take_memory(assignment.value.len())?;
                self.document = Some(Json::of(value));
            }
            None => return Err(Refusal::new(NOT_AT_THE_ROOT)),
            Some(document) => {
                let path = Path::parse(target.path)?;
                let planner: Planner<'_, '_> =
                    &mut |plan, path| plan_set(plan, path, value, SetMode::Always);
                // As in Redis, a member whose parent is missing is skipped without an error.
                if let (_, 0) = budget.edit(document, &path, planner)? {
                    return Ok(());
                }
            }
        }
        self.applied.push((target.path, value));
        Ok(())
    }

    fn store(self, keys: &mut impl Keyspace) -> Ran {
        let Some(document) = self.document.filter(|_| !self.applied.is_empty()) else {
            return Ok(Outcome::Done);
        };
        keys.modify::<Json>(self.key, false, |held, propagation| {
            replace_document(held, document);
            for (path, value) in self.applied {
                let words = once_with(|| [path.to_vec(), JsonRef::from(value).to_text()]);
                propagation.command("json.mset", "JSON.SET", words.flatten());
            }
            Ok(Outcome::Done)
        })
    }
}

impl<'a> JsonMSet<'a> {
    /// The assignments of each key, in the order in which the keys first come.
    fn by_key(&self) -> Vec<Vec<&Assignment<'a>>> {
        let (mut numbers, mut lists) = (BTreeMap::new(), Vec::new());
        for assignment in &self.assignments {
            let number = *numbers.entry(assignment.target.key).or_insert(lists.len());
            lists.resize_with(numbers.len(), Vec::new);
            lists[number].push(assignment);
        }
        lists
    }

    /// Makes all assignments in clones of the documents.
    fn drafts(
        &self,
        keys: &impl Records,
        budget: &mut EditBudget,
    ) -> Result<Vec<Draft<'_>>, Refusal> {
        let mut drafts = Vec::new();
        for assignments in self.by_key() {
            let key = assignments[0].target.key;
            let document = typed::<Json>(keys.find(key).as_ref())?.cloned();
            let mut draft = Draft { key, document, applied: Vec::new() };
            assignments.into_iter().try_for_each(|it| draft.assign(it, budget))?;
            drafts.push(draft);
        }
        Ok(drafts)
    }
}

impl<'a> Operation<'a> for JsonMSet<'a> {
    access!(Write if |it| !it.only_checks);
    needs!(Value);

    fn properties(&self) -> Properties {
        let targets = self.assignments.iter().map(|it| it.target);
        if self.only_checks {
            return Properties::new(LEVEL, targets.fold(CHEAP, |flags, it| flags | it.flags()));
        }
        Properties::new(LEVEL, targets.fold(GROWS, |flags, it| flags | it.flags_to_add()))
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let of_one = |it: &Assignment<'a>| match self.only_checks {
            true => it.target.cost(estimate),
            false => cost_to_set(it.target, it.value.len(), estimate),
        };
        self.assignments.iter().map(of_one).fold(Cost::BY_LENGTH, |sum, cost| sum + cost)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let mut budget = EditBudget::new(keys.headroom(), keys.headroom());
        ran(self.drafts(keys, &mut budget).map(|_| Outcome::Done))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let mut budget = EditBudget::of(keys);
        for assignments in self.by_key() {
            let are_singular = assignments
                .iter()
                .all(|it| Path::parse(it.target.path).is_ok_and(|path| path.is_singular()));
            let key = assignments[0].target.key;
            keys.admit_clone(key, assignments.len(), are_singular)?;
            if !are_singular {
                budget.limit_copies(keys, key);
            }
        }
        let drafts = self.drafts(keys, &mut budget);
        budget.report(keys);
        match drafts {
            Ok(drafts) => keys.atomically(|keys| {
                drafts.into_iter().try_fold(Outcome::Done, |_, draft| draft.store(keys))
            }),
            Err(refusal) => ran(Err(refusal)),
        }
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::elements(self.assignments.len())
    }

    fn split(&self, part: Part<'_>) -> Option<Outcome> {
        let lists = self.by_key();
        let mut run_all = |only_checks| {
            let of_key = |list: &Vec<&Assignment<'a>>| {
                let assignments = list.iter().copied().cloned().collect();
                part(JsonMSet { assignments, only_checks }.into())
            };
            let outcomes: Vec<_> = lists.iter().map(of_key).collect();
            outcomes.into_iter().find(|outcome| *outcome != Outcome::Done)
        };
        Some(run_all(true).or_else(|| run_all(self.only_checks)).unwrap_or(Outcome::Done))
    }
}
