//! The fields in the value of a module. Each stands after its opcode.

use std::io::{self, Read, Write};

use super::error::Error;
use super::input::Input;
use super::output::Output;

/// The kinds of fields (`RDB_MODULE_OPCODE_…`).
pub mod opcodes {
    pub const EOF: u64 = 0;
    pub const SINT: u64 = 1;
    pub const UINT: u64 = 2;
    pub const FLOAT: u64 = 3;
    pub const DOUBLE: u64 = 4;
    pub const STRING: u64 = 5;
}

/// A field whose type its reader does not know in advance.
#[derive(Clone, Debug, PartialEq)]
pub enum Field {
    Integer(u64),
    Double(f64),
    String(Vec<u8>),
    End,
}

const BAD_FIELD: Error = Error::Damaged("value of a module");

/// A source of fields. It is a trait, so that their readers are compiled only once.
pub trait Fields {
    fn field(&mut self) -> Result<Field, Error>;

    /// Refuses a value of this length in a payload that may not hold it.
    fn admit(&self, len: usize) -> Result<(), Error>;

    fn integer(&mut self) -> Result<u64, Error> {
        if let Field::Integer(number) = self.field()? { Ok(number) } else { Err(BAD_FIELD) }
    }

    fn double(&mut self) -> Result<f64, Error> {
        if let Field::Double(number) = self.field()? { Ok(number) } else { Err(BAD_FIELD) }
    }

    fn text(&mut self) -> Result<Vec<u8>, Error> {
        if let Field::String(bytes) = self.field()? { Ok(bytes) } else { Err(BAD_FIELD) }
    }
}

impl<R: Read> Fields for Input<R> {
    fn field(&mut self) -> Result<Field, Error> {
        Ok(match self.length()? {
            opcodes::EOF => Field::End,
            opcodes::SINT | opcodes::UINT => Field::Integer(self.length()?),
            opcodes::DOUBLE => Field::Double(f64::from_le_bytes(self.array()?)),
            opcodes::STRING => Field::String(self.string()?),
            _ => return Err(BAD_FIELD),
        })
    }

    fn admit(&self, len: usize) -> Result<(), Error> {
        self.check_value_len(len)
    }
}

/// Writes fields, with pauses.
pub async fn write_fields(fields: &[Field], out: &mut Output<impl Write>) -> io::Result<()> {
    for field in fields {
        match field {
            Field::End => out.length(opcodes::EOF)?,
            Field::Integer(number) => {
                out.length(opcodes::UINT)?;
                out.length(*number)?;
            }
            Field::Double(number) => {
                out.length(opcodes::DOUBLE)?;
                out.bytes(&number.to_le_bytes())?;
            }
            Field::String(bytes) => {
                out.length(opcodes::STRING)?;
                out.long_string(bytes).await?;
            }
        }
    }
    Ok(())
}
