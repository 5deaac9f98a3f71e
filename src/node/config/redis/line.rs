//! Builds one command line from all sources of a node's settings.
//!
//! In order of precedence these are flags, variables, the TOML file, the translated redis.conf, and
//! Redis's defaults. Clap stops at its first mistake. So each refused word is reported and removed,
//! until the line parses and the operator has all problems at once.
//!
//! The builder also adds the flags that load and save Redis's data files, and checks the whole: for
//! missing directories, and for ACL users on a node that any host could join as a peer.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::builder::Resettable;
use clap::error::ErrorKind;
use clap::{Arg, Command, FromArgMatches};

use super::syntax::Origin;
use super::translation::{Setting, Translation};
use super::{defaults, image, refused};
use crate::config::NodeArgs;
use crate::config::access::without_secrets;
use crate::config::file::{self, Completed, add_file, is_overruled, settings};
use crate::config::mistakes::explained;
use crate::config::problems::Problems;
use crate::config::values::Switch;

/// The origin of a setting that no directive names.
pub const DEFAULT_ORIGIN: &str = "as in Redis";

/// Replaces a missing port for the further checks. With port 0, a node accepts any directory's id.
const ANY_PORT: &str = "0";

/// The checks that a start makes of the complete settings.
pub type StartCheck<T> = fn(NodeArgs, &mut Problems) -> T;

/// A setting as words of a command line.
pub fn words(name: &str, values: &[String]) -> Vec<String> {
    values.iter().map(|value| format!("--{name}={value}")).collect()
}

/// A node's command line under construction. The sources are added in the order of their
/// precedence.
pub struct CommandLineBuilder {
    /// The parser, without the variables that it has refused.
    command: Command,
    completed: Completed,
    problems: Problems,
    /// True if a reported problem may be the reason for a missing port.
    may_have_lost_port: bool,
}

impl CommandLineBuilder {
    /// Joins the node's `own` words, the directives and the file of `--config`.
    pub fn new(
        command: &Command,
        mut own: Vec<OsString>,
        translation: &Translation<'_>,
    ) -> CommandLineBuilder {
        // Like Redis, stay in the foreground under systemd.
        let is_supervised = std::env::var_os("NOTIFY_SOCKET").is_some()
            && ["auto", "systemd"].iter().any(|mode| translation.is("supervised", mode));
        let mut from_files = Vec::new();
        for (name, Setting { values, origin }) in &translation.settings {
            match origin {
                _ if name == "daemonize" && is_supervised => {}
                Origin::CommandLine => {
                    own.extend(words(name, values).into_iter().map(OsString::from))
                }
                Origin::File(..) => from_files.push((&**name, values.clone(), origin.to_string())),
            }
        }
        let mut line = CommandLineBuilder {
            command: command.clone(),
            completed: Completed { words: own, ..Completed::default() },
            problems: Problems(translation.problems.clone()),
            may_have_lost_port: false,
        };
        line.drop_refused();
        let known_problems = line.problems.0.len();
        line.completed = add_file(&line.command, &line.completed.words, &mut line.problems);
        line.may_have_lost_port |= line.problems.0.len() > known_problems;
        line.drop_refused();
        let overruled = line.add(from_files);
        if let Some(limit) = translation.script_time_limit() {
            line.add_unless_set(&[("script-time-limit", &limit.to_string())]);
        }
        line.completed.notes = [translation.notes(), overruled].concat();
        line.drop_refused();
        line
    }

    /// Reports and removes each word or variable that is wrong or contradicts another one. The
    /// parser stops at its first mistake, which would hide all further problems.
    fn drop_refused(&mut self) {
        while let Err(error) = self.parse(self.command.clone())
            && error.kind() != ErrorKind::MissingRequiredArgument
            && let Some(problem) = self.drop_cause(error)
        {
            // A repeated flag is refused again until the wrong one of its values is removed.
            if self.problems.0.last() != Some(&problem) {
                self.problems.add(problem);
            }
        }
    }

    /// Removes the cause of an error and describes it. `None` if the error names no cause.
    fn drop_cause(&mut self, error: clap::Error) -> Option<String> {
        let Some(name) = refused::flag_name(&error) else {
            let range = refused::find_stray(&self.completed.words, &error)?;
            let problem = self.describe(error);
            self.completed.words.drain(range);
            self.may_have_lost_port = true;
            return Some(problem);
        };
        self.may_have_lost_port |= name == "port";
        let problem = self.describe(error);
        if let Some(range) = refused::find_flag(&self.completed.words, &name) {
            self.completed.words.drain(range);
            let Completed { origins, file, from_file, .. } = &self.completed;
            let file = file.as_ref().filter(|_| from_file.contains(&name));
            let origin =
                origins.get(&name).cloned().or(file.map(|path| path.display().to_string()));
            return Some(origin.map(|origin| origin + ": ").unwrap_or_default() + &problem);
        }
        let variable = settings(&self.command).find(|arg| file::name(arg) == name)?.get_env()?;
        let problem = format!("{}: {problem}", variable.display());
        self.command = self.with_flag(&name, |arg| arg.env(Resettable::Reset));
        Some(problem)
    }

    /// The parser with a change of the flag with this name.
    fn with_flag(&self, name: &str, change: fn(Arg) -> Arg) -> Command {
        self.command
            .clone()
            .mut_args(|arg| if file::name(&arg) == name { change(arg) } else { arg })
    }

    fn parse(&self, command: Command) -> Result<NodeArgs, clap::Error> {
        let command = command.no_binary_name(true).arg_required_else_help(false);
        NodeArgs::from_arg_matches(&command.try_get_matches_from(&self.completed.words)?)
    }

    /// The parser's message on one line, without its usage text.
    fn describe(&self, error: clap::Error) -> String {
        let error = without_secrets(error, &self.completed.words);
        let text = explained(error, &mut self.command.clone(), true).to_string();
        let lines = text.trim_start_matches("error: ").lines().map(str::trim);
        lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
    }

    /// Adds the settings, each with its values and its origin, that no earlier source overrules.
    /// Returns a note for each overruled setting.
    fn add(&mut self, added: Vec<(&str, Vec<String>, String)>) -> Vec<String> {
        let lenient = self.command.clone().ignore_errors(true).no_binary_name(true);
        let Ok(given) = lenient.try_get_matches_from(&self.completed.words) else {
            return Vec::new();
        };
        let is_set = |name: &str| {
            let mut args = settings(&self.command).filter(|arg| file::name(arg) == name);
            args.any(|arg| is_overruled(&self.command, &given, arg))
        };
        let mut overruled = Vec::new();
        for (name, values, origin) in added {
            // Another `bind` replaces all addresses.
            if is_set(name) || name == "bind-also" && is_set("bind") {
                overruled.push(format!("{origin}: a flag, variable or TOML key overrides {name}"));
                continue;
            }
            self.completed.words.splice(0..0, words(name, &values).into_iter().map(OsString::from));
            self.completed.origins.insert(name.into(), origin);
        }
        overruled
    }

    fn add_unless_set(&mut self, flags: &[(&str, &str)]) {
        let added =
            flags.iter().map(|&(name, value)| (name, vec![value.into()], DEFAULT_ORIGIN.into()));
        self.add(added.collect());
    }

    /// The settings so far. `None` after a mistake, which [`CommandLineBuilder::check`] reports.
    fn args(&self) -> Option<NodeArgs> {
        match self.parse(self.command.clone()) {
            // The parser has read all words before it misses a flag.
            Err(error) if error.kind() == ErrorKind::MissingRequiredArgument => {
                let command = self.with_flag("port", |arg| arg.default_value(ANY_PORT));
                self.parse(command.ignore_errors(true)).ok()
            }
            parsed => parsed.ok(),
        }
    }

    /// Adds Redis's port and addresses, and a data directory inside of its working directory.
    pub fn add_defaults(&mut self, translation: &Translation<'_>) {
        self.add_unless_set(&defaults::FLAGS);
        if image::is_in_image() {
            self.add_image_defaults();
        }
        let Some(args) = self.args() else { return };
        if defaults::serves_others(&args) {
            self.add_unless_set(&defaults::ALL_ADDRESSES);
        }
        let dir = defaults::data_dir(&translation.dir, args.place.port);
        let text = dir.to_string_lossy().into_owned();
        match translation.directive("dir").map(|directive| &directive.origin) {
            Some(Origin::CommandLine) => self.completed.words.push(format!("--dir={text}").into()),
            Some(origin) => {
                let overruled = self.add(vec![("dir", vec![text], origin.to_string())]);
                self.completed.notes.extend(overruled);
            }
            None => {}
        }
        if args.dir.is_none() {
            self.completed.notes.extend(defaults::other_ports(&dir));
        }
    }

    /// Redis's image serves other containers without a password. A peer could replace all data and
    /// users, so a node then accepts none.
    fn add_image_defaults(&mut self) {
        self.add_unless_set(&[("protected-mode", "no")]);
        let Some(args) = self.args().filter(|args| !args.has_password()) else { return };
        let mut note =
            String::from("There is no `requirepass`: all who reach the port may connect");
        if args.peer_secrets.peer_secret_file.is_none() {
            self.add_unless_set(&[("accept-peers", "no")]);
            note += ", and this node accepts no peers";
        }
        self.completed.notes.push(note);
    }

    /// Adds the data that Redis would load, and the file that it would save. `stands_in` is true if
    /// the node was started like Redis: with a redis.conf, or as `redis-server`.
    pub fn add_data(&mut self, translation: &Translation<'_>, stands_in: bool) {
        let args = self.args();
        // A volume that Redis has used often becomes the node's directory.
        let own = args.as_ref().and_then(|args| args.dir.as_deref());
        let working = (stands_in || own.is_none()).then_some(&*translation.dir);
        let dirs: Vec<&Path> = own.into_iter().chain(working).collect();
        let files = defaults::RedisFiles::find(translation, &dirs);
        match &files.loaded {
            Some(file) => self.add_unless_set(&[("preload", &file.to_string_lossy())]),
            None => self.completed.seen.passed_over = files.other.clone(),
        }
        let has_data = files.loaded.is_some() || files.other.is_some();
        if stands_in || has_data || translation.value("dbfilename").is_some() {
            let dump = files.dump.to_string_lossy();
            self.add_unless_set(&[("dump-file", &dump), ("aof-load-truncated", "yes")]);
        }
        self.completed.seen.aof = files.aof;
        if args.is_some_and(|args| args.cluster_enabled == Switch::Yes) {
            self.completed.seen.cluster_file = files.cluster;
        }
    }

    /// Finds the problems that no single directive shows.
    pub fn check<T>(&mut self, translation: &Translation<'_>, check_start: StartCheck<T>) {
        if self.may_have_lost_port {
            self.add_unless_set(&[("port", ANY_PORT)]);
        }
        // Clap reports `--help` as an error too, but not on standard error.
        if let Some(error) = self.parse(self.command.clone()).err().filter(clap::Error::use_stderr)
        {
            let problem = self.describe(error);
            self.problems.add(problem);
        }
        let args = self.args();
        let log_dir = args.as_ref().and_then(|args| args.process.logfile()?.parent());
        // A missing directory may be a volume that is not mounted, so Redis creates none either.
        for (name, dir) in [("dir", Some(&*translation.dir)), ("logfile", log_dir)] {
            if let (Some(directive), Some(dir)) = (translation.directive(name), dir)
                && let Err(error) = dir.join(".").metadata()
            {
                let text = format!("{}: {error}; create it, or name another one", dir.display());
                self.problems.add(directive.problem(&text));
            }
        }
        let Some(args) = args else { return };
        let has_secret = args.has_password() || args.peer_secrets.peer_secret_file.is_some();
        let is_local =
            args.bind.is_loopback() && args.bind_also.iter().all(|also| also.ip.is_loopback());
        let is_single = [args.further.tcp, args.further.accept_peers].contains(&Switch::No);
        let users = ["acl-user", "aclfile"].iter().find_map(|name| translation.settings.get(*name));
        if let Some(Setting { origin, .. }) =
            users.filter(|_| !has_secret && !is_local && !is_single)
        {
            self.problems.add(format!(
                "{origin}: users restrict only clients, and any host could connect as a peer: add \
                 `requirepass` or `peer-secret-file`"
            ));
        }
        // Run the start's checks too, or their problems would show only after these are fixed.
        if !self.problems.0.is_empty() {
            check_start(args, &mut self.problems);
        }
    }

    /// The whole line, or all problems.
    pub fn finish(mut self, files: Vec<PathBuf>) -> Result<Completed, String> {
        self.completed.seen.configuration = files;
        self.problems.into_result(self.completed)
    }
}
