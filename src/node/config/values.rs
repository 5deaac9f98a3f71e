//! The types and parsers of flag values: sizes, times, addresses and choices, as people write them.
//! Also [`BackupPlan`], which combines the three flags of scheduled backups.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::ValueEnum;
use log::LevelFilter;
use nodesync_base::types::Consistency;
use nodesync_base::types::units::{Kilo, TimeUnit, parse_size, parse_time, split_unit};
use nodesync_client::tls::Protocols;

/// A number of bytes with an optional unit: `512`, `64kb`, `1.5 gb` (powers of 1024).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteSize(pub usize);

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<ByteSize, String> {
        let bytes = parse_size(text, Kilo::Binary)?;
        usize::try_from(bytes).map(ByteSize).map_err(|_| "too large".into())
    }
}

/// A time with its unit: `10s`, `30m`, `1.5h` or `1d`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span(pub Duration);

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Span, String> {
        let (_, unit) = split_unit(text);
        if unit.is_empty() {
            return Err("it needs a unit, such as 30m, 1h or 1d".into());
        }
        let span = Duration::from_millis(millis(text)?);
        if span < Duration::from_secs(1) { Err("too short".into()) } else { Ok(Span(span)) }
    }
}

/// A time in milliseconds: a plain number, or a time with its unit, such as `5s`.
pub fn millis(text: &str) -> Result<u64, String> {
    parse_time(text, TimeUnit::Millis)
}

/// A time in seconds: a plain number, or a time with its unit, such as `2h`.
pub fn seconds(text: &str) -> Result<u64, String> {
    parse_time(text, TimeUnit::Seconds)
}

/// A parser for at least one and at most `max` seconds.
pub fn seconds_up_to(max: u64) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| match seconds(text)? {
        seconds if (1..=max).contains(&seconds) => Ok(seconds),
        seconds => Err(format!("{seconds} is not in 1..={max}")),
    }
}

/// Seconds with a fraction: a plain number, or a time with its unit, such as `500ms`.
pub fn fractional_seconds(text: &str) -> Result<f64, String> {
    text.parse().or_else(|_| Ok(Duration::from_millis(millis(text)?).as_secs_f64()))
}

/// An address to listen on. `localhost` and `*` need no name server.
pub fn listen_address(text: &str) -> Result<IpAddr, String> {
    match text.trim() {
        "localhost" => Ok(Ipv4Addr::LOCALHOST.into()),
        "*" => Ok(Ipv4Addr::UNSPECIFIED.into()),
        "::*" => Ok(Ipv6Addr::UNSPECIFIED.into()),
        text => text.trim_matches(['[', ']']).parse().map_err(|_| {
            "expected an address of this machine, such as 127.0.0.1, or 0.0.0.0 for all".into()
        }),
    }
}

/// A further address to listen on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BindAddress {
    /// The address.
    pub ip: IpAddr,
    /// True if the node also starts on a machine that lacks this address. Redis writes a `-` in
    /// front.
    pub is_optional: bool,
}

impl FromStr for BindAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<BindAddress, String> {
        let optional = text.strip_prefix('-');
        let ip = listen_address(optional.unwrap_or(text))?;
        Ok(BindAddress { ip, is_optional: optional.is_some() })
    }
}

impl fmt::Display for BindAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_optional { "-" } else { "" }, self.ip)
    }
}

/// A level of the log, by its own name or by Redis's.
pub fn log_level(text: &str) -> Result<LevelFilter, String> {
    match &*text.to_ascii_lowercase() {
        "warning" => Ok(LevelFilter::Warn),
        "notice" => Ok(LevelFilter::Info),
        "verbose" => Ok(LevelFilter::Debug),
        "nothing" => Ok(LevelFilter::Off),
        text => text.parse().map_err(|_| "expected error, warn, info, debug or trace".into()),
    }
}

/// The level for a checked value of `loglevel`.
pub(crate) fn redis_log_level(name: &str) -> LevelFilter {
    // Redis's `debug` is its most detailed level, our `trace`. Our `debug` is Redis's `verbose`.
    log_level(if name == "debug" { "trace" } else { name }).expect("each of Redis's names is known")
}

/// The versions of TLS. An empty text is most likely a variable that was not set.
pub fn protocols(text: &str) -> Result<Protocols, &'static str> {
    if text.is_empty() { Err("the value is missing") } else { text.parse() }
}

/// The name of Sentinel's master. Clients split `+switch-master` at blanks.
pub fn master_name(text: &str) -> Result<String, String> {
    let is_name = (1..=128).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_graphic());
    let rule = "expected 1 to 128 characters of ASCII without blanks";
    is_name.then(|| text.to_owned()).ok_or_else(|| rule.into())
}

/// The backups that a node writes on a schedule.
#[derive(Clone, Debug)]
pub struct BackupPlan {
    /// The time between two backups.
    pub every: Duration,
    /// The number of backups to keep.
    pub keep: usize,
    /// The directory that the backups are written to.
    pub dir: PathBuf,
}

impl BackupPlan {
    /// The schedule that the flags give, if they give one.
    pub fn new(every: Option<Span>, keep: usize, dir: Option<PathBuf>) -> Option<BackupPlan> {
        Some(BackupPlan { every: every?.0, keep: keep.max(1), dir: dir? })
    }
}

/// `yes` or `no`, as Redis writes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Switch {
    /// On.
    #[value(aliases = ["on", "true", "1"])]
    Yes,
    /// Off.
    #[value(aliases = ["off", "false", "0"])]
    No,
}

/// The form of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// For people: time, tag, message
    #[default]
    Tagged,
    /// For programs: an object for each line
    Json,
}

/// Where the live page, the metrics and the health checks are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Http {
    /// The port of the clients.
    On,
    /// They are not served.
    Off,
    /// An address of their own.
    At(SocketAddr),
}

impl FromStr for Http {
    type Err = String;

    fn from_str(text: &str) -> Result<Http, String> {
        match text {
            "on" => Ok(Http::On),
            "off" => Ok(Http::Off),
            text => match text.parse::<SocketAddr>() {
                Ok(address) if address.port() > 0 => Ok(Http::At(address)),
                _ => Err("expected on, off or IP:PORT".into()),
            },
        }
    }
}

impl fmt::Display for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Http::On => f.write_str("on"),
            Http::Off => f.write_str("off"),
            Http::At(address) => address.fmt(f),
        }
    }
}

/// A consistency mode on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ConsistencyArg {
    /// Writes on a majority, linearizable reads
    Strong,
    /// One node answers, and the newest version of a key wins
    Eventual,
}

impl From<ConsistencyArg> for Consistency {
    fn from(arg: ConsistencyArg) -> Consistency {
        match arg {
            ConsistencyArg::Strong => Consistency::Strong,
            ConsistencyArg::Eventual => Consistency::Eventual,
        }
    }
}

/// The front end that serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Io {
    /// A blocking thread for each client
    Threads,
    /// A few loops, each of which serves many clients
    Poll,
}

impl Io {
    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Io::Threads => "threads",
            Io::Poll => "poll",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_are_read_as_people_write_them() {
        let sizes = ["0", "64kb", "4 mb", "0.5gb", "1.5 GiB", " 7B "].map(str::parse);
        let bytes = [0, 64 << 10, 4 << 20, 512 << 20, 1536 << 20, 7].map(|len| Ok(ByteSize(len)));
        assert_eq!(sizes, bytes);
        for (bad, wanted) in [
            ("", "such as 512kb"),
            ("mb", "such as 512kb"),
            ("1,5gb", "such as 512kb"),
            ("-1", "such as 512kb"),
            (".5gb", "such as 512kb"),
            ("0.5", "such as 512kb"),
            ("1xb", "use b, kb, mb, gb or tb"),
            ("99999999999gb", "such as 512kb"),
        ] {
            let error = bad.parse::<ByteSize>().unwrap_err();
            assert!(error.contains(wanted), "{bad:?}: {error}");
        }
        assert_eq!(["500", "500ms", "5s", "0.5 s", "1m"].map(millis), {
            [500, 500, 5000, 500, 60_000].map(Ok)
        });
        assert_eq!(["30", "2h", "1.5m"].map(seconds), [30, 7200, 90].map(Ok));
        assert_eq!("1.5h".parse(), Ok(Span(Duration::from_secs(5400))));
        for (bad, wanted) in [("30", "unit"), ("0s", "too short"), ("1y", "use ms, s"), ("h", "5s")]
        {
            let error = bad.parse::<Span>().unwrap_err();
            assert!(error.contains(wanted), "{bad:?}: {error}");
        }
        assert!(["1500ms", "0.5"].iter().all(|text| seconds(text).is_err()));
        assert!(["soon", "0.5", "0.5ms"].iter().all(|text| millis(text).is_err()));
    }

    #[test]
    fn levels_and_addresses_have_the_names_of_redis_too() {
        let levels = ["info", "NOTICE", "warning", "verbose"].map(log_level);
        let own = [LevelFilter::Info, LevelFilter::Info, LevelFilter::Warn, LevelFilter::Debug];
        assert_eq!(levels, own.map(Ok));
        let addresses = ["localhost", "*", "[::1]", "10.0.0.1"]
            .map(|text| listen_address(text).map(|address| address.to_string()));
        assert_eq!(addresses, ["127.0.0.1", "0.0.0.0", "::1", "10.0.0.1"].map(|ip| Ok(ip.into())));
        assert!(listen_address("node1").unwrap_err().contains("0.0.0.0 for all"));
    }
}
