//! What the commands that change a document share: plan, check, apply and propagate.

use std::iter::once_with;

use nodesync_base::values::json::{
    ChangeCost, FLAT_LEN_MAX, Json, LINK_BYTES, MATCH_BYTES, Match, Path, Plan, Search, StepBudget,
};
use nodesync_base::values::{CHUNKED_LEN_MIN, ValueType};

use super::target::*;
use crate::prelude::*;

/// The working memory for the reply to one match: its result, its outcome and its reply. It decides
/// the results of entries, so it does not follow the sizes of these types.
const REPLY_BYTES: usize = 128;

/// The part of it that adds to the peak: the rest is allocated after the search has been freed.
const PEAK_REPLY_BYTES: usize = REPLY_BYTES - MATCH_BYTES - LINK_BYTES;

/// Notes the changes of a command in a plan, and returns the command's outcome.
pub type Planner<'f, 'v> =
    &'f mut dyn for<'d> FnMut(&mut Plan<'d, 'v>, &Path<'_>) -> Result<Outcome, Refusal>;

/// Notes the change of one match, and returns its reply. `None` if the match has another type.
pub type MatchPlanner<'f, 'v, T> =
    &'f dyn for<'d> Fn(&mut Plan<'d, 'v>, Match<'d>) -> Result<Option<T>, Refusal>;

/// The work and the memory that the edits of one command may still take.
pub struct EditBudget {
    steps: StepBudget,
    headroom: Headroom,
    /// The memory for the matches and the changes of each path.
    working_memory: Headroom,
    change_cost: ChangeCost,
    /// The pages that each path may copy.
    copy_headroom: Headroom,
    /// The values that they have changed so far.
    matches: u64,
}

impl EditBudget {
    pub fn new(headroom: Headroom, working_memory: Headroom) -> EditBudget {
        let (steps, copy_headroom) = (StepBudget::default(), Headroom::UNLIMITED);
        let change_cost = ChangeCost::Packed;
        EditBudget { steps, headroom, working_memory, change_cost, copy_headroom, matches: 0 }
    }

    /// The budget of a write.
    pub fn of(keys: &impl Keyspace) -> EditBudget {
        let is_packed = keys.level().rules().counts_packed_changes;
        let change_cost = if is_packed { ChangeCost::Packed } else { ChangeCost::Fixed };
        EditBudget { change_cost, ..EditBudget::new(keys.write_headroom(), keys.working_memory()) }
    }

    /// Call it before a path that may have many matches in the document at `key`.
    pub fn limit_copies(&mut self, keys: &mut impl Keyspace, key: &[u8]) {
        self.copy_headroom.0 = self.copy_headroom.0.min(keys.copy_headroom(key).0);
    }

    /// Tells the store the work and the matches of the command's edits.
    pub fn report(self, keys: &mut impl Keyspace) {
        keys.count_work(self.steps.spent() * STEP_WORK);
        keys.count_matches(self.matches);
    }

    /// Plans and makes the changes of one path. Returns the planner's outcome, and their number.
    pub fn edit<'v>(
        &mut self,
        document: &mut Json,
        path: &Path<'_>,
        planner: Planner<'_, 'v>,
    ) -> Result<(Outcome, usize), Refusal> {
        let search = Search::new(document.root(), std::mem::take(&mut self.steps));
        let mut plan = Plan::with_cost(search.within(self.working_memory.0), self.change_cost);
        let planned = planner(&mut plan, path)
            .and_then(|outcome| Ok((outcome, plan.finish(document.encoded_len())?)));
        // A refused command has done its work too, and does it again at each replay.
        self.steps = std::mem::take(&mut plan.search.budget);
        let (outcome, changes) = planned?;
        self.take_memory(changes.growth())?;
        let copied = (changes.len() * document.copied_per_element()).min(changes.len_after());
        if copied as u64 > self.copy_headroom.0 {
            return Err(Failure::OUT_OF_MEMORY.into());
        }
        // These changes are made. If they exhaust the budget, the next path of a JSON.MSET fails.
        _ = self.steps.spend(document.apply(&changes));
        self.matches += changes.len() as u64;
        Ok((outcome, changes.len()))
    }

    /// Takes the memory for `len` more encoded bytes. Large values are built from a flat copy.
    pub fn take_memory(&mut self, len: usize) -> Result<(), Failure> {
        self.headroom.take(if len > FLAT_LEN_MAX { 2 * len } else { len } as u64)
    }
}

/// A command that changes one document.
pub struct DocumentEdit<'f, 'v> {
    pub target: Target<'v>,
    /// Its name in small letters, which is also its event.
    pub name: &'static str,
    /// The bytes that it may build, print or free beside a few pages.
    pub len: usize,
    /// Its arguments after the path. CHANGES repeats the command itself, which is as short as the
    /// change can be told.
    pub arguments: &'f dyn Fn() -> Vec<Vec<u8>>,
}

impl<'v> DocumentEdit<'_, 'v> {
    /// Reports that the command has changed its document.
    pub fn propagate(&self, propagation: &mut Propagation<'_>) {
        let path = once_with(|| self.target.path.to_vec());
        propagation.command(self.name, self.name, path.chain(once_with(self.arguments).flatten()));
    }

    /// Runs it. Returns the planner's outcome and the number of changes; `None` without the key.
    pub fn run(
        &self,
        keys: &mut impl Keyspace,
        planner: Planner<'_, 'v>,
    ) -> Result<Option<(Outcome, usize)>, Refusal> {
        let path = Path::parse(self.target.path)?;
        let is_bulk = !path.is_singular() || self.len >= CHUNKED_LEN_MIN;
        let (mut budget, mut result) = (EditBudget::of(keys), None);
        if !path.is_singular() {
            budget.limit_copies(keys, self.target.key);
        }
        keys.modify::<Json>(self.target.key, is_bulk, |held, propagation| {
            if let Held::Present(document) = held {
                result = Some(budget.edit(document, &path, planner));
            }
            if let Some(Ok((_, 1..))) = result {
                self.propagate(propagation);
            }
            Ok(Outcome::Done)
        })?;
        budget.report(keys);
        result.transpose()
    }

    /// Runs it for each match, in a document that must exist. Returns their replies.
    pub fn run_for_each<T>(
        &self,
        keys: &mut impl Keyspace,
        planner: MatchPlanner<'_, 'v, T>,
    ) -> Result<Vec<Option<T>>, Refusal> {
        let is_packed = keys.level().rules().counts_packed_changes;
        let reply_bytes = if is_packed { PEAK_REPLY_BYTES } else { REPLY_BYTES };
        let mut replies = Vec::new();
        let result = self.run(keys, &mut |plan, path| {
            let matches = plan.search.find(path)?;
            plan.search.reserve(matches.len() * reply_bytes)?;
            replies.reserve_exact(matches.len());
            for found in matches {
                replies.push(planner(plan, found)?);
            }
            Ok(Outcome::Done)
        });
        result?.map(|_| replies).ok_or_else(Refusal::no_key)
    }
}

/// The outcome for the replies of all matches. A legacy path has only the last one that is not
/// `None`, and otherwise the error `no_match`.
pub fn outcome_of_each(
    target: Target<'_>,
    replies: Vec<Option<Outcome>>,
    no_match: impl FnOnce() -> Refusal,
) -> Result<Outcome, Refusal> {
    if target.is_legacy() {
        return replies.into_iter().flatten().next_back().ok_or_else(no_match);
    }
    Ok(Outcome::All(replies.into_iter().map(|reply| reply.unwrap_or(Outcome::Nil)).collect()))
}

/// An integer as an argument.
pub fn digits(number: i64) -> Vec<u8> {
    number.to_string().into_bytes()
}
