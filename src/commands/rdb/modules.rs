//! The values of modules. Documents and time series are read and written; others are skipped.
//!
//! | part | |
//! |---|---|
//! | id | a length of 64 bits: nine letters of six bits, then ten bits of the type's encoding |
//! | fields | each after its opcode, so that a reader needs no module to find their end |
//! | end | the opcode 0 |

use std::io::{self, Read, Write};

use nodesync_base::codec::pieces;
use nodesync_base::values::ValueType;
use nodesync_base::values::json::{CborError, DOCUMENT_LEN_MAX, Json, Limit, TextPieces};

use super::error::Error;
use super::input::Input;
use super::item::Reason;
use super::module_fields::opcodes;
use super::output::Output;
use super::series::SERIES_ID;

const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

const ENCODING_BITS: u32 = 10;

/// The id of `ReJSON-RL`, without its encoding.
const JSON_ID: u64 = 0x45e2_5238_df91_2c00;

/// The encoding that is the text of the document. Every JSON module from RedisJSON 2.0 on loads it.
const JSON_TEXT: u64 = 3;

/// The text, and after it fields that are no part of the document.
const JSON_TEXT_AND_FIELDS: u64 = 2;

/// One string of CBOR, as Redis 8.8 saves every document.
const JSON_CBOR: u64 = 4;

/// The types of the auxiliary data of search.
const INDEXES_TYPE: &str = "ft_index0";
const DICTIONARIES_TYPE: &str = "scdtype00";

/// Reads the value after this id to its end: a document, or the reason why it is left out.
pub fn read_module_value(
    id: u64,
    input: &mut Input<impl Read>,
) -> Result<Result<Json, Reason>, Error> {
    let encoding = id % (1 << ENCODING_BITS);
    let value = match (id - encoding, encoding) {
        (JSON_ID, JSON_TEXT | JSON_TEXT_AND_FIELDS | JSON_CBOR) => read_document(input, encoding)?,
        // The encoding 0 of RedisJSON 1 has no public description.
        (JSON_ID, _) => Err(Reason::JsonEncoding(encoding)),
        (SERIES_ID, _) => Err(Reason::SeriesEncoding(encoding)),
        _ => Err(Reason::ModuleValue(type_name(id))),
    };
    skip_fields(input)?;
    Ok(value)
}

fn read_document(
    input: &mut Input<impl Read>,
    encoding: u64,
) -> Result<Result<Json, Reason>, Error> {
    if input.length()? != opcodes::STRING {
        return Err(Error::Damaged("JSON document"));
    }
    let Some(bytes) = input.string_unless_long()? else { return Ok(Err(Reason::LongString)) };
    // Other servers have other limits, so a refused text is no damage, and the next keys count.
    if encoding != JSON_CBOR {
        return Ok(Json::parse(&bytes).map_err(|error| Reason::JsonText(error.to_string())));
    }
    // A float of two bytes takes nine here. The document may grow as far as a text of the allowed
    // length would: to about twice that length.
    let len_max = input.value_len_max.unwrap_or(usize::MAX);
    match Json::of_cbor(&bytes, len_max.saturating_mul(2)) {
        Err(CborError::Limit(Limit::Document)) if len_max < DOCUMENT_LEN_MAX / 2 => {
            Err(Error::TooLong(len_max))
        }
        document => Ok(document.map_err(Reason::JsonCbor)),
    }
}

/// Writes what follows the type and the key of a document.
pub async fn write_document(document: &Json, out: &mut Output<impl Write>) -> io::Result<()> {
    debug_assert_eq!(type_name(JSON_ID), Json::NAME);
    out.length(JSON_ID | JSON_TEXT)?;
    out.length(opcodes::STRING)?;
    // The length stands first, and the text may be six times as long as the document.
    out.count(pieces::len(|put| document.root().print(put)))?;
    let mut text = TextPieces::of(document.root());
    while let Some(piece) = text.next_piece() {
        out.long_bytes(piece).await?;
    }
    out.length(opcodes::EOF)
}

/// Skips the auxiliary data of a module. Returns what is lost with them, if anything.
pub fn skip_module_data(input: &mut Input<impl Read>) -> Result<Option<Reason>, Error> {
    let name = type_name(input.length()?);
    // The first field says whether the data stand before the keys. Those of search have the number
    // of their items next, and are there although the server has no index and no dictionary.
    let (mut numbers, mut opcode) = (Vec::new(), input.length()?);
    while opcode == opcodes::UINT && numbers.len() < 2 {
        numbers.push(input.length()?);
        opcode = input.length()?;
    }
    let is_empty = opcode == opcodes::EOF && matches!(numbers[..], [_] | [_, 0]);
    skip_fields_from(opcode, input)?;
    Ok(match (&*name, &numbers[..]) {
        (INDEXES_TYPE | DICTIONARIES_TYPE, _) if is_empty => None,
        (INDEXES_TYPE, &[_, count]) => Some(Reason::Indexes(count)),
        (DICTIONARIES_TYPE, _) => Some(Reason::Dictionaries),
        _ => Some(Reason::ModuleData(name)),
    })
}

/// Skips what modules have attached to the next key.
pub fn skip_key_metadata(input: &mut Input<impl Read>) -> Result<(), Error> {
    for _ in 0..input.length()? {
        let _class: [u8; 4] = input.array()?;
        skip_fields(input)?;
    }
    Ok(())
}

fn type_name(id: u64) -> String {
    let letter = |place: u32| char::from(LETTERS[(id >> (58 - 6 * place)) as usize % 64]);
    (0..9).map(letter).collect()
}

fn skip_fields(input: &mut Input<impl Read>) -> Result<(), Error> {
    skip_fields_from(input.length()?, input)
}

/// Skips the field whose opcode has been read, and all after it.
fn skip_fields_from(mut opcode: u64, input: &mut Input<impl Read>) -> Result<(), Error> {
    loop {
        match opcode {
            opcodes::EOF => return Ok(()),
            opcodes::SINT | opcodes::UINT => input.skip_lengths(1)?,
            opcodes::FLOAT => _ = input.array::<4>()?,
            opcodes::DOUBLE => _ = input.array::<8>()?,
            opcodes::STRING => input.skip_string()?,
            _ => return Err(Error::Damaged("value of a module")),
        }
        opcode = input.length()?;
    }
}
