//! Translates the directives of a redis.conf into the flags of a node, without touching any file.
//!
//! The table in `../directives.rs` gives each directive a rule: map it to a flag, skip it as
//! unnecessary, or refuse it. This file applies the rules, and has the code for the directives that
//! need more, such as `bind`, `user` and `tls-port`. It collects all problems instead of stopping
//! at the first.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::PathBuf;

use clap::{Arg, Command};
use nodesync_base::types::{hashed_rule, join_host_port};
use nodesync_protocol::{check_acl_line, parse_bytes, parse_renames};

use super::syntax::{Directive, Origin};
use crate::config::directives::{self, DirectiveRule, rule};
use crate::config::file::{self, settings};
use crate::config::mistakes::number_mistake;
use crate::config::names::{foreign, nearest};
use crate::config::place::is_list;
use crate::config::values::BindAddress;

/// Each line with one of these directives counts. Of other directives only the last line does.
const REPEATED: [&str; 3] = ["dir", "loadmodule", "user"];

/// Redis's two names for the time after which a script counts as busy.
const SCRIPT_TIMES: [&str; 2] = ["busy-reply-threshold", "lua-time-limit"];

/// The default of [`SCRIPT_TIMES`] and of `script-time-limit`, in milliseconds.
const SCRIPT_MILLIS: u64 = 5000;

/// The unnecessary directives that take several values, beside `save`.
const LISTS: [&str; 6] = [
    "client-output-buffer-limit",
    "ignore-warnings",
    "oom-score-adj-values",
    "rdma-bind",
    "shutdown-on-sigint",
    "shutdown-on-sigterm",
];

/// The files of the modules whose commands a node has.
const BUILT_IN: [&str; 7] = [
    "libjson.so",
    "libsearch.so",
    "libvalkey_bloom.so",
    "redisbloom.so",
    "redisearch.so",
    "redistimeseries.so",
    "rejson.so",
];

/// The values for a flag of the node.
pub struct Setting {
    pub values: Vec<String>,
    pub origin: Origin,
}

/// The translation of all directives of a start.
pub struct Translation<'a> {
    /// The settings, by the names of their flags.
    pub settings: BTreeMap<String, Setting>,
    /// Redis's working directory; empty for the current one.
    pub dir: PathBuf,
    pub problems: Vec<String>,
    /// The names of the unnecessary directives, by reason.
    unnecessary: BTreeMap<&'static str, BTreeSet<String>>,
    /// A sentence for each directive that has another effect than in Redis.
    differences: Vec<String>,
    /// The last directive of each name.
    last: BTreeMap<&'a str, &'a Directive>,
    node: &'a Command,
}

impl<'a> Translation<'a> {
    /// Translates `directives` into the flags of `node`.
    pub fn new(node: &'a Command, directives: &'a [Directive]) -> Translation<'a> {
        let dirs = directives.iter().filter(|line| line.name == "dir").flat_map(Directive::value);
        let mut translation = Translation {
            settings: BTreeMap::new(),
            dir: dirs.collect(),
            problems: Vec::new(),
            unnecessary: BTreeMap::new(),
            differences: Vec::new(),
            last: directives.iter().map(|directive| (&*directive.name, directive)).collect(),
            node,
        };
        for directive in directives {
            let name = &*directive.name;
            let arg = translation.arg(name);
            let is_repeated = REPEATED.contains(&name)
                || arg.is_some_and(is_list)
                || matches!(rule(name), Some(DirectiveRule::Unnecessary(_)));
            if !is_repeated && !std::ptr::eq(translation.last[name], directive) {
                continue;
            }
            if arg.is_none() && rule(name).is_none() {
                translation.problems.push(unknown(node, directive));
            } else if let Err(why) = translation.translate(directive) {
                translation.problems.push(directive.problem(&why));
            }
        }
        translation
    }

    /// The last directive with this name.
    pub fn directive(&self, name: &str) -> Option<&'a Directive> {
        self.last.get(name).copied()
    }

    /// The value of the last directive with this name, unless it is empty.
    pub fn value(&self, name: &str) -> Option<&'a str> {
        self.directive(name)?.value().ok().filter(|value| !value.is_empty())
    }

    /// True if the last directive with this name has this value, in any case.
    pub fn is(&self, name: &str, value: &str) -> bool {
        self.value(name).is_some_and(|own| own.eq_ignore_ascii_case(value))
    }

    /// The notes for the operator: one for each group of directives that are unnecessary for the
    /// same reason, and one for each difference from Redis.
    pub fn notes(&self) -> Vec<String> {
        let note = |(reason, names): (&&str, &BTreeSet<String>)| {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            format!("Unnecessary, because {reason}: {}", names.join(", "))
        };
        self.unnecessary.iter().map(note).chain(self.differences.clone()).collect()
    }

    /// The `script-time-limit` for a file that expects longer scripts. Redis lets a busy script run
    /// on, so a shorter time must not end one.
    pub fn script_time_limit(&self) -> Option<u64> {
        let times = SCRIPT_TIMES.iter().filter_map(|name| self.value(name)?.parse::<u64>().ok());
        let millis = times.map(|millis| if millis == 0 { u64::MAX } else { millis }).max()?;
        (millis > SCRIPT_MILLIS).then_some(millis.min(i32::MAX as u64))
    }

    fn arg(&self, flag: &str) -> Option<&'a Arg> {
        settings(self.node).find(|arg| file::name(arg) == flag)
    }

    fn translate(&mut self, directive: &Directive) -> Result<(), String> {
        let Directive { name, values, .. } = directive;
        match rule(name) {
            None => self.same_name(directive),
            Some(DirectiveRule::Special(text)) => self.special(directive, text),
            Some(DirectiveRule::Flag(flag)) => self.set(directive, flag, directive.value()?),
            Some(DirectiveRule::Size(flag)) => match parse_bytes(&directive.quantity()?) {
                Some(bytes) => self.set(directive, flag, &bytes.to_string()),
                None => Err("expected a size such as 100mb or 2gb".into()),
            },
            Some(DirectiveRule::Path) if directive.value()?.is_empty() => Ok(()),
            Some(DirectiveRule::Path) => {
                let path = self.dir.join(directive.value()?);
                self.set(directive, name, &path.to_string_lossy())
            }
            Some(DirectiveRule::Unnecessary(reason)) => {
                check_unnecessary(directive)?;
                self.skip(directive, reason)
            }
            Some(DirectiveRule::Only(allowed, advice)) => {
                if allowed.split('|').any(|value| value.eq_ignore_ascii_case(&values.join(" "))) {
                    return self.skip(directive, "a node always behaves like this");
                }
                Err(format!("remove it: {advice}"))
            }
            Some(DirectiveRule::Refused(advice)) => Err(format!("remove it: {advice}")),
        }
    }

    /// Translates a directive that has the name of a flag.
    fn same_name(&mut self, directive: &Directive) -> Result<(), String> {
        let Directive { name, values, origin } = directive;
        match &**name {
            "bind" => return self.bind(directive),
            "tls-protocols" if values.concat().is_empty() => return Ok(()),
            "rename-command" if values.len() > 2 => return Err("it takes two names".into()),
            "rename-command" => {
                let line = values.join(" ");
                parse_renames(std::slice::from_ref(&line))?;
                return self.set(directive, name, &line);
            }
            "latency-tracking-info-percentiles" | "peers" | "tls-protocols" => {
                return self.set(directive, name, &values.join(" "));
            }
            "bind-also" => {
                let mut addresses = values.iter().flat_map(|value| value.split(','));
                return addresses.try_for_each(|address| self.set(directive, name, address));
            }
            _ => {}
        }
        let is_secret = self.arg(name).is_some_and(Arg::is_hide_env_values_set);
        let value = &*if is_secret { directive.value()?.into() } else { directive.quantity()? };
        match &**name {
            // The data directory also depends on the port: see `defaults.rs`.
            "dir" => Ok(()),
            "port" if self.port("port").is_none() && self.port("tls-port").is_some() => Ok(()),
            "port" if self.port("port").is_none() => self.set(directive, "tcp", "no"),
            // As in Redis, an empty password means none. Compose files rely on that for an optional
            // password. But on the command line it may also be a forgotten variable, so warn.
            "requirepass" if value.is_empty() => {
                if *origin == Origin::CommandLine {
                    self.differences.push(directive.problem("it is empty, and sets no password"));
                }
                Ok(())
            }
            "log-format" if self.is(name, "legacy") => self.set(directive, name, "tagged"),
            _ => self.set(directive, name, value),
        }
    }

    /// Translates a directive of [`DirectiveRule::Special`], whose text is `how`.
    fn special(&mut self, directive: &Directive, how: &'static str) -> Result<(), String> {
        let name = &*directive.name;
        match name {
            "user" => self.set(directive, "acl-user", &user(&directive.values)?),
            "loadmodule" => match directive.value().map(|path| path.rsplit('/').next()) {
                Ok(Some(file)) if BUILT_IN.contains(&file) => self.skip(directive, how),
                _ => Err(format!("a node takes no other modules, and no arguments: {how}")),
            },
            "supervised" if ["no", "auto", "systemd"].iter().any(|mode| self.is(name, mode)) => {
                self.skip(directive, how)
            }
            "supervised" => Err("expected no, auto or systemd".into()),
            "replica-priority" | "slave-priority" if self.is(name, "100") => Ok(()),
            _ if name.ends_with("-priority") || SCRIPT_TIMES.contains(&name) => {
                directive.value()?;
                self.differences.push(directive.problem(&format!("unlike in Redis, {how}")));
                Ok(())
            }
            "tls-cluster" if self.is(name, "no") => Ok(()),
            "tls-cluster" => self.set(directive, "tls-peers", directive.value()?),
            "tls-port" => self.tls_port(directive),
            _ if name.contains("-announce-") => self.announce(directive),
            // The others are read together with another directive, or by `defaults.rs`.
            _ => directive.value().map(drop),
        }
    }

    /// The value of a directive that names a port. Redis writes 0 for none.
    fn port(&self, name: &str) -> Option<&'a str> {
        self.value(name).filter(|port| port.parse() != Ok(0u16))
    }

    fn tls_port(&mut self, directive: &Directive) -> Result<(), String> {
        directive.value()?;
        let Some(port) = self.port("tls-port") else { return Ok(()) };
        // A firewall may open only the port of TLS, so that port must not accept clear text.
        if !self.is("port", "0") {
            return Err("a node has one port: write `port 0` for TLS alone, or remove `tls-port` \
                        for both TLS and clear text on `port`"
                .into());
        }
        self.set(directive, "port", port)?;
        self.set(directive, "tls-only", "yes")
    }

    fn bind(&mut self, directive: &Directive) -> Result<(), String> {
        let words = directive.values.iter().flat_map(|value| value.split_whitespace());
        let mut addresses = words.map(str::parse).collect::<Result<Vec<BindAddress>, _>>()?;
        // The node announces its first address, which should be one that other machines reach.
        addresses.sort_by_key(|bind| (bind.is_optional, bind.ip.is_loopback(), bind.ip.is_ipv6()));
        let (first, others) = addresses.split_first().ok_or("it needs an address")?;
        if others.is_empty() && first.ip.is_ipv6() && first.ip.is_unspecified() {
            return Err("by itself `::` would include IPv4: add `127.0.0.1` or `*`".into());
        }
        self.set(directive, "bind", &first.ip.to_string())?;
        others.iter().try_for_each(|other| self.set(directive, "bind-also", &other.to_string()))
    }

    /// Makes one address of all directives that announce a host or a port.
    fn announce(&mut self, directive: &Directive) -> Result<(), String> {
        directive.value()?;
        let of = |part: &str| {
            ["cluster", "replica", "slave"].map(|prefix| format!("{prefix}-announce-{part}"))
        };
        let ip = of("ip").iter().find_map(|name| self.value(name));
        let name = self.value("cluster-announce-hostname");
        let prefers_name = self.is("cluster-preferred-endpoint-type", "hostname");
        let host = if prefers_name { name.or(ip) } else { ip.or(name) };
        let tls_port = self.port("tls-port").and(self.port("cluster-announce-tls-port"));
        match (host, tls_port.or(of("port").iter().find_map(|name| self.port(name)))) {
            (None, None) => Ok(()),
            (None, Some(_)) => Err("a port needs its host: write `advertise HOST:PORT`".into()),
            (Some(host), None) => self.set(directive, "advertise", host),
            (Some(host), Some(port)) => {
                let port: u16 = port.parse().map_err(|_| "the announced port is not a port")?;
                self.set(directive, "advertise", &join_host_port(host, port))
            }
        }
    }

    fn skip(&mut self, directive: &Directive, reason: &'static str) -> Result<(), String> {
        self.unnecessary.entry(reason).or_default().insert(directive.name.clone());
        Ok(())
    }

    fn set(&mut self, directive: &Directive, flag: &str, value: &str) -> Result<(), String> {
        let arg = self.arg(flag).expect("a rule names a flag of the node");
        let former = self.settings.remove(flag).filter(|_| is_list(arg));
        // Redis writes an empty login for none.
        if value.is_empty() && ["masterauth", "masteruser"].contains(&flag) {
            return Ok(());
        }
        let mut values = former.map(|setting| setting.values).unwrap_or_default();
        // Redis reads `yes` and its other keywords in any case.
        values.push(checked(arg, value).or_else(|_| checked(arg, &value.to_ascii_lowercase()))?);
        self.settings.insert(flag.into(), Setting { values, origin: directive.origin.clone() });
        Ok(())
    }
}

/// Returns `value` if the flag accepts it. Each value is parsed alone, because clap reports only
/// the first mistake of a command line.
fn checked(arg: &Arg, value: &str) -> Result<String, String> {
    let alone = Arg::new("value").value_parser(arg.get_value_parser().clone());
    let Err(error) = Command::new("flag").arg(alone).try_get_matches_from(["flag", "--", value])
    else {
        return Ok(value.into());
    };
    let choices = arg.get_possible_values();
    let choices: Vec<&str> = choices.iter().map(|choice| choice.get_name()).collect();
    Err(match error.source() {
        Some(cause) => number_mistake(&error).map_or_else(|| cause.to_string(), String::from),
        None if choices.is_empty() => "the value is missing".into(),
        None => format!("expected {}", choices.join(" or ")),
    })
}

/// Refuses the values of an unnecessary directive that would matter if they were ignored.
fn check_unnecessary(directive: &Directive) -> Result<(), String> {
    // An address here is a misplaced peer. Without its peers, the node would found a cluster of its
    // own.
    if directive.values.iter().skip(1).any(|value| value.contains(':')) {
        return Err("it takes no address: write the peers before the flags".into());
    }
    // If two lines or flags have run together, the second one may be `requirepass`.
    let mut words = directive.values.iter().flat_map(|value| value.split_whitespace());
    if words.clone().any(|word| word.starts_with("--")) {
        return Err("its value holds a flag: give each flag a word of its own".into());
    }
    if directive.name == "save" {
        // Without a shell, the quotes of `--save ""` arrive too.
        if !words.all(|word| word.chars().all(|c| matches!(c, '0'..='9' | '"' | '\''))) {
            return Err("expected numbers, or \"\"".into());
        }
    } else if !LISTS.contains(&&*directive.name) {
        directive.value()?;
    }
    // This directive chooses the data to load.
    if directive.name == "appendonly" {
        let value = directive.value()?.to_ascii_lowercase();
        if value != "yes" && value != "no" {
            return Err("expected yes or no".into());
        }
    }
    Ok(())
}

/// The value of `--acl-user` for the words of a `user` directive.
fn user(words: &[String]) -> Result<String, String> {
    let (name, rules) = words.split_first().ok_or("the name is missing")?;
    // Hash the passwords: the flag has no quotes, and a password may have blanks.
    let hashed =
        |rule: &String| String::from_utf8_lossy(&hashed_rule(rule.as_bytes())).into_owned();
    let words: Vec<String> = [name.clone()].into_iter().chain(rules.iter().map(hashed)).collect();
    let is_selector = |word: &str| word.starts_with('(') && word.ends_with(')');
    let is_several = |word: &String| word.contains(char::is_whitespace) && !is_selector(word);
    if name.is_empty() || words.iter().any(is_several) {
        return Err("the name and each rule must be one word".into());
    }
    let user = words.join(" ");
    check_acl_line(format!("user {user}").as_bytes())?;
    Ok(user)
}

/// The message for an unknown name. It quotes no line of a file, which may be just a password.
fn unknown(node: &Command, directive: &Directive) -> String {
    let Directive { name, origin, .. } = directive;
    let known = settings(node).map(file::name).chain(directives::names());
    let hint = match (foreign(name), nearest(name, known)) {
        (Some(instead), _) => format!(": {instead}"),
        (None, Some(known)) => format!(": did you mean `{known}`?"),
        (None, None) => String::new(),
    };
    match origin {
        Origin::CommandLine => format!("{origin}: there is no flag --{name}{hint}"),
        Origin::File(..) => format!("{origin}: there is no such directive{hint}"),
    }
}
