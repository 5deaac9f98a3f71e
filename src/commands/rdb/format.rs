//! The versions of RDB, and its numbers. The names are those of `rdb.h`.

use crc::{CRC_64_REDIS, Crc, Table};

/// The checksum of files and payloads.
pub static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// Valkey's first version of its own. It leaves those from 12 to 79 to Redis.
pub const VALKEY_VERSION_MIN: u16 = 80;

/// The servers that give the same meaning to each type number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Redis, and Valkey up to 8.
    Redis,
    /// Valkey from 9 on.
    Valkey,
}

/// A version that can be written, named by the oldest server that loads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// RDB 9, which has neither functions nor the counters of streams and their groups.
    Redis62,
    /// RDB 10, which every later Redis and every Valkey loads too.
    Redis70,
    /// RDB 12, with the expiries of fields. Valkey refuses it.
    Redis74,
    /// RDB 14, which also has the state of IDMP and XNACK in streams. Valkey refuses it.
    Redis88,
    /// RDB 80, with the expiries of fields. Redis refuses it.
    Valkey9,
}

impl Format {
    /// Its number in a header.
    pub fn version(self) -> u16 {
        match self {
            Format::Redis62 => 9,
            Format::Redis70 => 10,
            Format::Redis74 => 12,
            Format::Redis88 => 14,
            Format::Valkey9 => VALKEY_VERSION_MIN,
        }
    }

    /// True if it gets the older of the two forms that `listpack` describes.
    pub(super) fn pads_listpacks(self) -> bool {
        matches!(self, Format::Redis62 | Format::Redis70 | Format::Redis74)
    }
}

/// The types of values.
pub mod types {
    pub const STRING: u8 = 0;
    pub const LIST: u8 = 1;
    pub const SET: u8 = 2;
    pub const ZSET: u8 = 3;
    pub const HASH: u8 = 4;
    pub const ZSET_2: u8 = 5;
    pub const MODULE_2: u8 = 7;
    pub const HASH_ZIPMAP: u8 = 9;
    pub const LIST_ZIPLIST: u8 = 10;
    pub const SET_INTSET: u8 = 11;
    pub const ZSET_ZIPLIST: u8 = 12;
    pub const HASH_ZIPLIST: u8 = 13;
    pub const LIST_QUICKLIST: u8 = 14;
    pub const STREAM_LISTPACKS: u8 = 15;
    pub const HASH_LISTPACK: u8 = 16;
    pub const ZSET_LISTPACK: u8 = 17;
    pub const LIST_QUICKLIST_2: u8 = 18;
    pub const STREAM_LISTPACKS_2: u8 = 19;
    pub const SET_LISTPACK: u8 = 20;
    pub const STREAM_LISTPACKS_3: u8 = 21;

    // Redis alone.
    pub const HASH_METADATA_PRE_GA: u8 = 22;
    pub const HASH_LISTPACK_EX_PRE_GA: u8 = 23;
    pub const HASH_METADATA: u8 = 24;
    pub const HASH_LISTPACK_EX: u8 = 25;
    pub const STREAM_LISTPACKS_4: u8 = 26;
    pub const STREAM_LISTPACKS_5: u8 = 27;
    pub const ARRAY: u8 = 28;

    // Valkey alone.
    pub const HASH_2: u8 = 22;
}

/// What may stand in the place of a type.
pub mod opcodes {
    /// Redis alone.
    pub const KEY_META: u8 = 243;
    /// Valkey alone.
    pub const SLOT_IMPORT: u8 = 243;
    pub const SLOT_INFO: u8 = 244;
    pub const FUNCTION2: u8 = 245;
    pub const FUNCTION_PRE_GA: u8 = 246;
    pub const MODULE_AUX: u8 = 247;
    pub const IDLE: u8 = 248;
    pub const FREQ: u8 = 249;
    pub const AUX: u8 = 250;
    pub const RESIZEDB: u8 = 251;
    pub const EXPIRETIME_MS: u8 = 252;
    pub const EXPIRETIME: u8 = 253;
    pub const SELECTDB: u8 = 254;
    pub const EOF: u8 = 255;
}

/// The flags of an entry in the listpack of a stream.
pub mod entry_flags {
    pub const DELETED: i64 = 1;
    /// Its fields are those at the head of the listpack, so only its values follow.
    pub const SAME_FIELDS: i64 = 2;
}
