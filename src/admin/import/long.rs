//! A value that is too long for one request.
//!
//! Its parts go into a key with a name of its own, which takes the place of the value's key once
//! all are there. A second key counts the parts. Each part is a transaction that watches that
//! count: if its result is unknown, the count says whether it is done, and a copy that arrives late
//! does nothing. So no failover doubles or loses an element.

use std::time::{Duration, Instant};

use super::{PATIENCE, PAUSE};
use crate::admin::Failure;
use crate::admin::transfer::{Content, adding, expiring};
use crate::client::{Client, ClientError, Command, Transaction};
use crate::clock::wall_micros;
use crate::types::UnixTime;

/// What an interrupted import leaves behind is gone after this time.
const LEFT_FOR: Duration = Duration::from_secs(24 * 60 * 60);

/// A value on its way into the cluster.
#[derive(Debug)]
pub struct LongValue {
    client: Client,
    key: Vec<u8>,
    /// The key that gets the elements.
    built: Vec<u8>,
    /// The key that counts the parts.
    count: Vec<u8>,
    parts: u64,
    /// True if an existing key must stay.
    keeps: bool,
    /// True if there is one: then nothing is written.
    is_kept: bool,
    /// True if it is a hash in which a field has a deadline.
    has_deadlines: bool,
}

impl LongValue {
    /// Begins with the value of this key. With `keeps` a key that exists stays. The other keys
    /// begin with its name, so that the rights of a user who may write it include them, as a rule.
    pub fn begin(client: Client, key: &[u8], keeps: bool) -> Result<LongValue, Failure> {
        let name =
            |what: &str| [key, format!(":import:{}:{what}", wall_micros()).as_bytes()].concat();
        let (built, count, key) = (name("value"), name("parts"), key.to_vec());
        let (parts, is_kept, has_deadlines) = Default::default();
        let mut value =
            LongValue { client, key, built, count, parts, keeps, is_kept, has_deadlines };
        value.is_kept = keeps && value.exists(&value.key)?;
        Ok(value)
    }

    /// Adds a part.
    pub fn add(&mut self, part: &Content) -> Result<(), Failure> {
        if self.is_kept {
            return Ok(());
        }
        let (built, count, parts) = (&self.built, &self.count, self.parts + 1);
        let commands = match part {
            Content::Text(_) => unreachable!("a string is whole"),
            Content::Stream(steps) => steps.commands(built),
            Content::Elements(part) => {
                let part = part.as_ref();
                self.has_deadlines |= part.has_deadlines();
                [vec![adding(built, part)], expiring(built, part, part.from(0))].concat()
            }
        };
        let commands: Vec<_> =
            commands.into_iter().map(|words| Command::default().args(words)).collect();
        let millis = LEFT_FOR.as_millis() as u64;
        self.once(&|tx| {
            commands.iter().for_each(|command| tx.add(command));
            tx.add(&Command::new("PEXPIRE").arg(built).arg(millis));
            tx.add(&Command::new("SET").arg(count).arg(parts).arg("PX").arg(millis));
        })?;
        self.parts = parts;
        Ok(())
    }

    /// Gives the value to its key. False if that existed and stays.
    pub fn finish(self, deadline: Option<UnixTime>) -> Result<bool, Failure> {
        if self.is_kept {
            return Ok(false);
        }
        let (key, built, count) = (&self.key, &self.built, &self.count);
        let expire = |key: &Vec<u8>| match deadline {
            Some(at) => Command::new("PEXPIREAT").arg(key).arg(at.0),
            None => Command::new("PERSIST").arg(key),
        };
        self.once(&|tx| {
            // All fields may have expired meanwhile, and RENAME needs a key.
            if self.has_deadlines {
                tx.add(&Command::new("HSET").arg(built).arg(count).arg(""));
            }
            if self.keeps {
                tx.add(&expire(built));
                tx.add(&Command::new("RENAMENX").arg(built).arg(key));
            } else {
                tx.add(&Command::new("RENAME").arg(built).arg(key));
                tx.add(&expire(key));
            }
            if self.has_deadlines {
                tx.add(&Command::new("HDEL").arg(key).arg(count));
            }
            tx.del(count);
        })?;
        // If it still exists, it has not become the value.
        let is_kept = self.keeps && self.exists(built)?;
        if is_kept {
            self.abandon()?;
        }
        Ok(!is_kept)
    }

    /// Removes what has been written.
    pub fn abandon(self) -> Result<(), Failure> {
        let delete = Command::new("DEL").arg(&self.built).arg(&self.count);
        self.patiently(|| self.client.idempotent().run(delete.clone()))
    }

    fn exists(&self, key: &[u8]) -> Result<bool, Failure> {
        self.patiently(|| self.client.run(Command::read("EXISTS").arg(key)))
    }

    /// Makes these writes, which change the count, exactly once.
    fn once(&self, write: &dyn Fn(&mut Transaction<'_>)) -> Result<(), Failure> {
        let mut attempts = 0;
        self.patiently(|| {
            attempts += 1;
            self.client.transaction([&self.count], |tx| {
                match tx.get::<u64>(&self.count)?.unwrap_or_default() {
                    count if count == self.parts => write(tx),
                    // An earlier attempt has done it.
                    _ if attempts > 1 => {}
                    _ => {
                        let text = "another client has deleted the keys of this import";
                        return Err(ClientError::Refused(text.into()));
                    }
                }
                Ok(())
            })
        })
    }

    /// Repeats an attempt that may succeed later.
    fn patiently<T>(
        &self,
        mut attempt: impl FnMut() -> crate::client::Result<T>,
    ) -> Result<T, Failure> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match attempt() {
                Ok(done) => return Ok(done),
                Err(
                    ClientError::Unavailable(_)
                    | ClientError::Unknown(_)
                    | ClientError::Conflict { .. },
                ) if Instant::now() < deadline => std::thread::sleep(PAUSE),
                Err(error) => {
                    let key = self.key.escape_ascii();
                    return Err(Failure::refused(format!("{key}: {error}")));
                }
            }
        }
    }
}
