//! Writes the keys, indexes and libraries of an export in the form that the user has chosen.

use std::io::{self, Write};

use clap::ValueEnum;
use nodesync_base::clock::wall_micros;
use nodesync_base::types::{Database, Metadata, Record, UnixTime};
use nodesync_base::values::cold;
use nodesync_commands::rdb::{Encoder, Format, Reason};
use nodesync_node::config::Switch;
use nodesync_search::Catalog;

use crate::admin::transfer::{self, Form};

/// The values of `--form`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputForm {
    Json,
    Resp,
    Rdb,
}

/// The values of `--rdb-for`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum RdbReader {
    #[value(name = "redis-7.0")]
    Redis70,
    #[value(name = "redis-7.4")]
    Redis74,
    #[value(name = "redis-8.8")]
    Redis88,
    #[value(name = "valkey-9")]
    Valkey9,
}

/// The keys of which an RDB file lacks something.
#[derive(Default)]
pub struct Losses {
    pub count: u64,
    /// True if a later format would hold more.
    pub has_later_format: bool,
    /// True if JSON documents are among them.
    pub has_documents: bool,
    /// True if time series are among them.
    pub has_series: bool,
}

impl Losses {
    /// The end of a message, with the flags that would keep more.
    pub fn remedy(&self) -> String {
        let flags = [
            self.has_later_format.then_some("--rdb-for"),
            self.has_documents.then_some("--rdb-json"),
            self.has_series.then_some("--rdb-time-series"),
        ];
        let flags = Vec::from_iter(flags.into_iter().flatten()).join(" and ");
        if flags.is_empty() { flags } else { format!(": see {flags}") }
    }
}

/// Writes the file in its form.
pub enum Writer<'a> {
    /// With the database of the latest key, and the number of written keys.
    Text {
        out: &'a mut dyn Write,
        form: Form,
        selected: Database,
        keys: u64,
    },
    Rdb(Box<Encoder<&'a mut dyn Write>>),
}

impl<'a> Writer<'a> {
    pub fn new(
        form: OutputForm,
        rdb_for: Option<RdbReader>,
        rdb_json: Option<Switch>,
        rdb_time_series: Option<Switch>,
        out: &'a mut dyn Write,
    ) -> io::Result<Writer<'a>> {
        let format = match rdb_for {
            None | Some(RdbReader::Redis70) => Format::Redis70,
            Some(RdbReader::Redis74) => Format::Redis74,
            Some(RdbReader::Redis88) => Format::Redis88,
            Some(RdbReader::Valkey9) => Format::Valkey9,
        };
        let form = match form {
            OutputForm::Json => Form::Json,
            OutputForm::Resp => Form::Resp,
            OutputForm::Rdb => {
                let encoder = Encoder::new(out, format, UnixTime(wall_micros() / 1000))?;
                // Of these servers, only Redis 8 comes with the modules.
                let writes = |switch: Option<Switch>| {
                    switch.map_or(format == Format::Redis88, |it| it == Switch::Yes)
                };
                let encoder =
                    encoder.with_json(writes(rdb_json)).with_time_series(writes(rdb_time_series));
                return Ok(Writer::Rdb(Box::new(encoder)));
            }
        };
        Ok(Writer::Text { out, form, selected: Database::ZERO, keys: 0 })
    }

    /// Writes a record, and names what the form cannot hold of it.
    pub fn record(&mut self, record: &Record, losses: &mut Losses) -> io::Result<()> {
        match self {
            // A tombstone has no value: it is a deleted key.
            Writer::Text { out, form, selected, keys } => {
                let written = cold::catch(|| transfer::write(record, *form, selected, *out))?;
                *keys += u64::from(written?);
            }
            Writer::Rdb(encoder) => {
                if let Some(left_out) = encoder.record(record)? {
                    eprintln!("not exported: {left_out}");
                    losses.count += 1;
                    match left_out.reason {
                        Reason::OwnType(_) | Reason::NewerRule => {}
                        Reason::NoSeriesModule => losses.has_series = true,
                        Reason::NoJsonModule => losses.has_documents = true,
                        _ => losses.has_later_format = true,
                    }
                }
            }
        }
        Ok(())
    }

    /// Writes the definitions of indexes. False if the form cannot hold them.
    pub fn catalog(&mut self, catalog: &Catalog) -> io::Result<bool> {
        match self {
            Writer::Text { out, form, selected, .. } => {
                transfer::write_catalog(catalog, *form, *selected, *out).map(|()| true)
            }
            Writer::Rdb(_) => Ok(catalog.is_default()),
        }
    }

    /// Ends the file with the code of the libraries. Returns the number of its keys.
    pub fn finish<'c>(self, mut libraries: impl Iterator<Item = &'c [u8]>) -> io::Result<u64> {
        match self {
            Writer::Text { out, form, keys, .. } => {
                libraries.try_for_each(|code| transfer::write_library(code, form, out))?;
                Ok(keys)
            }
            Writer::Rdb(mut encoder) => {
                libraries.try_for_each(|code| encoder.library(code))?;
                let keys = encoder.keys();
                encoder.finish().map(|_| keys)
            }
        }
    }
}
