//! A value that is too long for one request.
//!
//! Its parts go into a key with a name of its own, which takes the place of the value's key once
//! all are there. A second key counts the parts. Each part is a transaction that watches that
//! count: if its result is unknown, the count says whether it is done, and a copy that arrives late
//! does nothing. So no failover doubles or loses an element.

use std::time::{Duration, Instant};

use nodesync_base::clock::wall_micros;
use nodesync_base::types::UnixTime;
use nodesync_client::{Client, ClientError, Command, Transaction};
use nodesync_store::slot::slot_number;

use super::destination::{PAUSE, RETRY_TIMEOUT, is_not_done_yet, is_out_of_memory};
use crate::admin::transfer::Content;

/// What an interrupted import leaves behind is gone after this time.
const LEFT_FOR: Duration = Duration::from_secs(24 * 60 * 60);

/// The name of a temporary key begins with up to this many bytes of the value's key.
const PREFIX_BYTES_MAX: usize = 256;

/// What has become of a long value.
#[derive(Debug)]
pub enum Ending {
    Written,
    /// Its key existed, and stays.
    Kept,
    /// The cluster refuses a part with this error, such as for an element above its limit.
    Refused(String),
}

/// A value on its way into the cluster.
#[derive(Debug)]
pub struct LongValue {
    client: Client,
    pub key: Vec<u8>,
    /// The key that gets the elements.
    built: Vec<u8>,
    /// The key that counts the parts.
    count: Vec<u8>,
    parts: u64,
    /// True if an existing key must stay.
    keeps: bool,
    /// Set if the value has ended early. Further parts are then skipped.
    ending: Option<Ending>,
    /// True if it is a hash in which a field has a deadline.
    has_deadlines: bool,
}

impl LongValue {
    /// Begins with the value of this key. With `keeps` a key that exists stays.
    pub fn begin(client: Client, key: &[u8], keeps: bool) -> Result<LongValue, ClientError> {
        let (built, count) = (temporary_key(key, "value"), temporary_key(key, "parts"));
        let (key, (parts, ending, has_deadlines)) = (key.to_vec(), Default::default());
        let mut value =
            LongValue { client, key, built, count, parts, keeps, ending, has_deadlines };
        if keeps && value.exists(&value.key)? {
            value.ending = Some(Ending::Kept);
        }
        Ok(value)
    }

    /// Adds elements, however many they are.
    pub fn add(&mut self, content: &Content) -> Result<(), ClientError> {
        if let Content::Elements(elements) = content {
            self.has_deadlines |= elements.as_ref().has_deadlines();
        }
        content.rewrite(&self.built.clone(), |commands| self.add_part(commands))
    }

    fn add_part(&mut self, commands: Vec<Vec<Vec<u8>>>) -> Result<(), ClientError> {
        if self.ending.is_some() {
            return Ok(());
        }
        let (built, count, parts) = (&self.built, &self.count, self.parts + 1);
        let commands: Vec<_> =
            commands.into_iter().map(|words| Command::default().args(words)).collect();
        let millis = LEFT_FOR.as_millis() as u64;
        let added = self.once(&|tx| {
            commands.iter().for_each(|command| tx.add(command));
            tx.add(&Command::new("PEXPIRE").arg(built).arg(millis));
            tx.add(&Command::new("SET").arg(count).arg(parts).arg("PX").arg(millis));
        });
        match added {
            Ok(()) => self.parts = parts,
            // Only this value is wrong, so the import goes on with the others.
            Err(ClientError::Refused(ref text)) if let Some(text) = text.strip_prefix("ERR ") => {
                let text = format!("{}: {text}", self.key.escape_ascii());
                self.ending = Some(Ending::Refused(text));
            }
            // So it does after an error inside the transaction, such as for too long a string.
            Err(ClientError::Unexpected(text)) => {
                self.ending = Some(Ending::Refused(format!("{}: {text}", self.key.escape_ascii())));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Gives the value to its key.
    pub fn finish(mut self, deadline: Option<UnixTime>) -> Result<Ending, ClientError> {
        if let Some(ending) = self.ending.take() {
            return Ok(ending);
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
        if self.keeps && self.exists(built)? {
            return self.abandon().map(|()| Ending::Kept);
        }
        Ok(Ending::Written)
    }

    /// Removes what has been written.
    pub fn abandon(&self) -> Result<(), ClientError> {
        let delete = Command::new("DEL").arg(&self.built).arg(&self.count);
        with_retries(|| self.client.idempotent().run(delete.clone()))
    }

    fn exists(&self, key: &[u8]) -> Result<bool, ClientError> {
        with_retries(|| self.client.run(Command::read("EXISTS").arg(key)))
    }

    /// Makes these writes, which change the count, exactly once.
    fn once(&self, write: &dyn Fn(&mut Transaction<'_>)) -> Result<(), ClientError> {
        let mut may_be_done = false;
        let result = with_retries(|| {
            let result = self.client.transaction([&self.count, &self.built], |tx| {
                let count = tx.get::<u64>(&self.count)?.unwrap_or_default();
                // An earlier attempt has done it.
                if count != self.parts && may_be_done {
                    return Ok(());
                }
                // A hash disappears with its last field that expires.
                let must_exist = self.parts > 0 && !self.has_deadlines;
                if count != self.parts || must_exist && !self.exists(&self.built)? {
                    // An earlier attempt may have renamed it just now.
                    if may_be_done && tx.get::<u64>(&self.count)?.is_none() {
                        return Ok(());
                    }
                    let text = "the temporary keys of this import were deleted or evicted";
                    return Err(ClientError::Refused(text.into()));
                }
                write(tx);
                Ok(())
            });
            may_be_done |= result.as_ref().is_err_and(ClientError::may_be_done);
            result
        });
        if matches!(result, Err(ClientError::Refused(_) | ClientError::Unexpected(_))) {
            // The parts may fill the memory. If this fails too, they expire.
            let _ = self.abandon();
        }
        result
    }
}

/// True if a refused command or transaction may succeed later.
fn may_pass(error: &str) -> bool {
    // Redis's words, if the shortage has begun only after the commands were queued.
    let cause = error.strip_prefix("EXECABORT Transaction discarded because of: ").unwrap_or(error);
    is_out_of_memory(cause) || is_not_done_yet(cause)
}

/// Repeats an attempt that may succeed later.
fn with_retries<T>(mut attempt: impl FnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        match attempt() {
            Err(
                ClientError::Unavailable(_)
                | ClientError::Unknown(_)
                | ClientError::Conflict { .. },
            ) if Instant::now() < deadline => std::thread::sleep(PAUSE),
            Err(ClientError::Refused(text)) if may_pass(&text) && Instant::now() < deadline => {
                std::thread::sleep(PAUSE);
            }
            result => return result,
        }
    }
}

/// A new name in the slot of `key`: one transaction needs both, so one group must own them.
///
/// A hash tag in front would choose the slot. But the name must begin as the key does, so that the
/// rights of a user who may write the key include it, as a rule. So it ends with a number, and one
/// number in 16,384 fits.
fn temporary_key(key: &[u8], purpose: &str) -> Vec<u8> {
    let prefix = &key[..key.len().min(PREFIX_BYTES_MAX)];
    let mut name = [prefix, format!(":import:{}:{purpose}:", wall_micros()).as_bytes()].concat();
    let (stem_len, slot, mut number) = (name.len(), slot_number(key), 0_u64);
    while number == 0 || slot_number(&name) != slot {
        name.truncate(stem_len);
        name.extend_from_slice(number.to_string().as_bytes());
        number += 1;
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_key_has_the_slot_of_its_key_whatever_braces_that_has() {
        let (long, cut_tag) = ("k".repeat(60_000), format!("{{{}}}", "t".repeat(300)));
        let late_tag = format!("{long}{{tag}}");
        for key in ["", "jobs", "{tag}jobs", "a{", "a}", "a{}b{c}", &long, &cut_tag, &late_tag] {
            let name = temporary_key(key.as_bytes(), "value");
            assert_eq!(slot_number(&name), slot_number(key.as_bytes()), "{key:.20}");
            assert!(name.starts_with(format!("{key:.256}:import:").as_bytes()), "{key:.20}");
        }
    }
}
