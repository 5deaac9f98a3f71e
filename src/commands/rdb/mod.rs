//! RDB, the format of Redis's files and of its DUMP payloads, to and from our values.
//!
//! Redis and Valkey share the format up to version 11. From the type number 22 on they differ, so
//! everything here knows its [`Family`]. The version of a file decides little: a newer one is read
//! as long as its types are known.
//!
//! ```
//! use nodesync_commands::rdb::{Content, Decoder, Encoder, Format, Item};
//! use nodesync_base::types::{Record, UnixTime, Version};
//!
//! # fn main() -> Result<(), nodesync_commands::rdb::Error> {
//! let mut encoder = Encoder::new(Vec::new(), Format::Redis70, UnixTime(0))?;
//! let left_out = encoder.record(&Record::new(Version::default(), b"city", Some(b"Oslo")))?;
//! assert_eq!(left_out, None);
//! let file = encoder.finish()?;
//!
//! let items = Decoder::new(&file[..])?.in_parts(1 << 20).collect::<Result<Vec<_>, _>>()?;
//! let [Item::Key(key)] = &items[..] else { panic!("the file has one key") };
//! assert_eq!(key.value, Content::String(b"Oslo".to_vec()));
//! # Ok(())
//! # }
//! ```
//!
//! | file | holds |
//! |---|---|
//! | `decoder`, `encoder` | a file: its header, opcodes, keys and checksum |
//! | [`payload`] | the payloads of DUMP and FUNCTION DUMP |
//! | `item`, `format`, `error` | what a file holds; versions and type numbers; failures |
//! | `read_value`, `write_value` | the value of one key |
//! | `read_stream`, `write_stream` | a stream with its groups |
//! | `modules` | JSON documents, and the other values of modules |
//! | `module_fields`, `series`, `suggestions` | the fields of such a value; two such types |
//! | `own_data` | filters, sketches and the catalog, in forms that only NodeSync reads |
//! | `input`, `output` | lengths and strings |
//! | `listpack`, `packed`, `lzf` | the encodings inside a string |
//!
//! No length is believed before its bytes have arrived. Values of modules are skipped and named,
//! except documents, time series and suggestions. Filters and sketches have other forms than ours.

mod decoder;
mod encoder;
mod error;
mod format;
mod input;
mod item;
mod listpack;
mod lzf;
mod module_fields;
mod modules;
mod output;
mod own_data;
mod packed;
pub mod payload;
mod read_stream;
mod read_value;
mod series;
mod suggestions;
mod write_stream;
mod write_value;

pub use decoder::{Decoder, is_rdb};
pub use encoder::Encoder;
pub use error::Error;
pub use format::{Family, Format};
pub use item::{Content, Item, Key, LeftOut, Reason};
pub use write_value::replica_loss;
