//! `nodesync config`: the settings with which a node would start. Its words are those that start
//! the node:
//!
//! ```text
//! nodesync             5000 --config node.toml
//! nodesync config show 5000 --config node.toml
//! ```

use std::ffi::OsString;
use std::fmt::Write as _;
use std::path::Path;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, CommandFactory, FromArgMatches, Subcommand};
use nodesync_node::config::{
    Completed, Config, GivenSettings, NodeArgs, Problems, Scope, complete_redis, explained,
    is_list, is_overruled, setting_name, setting_values, settings, unknown_variables,
    without_empty_variables, without_secrets,
};
use nodesync_node::{AccessFiles, FoundData, MemoryLimits, read_declared_users, survey};
use nodesync_persistence::archive::objects;
use nodesync_raft::wal::{DataDir, FileDisk};

use super::{Failure, seed};

/// What to do with the settings.
#[derive(Debug, Subcommand)]
pub enum Action {
    /// Checks whether a node can start with these settings
    Check(Words),
    /// Prints each setting and its origin, as a file for --config
    Show(Words),
}

/// The words after the name of the action.
#[derive(Debug, clap::Args)]
pub struct Words {
    /// The arguments of the node, such as: 5000 --config node.toml
    #[arg(value_name = "ARG", trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<OsString>,
}

/// Runs the command.
pub fn run(action: Action) -> Result<(), Failure> {
    let (name, words) = match &action {
        Action::Check(Words { words }) => ("nodesync config check", words),
        Action::Show(Words { words }) => ("nodesync config show", words),
    };
    let command = NodeArgs::command().bin_name(name).no_binary_name(true);
    let mut command = without_empty_variables(command);
    let completed = complete_redis(&command, words, false, check_all).map_err(Failure::config)?;
    let read = command.clone().try_get_matches_from(&completed.words);
    let read = read.and_then(|matches| Ok((NodeArgs::from_arg_matches(&matches)?, matches)));
    let (mut args, matches) = read.unwrap_or_else(|error| {
        if let Some(note) = completed.note().filter(|_| error.use_stderr()) {
            eprintln!("nodesync: {note}");
        }
        explained(without_secrets(error, &completed.words), &mut command, true).exit()
    });
    for text in completed.notes.iter().chain(&unknown_variables(std::env::vars_os())) {
        eprintln!("nodesync: {text}");
    }
    match &action {
        Action::Check(_) => {
            args.further.given =
                GivenSettings::new(words, false, &completed).unwrap_or_default().into();
            let mut problems = Problems::default();
            let description = check_all(args, &mut problems);
            println!("{}", problems.into_result(description).map_err(Failure::config)?);
        }
        Action::Show(_) => print!("{}", page(&command, &matches, &completed)),
    }
    Ok(())
}

/// The settings of a node that is about to start, and the content of their files.
///
/// # Errors
/// A message with all problems that the start would find one by one.
pub fn checked_config(args: NodeArgs) -> Result<(Config, AccessFiles), String> {
    let mut problems = Problems::default();
    let config = Config::draft(args, &mut problems);
    let (files, _) = check_start(&config, &mut problems);
    let files = problems.into_result(files)?.expect("no file had a problem");
    Ok((config, files))
}

/// Runs all checks of `nodesync config check`. Returns its output for a node without problems.
pub fn check_all(args: NodeArgs, problems: &mut Problems) -> String {
    let config = Config::draft(args, problems);
    config.warnings().iter().for_each(|text| eprintln!("nodesync: {text}"));
    let (_, found) = check_start(&config, problems);
    problems.check(seed::check_extend(&config));
    if let Some(plan) = &config.backups {
        problems.check(check_location("--backup-dir", &plan.dir));
    }
    if let Some(plan) = &config.archive {
        problems.check(check_location("--archive", &plan.location));
    }
    describe(&config, &found)
}

/// Runs the checks of a start that take neither the port nor the lock, with the code of the start.
/// Returns the files that it has read, and the data that is not the node's own.
fn check_start<'a>(
    config: &'a Config,
    problems: &mut Problems,
) -> (Option<AccessFiles>, FoundData<'a>) {
    let certificates = problems.check(config.certificates().map(Some));
    let acl_file = problems.check(read_declared_users(config));
    problems.check(MemoryLimits::new(config).map(drop));
    if !config.chooses_id() {
        problems.check(DataDir::check_id(&config.dir, config.id));
    }
    let found = problems.check(survey(config));
    (certificates.map(|certificates| AccessFiles { certificates, acl_file }), found)
}

/// Describes a node that can start, and what it does with the data that it has found.
fn describe(config: &Config, found: &FoundData<'_>) -> String {
    let load = found.load.map(|it| format!(" It first loads {}.", it.display()));
    let unloaded =
        found.unloaded.as_ref().map(|it| format!(" It lacks the data in {}.", it.display()));
    let (load, unloaded) = (load.unwrap_or_default(), unloaded.unwrap_or_default());
    let Config { id, peers, join, dir, .. } = config;
    let node = if config.chooses_id() { "A node".into() } else { format!("Node {id}") };
    let role = match join {
        Some(member) => format!("{node} can join the cluster of {}", member.address()),
        None => format!("{node} of {} can start", peers.len() + 1),
    };
    format!("{role}; its data is in {}.{load}{unloaded}", dir.display())
}

/// Checks that a directory takes files, or that the settings for S3 are complete.
fn check_location(flag: &str, location: &Path) -> Result<(), String> {
    if objects::is_s3(location) {
        let opened = objects::open(location, None);
        return opened.map(drop).map_err(|error| format!("{flag} {error}"));
    }
    let at = |error| format!("{flag} {}: {error}", location.display());
    FileDisk::new(location).check().map_err(at)
}

/// All settings as TOML, each with its origin.
fn page(command: &clap::Command, matches: &ArgMatches, completed: &Completed) -> String {
    let mut page = String::new();
    for arg in settings(command) {
        let name = setting_name(arg);
        // In a file, the default of `log-level` would contradict a given `loglevel`.
        let found = setting_values(matches, arg).filter(|(source, _)| {
            *source != ValueSource::DefaultValue || !is_overruled(command, matches, arg)
        });
        let (line, note) = match &found {
            None => (format!("# {name} ="), ""),
            // Read from a file, the default would count as given.
            Some((ValueSource::DefaultValue, texts)) if name == "election-timeout" => {
                (format!("# {name} = {}", value(arg, texts)), "; it adapts unless you set it")
            }
            Some((_, texts)) => {
                let note = if arg.is_hide_env_values_set() { "; the value is hidden" } else { "" };
                (format!("{name} = {}", value(arg, texts)), note)
            }
        };
        let is_replicated = found.is_some() && NodeArgs::scope(name) == Scope::Cluster;
        let limit = if is_replicated { ", unless the cluster has changed it since" } else { "" };
        let origin = origin(arg, found.map(|found| found.0), completed);
        _ = writeln!(page, "{line:<39} # {origin}{limit}{note}");
    }
    page
}

/// The value of a setting in TOML. Passwords are hidden.
fn value(arg: &Arg, texts: &[String]) -> String {
    let literal = |text: &String| match text.parse::<i64>() {
        // A node refuses an empty secret. Any other placeholder would become its password.
        _ if arg.is_hide_env_values_set() => "\"\"".into(),
        Ok(number) if number.to_string() == *text => text.clone(),
        _ => toml::Value::from(text.as_str()).to_string(),
    };
    let literals: Vec<String> = texts.iter().map(literal).collect();
    if is_list(arg) { format!("[{}]", literals.join(", ")) } else { literals.concat() }
}

fn origin(arg: &Arg, source: Option<ValueSource>, completed: &Completed) -> String {
    if let Some(origin) = completed.origins.get(setting_name(arg)) {
        return origin.clone();
    }
    match (source, &completed.file) {
        (Some(ValueSource::CommandLine), Some(file))
            if completed.from_file.contains(setting_name(arg)) =>
        {
            file.display().to_string()
        }
        (Some(ValueSource::CommandLine), _) => "the command line".into(),
        (Some(ValueSource::EnvVariable), _) => {
            arg.get_env().map_or("the environment".into(), |name| name.to_string_lossy().into())
        }
        (Some(_), _) => "default".into(),
        (None, _) => "not set".into(),
    }
}
