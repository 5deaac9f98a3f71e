//! A value that is too long for one request.
//!
//! Its parts go into a key with a name of its own, which takes the place of the value's key once
//! all are there. A second key counts the parts. Each part is a transaction that watches that
//! count: if its result is unknown, the count says whether it is done, and a copy that arrives late
//! does nothing. So no failover doubles or loses an element.
//!
//! A stream's groups come after its entries. If they turn out to need [`Placeholders`], the stream
//! is built a second time, from a third key.

use std::mem;
use std::time::{Duration, Instant};

use nodesync_base::clock::wall_micros;
use nodesync_base::types::{UnixTime, abridged};
use nodesync_base::values::{Collection, Kind, Step, StreamId, StreamRef};
use nodesync_client::{Client, ClientError, Command, Reply, Transaction};
use nodesync_store::slot::slot_number;

use super::destination::{PAUSE, RETRY_TIMEOUT, is_not_done_yet, is_out_of_memory};
use crate::admin::reply::{id, items, number, strings};
use crate::admin::transfer::{Content, Placeholders, Steps, step_of};

/// What an interrupted import leaves behind is gone after this time.
const LEFT_FOR: Duration = Duration::from_secs(24 * 60 * 60);

/// The name of a temporary key begins with up to this many bytes of the value's key.
const PREFIX_BYTES_MAX: usize = 256;

/// The number of entries that one read takes from the first copy of a stream.
const PAGE_ENTRIES: u64 = 200;

const LOST_KEYS: &str = "the temporary keys of this import were deleted or evicted";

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
    /// The head and the groups of a stream, without its entries.
    outline: Option<Collection>,
    /// The key with the first copy of a stream that is built again.
    first_copy: Option<Vec<u8>>,
}

impl LongValue {
    /// Begins with the value of this key. With `keeps` a key that exists stays.
    pub fn begin(client: Client, key: &[u8], keeps: bool) -> Result<LongValue, ClientError> {
        let (built, count) = (temporary_key(key, "value"), temporary_key(key, "parts"));
        let (key, (parts, ending, has_deadlines)) = (key.to_vec(), Default::default());
        let mut value = LongValue {
            client,
            key,
            built,
            count,
            parts,
            keeps,
            ending,
            has_deadlines,
            outline: None,
            first_copy: None,
        };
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
        content.rewrite(&self.built.clone(), |commands| {
            for (_, step) in commands.iter().filter_map(|command| step_of(command)) {
                if !matches!(step, Step::Add { .. }) {
                    let outline = self.outline.get_or_insert_with(|| Collection::new(Kind::Stream));
                    outline.stream_mut().take(&step, 0);
                }
            }
            self.add_part(commands)
        })
    }

    /// True if XCLAIM has skipped a pending entry of this outline, because its message is gone.
    fn lacks_pending(&self, outline: StreamRef<'_>) -> Result<bool, ClientError> {
        for (group, _) in outline.groups() {
            let count = outline.pending_within(group, None, StreamId::MIN..=StreamId::MAX).count();
            let summary = Command::read("XPENDING").arg(&self.built).arg(group);
            if count > 0 && number(items(&self.read(&summary)?).first()) != Some(count as u64) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Builds the stream again, with placeholders. Entries leave the first copy page by page, so
    /// the cluster never holds the stream twice.
    fn rebuild_stream(&mut self, outline: StreamRef<'_>) -> Result<(), ClientError> {
        let (built, first) = (self.built.clone(), temporary_key(&self.key, "first"));
        let length = self.read(&Command::read("XLEN").arg(&built))?;
        let mut left = number(Some(&length)).unwrap_or_default();
        let words = |words: &[&[u8]]| Vec::from_iter(words.iter().map(|word| word.to_vec()));
        self.first_copy = Some(first.clone());
        // Each part expects that the key exists. Only a group creates a stream without using an id.
        self.add_part(vec![
            words(&[b"RENAME", &built, &first]),
            words(&[b"XGROUP", b"CREATE", &built, b"group", b"0", b"MKSTREAM"]),
            words(&[b"XGROUP", b"DESTROY", &built, b"group"]),
        ])?;
        let (mut placeholders, mut part) = (Placeholders::new(outline), Steps::default());
        let range = Command::read("XRANGE").arg(&first).args(["-", "+", "COUNT"]).arg(PAGE_ENTRIES);
        while left > 0 && self.ending.is_none() {
            let (page, lost) = (self.read(&range)?, || ClientError::Refused(LOST_KEYS.into()));
            if items(&page).is_empty() {
                return Err(lost());
            }
            for entry in items(&page).iter().map(items) {
                let words = strings(entry.get(1).map(items).unwrap_or_default()).collect();
                let step = Step::Add { id: id(entry.first()).ok_or_else(lost)?, words };
                placeholders.pass(&step, &mut |step| self.add_step(&mut part, step))?;
            }
            left = left.saturating_sub(items(&page).len() as u64);
            let mut commands = mem::take(&mut part).commands(&built);
            commands.push(words(&[b"XTRIM", &first, b"MAXLEN", left.to_string().as_bytes()]));
            self.add_part(commands)?;
        }
        let mut put = |step: &Step<'_>| self.add_step(&mut part, step);
        outline.steps(0).try_for_each(|step| placeholders.pass(&step, &mut put))?;
        placeholders.finish(&mut put)?;
        self.add_part([part.commands(&built), vec![words(&[b"DEL", &first])]].concat())
    }

    /// Adds a step to the next part, and first writes a part that is full.
    fn add_step(&mut self, part: &mut Steps, step: &Step<'_>) -> Result<(), ClientError> {
        if part.is_full() {
            self.add_part(mem::take(part).commands(&self.built))?;
        }
        part.push(step);
        Ok(())
    }

    fn read(&self, command: &Command) -> Result<Reply, ClientError> {
        with_retries(|| self.client.run(command.clone()))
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
                let text = format!("{}: {text}", abridged(&self.key));
                self.ending = Some(Ending::Refused(text));
            }
            // So it does after an error inside the transaction, such as for too long a string.
            Err(ClientError::Unexpected(text)) => {
                self.ending = Some(Ending::Refused(format!("{}: {text}", abridged(&self.key))));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Gives the value to its key.
    pub fn finish(mut self, deadline: Option<UnixTime>) -> Result<Ending, ClientError> {
        let outline = self.outline.take().filter(|_| self.ending.is_none());
        if let Some(outline) = outline.as_ref().and_then(|it| it.as_ref().stream())
            && self.lacks_pending(outline)?
        {
            self.rebuild_stream(outline)?;
        }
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
        let delete = Command::new("DEL").arg(&self.built).arg(&self.count).args(&self.first_copy);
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
                    return Err(ClientError::Refused(LOST_KEYS.into()));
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
