//! Collects the problems of a node's settings, so that one attempt shows all of them.

use std::fmt::Display;

/// The most problems in one message. A file with more is not a configuration.
const SHOWN_MAX: usize = 100;

/// The problems found so far, each a sentence for the operator.
#[derive(Debug, Default)]
pub struct Problems(pub(super) Vec<String>);

impl Problems {
    #[doc(hidden)] // For the program and its tools.
    pub fn add(&mut self, problem: impl Display) {
        self.0.push(problem.to_string());
    }

    /// Returns the value, or adds the error and returns a default for the further checks.
    #[doc(hidden)] // For the program and its tools.
    pub fn check<T: Default>(&mut self, result: Result<T, impl Display>) -> T {
        result.map_err(|problem| self.add(problem)).unwrap_or_default()
    }

    /// Adds a problem with the text `rule`, unless the flag's value is valid.
    pub(super) fn require<T>(
        &mut self,
        flag: &str,
        value: &T,
        is_valid: fn(&T) -> bool,
        rule: &str,
    ) {
        if !is_valid(value) {
            self.add(format!("--{flag} {rule}"));
        }
    }

    /// Returns `value` if there is no problem, and otherwise one message with all of them.
    #[doc(hidden)] // For the program and its tools.
    pub fn into_result<T>(self, value: T) -> Result<T, String> {
        match &self.0[..] {
            [] => Ok(value),
            [problem] => Err(problem.clone()),
            problems => {
                let shown = problems[..problems.len().min(SHOWN_MAX)].join("\n  ");
                Err(format!("the settings have {} problems:\n  {shown}", problems.len()))
            }
        }
    }
}
