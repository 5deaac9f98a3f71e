//! `--node`: the flag by which every command-line tool names the nodes that it connects to. It
//! takes ports, addresses or URLs, which this file resolves into addresses and a login.
//!
//! The flags of earlier releases (`-p`, `--at`, `--from`, `--to`, `--peers`, `--url`) are hidden
//! aliases of it. Messages quote only `HOST:PORT`, never the URL, which may hold a password.

use std::io::ErrorKind;
use std::str::FromStr;
use std::time::Duration;

use nodesync_client::{Connection, Error, Options, Url};

use super::access::AccessArgs;
use super::address::PeerAddress;
use super::heading;

/// The variable for `--node`. It is not declared to clap, which would count it as a typed flag.
/// That flag conflicts with `--spawn`, by which a tool starts its own cluster, and adds to a
/// positional node.
const VARIABLE: &str = "NODESYNC_NODE";

/// The host of a node that is named by its port alone.
const LOCAL_HOST: &str = "127.0.0.1";

/// The port of the first node that `nodesync up` starts.
const DEFAULT_PORT: u16 = 5000;

/// The longest wait for a node of a list, before the next one is tried.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

const EXPECTED: &str = "expected a port, HOST:PORT or redis://USER:PASSWORD@HOST:PORT";

/// The flags of every tool that connects to a node.
#[derive(Clone, Debug, clap::Args)]
pub struct ConnectionArgs {
    /// Any node of the cluster, or a comma-separated list: a port, HOST:PORT, or a URL
    /// `redis://USER:PASSWORD@HOST:PORT` (`rediss://` for TLS) [env: NODESYNC_NODE]
    #[arg(long, short_alias = 'p', global = true, value_name = "NODE")]
    #[arg(help_heading = heading::CONNECTION)]
    node: Vec<NodeList>,

    #[command(flatten)]
    access: AccessArgs,
}

/// The nodes that a tool connects to, and its login.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// `HOST:PORT` of each node.
    pub addresses: Vec<String>,
    /// User, password and TLS.
    pub options: Options,
    /// The database of the URL, or 0.
    pub database: u32,
    /// True if the user has named no node, and the address is the default one.
    pub is_default: bool,
}

impl ConnectionArgs {
    /// The nodes of `--node` and of a tool's positional arguments; else those of the variable; else
    /// port 5000 of this machine.
    ///
    /// # Errors
    /// A sentence for the user.
    pub fn resolve(&self, positional: &[NodeList]) -> Result<ConnectionInfo, String> {
        let mut urls: Vec<Url> =
            self.node.iter().chain(positional).flat_map(|list| list.0.clone()).collect();
        let is_typed = !urls.is_empty();
        if !is_typed
            && let Some(text) = std::env::var_os(VARIABLE).filter(|value| !value.is_empty())
        {
            let list = text.to_string_lossy().parse::<NodeList>();
            urls = list.map_err(|error| format!("{VARIABLE}: {error}"))?.0;
        }
        let is_default = urls.is_empty();
        if is_default {
            urls.push(local(DEFAULT_PORT));
        }
        let (flags, urls) = (self.access.options()?, NodeList(urls));
        let mut info = urls.resolve(flags.clone(), "--tls-ca-cert-file")?;
        // A flag overrides a variable, so the login in the variable yields to `--requirepass`.
        let has_password = urls.0.iter().any(|url| url.password.is_some());
        if !is_typed && has_password && flags.password.is_some() {
            info.options = flags;
        }
        Ok(ConnectionInfo { is_default, ..info })
    }

    /// The password of the flags alone, for a cluster that the tool starts itself.
    ///
    /// # Errors
    /// A sentence for the user: the password file cannot be used.
    pub fn password(&self) -> Result<Option<String>, String> {
        self.access.password()
    }

    /// Replaces the host of each node and keeps the ports, like `-h` of redis-cli.
    #[must_use]
    pub fn on_host(mut self, host: &str) -> ConnectionArgs {
        if self.node.is_empty() {
            self.node.push(NodeList(vec![local(DEFAULT_PORT)]));
        }
        let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
        let host = if is_bare_ipv6 { format!("[{host}]") } else { host.to_owned() };
        for url in self.node.iter_mut().flat_map(|list| &mut list.0) {
            let (_, port) = url.address.rsplit_once(':').expect("each address has a port");
            url.address = format!("{host}:{port}");
        }
        self
    }
}

impl ConnectionInfo {
    /// The address for a tool that needs one node: the first that answers, or else the last, whose
    /// error the tool then reports.
    pub fn first_reachable(&self) -> &str {
        let (last, others) =
            self.addresses.split_last().expect("`resolve` gives at least one node");
        let options = Options {
            connect_timeout: PROBE_TIMEOUT,
            timeout: PROBE_TIMEOUT,
            ..self.options.clone()
        };
        // Send a PING: the kernel accepts connections for a frozen node too.
        let is_reachable = |address: &&String| match Connection::connect(address, &options)
            .and_then(|mut it| it.call(&["PING"]))
        {
            Err(Error::NotSent(_)) => false,
            Err(Error::Lost(error)) => error.kind() != ErrorKind::TimedOut,
            Ok(_) | Err(Error::Refused(_)) => true,
        };
        others.iter().find(is_reachable).unwrap_or(last)
    }

    /// Refuses the default node, for a tool that copies or writes data. `instead` is appended to
    /// the error.
    ///
    /// # Errors
    /// A sentence for the user.
    pub fn named(self, instead: &str) -> Result<ConnectionInfo, String> {
        if self.is_default {
            return Err(format!("name a node with --node NODE, such as --node 5000{instead}"));
        }
        Ok(self)
    }

    /// Refuses a URL that selects a database. `why` says what the tool does instead.
    ///
    /// # Errors
    /// A sentence for the user.
    pub fn without_database(self, why: &str) -> Result<ConnectionInfo, String> {
        match self.database {
            0 => Ok(self),
            number => Err(format!("remove the database /{number} from the URL: {why}")),
        }
    }
}

/// The value on which all URLs that have one agree.
fn common<T: PartialEq>(
    what: &str,
    values: impl Iterator<Item = Option<T>>,
) -> Result<Option<T>, String> {
    let mut values = values.flatten();
    let first = values.next();
    if values.any(|value| Some(&value) != first.as_ref()) {
        return Err(format!("the URLs of --node have different {what}"));
    }
    Ok(first)
}

/// One value of `--node`: nodes, separated by commas.
#[derive(Clone, Debug)]
pub struct NodeList(Vec<Url>);

impl NodeList {
    /// Resolves only these nodes, for a flag other than `--node`. The login of a URL overrides that
    /// of `options`. An error names `tls_flag` as the flag that enables TLS for them.
    ///
    /// # Errors
    /// A sentence for the user.
    pub fn resolve(&self, mut options: Options, tls_flag: &str) -> Result<ConnectionInfo, String> {
        let urls = || self.0.iter();
        if urls().any(|url| url.is_tls) && options.tls.is_none() {
            return Err(format!("rediss:// needs {tls_flag} to verify the node"));
        }
        options.user = common("users", urls().map(|url| url.user.clone()))?.or(options.user);
        let password = common("passwords", urls().map(|url| url.password.clone()))?;
        options.password = password.or(options.password);
        let database = common("databases", urls().map(|url| url.database))?.unwrap_or(0);
        let addresses = urls().map(|url| url.address.clone()).collect();
        Ok(ConnectionInfo { addresses, options, database, is_default: false })
    }
}

impl FromStr for NodeList {
    type Err = &'static str;

    /// No error quotes the text, because it may hold a password.
    fn from_str(mut text: &str) -> Result<NodeList, &'static str> {
        let mut urls = Vec::new();
        loop {
            let (first, rest) = text.split_at(first_len(text));
            urls.push(node(first)?);
            match rest.strip_prefix(',') {
                Some(rest) => text = rest,
                None => return Ok(NodeList(urls)),
            }
        }
    }
}

/// The length of the first node of a list. A comma in a URL's password does not end it.
fn first_len(text: &str) -> usize {
    let next_url = [",redis://", ",rediss://"].iter().filter_map(|begin| text.find(begin)).min();
    let text = &text[..next_url.unwrap_or(text.len())];
    let host = text.rfind('@').unwrap_or(0);
    text[host..].find(',').map_or(text.len(), |comma| host + comma)
}

/// Reads one node.
fn node(text: &str) -> Result<Url, &'static str> {
    let url = match text.parse::<u16>() {
        Ok(port) => local(port),
        Err(_) if text.contains("://") => text.parse()?,
        Err(_) => Url::without_login(text.into()),
    };
    // This also refuses a password outside of its place, which messages would show as the host.
    let checked: PeerAddress = url.address.parse().map_err(|_| EXPECTED)?;
    Ok(Url { address: checked.address(), ..url })
}

fn local(port: u16) -> Url {
    Url::without_login(format!("{LOCAL_HOST}:{port}"))
}
