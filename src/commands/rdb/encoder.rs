//! Writes a file, record by record.

use std::io::{self, Write};

use nodesync_base::codec::ByteForm;
use nodesync_base::codec::resumable::run_to_end;
use nodesync_base::types::{Database, Record, UnixTime};
use nodesync_base::values::{ObjectRef, cold};
use nodesync_search::Catalog;

use super::format::{Format, opcodes, types};
use super::item::{LeftOut, Reason};
use super::output::Output;
use super::own_data::{CATALOG_FIELD, write_own_value};
use super::series::has_newer_rule;
use super::write_value::{Writable, replica_loss};

/// Writes an RDB file. It buffers its writes, and keeps no value.
///
/// The version stands first in a file, so the caller chooses it. [`Format::Redis70`] holds nearly
/// all data, and every server loads it.
pub struct Encoder<W: Write> {
    output: Output<W>,
    format: Format,
    now: UnixTime,
    writes_json: bool,
    writes_series: bool,
    writes_own_values: bool,
    is_for_replica: bool,
    /// The first key that was written in NodeSync's own form.
    first_own_value: Option<LeftOut>,
    has_module_values: bool,
    /// The database of the latest key.
    selected: Option<Database>,
    keys: u64,
}

impl<W: Write> Encoder<W> {
    /// Begins a file. Keys and fields that have expired at `now` are not written.
    pub fn new(out: W, format: Format, now: UnixTime) -> io::Result<Encoder<W>> {
        let mut output = Output::new(out);
        let header = match format {
            Format::Valkey9 => format!("VALKEY{:03}", format.version()),
            _ => format!("REDIS{:04}", format.version()),
        };
        output.bytes(header.as_bytes())?;
        Ok(Encoder {
            output,
            format,
            now,
            writes_json: false,
            writes_series: false,
            writes_own_values: false,
            is_for_replica: false,
            first_own_value: None,
            has_module_values: false,
            selected: None,
            keys: 0,
        })
    }

    /// Says whether JSON documents are written. At first they are left out: a server without a JSON
    /// module refuses the whole file at the first one.
    pub fn with_json(self, writes_json: bool) -> Encoder<W> {
        Encoder { writes_json, ..self }
    }

    /// Says whether time series are written. At first they are left out, as documents are.
    pub fn with_time_series(self, writes_series: bool) -> Encoder<W> {
        Encoder { writes_series, ..self }
    }

    /// Says whether values that RDB lacks are written in NodeSync's own form. At first they are
    /// left out: Redis refuses the whole file at the first one.
    pub fn with_own_values(self, writes_own_values: bool) -> Encoder<W> {
        Encoder { writes_own_values, ..self }
    }

    /// Says whether the file is a replica's full copy. Then only a [`replica_loss`] is reported.
    pub fn for_replica(self, is_for_replica: bool) -> Encoder<W> {
        Encoder { is_for_replica, ..self }
    }

    /// Writes a record with its stored name, unless it is a tombstone. Records may come in any
    /// order, but each key only once. Returns what the format cannot hold of it.
    pub fn record(&mut self, record: &Record) -> io::Result<Option<LeftOut>> {
        if !record.is_live(self.now) {
            return Ok(None);
        }
        cold::catch(|| self.live_record(&record.clone().loaded()))
            .map_err(|it| record.damage(&it))?
    }

    fn live_record(&mut self, record: &Record) -> io::Result<Option<LeftOut>> {
        let (_, key) = Database::split(record.key());
        let left_out = |reason| LeftOut::of_key(record.key(), reason);
        let checked = record.object().filter(|_| self.is_for_replica);
        if let Some(reason) = checked.and_then(|object| replica_loss(object, self.format)) {
            return Ok(Some(left_out(reason)));
        }
        let value = match (record.object(), record.content()) {
            (Some(object @ ObjectRef::Collection(collection)), _) => match collection.series() {
                None => Writable::Collection { collection, format: self.format, now: self.now },
                Some(series) if self.writes_own_values && has_newer_rule(series) => {
                    let reason = Reason::OwnType("rules with countNaN or countAll");
                    return self.own_record(record, object, reason);
                }
                Some(series) if self.writes_series => Writable::Series(series, Some(key)),
                Some(_) => return Ok(Some(left_out(Reason::NoSeriesModule))),
            },
            (Some(ObjectRef::Json(document)), _) if self.writes_json => Writable::Json(document),
            (Some(ObjectRef::Json(_)), _) => return Ok(Some(left_out(Reason::NoJsonModule))),
            // A server with both of these modules is Redis 8 or Redis Stack, and has search too.
            (Some(ObjectRef::Suggestions(set)), _) if self.writes_json && self.writes_series => {
                Writable::Suggestions(set)
            }
            (Some(ObjectRef::Suggestions(_)), _) => {
                return Ok(Some(left_out(Reason::NoSearchModule)));
            }
            (Some(object), _) => {
                let reason = Reason::OwnType(object.object_type().name());
                return self.own_record(record, object, reason);
            }
            (None, Some(string)) => Writable::String(string),
            (None, None) => return Ok(None),
        };
        self.has_module_values |= value.type_number() == types::MODULE_2;
        self.begin_key(record, value.type_number())?;
        run_to_end(value.write(&mut self.output))?;
        Ok(value.loss().filter(|_| !self.is_for_replica).map(left_out))
    }

    /// Writes an object in NodeSync's own form if the file may have that, or else leaves it out.
    fn own_record(
        &mut self,
        record: &Record,
        object: ObjectRef<'_>,
        reason: Reason,
    ) -> io::Result<Option<LeftOut>> {
        let left_out = LeftOut::of_key(record.key(), reason);
        if !self.writes_own_values {
            return Ok(Some(left_out));
        }
        self.begin_key(record, types::MODULE_2)?;
        write_own_value(object, &mut self.output)?;
        self.first_own_value.get_or_insert(left_out);
        Ok(None)
    }

    /// Writes what stands before the value of a record.
    fn begin_key(&mut self, record: &Record, type_number: u8) -> io::Result<()> {
        let (database, key) = Database::split(record.key());
        if self.selected.replace(database) != Some(database) {
            self.output.byte(opcodes::SELECTDB)?;
            self.output.length(database.0.into())?;
        }
        if let Some(expiry) = record.deadline() {
            self.output.byte(opcodes::EXPIRETIME_MS)?;
            self.output.time(expiry.0)?;
        }
        self.keys += 1;
        self.output.byte(type_number)?;
        self.output.string(key)
    }

    /// Writes the indexes and dictionaries in a field that only NodeSync reads.
    pub fn catalog(&mut self, catalog: &Catalog) -> io::Result<()> {
        self.aux(CATALOG_FIELD, &catalog.to_bytes())
    }

    /// Writes the code of a library of functions, before or after any record.
    pub fn library(&mut self, code: &[u8]) -> io::Result<()> {
        self.output.byte(opcodes::FUNCTION2)?;
        self.output.string(code)
    }

    /// Writes an auxiliary field. Redis skips those that it does not know (`rdbLoadRio`).
    pub fn aux(&mut self, name: &[u8], value: &[u8]) -> io::Result<()> {
        self.output.byte(opcodes::AUX)?;
        self.output.string(name)?;
        self.output.string(value)
    }

    /// The number of keys that have been written.
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// The first key that has got NodeSync's own form, with the reason.
    pub fn first_own_value(&self) -> Option<&LeftOut> {
        self.first_own_value.as_ref()
    }

    /// True if it has written a JSON document, a time series or suggestions.
    pub fn has_module_values(&self) -> bool {
        self.has_module_values
    }

    /// Ends the file with its checksum, and returns the writer, which it does not flush.
    pub fn finish(mut self) -> io::Result<W> {
        self.output.byte(opcodes::EOF)?;
        self.output.finish()
    }
}
