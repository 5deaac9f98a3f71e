//! Gives each setting of CONFIG SET that has no flag of its own a hidden flag, and so also an
//! environment variable and a key in the TOML file.
//!
//! The flags are made from the table of CONFIG SET, and a starting node applies their values with
//! the code of that command. So a new row of the table can be made permanent without further code.

use std::sync::LazyLock;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use log::LevelFilter;
use nodesync_protocol::{Changes, Parameters, setting};

use super::values::redis_log_level;

/// Settings that another flag sets too, each with the id of that flag.
const CONFLICTS: [(&str, &str); 2] = [
    (setting::LOGLEVEL.name(), "log_level"),
    (setting::MAXMEMORY_CLIENTS.name(), "max_client_memory"),
];

/// The name of each flag, with that of its variable.
static FLAGS: LazyLock<Vec<(&str, String)>> = LazyLock::new(|| {
    let variable = |name: &str| format!("NODESYNC_{}", name.to_ascii_uppercase().replace('-', "_"));
    Parameters::without_own_flag().map(|name| (name, variable(name))).collect()
});

/// The settings of CONFIG SET that are given, with their values in canonical form.
#[derive(Clone, Debug, Default)]
pub struct ParameterArgs(pub(super) Changes);

impl ParameterArgs {
    /// The level of `--loglevel`. The log begins before the node does.
    pub fn log_level(&self) -> Option<LevelFilter> {
        setting::LOGLEVEL.changed(&self.0).map(|name| redis_log_level(&name))
    }
}

impl Args for ParameterArgs {
    fn augment_args(command: Command) -> Command {
        command.args(FLAGS.iter().map(|(name, variable)| flag(name, variable)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        ParameterArgs::augment_args(command)
    }
}

fn flag(name: &'static str, variable: &'static str) -> Arg {
    let conflicts = CONFLICTS.iter().filter(|(own, _)| *own == name).map(|(_, other)| *other);
    Arg::new(name)
        .long(name)
        .env(variable)
        .value_name("VALUE")
        .value_parser(move |value: &str| Parameters::canonical(name, value))
        .allow_negative_numbers(true)
        .conflicts_with_all(conflicts)
        // One sentence of the help covers them all.
        .hide(true)
}

impl FromArgMatches for ParameterArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<ParameterArgs, clap::Error> {
        let given = |name: &'static str| Some((name, matches.get_one::<String>(name)?.clone()));
        Ok(ParameterArgs(FLAGS.iter().filter_map(|(name, _)| given(name)).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = ParameterArgs::from_arg_matches(matches)?;
        Ok(())
    }
}
