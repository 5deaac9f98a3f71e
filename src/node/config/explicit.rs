//! Records whether the operator has given a setting explicitly. For some settings the default
//! behaves differently from the same value typed out, and the parsed value alone cannot tell the
//! two apart.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};

/// The settings that the operator has given explicitly. Flattened into clap's arguments, it adds no
/// flag.
#[derive(Clone, Copy, Debug)]
pub struct Explicit {
    /// True if `--election-timeout` is given. The default timeout may grow, but a given one stays.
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
        Ok(Explicit {
            election_timeout: source.is_some_and(|origin| origin != ValueSource::DefaultValue),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.election_timeout |= Explicit::from_arg_matches(matches)?.election_timeout;
        Ok(())
    }
}
