//! What the commands on documents share: a key with a path, its cost, its errors, and reading it.

use std::borrow::Cow;
use std::mem;

use nodesync_base::values::ValueType;
use nodesync_base::values::json::{
    self, CHANGE_STEPS, DOCUMENT_LEN_MAX, FLAT_LEN_MAX, Flat, Json, JsonRef, JsonType, Limit,
    MATCH_STEPS, Path, PathError, STEPS_MAX, Search, StepBudget,
};

use crate::prelude::*;

pub const JSON: u8 = FAMILY_TAG_MIN + 4;

pub const LEVEL: Level = Level(Json::LEVEL);

/// The work of one step of a search, some 50 ns.
pub const STEP_WORK: u64 = COMMAND_WORK_MAX / STEPS_MAX;

/// Each visit may read the names and literals of its path. Up to this length that adds few steps.
const SHORT_PATH_LEN_MAX: usize = 1 << 10;

family_row!("json", "@json");

/// The outcome of a command that ends early.
pub struct Refusal(Outcome);

impl Refusal {
    /// An error with this text.
    pub fn new(text: &str) -> Refusal {
        Refusal(error(text))
    }

    pub fn no_key() -> Refusal {
        Refusal::new("ERR could not perform this operation on a key that doesn't exist")
    }

    /// The error for a match that has not the type with this name.
    pub fn wrong_type(expected: &str, found: JsonRef<'_>) -> Refusal {
        Refusal::new(&wrong_type_text(expected, found.json_type().name()))
    }
}

pub fn wrong_type_text(expected: &str, found: &str) -> String {
    format!("WRONGTYPE wrong type of path value - expected {expected} but found {found}")
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Refusal {
        match failure {
            Failure::WrongType => Refusal::new("Existing key has wrong Redis type"),
            failure => Refusal(Outcome::Failed(failure)),
        }
    }
}

impl From<Limit> for Refusal {
    fn from(limit: Limit) -> Refusal {
        match limit {
            Limit::Memory => Failure::OUT_OF_MEMORY.into(),
            limit => Refusal::new(&format!("ERR {limit}")),
        }
    }
}

impl From<PathError> for Refusal {
    fn from(error: PathError) -> Refusal {
        Refusal::new(&error.to_string())
    }
}

impl From<Refusal> for Outcome {
    fn from(Refusal(outcome): Refusal) -> Outcome {
        outcome
    }
}

/// The result of an operation.
pub fn ran(result: Result<Outcome, Refusal>) -> Ran {
    match result.unwrap_or_else(Outcome::from) {
        Outcome::Failed(failure) => Err(failure),
        outcome => Ok(outcome),
    }
}

/// The encoding of the value in an argument. Redis puts `ERR` before the errors of only some
/// commands, which pass it as `prefix`.
pub fn encode_value<'a>(text: &[u8], prefix: &str) -> Result<Cow<'a, [u8]>, Reply> {
    json::parse(text).map(Cow::from).map_err(|error| Reply::error(format!("{prefix}{error}")))
}

/// The value that an operation holds. It has come from a disk or a peer.
pub fn checked(encoded: &[u8]) -> Result<Flat<'_>, Failure> {
    Flat::check(encoded).map_err(|_| Failure::Malformed)
}

/// An index in an argument.
pub fn index(word: &[u8]) -> Result<i64, Reply> {
    parse_integer(word).ok_or(Reply::error("Couldn't parse as integer"))
}

/// The length of a value, if it is an array.
pub fn array_len(value: JsonRef<'_>) -> Option<usize> {
    (value.json_type() == JsonType::Array).then(|| value.count())
}

/// A path in an argument, if it is valid.
pub fn valid_path(text: &[u8]) -> Result<&[u8], Reply> {
    Path::parse(text).map(|_| text).map_err(|error| Reply::error(error.to_string()))
}

/// A format for an `All` of two outcomes: that for RESP2, and that for RESP3.
pub fn by_protocol(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::All(both) => match <[Outcome; 2]>::try_from(both) {
            Ok(both) => Reply::ByProtocol(Box::new(both.map(Reply::of))),
            Err(other) => Reply::of(Outcome::All(other)),
        },
        outcome => Reply::of(outcome),
    }
}

/// A key, and a path into its document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target<'a> {
    pub key: &'a [u8],
    pub path: &'a [u8],
}

borrowed_form!(struct Target<'a> { key, path });

impl<'a> KeyField<'a> for Target<'a> {
    fn visit(&self, visit: &mut dyn FnMut(&'a [u8])) {
        visit(self.key);
    }

    fn change(&mut self, change: &mut dyn FnMut(&mut &'a [u8])) {
        change(&mut self.key);
    }
}

impl<'a> Target<'a> {
    /// The key in the word `at`, and the path in the next one. Without that it is the legacy root.
    pub fn parse(args: Args<'a>, at: usize) -> Result<Target<'a>, Reply> {
        let path = args.rest(at + 1).next().unwrap_or(b".");
        Ok(Target { key: args.at(at), path: valid_path(path)? })
    }

    /// True if the reply is that for one match, instead of an array for all.
    pub fn is_legacy(self) -> bool {
        Path::is_legacy(self.path)
    }

    /// True if the path is `$` or `.`.
    pub fn is_root(self) -> bool {
        matches!(self.path, b"$" | b".")
    }

    /// The error for a legacy path without a match. `or` ends its text.
    pub fn no_match(self, or: &str) -> Refusal {
        Target { path: Path::normalized(self.path).as_bytes(), ..self }.no_match_as_typed(or)
    }

    /// The same for those commands of Redis that show the path without its `$`.
    pub fn no_match_as_typed(self, or: &str) -> Refusal {
        Refusal::new(&format!("ERR Path '{}' does not exist{or}", excerpt(self.path)))
    }

    /// The cost flags of finding the matches.
    pub fn flags(self) -> CostFlags {
        if Path::looks_singular(self.path) { CHEAP } else { LONG }
    }

    /// The cost flags of adding something at each match.
    pub fn flags_to_add(self) -> CostFlags {
        if Path::looks_singular(self.path) { GROWS } else { STORES }
    }

    /// A bound of the values that the search visits. Each value takes at least a byte.
    fn visits(self, estimate: &Estimate<'a, impl Sizes>) -> u64 {
        if Path::looks_singular(self.path) {
            return 1;
        }
        let len = estimate.size(self.key).weight;
        Path::parse(self.path).map_or(0, |path| path.visits_per_value(len).saturating_mul(len))
    }

    /// True if the number of visits does not bound the work of the search.
    fn has_costly_visits(self) -> bool {
        !Path::looks_singular(self.path)
            && (self.path.len() > SHORT_PATH_LEN_MAX
                || Path::parse(self.path).is_ok_and(|path| path.has_costly_filter()))
    }

    /// The cost of finding the matches, and of changing each.
    pub fn cost(self, estimate: &Estimate<'a, impl Sizes>) -> Cost {
        let visits = self.visits(estimate);
        let per_visit =
            if self.has_costly_visits() { STEPS_MAX } else { MATCH_STEPS + CHANGE_STEPS };
        let worst = visits.saturating_mul(per_visit).min(STEPS_MAX);
        // A value takes some eight bytes, and few values match. One command must always be allowed
        // to try, because only the budget can tell.
        let least = (visits / 8).min(STEPS_MAX / 4);
        Cost::of_work((least + estimate.at_worst(worst - least)) * STEP_WORK)
    }

    /// The cost of visiting the elements of each match.
    pub fn cost_to_scan(self, estimate: &Estimate<'a, impl Sizes>) -> Cost {
        let steps = estimate.at_worst(estimate.size(self.key).weight);
        Cost::of_work((self.cost(estimate).work + steps * STEP_WORK).min(COMMAND_WORK_MAX))
    }

    /// The cost of adding up to `len` bytes at each match.
    pub fn cost_to_add(self, estimate: &mut Estimate<'a, impl Sizes>, len: usize) -> Cost {
        // A new member brings its name, and each flat value that grows may become a large one.
        let at_each = (len + self.path.len() + FLAT_LEN_MAX) as u64;
        let added = self.visits(estimate).saturating_mul(at_each).min(DOCUMENT_LEN_MAX as u64);
        let worst = Json::memory_bound(added);
        let weight = estimate.at_worst(worst).max(len as u64);
        self.cost(estimate) + estimate.grow(self.key, Size { weight, ..Size::default() })
    }

    /// Calls `answer` with the matches of the path; `None` if the key is missing.
    pub fn read(self, keys: &impl Records, answer: Answer<'_>) -> Result<Option<Outcome>, Refusal> {
        // A search may take seconds, so it holds the record instead of the slot's lock.
        let (held, headroom) = (keys.find(self.key), keys.headroom());
        let Some(document) = typed::<Json>(held.as_ref())? else { return Ok(None) };
        with_search(keys, document, &mut StepBudget::default(), |search| {
            let matches = search.find(&Path::parse(self.path)?)?;
            let mut budget = ReplyBudget { steps: mem::take(&mut search.budget), headroom };
            let outcome = answer(&mut matches.iter().map(|found| found.value), &mut budget);
            search.budget = budget.steps;
            outcome.map(Some)
        })
    }
}

/// Calls `read` with a search that keeps to the memory of a read, and tells the store its work.
pub fn with_search<T>(
    keys: &impl Records,
    document: &Json,
    budget: &mut StepBudget,
    read: impl FnOnce(&mut Search<'_>) -> T,
) -> T {
    let before = budget.spent();
    let mut search = Search::new(document.root(), mem::take(budget)).within(keys.headroom().0);
    let result = read(&mut search);
    *budget = search.budget;
    keys.count_read_work((budget.spent() - before) * STEP_WORK);
    result
}

/// Makes the outcome of a read from its matches.
pub type Answer<'f> = &'f dyn for<'d> Fn(
    &mut dyn Iterator<Item = JsonRef<'d>>,
    &mut ReplyBudget,
) -> Result<Outcome, Refusal>;

/// What a read may still spend on its reply. A path may match one large value many times.
pub struct ReplyBudget {
    pub steps: StepBudget,
    headroom: Headroom,
}

impl ReplyBudget {
    /// Takes the steps and the memory for an item of the reply with `len` bytes.
    pub fn take_item(&mut self, len: usize) -> Result<(), Refusal> {
        self.steps.spend(MATCH_STEPS + len as u64 / 8)?;
        Ok(self.headroom.take((2 * size_of::<Reply>() + len) as u64)?)
    }
}
