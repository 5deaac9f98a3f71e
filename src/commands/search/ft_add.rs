//! FT.ADD, FT.SAFEADD and FT.DEL: the writes of RediSearch 1, which are writes of hashes today.
//!
//! The group of the key may have an old copy of the catalog. So their operations know no index, and
//! the connection checks the index before them ([`INDEX_CHECK_ROW`]).

use bytes::Bytes;
use nodesync_base::values::Score;
use nodesync_search::schema::{Language, OWN_FIELDS};
use nodesync_search::words::{keyword, quoted, unsupported};
use nodesync_search::{Budget, Catalog, Error};

use super::change::*;
use super::request::*;
use crate::collections::{CollectionEdit, of_kind};
use crate::hashes::HSet;
use crate::keys::Del;
use crate::prelude::*;

const ADD_SYNTAX: &str = "name key score [REPLACE] [PARTIAL] [NOCREATE] [LANGUAGE language] \
                          [PAYLOAD payload] [FIELDS field value...]";

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    row("ft.add", -4, ADDS, &[key(2, "RW update")], add,
        "Writes a document of an index as a hash.").syntax(ADD_SYNTAX),
    row("ft.safeadd", -4, ADDS, &[key(2, "RW update")], add,
        "Writes a document of an index as a hash.").syntax(ADD_SYNTAX),
    row("ft.del", -3, REMOVES, &[key(2, "RM delete")], delete,
        "Deletes the key of a document.").syntax("name key [DD]"),
];

/// The check before a write that needs an index, or the newest feature level in all groups. No
/// client can name it. Its words are those of [`index_check_words`].
///
/// The reply is false if the index must first adopt fields, by [`FtAdoptFields`].
pub const INDEX_CHECK_ROW: &SearchRow = &spec(
    "ft.check-index",
    -1,
    "write noscript",
    NO_KEY,
    SearchHandler::Catalog(check),
    "search",
    "Checks the index of a write.",
);

/// The words of the check before a store command of search, if it needs one: its name, its index,
/// the error without that index, and its fields with a language, a score or a payload.
pub fn index_check_words(command: &Command<'_>, args: Args<'_>) -> Option<Vec<Bytes>> {
    let (unknown, fields) = match command {
        Command::FtAdd(add) => ("Unknown index name", &add.fields[..]),
        Command::Del(_) => ("Unknown Index name", &[][..]),
        _ => return None,
    };
    let index = &args.at(1)[..args.at(1).len().min(Catalog::NAME_LEN_MAX + 1)];
    let mut words =
        vec![INDEX_CHECK_ROW.name.into(), Bytes::copy_from_slice(index), unknown.into()];
    let is_written = |own: &&str| fields.iter().any(|(field, _)| *field == own.as_bytes());
    words.extend(OWN_FIELDS.into_iter().filter(is_written).map(Bytes::from));
    Some(words)
}

fn check(words: &[&[u8]], catalog: &Catalog, _: &mut Budget<'_>) -> CatalogAnswer {
    let lacks_fields = match words {
        [index, unknown, fields @ ..] => {
            catalog.get(index).ok_or_else(|| Error::new(quoted(unknown)))?.would_adopt(fields)
        }
        _ => false,
    };
    Ok(SearchResponse::Reply(Reply::Boolean(!lacks_fields)))
}

/// Lets an index read the language, the score or the payload from the fields that FT.ADD writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FtAdoptFields<'a> {
    pub index: &'a [u8],
    pub fields: Vec<&'a [u8]>,
}

encoding!(FtAdoptFields<'a> = 8 { index, fields });

impl FtAdoptFields<'_> {
    /// The change that a check with these words has asked for.
    pub fn after_check(words: &[Bytes]) -> FtAdoptFields<'_> {
        FtAdoptFields { index: &words[1], fields: words[3..].iter().map(|it| &it[..]).collect() }
    }
}

impl CatalogEdit for FtAdoptFields<'_> {
    fn level(&self) -> Level {
        Level::LEXICON
    }

    fn grows(&self) -> bool {
        true
    }

    fn affected<'c>(&self, catalog: &'c Catalog) -> Affected<'c> {
        [catalog.get(self.index), None]
    }

    fn apply(&self, catalog: &mut Catalog) -> Result<(), Error> {
        catalog.edit(self.index, &|definition| definition.adopt(&self.fields))
    }
}

/// Redis deletes the key with or without DD.
fn delete(args: Args<'_>) -> Parsed<'_> {
    if args.count() > 4 {
        return Err(wrong_count("ft.del"));
    }
    plain(Del { keys: vec![args.at(2)], by: None })
}

fn add(args: Args<'_>) -> Parsed<'_> {
    plain(read_add(args).map_err(refusal)?)
}

fn read_add(args: Args<'_>) -> Result<FtAdd<'_>, Error> {
    let score = Score::parse(args.at(3)).ok_or(Error::new("Could not parse document score"))?.get();
    if !(0.0..=1.0).contains(&score) {
        return Err(Error::new("Score must be between 0 and 1"));
    }
    let mut add = FtAdd { key: args.at(2), ..FtAdd::default() };
    let (mut words, mut language, mut payload) = (args.rest(4), None, None);
    loop {
        let word = words.next().ok_or(Error::new("No field list found"))?;
        let option = keyword(word);
        let missing = || Error::new(format!("{option}: Expected an argument, but none provided"));
        match option.as_str() {
            "FIELDS" => break,
            "REPLACE" => add.may_exist = true,
            "PARTIAL" => add.is_partial = true,
            "NOCREATE" => add.must_exist = true,
            "LANGUAGE" => language = Some(words.next().ok_or_else(missing)?),
            "PAYLOAD" => payload = Some(words.next().ok_or_else(missing)?),
            "IF" => return Err(unsupported("IF")),
            _ => return Err(Error::new(format!("Unknown keyword `{}` provided", quoted(word)))),
        }
    }
    while let Some(field) = words.next() {
        let unpaired = || Error::new("Fields must be specified in FIELD VALUE pairs");
        add.fields.push((field, words.next().ok_or_else(unpaired)?));
    }
    if let Some(name) = language {
        Language::parse(name, "Unsupported language")?;
    }
    // With PARTIAL the hash may have another score.
    let score = (score != 1.0 || add.is_partial).then(|| args.at(3));
    for (field, value) in OWN_FIELDS.into_iter().zip([score, language, payload]) {
        add.fields.extend(value.map(|value| (field.as_bytes(), value)));
    }
    Ok(add)
}

/// FT.ADD → `Done`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FtAdd<'a> {
    pub key: &'a [u8],
    pub may_exist: bool,
    pub must_exist: bool,
    /// True if the hash keeps its other fields and its expiry.
    pub is_partial: bool,
    pub fields: Vec<(&'a [u8], &'a [u8])>,
}

scope!(FtAdd<'a> = keys { key });
encoding!(FtAdd<'a> = SEARCH {} 6 { key, may_exist, must_exist, is_partial, fields });
bindings!(FtAdd<'_> {});

impl<'a> FtAdd<'a> {
    fn set(&self) -> HSet<'a> {
        HSet { fields: self.fields.clone(), only_new: false }
    }
}

impl<'a> Operation<'a> for FtAdd<'a> {
    access!(Write);

    fn needs(&self, visit: Needs<'_>) {
        visit(self.key, Need::Edit(&self.set().into()));
    }

    fn properties(&self) -> Properties {
        Properties::new(Level::LEXICON, GROWS)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.set().cost(self.key, estimate)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let exists = match keys.see(self.key, |it| of_kind(it, Kind::Hash).map(|it| it.is_some())) {
            Ok(true) if !self.may_exist => return Ok(error("Document already exists")),
            Ok(false) if self.must_exist => return Ok(error("Document does not exist")),
            Ok(exists) => exists,
            Err(_) => return Ok(error("Invalid Redis key")),
        };
        keys.atomically(|keys| {
            if exists && !self.is_partial {
                keys.delete(&[self.key]);
            }
            if !self.fields.is_empty() {
                keys.edit(self.key, &self.set().into())?;
            }
            Ok(Outcome::Done)
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::elements(self.fields.len())
    }
}
