//! [`Client`] and its [`Builder`]: connecting, and repeating a call where that is safe.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::address::{Addresses, Url};
use super::after;
use super::command::{Batch, Command};
use super::connection::client_config;
use super::pool::{Connect, Pool};
use super::value::FromReply;
use super::{ClientError, Connection, Consistency, Options, Reply, Result};
use crate::tls::Files;

/// Settings for a new [`Client`]: login, TLS, time-outs.
///
/// ```no_run
/// use std::time::Duration;
/// use nodesync::client::Client;
///
/// let client = Client::builder()
///     .login("app", "secret")
///     .tls("ca.pem")
///     .timeout(Duration::from_secs(3))
///     .connect(["db1:5000", "db2:5000", "db3:5000"])?;
/// # Ok::<(), nodesync::client::ClientError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Builder {
    open: Connect,
    options: Options,
    database: Option<u32>,
    files: Files,
    timeout: Duration,
    connections_max: usize,
}

impl Builder {
    /// Replaces all options of the connections.
    #[cfg(feature = "server")]
    #[doc(hidden)] // For the node and its tools.
    pub fn options(self, options: Options) -> Builder {
        Builder { options, ..self }
    }

    /// Makes all connections with [`Connection::connect_cancellable`].
    #[cfg(feature = "server")]
    #[doc(hidden)] // For the node and its tools.
    pub fn cancellable(self) -> Builder {
        Builder { open: Connection::connect_cancellable, ..self }
    }

    /// Logs in as the user `default`.
    pub fn password(mut self, password: &str) -> Builder {
        self.options.password = Some(password.into());
        self
    }

    /// Logs in as a user.
    pub fn login(mut self, user: &str, password: &str) -> Builder {
        self.options.user = Some(user.into());
        self.password(password)
    }

    /// Works in this database, at every node. The default is 0.
    pub fn database(mut self, number: u32) -> Builder {
        self.database = Some(number);
        self
    }

    /// Uses TLS, and trusts the certificate authorities in this PEM file.
    pub fn tls(mut self, authorities: impl AsRef<Path>) -> Builder {
        self.files.authorities = Some(authorities.as_ref().into());
        self
    }

    /// Presents a client certificate to the nodes. Certificate and key are PEM files.
    pub fn certificate(mut self, file: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Builder {
        (self.files.certificate, self.files.key) = (Some(file.into()), Some(key.into()));
        self
    }

    /// The longest time of a call or a pipeline, all attempts included. The default is 15 seconds.
    ///
    /// Choose more than the `--request-timeout` of the nodes: then a node can still say whether it
    /// has done a request.
    pub fn timeout(mut self, timeout: Duration) -> Builder {
        self.timeout = timeout;
        self
    }

    /// The longest wait for a connection to one node. The default is 1 second.
    pub fn connect_timeout(mut self, timeout: Duration) -> Builder {
        self.options.connect_timeout = timeout;
        self
    }

    /// The number of calls that may run at the same time; further calls wait. The default is 16.
    pub fn connections(mut self, connections_max: usize) -> Builder {
        self.connections_max = connections_max.max(1);
        self
    }

    /// Connects to the first of these nodes that answers.
    ///
    /// An address is `HOST:PORT`, or a URL with login and database, such as
    /// `redis://app:secret@db1:5000/1`. `rediss://` means TLS, and needs [`Builder::tls`].
    ///
    /// # Errors
    /// [`ClientError::Settings`], [`ClientError::Refused`] for a wrong password or database, or
    /// [`ClientError::Unavailable`] if no node answers in time.
    pub fn connect<Form>(mut self, nodes: impl Addresses<Form>) -> Result<Client> {
        let nodes: Result<Vec<String>> =
            nodes.into_list().into_iter().map(|node| self.enter(node)).collect();
        let nodes = nodes?;
        if nodes.is_empty() {
            return Err(ClientError::Settings("a client needs the address of a node".into()));
        }
        if self.files != Files::default() {
            self.options.tls = Some(client_config(self.files)?);
        }
        let database = self.database.unwrap_or(0);
        let pool =
            Pool::new(nodes, self.open, self.options, database, self.timeout, self.connections_max);
        let consistency = Consistency::Strong;
        let client = Client { pool: Arc::new(pool), consistency, is_idempotent: false };
        client.run::<()>(Command::read("PING"))?;
        Ok(client)
    }

    /// Returns `HOST:PORT`. If the address is a URL, its login and database become the client's.
    fn enter(&mut self, node: String) -> Result<String> {
        if !node.contains("://") {
            return Ok(node);
        }
        let wrong = |text: &str| ClientError::Settings(text.into());
        let url: Url = node.parse().map_err(wrong)?;
        let uses_tls = self.files.authorities.is_some() || self.options.tls.is_some();
        match (url.is_tls, uses_tls) {
            (true, false) => {
                let text = "rediss:// needs the authorities of the nodes: see Builder::tls";
                return Err(wrong(text));
            }
            // The program asks for TLS: never send its password in clear text.
            (false, true) => {
                return Err(wrong("redis:// is clear text: write rediss:// to use TLS"));
            }
            _ => {}
        }
        if url.password.is_some() {
            let login = (url.user, url.password);
            let Options { user, password, .. } = &mut self.options;
            if password.is_some() && (&*user, &*password) != (&login.0, &login.1) {
                let text = "a client has one login for all of its nodes, and here are two";
                return Err(wrong(text));
            }
            (*user, *password) = login;
        }
        if url.database.is_some_and(|named| *self.database.get_or_insert(named) != named) {
            return Err(wrong("a client has one database for all of its nodes, and here are two"));
        }
        Ok(url.address)
    }
}

/// A client of a whole cluster.
///
/// Clones are cheap and share their connections, so give each thread its own clone.
///
/// ```no_run
/// use nodesync::client::Client;
///
/// let client = Client::connect(["db1:5000", "db2:5000", "db3:5000"])?;
/// let visits = client.incr_by("visits", 1)?;
/// # Ok::<(), nodesync::client::ClientError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    pub(super) pool: Arc<Pool>,
    pub(super) consistency: Consistency,
    pub(super) is_idempotent: bool,
}

impl Client {
    /// Connects to the first of these nodes that answers.
    ///
    /// The first node that works serves all calls. So name the nearest node first, and all others
    /// after it.
    ///
    /// # Errors
    /// See [`Builder::connect`].
    pub fn connect<Form>(nodes: impl Addresses<Form>) -> Result<Client> {
        Client::builder().connect(nodes)
    }

    /// Begins a client with a login, TLS or other time-outs.
    pub fn builder() -> Builder {
        Builder {
            open: Connection::connect,
            options: Options { connect_timeout: Duration::from_secs(1), ..Options::default() },
            database: None,
            files: Files::default(),
            timeout: Duration::from_secs(15),
            connections_max: 16,
        }
    }

    /// The same client with another consistency, for one call or for many.
    ///
    /// ```no_run
    /// # use nodesync::client::{Client, Consistency};
    /// # let client = Client::connect(["127.0.0.1:5000"])?;
    /// let views: Option<u64> = client.with(Consistency::Eventual).get("views")?;
    /// # Ok::<(), nodesync::client::ClientError>(())
    /// ```
    pub fn with(&self, consistency: Consistency) -> Client {
        Client { consistency, ..self.clone() }
    }

    /// The same client, but it repeats writes that may be done already.
    ///
    /// Other clients return [`ClientError::Unknown`] instead. Use it for a write that does no harm
    /// if it is done twice, **at any later time**: a frozen node may do the first attempt after the
    /// call has returned, and even after later writes of the same key.
    ///
    /// ```no_run
    /// # use nodesync::client::Client;
    /// # let client = Client::connect(["127.0.0.1:5000"])?;
    /// client.idempotent().set("seen:4711", "yes")?;
    /// # Ok::<(), nodesync::client::ClientError>(())
    /// ```
    pub fn idempotent(&self) -> Client {
        Client { is_idempotent: true, ..self.clone() }
    }

    /// Runs any command.
    ///
    /// ```no_run
    /// # use nodesync::client::{Client, Command};
    /// # let client = Client::connect(["127.0.0.1:5000"])?;
    /// let length: u64 = client.run(Command::new("APPEND").arg("log").arg("one more line"))?;
    /// # Ok::<(), nodesync::client::ClientError>(())
    /// ```
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn run<T: FromReply>(&self, command: Command) -> Result<T> {
        let results = self.exchange(&command.into());
        T::from_reply(results.into_iter().next().expect("one command has one result")?)
    }

    /// Sends commands and returns the result of each. Repeats all of them where that is safe.
    pub(super) fn exchange(&self, batch: &Batch) -> Vec<Result<Reply>> {
        let deadline = after(self.pool.timeout);
        let is_safe = batch.is_read || self.is_idempotent;
        let mut may_be_done = false;
        loop {
            let mut lease = match self.pool.take(self.consistency, deadline) {
                Ok(lease) => lease,
                Err(error) => return vec![Err(settled(error, batch, may_be_done)); batch.len],
            };
            let timeout = self.pool.reply_timeout(is_safe, deadline);
            let results = lease.session().exchange(batch, timeout);

            let errors = || results.iter().filter_map(|result| result.as_ref().err());
            let failure = errors().find(|error| error.is_passing());
            match batch.changes_connection {
                true => lease.close(failure),
                false => lease.finish(failure),
            }
            let is_undone = errors().count() == batch.len
                && errors().all(|error| matches!(error, ClientError::Unavailable(_)));
            let is_repeated = is_undone || is_safe && errors().any(ClientError::is_passing);
            if !is_repeated || Instant::now() >= deadline {
                let settle = |error| settled(error, batch, may_be_done);
                return results.into_iter().map(|result| result.map_err(settle)).collect();
            }
            may_be_done |= errors().any(ClientError::may_be_done);
        }
    }
}

/// The error of the whole call, which the last attempt alone may not tell.
fn settled(error: ClientError, batch: &Batch, may_be_done: bool) -> ClientError {
    if batch.is_read {
        error.of_read()
    } else if may_be_done && !error.may_be_done() {
        // This attempt has done nothing, but an earlier attempt may have done the command.
        ClientError::Unknown(error.to_string())
    } else {
        error
    }
}
