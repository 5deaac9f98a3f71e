//! Bytes as a JSON text, plain or in base64, and back.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

/// The bytes as a text: as they are if `is_text` and they are UTF-8, else in base64.
pub fn text(bytes: &[u8], is_text: bool) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) if is_text => text.into(),
        _ => BASE64_STANDARD.encode(bytes).into(),
    }
}

/// The bytes of a text in the field `name`.
pub fn bytes_of(name: &str, value: &Value, is_base64: bool) -> Result<Vec<u8>, String> {
    match value {
        Value::String(text) if is_base64 => {
            BASE64_STANDARD.decode(text).map_err(|error| format!("`{name}_base64`: {error}"))
        }
        Value::String(text) => Ok(text.clone().into_bytes()),
        _ if is_base64 => Err(format!("`{name}_base64` must be a string")),
        Value::Number(_) | Value::Bool(_) => {
            Err(format!("`{name}` must be a string: write \"{name}\":\"{value}\""))
        }
        _ => Err(format!("`{name}` must be a string, not a list, an object or null")),
    }
}
