//! The flags of `nodesync cli`, with the letters of redis-cli.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use clap::ArgAction;
use nodesync_node::config::{ConnectionArgs, ConnectionInfo, fractional_seconds};

use super::print::Format;

const AFTER_HELP: &str = "\
Examples:
  nodesync cli                              a prompt at 127.0.0.1:5000, with completion and hints
  nodesync cli --node 5001 set name Ann     one command
  nodesync cli --json info server
  nodesync cli -r 5 -i 1 incr visits        five times, one second apart
  nodesync cli -x set picture < cat.png     the last argument comes from standard input
  nodesync cli < commands.txt               one command a line
  nodesync cli changes match 'user:*'       shows changes of keys as they happen, until Ctrl-C

Exit codes: 0 done; 1 refused by the cluster; 2 usage; 74 no node is reachable";

/// The flags of `nodesync cli`.
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP, disable_help_flag = true)]
#[command(mut_arg("requirepass", |arg| arg.short('a')))]
#[command(mut_arg("node", |arg| arg.aliases(["port", "url"]).short_alias('u')))]
pub struct CliArgs {
    /// The host for `-p`, as in redis-cli
    #[arg(short = 'h', long, hide = true, value_parser = host)]
    host: Option<String>,

    /// Database number [default: that of the URL, or 0]
    #[arg(short = 'n', long, value_name = "N")]
    database: Option<u32>,

    #[command(flatten)]
    connection: ConnectionArgs,

    /// Print one line of JSON for each reply
    #[arg(long, conflicts_with_all = ["csv", "raw", "no_raw"])]
    json: bool,

    /// Print replies as CSV
    #[arg(long, conflicts_with_all = ["raw", "no_raw"])]
    csv: bool,

    /// Print raw bytes [default: if the output is not a terminal]
    #[arg(long, conflicts_with = "no_raw")]
    raw: bool,

    /// Print each value with its type [default: on a terminal]
    #[arg(long)]
    no_raw: bool,

    /// Repeat the command COUNT times; 0 or -1: until Ctrl-C
    #[arg(short, long, value_name = "COUNT", default_value = "1", value_parser = times)]
    #[arg(allow_negative_numbers = true, requires = "command")]
    pub repeat: Times,

    /// Seconds between repetitions, such as 0.5
    #[arg(short, long, value_name = "SECONDS", default_value = "0", value_parser = seconds)]
    pub interval: Duration,

    /// Take the last argument of the command from standard input
    #[arg(short = 'x', requires = "command")]
    pub has_last_from_input: bool,

    /// Print help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,

    /// The command; without one, commands come from standard input
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<OsString>,
}

/// How often a command is sent; `None` for ever.
type Times = Option<u64>;

impl CliArgs {
    /// The nodes, the login, and the database in which the session begins.
    ///
    /// # Errors
    /// A sentence for the user.
    pub fn connection_info(&self) -> Result<ConnectionInfo, String> {
        let mut info = match &self.host {
            Some(host) => self.connection.clone().on_host(host).resolve(&[])?,
            None => self.connection.resolve(&[])?,
        };
        info.options.resp3 = self.json;
        info.database = self.database.unwrap_or(info.database);
        Ok(info)
    }

    /// The form of the output.
    pub fn format(&self, is_terminal: bool) -> Format {
        match (self.json, self.csv) {
            (true, _) => Format::Json,
            (_, true) => Format::Csv,
            _ if self.raw || (!is_terminal && !self.no_raw) => Format::Raw,
            _ => Format::Typed,
        }
    }

    /// The words of the command.
    pub fn words(&self) -> Vec<Vec<u8>> {
        self.command.iter().map(|word| word.clone().into_vec()).collect()
    }
}

/// Refuses a URL in place of a host: messages would show its password.
fn host(text: &str) -> Result<String, &'static str> {
    if text.contains(['@', '/']) {
        return Err("expected a host name; --node takes a URL");
    }
    Ok(text.into())
}

fn times(text: &str) -> Result<Times, String> {
    let count: i64 = text.parse().map_err(|_| "expected a whole number")?;
    Ok(u64::try_from(count).ok().filter(|count| *count > 0))
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds =
        fractional_seconds(text).ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    seconds.ok_or_else(|| "expected a number of seconds, such as 0.5".into())
}
