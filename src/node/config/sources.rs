//! Collects the settings that the operator has given, from flags, variables and files. A node does
//! this at its start, and again after a file is edited, to compare the file with its running
//! values.

use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory};

use super::environment::without_empty_variables;
use super::file::{Completed, name, settings};
use super::given::{GivenSettings, GivenValue};
use super::place;
use super::redis::{DEFAULT_ORIGIN, complete_redis};
use super::table::NodeArgs;
use super::units::{Unit, YesNo};
use super::values::{ByteSize, Switch};

fn parser() -> Command {
    without_empty_variables(NodeArgs::command()).no_binary_name(true)
}

impl GivenSettings {
    /// The settings of the command line `words`. `completed` is that line with the settings of its
    /// files added. `None` if it has a mistake.
    pub fn new(
        words: &[OsString],
        is_redis_server: bool,
        completed: &Completed,
    ) -> Option<GivenSettings> {
        let mut parser = parser();
        let matches = parser.try_get_matches_from_mut(&completed.words).ok()?;
        let named = |arg| Some((name(arg).to_owned(), given(arg, &matches, completed)?));
        let values = settings(&parser).filter_map(named).collect();
        let mut files = completed.seen.clone();
        files.configuration.extend(completed.file.clone());
        // Do not watch a configuration that came from a pipe: a pipe can be read only once.
        if completed.file.as_ref().is_some_and(|file| !file.is_file()) {
            files.configuration.clear();
        }
        Some(GivenSettings { values, files, words: words.to_vec(), is_redis_server })
    }

    /// The settings that a start would read now. `None` if they have a mistake.
    pub(crate) fn read_again(&self) -> Option<GivenSettings> {
        let completed = complete_redis(&parser(), &self.words, self.is_redis_server, |_, _| ());
        GivenSettings::new(&self.words, self.is_redis_server, &completed.ok()?)
    }
}

fn given(arg: &Arg, matches: &ArgMatches, completed: &Completed) -> Option<GivenValue> {
    let (source, texts) = place::values(matches, arg)?;
    let line = completed.origins.get(name(arg)).cloned();
    if source == ValueSource::DefaultValue || line.as_deref() == Some(DEFAULT_ORIGIN) {
        return None;
    }
    let toml = completed.file.as_ref().filter(|_| completed.from_file.contains(name(arg)));
    let text = texts.join(" ");
    let parsed = canonical(matches, arg.get_id().as_str()).filter(|_| texts.len() == 1);
    Some(GivenValue {
        canonical: parsed.unwrap_or_else(|| text.clone()),
        text,
        file: line.or(toml.map(|file| file.display().to_string())),
        is_secret: arg.is_hide_env_values_set(),
    })
}

/// The text of a parsed value, for the types that have several spellings.
fn canonical(matches: &ArgMatches, id: &str) -> Option<String> {
    let size = || Some(matches.try_get_one::<ByteSize>(id).ok()??.0.to_string());
    let time = || Some(matches.try_get_one::<u64>(id).ok()??.to_string());
    let switch = || Some(YesNo::text(&YesNo::value(matches.try_get_one::<Switch>(id).ok()??)));
    let parameter = || matches.try_get_one::<String>(id).ok()?.cloned();
    size().or_else(time).or_else(switch).or_else(parameter)
}
