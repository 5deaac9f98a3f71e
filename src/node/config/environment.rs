//! The environment variables `NODESYNC_<FLAG>`: reports unknown ones, and ignores empty ones.
//!
//! A misspelt variable would otherwise have no visible effect. For example, a container with a typo
//! in `NODESYNC_PEERS` would found a cluster of its own.
//!
//! This file also names the internal variables by which a process passes state to a node that it
//! starts: a daemon, a restart, or a node of the local cluster of `nodesync up`.

use std::ffi::OsString;

use clap::builder::Resettable;
use clap::{Arg, Command, CommandFactory};

use super::NodeArgs;
use super::foreign_variables::{TIERING, is_service_link};
use super::names::{foreign, nearest};

/// The prefix of all names.
const PREFIX: &str = "NODESYNC_";

/// `nodesync up` sets this variable. A node then begins each routine line of its log with
/// [`ROUTINE_MARK`], as a service tells systemd the level of a line.
pub const MARK_ROUTINE: &str = "NODESYNC_MARK_ROUTINE";

/// The prefix of a routine log line: one that every start or stop of a whole cluster may cause.
pub const ROUTINE_MARK: &[u8] = b"<routine>";

/// A node that restarts itself passes its values of CONFIG SET on in this variable.
pub const KEPT_SETTINGS: &str = "NODESYNC_KEPT_SETTINGS";

/// `--daemonize` sets this variable for the process in the background.
pub const IS_DAEMON: &str = "NODESYNC_IS_DAEMON";

/// A node passes the settings of its standard input on to its daemon, and to its own restart.
pub const STANDARD_INPUT: &str = "NODESYNC_STANDARD_INPUT";

/// The image that replaces Redis's sets this variable to `yes`, for the defaults of that image.
pub const REDIS_IMAGE: &str = "NODESYNC_REDIS_IMAGE";

/// Variables that are not settings of a node, but may be in its environment.
const OTHERS: &[&str] = &[
    IS_DAEMON,
    KEPT_SETTINGS,
    REDIS_IMAGE,
    STANDARD_INPUT,
    // Of tools.
    MARK_ROUTINE,
    "NODESYNC_DECRYPT_WITH",
    "NODESYNC_FIXTURE_PASSWORD",
    "NODESYNC_HISTORY",
    "NODESYNC_NODE",
    "NODESYNC_USER",
    // Of builds.
    "NODESYNC_COMMIT",
    "NODESYNC_DATE",
    // Of the test suite.
    TIERING,
    "NODESYNC_FUZZ_SECONDS",
    "NODESYNC_FUZZ_SEED",
    "NODESYNC_FUZZ_TARGET",
    "NODESYNC_LIFE_RECIPES",
    "NODESYNC_LIFE_SECONDS",
    "NODESYNC_LIFE_SEED",
    "NODESYNC_LONG",
    "NODESYNC_MATRIX",
    "NODESYNC_MATRIX_MB",
    "NODESYNC_MATRIX_PATHS",
    "NODESYNC_PLANTED",
    "NODESYNC_RELEASED",
    "NODESYNC_RELEASES",
    "NODESYNC_REDIS_SERVERS",
    "NODESYNC_SEEDS",
    "NODESYNC_SIM_SECONDS",
];

/// Makes clap ignore empty variables: a compose file sets a variable to the empty string if its
/// value is not given.
///
/// An empty variable of a password or of TLS stays an error. Otherwise a forgotten secret would
/// open a node, or make a tool send a password in clear text.
pub fn without_empty_variables(command: Command) -> Command {
    let protects = |arg: &Arg| {
        let name = arg.get_id().as_str();
        ["requirepass", "peer_secret", "tls_", "acl"].iter().any(|begin| name.starts_with(begin))
    };
    let is_empty = |arg: &Arg| {
        let value = arg.get_env().and_then(std::env::var_os);
        value.is_some_and(|value| value.is_empty())
    };
    let command = command.mut_args(|arg| {
        if is_empty(&arg) && !protects(&arg) { arg.env(Resettable::Reset) } else { arg }
    });
    command.mut_subcommands(without_empty_variables)
}

/// A sentence for each variable that looks like a setting of a node but is unknown. It does not
/// quote the value, which may be a secret.
pub fn unknown_variables(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Vec<String> {
    let node = NodeArgs::command();
    let known =
        node.get_arguments().filter_map(|arg| arg.get_env()?.to_str()?.strip_prefix(PREFIX));
    let known: Vec<&str> = known.collect();
    let sentence = |(name, value): (OsString, OsString)| {
        let (name, value) = (name.to_string_lossy(), value.to_string_lossy());
        let own = name.strip_prefix(PREFIX)?;
        let is_known = known.contains(&own) || OTHERS.contains(&&*name);
        // An unknown name without a value does no harm.
        if is_known || value.is_empty() || is_service_link(&name, &value) {
            return None;
        }
        let setting = own.to_ascii_lowercase().replace('_', "-");
        let hint = match (foreign(&setting), nearest(own, known.iter().copied())) {
            (Some(instead), _) => format!(": {instead}"),
            (None, Some(known)) => format!(": did you mean {PREFIX}{known}?"),
            (None, None) => "; `nodesync --help` lists them".into(),
        };
        Some(format!("The variable {name} has no effect, because no setting has this name{hint}"))
    };
    let mut sentences: Vec<String> = variables.into_iter().filter_map(sentence).collect();
    sentences.sort();
    sentences
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_variable_is_named_with_the_one_that_was_meant() {
        let told = |name: &str, value: &str| unknown_variables([(name.into(), value.into())]);
        for (name, meant) in [
            ("NODESYNC_PEER", "did you mean NODESYNC_PEERS?"),
            ("NODESYNC_MAX_CLIENTS", "did you mean NODESYNC_MAXCLIENTS?"),
            ("NODESYNC_ELECTIONTIMEOUT", "did you mean NODESYNC_ELECTION_TIMEOUT?"),
            ("NODESYNC_PASSWORD", "--requirepass-file"),
            ("NODESYNC_XYZ", "`nodesync --help` lists them"),
        ] {
            let told = told(name, "hunter2");
            assert_eq!(told.len(), 1, "{name}");
            assert!(told[0].contains(name) && told[0].contains(meant), "{told:?}");
            assert!(!told[0].contains("hunter2"), "{told:?}");
        }
        for (name, value) in [
            ("NODESYNC_PEERS", "a:1"),
            ("NODESYNC_PORT", "5000"),
            ("NODESYNC_HISTORY", ""),
            ("NODESYNC_LONG", "1"),
            ("HOME", "/"),
            // Kubernetes sets these for the Services `nodesync` and `nodesync-clients`.
            ("NODESYNC_PORT", "tcp://10.0.0.1:5000"),
            ("NODESYNC_SERVICE_HOST", "10.0.0.1"),
            ("NODESYNC_SERVICE_PORT_NODESYNC", "5000"),
            ("NODESYNC_PORT_5000_TCP_ADDR", "10.0.0.1"),
            ("NODESYNC_CLIENTS_PORT", "tcp://10.0.0.2:5000"),
        ] {
            assert_eq!(told(name, value), [""; 0], "{name}");
        }
    }

    #[test]
    fn every_setting_has_one_name_as_a_flag_a_variable_and_a_key() {
        let node = NodeArgs::command();
        for arg in super::super::settings(&node) {
            let name = super::super::setting_name(arg);
            assert_eq!(arg.get_long(), Some(name));
            let variable = format!("{PREFIX}{}", name.to_ascii_uppercase().replace('-', "_"));
            assert_eq!(arg.get_env(), Some(variable.as_ref()), "{name}");
        }
    }
}
