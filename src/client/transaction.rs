//! [`Transaction`]: WATCH, reads, then writes between MULTI and EXEC.

use std::time::Instant;

use super::command::{self, Batch, Command};
use super::pool::{Pool, Session};
use super::value::{Argument, FromReply};
use super::{Client, ClientError, Consistency, Reply, Result, after};

/// The number of times that a transaction is tried while other clients change its keys.
const ATTEMPTS_MAX: u32 = 100;

/// The reads and writes of one transaction, in the closure of [`Client::transaction`].
///
/// ```no_run
/// use nodesync::client::Client;
///
/// let client = Client::connect("127.0.0.1:5000")?;
/// client.transaction(["name"], |tx| {
///     let name: Option<String> = tx.get("name")?;
///     tx.set("name", name.unwrap_or_default().to_uppercase());
///     Ok(())
/// })?;
/// # Ok::<(), nodesync::client::ClientError>(())
/// ```
pub struct Transaction<'a> {
    pool: &'a Pool,
    session: &'a mut Session,
    deadline: Instant,
    writes: Batch,
    /// The error of a read that may succeed at another node. The closure may return any other error
    /// instead, but the transaction is tried again.
    interruption: Option<ClientError>,
}

/// The result of one attempt.
enum Attempt<T> {
    Done(T),
    /// Another client has changed a watched key: nothing is done.
    Conflict,
    /// Nothing is done, and another node may do it.
    Interrupted(ClientError),
}

impl Client {
    /// Reads keys and writes what depends on them, all at one moment or not at all.
    ///
    /// If another client changes one of `keys` meanwhile, the closure runs again. So it should have
    /// no other effect. If it returns an error, nothing is written.
    ///
    /// ```no_run
    /// # use nodesync::client::Client;
    /// # let client = Client::connect(["127.0.0.1:5000"])?;
    /// let is_paid = client.transaction(["account:ann"], |tx| {
    ///     let balance: i64 = tx.get("account:ann")?.unwrap_or(0);
    ///     if balance < 5 {
    ///         return Ok(false);
    ///     }
    ///     tx.incr_by("account:ann", -5);
    ///     tx.incr_by("account:bob", 5);
    ///     Ok(true)
    /// })?;
    /// # Ok::<(), nodesync::client::ClientError>(())
    /// ```
    ///
    /// A transaction is always strong, and [`Client::idempotent`] does not change it.
    ///
    /// # Errors
    /// - the error of the closure;
    /// - [`ClientError::Conflict`] after 100 attempts, or when the time of the call is over;
    /// - [`ClientError::Unknown`]: either all writes are done or none;
    /// - any other [`ClientError`].
    pub fn transaction<T>(
        &self,
        keys: impl IntoIterator<Item = impl Argument>,
        mut body: impl FnMut(&mut Transaction<'_>) -> Result<T>,
    ) -> Result<T> {
        let watch = Command::read("WATCH").args(keys);
        let deadline = after(self.pool.timeout);
        let mut conflicts = 0;
        loop {
            let mut lease = self.pool.take(Consistency::Strong, deadline)?;
            let tx = Transaction {
                pool: &self.pool,
                session: lease.session(),
                deadline,
                writes: Batch::default(),
                interruption: None,
            };
            // An error drops the lease. That closes the connection, so the node forgets the watched
            // keys.
            match tx.attempt(&watch, &mut body)? {
                Attempt::Done(value) => {
                    lease.finish(None);
                    return Ok(value);
                }
                Attempt::Conflict => {
                    lease.finish(None);
                    conflicts += 1;
                    if conflicts == ATTEMPTS_MAX || Instant::now() >= deadline {
                        return Err(ClientError::Conflict { attempts: conflicts });
                    }
                }
                Attempt::Interrupted(error) => {
                    lease.finish(Some(&error));
                    if Instant::now() >= deadline {
                        return Err(error);
                    }
                }
            }
        }
    }
}

impl Transaction<'_> {
    /// Reads a key now. It does not see the writes of this transaction.
    ///
    /// # Errors
    /// Return the error from the closure: then the client can try the transaction at another node.
    pub fn get<T: FromReply>(&mut self, key: impl Argument) -> Result<Option<T>> {
        FromReply::from_reply(self.read(command::get(key))?)
    }

    /// Adds any write.
    pub fn add(&mut self, command: &Command) {
        self.writes.push(command);
    }

    /// Adds a write of a key.
    pub fn set(&mut self, key: impl Argument, value: impl Argument) {
        self.add(&command::set(key, value));
    }

    /// Adds a deletion of a key.
    pub fn del(&mut self, key: impl Argument) {
        self.add(&command::del(key));
    }

    /// Adds an increment of a number.
    pub fn incr_by(&mut self, key: impl Argument, amount: i64) {
        self.add(&command::incr_by(key, amount));
    }

    /// Runs the closure once, and then its writes.
    fn attempt<T>(
        mut self,
        watch: &Command,
        body: &mut impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Attempt<T>> {
        let value = match self.read(watch.clone()).and_then(|_| body(&mut self)) {
            Ok(value) => value,
            Err(error) => return self.interruption.map(Attempt::Interrupted).ok_or(error),
        };
        let is_read = self.writes.len == 0;
        // Also without a write: only EXEC proves that no watched key has changed between the reads.
        match self.execute() {
            Ok(Reply::Nil) => Ok(Attempt::Conflict),
            Ok(Reply::Array(replies)) => match replies.iter().find_map(Reply::error) {
                Some(text) => Err(ClientError::Unexpected(format!("an error: {text}"))),
                None => Ok(Attempt::Done(value)),
            },
            Ok(other) => Err(ClientError::Unexpected(format!("{other:?}"))),
            Err(error @ ClientError::Unavailable(_)) => Ok(Attempt::Interrupted(error)),
            Err(error) if is_read && error.is_passing() => {
                Ok(Attempt::Interrupted(error.of_read()))
            }
            Err(error) => Err(error),
        }
    }

    fn read(&mut self, command: Command) -> Result<Reply> {
        let timeout = self.pool.reply_timeout(true, self.deadline);
        let result = self.session.exchange(&command.into(), timeout).pop();
        result.expect("one command has one result").map_err(|error| {
            let error = error.of_read();
            self.interruption = Some(error.clone()).filter(ClientError::is_passing);
            error
        })
    }

    /// Sends the writes between MULTI and EXEC. Returns the reply to EXEC.
    fn execute(&mut self) -> Result<Reply> {
        let mut batch = Batch::from(Command::new("MULTI"));
        batch.append(&self.writes);
        batch.push(&Command::new("EXEC"));
        let timeout = self.pool.reply_timeout(false, self.deadline);
        let mut results = self.session.exchange(&batch, timeout);
        let last = results.pop().expect("EXEC has a result");
        match last {
            // MULTI has failed, so the node has run the writes one by one.
            Err(ClientError::Refused(_))
                if results[0].is_err() && results.iter().any(Result::is_ok) =>
            {
                Err(ClientError::Unexpected(format!("an error to MULTI: {:?}", results[0])))
            }
            // EXEC was refused because of an earlier command. The error of that command says why.
            Err(refusal @ ClientError::Refused(_)) => {
                Err(results.into_iter().find_map(Result::err).unwrap_or(refusal))
            }
            other => other,
        }
    }
}
