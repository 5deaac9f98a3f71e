//! Settings whose default behaves differently from the same value given by the operator.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};

/// Which of these settings the operator has given. It adds no flag.
#[derive(Clone, Copy, Debug)]
pub struct Explicit {
    /// The default election timeout may grow, but a given one stays.
    pub election_timeout: bool,
}

impl Args for Explicit {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl FromArgMatches for Explicit {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Explicit, Error> {
        let source = matches.value_source("election_timeout");
        Ok(Explicit { election_timeout: source.is_some_and(|it| it != ValueSource::DefaultValue) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.election_timeout |= Explicit::from_arg_matches(matches)?.election_timeout;
        Ok(())
    }
}
