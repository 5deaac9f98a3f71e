//! With REPLICAOF, the cluster follows a Redis, the *source*. The source sends RDB items and then
//! Redis commands, but the log takes only our own encoded operations. A [`DraftBatch`] translates
//! the items and commands, and collects them until they fill one batch for the log.

use std::mem;

use nodesync_base::types::libraries::LibraryChange;
use nodesync_base::types::{Expiry, UnixTime};
use nodesync_base::values::time_series::loading;
use nodesync_base::values::{CollectionRef, ObjectRef};
use nodesync_commands::rdb::{Content, Item, Key, LeftOut};
use nodesync_commands::table::excerpt;
use nodesync_commands::{Command, Edit, FlushAll, Restore, Set, StreamEdit, StreamStep, When};
use nodesync_protocol::psync::{self, Unit};
use nodesync_protocol::{LibraryStep, ReplicationTranslator, TranslatedCommand};

use super::libraries;

/// An error shows this many bytes of a name. Each takes up to four characters.
const NAME_BYTES_MAX: usize = 100;

/// A command that may take long counts as this many towards the commands of a batch.
const LONG_COMMAND_WEIGHT: usize = 64;

/// Operations that are not proposed yet.
pub struct DraftBatch {
    translator: ReplicationTranslator,
    commands: Vec<u8>,
    libraries: Vec<LibraryChange>,
    /// The number of commands, weighted by how long they may take.
    weight: usize,
    /// True if the next item is a further part of a value.
    is_in_value: bool,
}

impl DraftBatch {
    pub fn new(translator: ReplicationTranslator) -> DraftBatch {
        let (commands, libraries, weight, is_in_value) = Default::default();
        DraftBatch { translator, commands, libraries, weight, is_in_value }
    }

    /// True if the draft is as large as a batch of a client may be.
    pub fn is_full(&self) -> bool {
        let limits = self.translator.limits();
        self.commands.len() >= limits.batch_bytes_max || self.weight >= limits.batch_commands_max
    }

    /// The length of the encoded commands.
    pub fn bytes(&self) -> usize {
        self.commands.len()
    }

    /// Takes the encoded commands and the changes of libraries.
    pub fn take(&mut self) -> (Vec<u8>, Vec<LibraryChange>) {
        self.weight = 0;
        (mem::take(&mut self.commands), mem::take(&mut self.libraries))
    }

    /// Adds the start of a full copy: a flush of all keys and libraries.
    pub fn empty_the_store(&mut self) {
        Command::from(FlushAll::default()).encode(&mut self.commands);
        self.libraries.push(LibraryChange::Flush);
        self.is_in_value = false;
    }

    /// Adds all commands of a unit (one command or one transaction), or none. An error says why the
    /// cluster cannot execute a command.
    pub fn add_unit(&mut self, unit: &Unit, clock: UnixTime) -> Result<(), String> {
        let (commands, libraries) = (self.commands.len(), self.libraries.len());
        self.weight += usize::from(unit.commands.is_empty());
        let added = unit.commands.iter().try_for_each(|command| self.add_command(command, clock));
        added.inspect_err(|_| {
            self.commands.truncate(commands);
            self.libraries.truncate(libraries);
        })
    }

    /// Adds an item of a full copy. An error says why the cluster cannot hold it.
    pub fn add_item(&mut self, item: Item, clock: UnixTime) -> Result<(), String> {
        match item {
            Item::Key(key) => self.add_key(&key, clock).map_err(|reason| {
                let (name, database) = (excerpt(&key.name), key.database);
                format!("cannot copy '{name}' in database {database}: {reason}")
            }),
            Item::Library(code) => {
                self.add_library(&LibraryStep::Load { code: code.into(), replaces: true })
            }
            // A module may save data of its own although no key uses it.
            Item::Aux { .. } | Item::LeftOut(LeftOut { key: None, .. }) => Ok(()),
            Item::Catalog(_) => Err("the copy is the file of a node's SAVE".into()),
            Item::LeftOut(mut left_out) => {
                // The reason is cut to a fixed length, which must leave the end of the name.
                left_out.key.iter_mut().for_each(|(_, name)| name.truncate(NAME_BYTES_MAX));
                Err(format!("cannot copy {}", left_out.quoted()))
            }
        }
    }

    fn add_command(&mut self, command: &psync::Command, clock: UnixTime) -> Result<(), String> {
        let translated = self.translator.translate(command, clock, &mut self.commands);
        let translated = translated.map_err(|reason| {
            let words: Vec<_> = command.words.iter().take(2).map(|word| excerpt(word)).collect();
            format!("cannot do '{}' in database {}: {reason}", words.join(" "), command.database)
        })?;
        match translated {
            TranslatedCommand::Encoded { may_take_long: true } => {
                self.weight += LONG_COMMAND_WEIGHT
            }
            TranslatedCommand::Encoded { may_take_long: false } => self.weight += 1,
            TranslatedCommand::Library(step) => self.add_library(&step)?,
        }
        self.check_len()
    }

    fn add_library(&mut self, step: &LibraryStep) -> Result<(), String> {
        self.libraries.extend(libraries::changes_of(step)?);
        // A library may have megabytes, which `commands` does not count.
        self.weight += self.translator.limits().batch_commands_max;
        Ok(())
    }

    /// Fails if the commands exceed the maximum length of a log entry.
    fn check_len(&self) -> Result<(), String> {
        let bytes_max = self.translator.limits().request_bytes_max;
        let fits = self.commands.len() <= bytes_max;
        fits.then_some(()).ok_or_else(|| format!("one atomic write exceeds {bytes_max} bytes"))
    }

    fn add_key(&mut self, item: &Key, clock: UnixTime) -> Result<(), String> {
        let key = &self.translator.database(item.database.0.into())?.qualify(&item.name);
        let expiry = item.expiry.map_or(Expiry::Never, Expiry::At);
        self.translator.check_lengths(item.name.len(), 0)?;
        self.weight += 1;
        match (&item.value, mem::replace(&mut self.is_in_value, item.has_more)) {
            (Content::String(value), _) => {
                self.translator.check_lengths(0, value.len())?;
                let set = Set { key, value, when: When::Always, get: false, expiry };
                Command::from(set).encode(&mut self.commands);
            }
            (Content::Suggestions(set), _) => {
                self.add_whole(key, ObjectRef::Suggestions(set), expiry)
            }
            (Content::Json(document), _) => self.add_whole(key, ObjectRef::Json(document), expiry),
            (Content::Own(object), _) => self.add_whole(key, object.as_ref(), expiry),
            (Content::Collection(first), false) => {
                self.add_whole(key, ObjectRef::Collection(first.as_ref()), expiry);
            }
            (Content::Collection(part), true) => self.add_part(item, key, part.as_ref(), clock)?,
        }
        self.check_len()
    }

    /// Replaces the value of the key with this stored name.
    fn add_whole(&mut self, key: &[u8], object: ObjectRef<'_>, expiry: Expiry) {
        let (kind, mut value) = (object.object_type(), Vec::new());
        object.encode_into(&mut value);
        let restore = Restore { key, kind, value: &value, replace: true, expiry };
        Command::from(restore).encode(&mut self.commands);
    }

    /// Adds further elements to a collection that arrives in parts. `key` is its stored name.
    fn add_part(
        &mut self,
        item: &Key,
        key: &[u8],
        part: CollectionRef<'_>,
        clock: UnixTime,
    ) -> Result<(), String> {
        // Apply the steps of a stream directly. Redis's commands would refuse some of them, such as
        // a claim of a deleted entry.
        if let Some(stream) = part.stream() {
            for step in stream.steps(0) {
                let edit = StreamEdit { at: Some(clock), ..StreamEdit::new(StreamStep { step }) };
                Edit::from(edit).at(key).encode(&mut self.commands);
            }
            return Ok(());
        }
        if let Some(series) = part.series() {
            return series.parts().try_for_each(|part| {
                let words = loading(&item.name, part.as_ref());
                self.add_command(&psync::Command::new(item.database.0.into(), words), clock)
            });
        }
        let mut added = Ok(());
        ObjectRef::Collection(part).rewrite(&item.name, 0, &mut |words| {
            let words = words.into_iter().map(Vec::from).collect();
            added = self.add_command(&psync::Command::new(item.database.0.into(), words), clock);
            added.is_ok()
        });
        added
    }
}
