//! The settings of `cjson`, which a script may change for the rest of its run.

use super::number;

/// How deep tables may nest, whatever a script sets: each level takes space on the thread's stack.
pub const DEPTH_MAX: usize = 1000;

/// What a script may set. Each run starts with the defaults.
#[derive(Clone, Copy)]
pub struct JsonSettings {
    pub encode_depth_max: usize,
    pub decode_depth_max: usize,
    pub digits: usize,
    /// What to do with an array that is too sparse: `On` writes an object.
    pub sparse_as_object: Switch,
    /// An array is too sparse if its last index exceeds both its items times this (0: never)
    pub sparse_ratio: usize,
    /// and this.
    pub sparse_safe: usize,
    pub encode_invalid_numbers: Switch,
    pub decode_invalid_numbers: Switch,
    /// `On` gives decoded arrays a metatable that marks them as arrays, as in Redis 8.
    pub marks_arrays: Switch,
    /// It has no effect, but a script can read it back.
    pub keep_buffer: Switch,
}

impl Default for JsonSettings {
    fn default() -> Self {
        JsonSettings {
            encode_depth_max: DEPTH_MAX,
            decode_depth_max: DEPTH_MAX,
            digits: number::LUA_DIGITS,
            sparse_as_object: Switch::Off,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_invalid_numbers: Switch::Off,
            decode_invalid_numbers: Switch::On,
            marks_arrays: Switch::Off,
            keep_buffer: Switch::On,
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum Switch {
    Off,
    On,
    /// Only for `encode_invalid_numbers`: write `null`.
    Null,
}
