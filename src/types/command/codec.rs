//! The byte form of commands. It is part of the log's format: tags are never reused, and each
//! command has one form.

use bytes::BufMut;

use super::{
    Across, Aspect, CollectionEdit, Combine, Command, Counting, Edit, ExpireWhen, Expiry, KeyState,
    LcsForm, Query, Scripted, VALUE_LEN_MAX, ValueType, When,
};
use crate::codec::{ByteForm, Malformed, Reader, put_bytes};
use crate::types::{Computed, Database, KeyRange, Members, UnixTime, Version, Write};
use crate::values::Kind;

mod tag {
    pub const GET: u8 = 1;
    pub const GET_MANY: u8 = 2;
    pub const LENGTH: u8 = 3;
    pub const EXISTS: u8 = 4;
    pub const LIFETIME: u8 = 5;
    pub const COUNT: u8 = 6;
    pub const INSPECT: u8 = 7;
    pub const LCS: u8 = 8;
    pub const RANDOM_KEY: u8 = 9;
    pub const KEYS: u8 = 10;
    pub const SCAN: u8 = 11;
    pub const SCAN_MATCHING: u8 = 12;
    pub const QUERY: u8 = 13;
    /// A type, before one of the two others.
    pub const SCAN_TYPE: u8 = 14;
    /// A database, before a read of all its names.
    pub const IN_DATABASE: u8 = 15;
    pub const SET: u8 = 16;
    pub const SET_MANY: u8 = 17;
    pub const APPEND: u8 = 18;
    pub const INCREMENT: u8 = 19;
    pub const TAKE: u8 = 20;
    pub const DELETE: u8 = 21;
    pub const CLEAR: u8 = 22;
    pub const MERGE: u8 = 23;
    pub const MERGE_DELETION: u8 = 24;
    /// APPEND had no limit of its own before.
    pub const APPEND_WITHIN: u8 = 25;
    pub const MERGE_EXPIRING: u8 = 26;
    pub const SET_MANY_NEW: u8 = 27;
    pub const EXPIRE: u8 = 28;
    pub const DELETE_IF: u8 = 29;
    pub const MOVE: u8 = 30;
    pub const TRANSACTION: u8 = 31;
    pub const SWEEP: u8 = 32;
    pub const EDIT: u8 = 33;
    pub const COMBINE_BITS: u8 = 34;
    pub const MEMBERS: u8 = 35;
    pub const USER: u8 = 36;
    pub const USER_DELETION: u8 = 37;
    pub const EDIT_COLLECTION: u8 = 38;
    pub const ACROSS: u8 = 39;
    pub const RESTORE: u8 = 40;
    pub const CLEAR_DATABASE: u8 = 41;
    pub const SWAP: u8 = 42;
    pub const SCRIPTED: u8 = 48;
    pub const FOREIGN: u8 = 49;
    pub const GROUP: u8 = 50;
    /// Only between groups.
    pub const STATES: u8 = 51;
    /// Only between groups.
    pub const TYPE_OF: u8 = 52;
    pub const COMPUTED: u8 = 60;
    pub const RANGE: u8 = 61;
    pub const SET_MANY_IF: u8 = 70;
    pub const COUNT_WITHIN: u8 = 71;
}

/// A condition in the two lowest bits of a byte, and a third one if it compares values.
const COMPARED: u8 = 3;

impl<'a> Command<'a> {
    /// Appends the byte form. Reads of single keys have one too, because a pipeline that mixes
    /// reads and writes travels through the log as a whole.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Command::Get { key } => put_fields(out, tag::GET, &[key]),
            Command::GetMany { keys } => put_list(out, tag::GET_MANY, keys),
            Command::Length { key } => put_fields(out, tag::LENGTH, &[key]),
            Command::Exists { keys } => put_list(out, tag::EXISTS, keys),
            Command::Lifetime { key } => put_fields(out, tag::LIFETIME, &[key]),
            Command::Inspect { key, aspect } => {
                put_fields(out, tag::INSPECT, &[key]);
                aspect.encode(out);
            }
            Command::Lcs { keys, form } => {
                put_fields(out, tag::LCS, keys);
                put_lcs_form(out, *form);
            }
            Command::TypeOf { key } => put_fields(out, tag::TYPE_OF, &[key]),
            Command::States { keys } => put_list(out, tag::STATES, keys),
            Command::Foreign { id, commands } => {
                put_fields(out, tag::FOREIGN, &[commands]);
                id.put(out);
            }
            Command::Group(step) => {
                out.put_u8(tag::GROUP);
                step.put(out);
            }
            Command::Count => out.put_u8(tag::COUNT),
            Command::RandomKey => out.put_u8(tag::RANDOM_KEY),
            Command::Keys { pattern } => put_fields(out, tag::KEYS, &[pattern]),
            Command::Scan { cursor, pattern, count, only } => {
                if let Some(only) = only {
                    out.extend([tag::SCAN_TYPE, type_code(*only)]);
                }
                match pattern {
                    None => out.put_u8(tag::SCAN),
                    Some(pattern) => put_fields(out, tag::SCAN_MATCHING, &[pattern]),
                }
                out.put_u64_le(*cursor);
                out.put_u64_le(*count);
            }
            Command::InDatabase { database, read } => {
                out.extend([tag::IN_DATABASE, database.0]);
                read.encode(out);
            }
            Command::ClearDatabase { database } => out.extend([tag::CLEAR_DATABASE, database.0]),
            Command::Swap { databases: [one, other] } => out.extend([tag::SWAP, one.0, other.0]),
            Command::Query { key, kind, query } => {
                put_fields(out, tag::QUERY, &[key]);
                out.put_u8(*kind as u8);
                query.encode(out);
            }
            Command::Across(across) => {
                out.put_u8(tag::ACROSS);
                across.encode(out);
            }
            Command::EditCollection { key, edit } => {
                put_fields(out, tag::EDIT_COLLECTION, &[key]);
                edit.encode(out);
            }
            Command::Restore { key, kind, value, replace, expiry } => {
                put_fields(out, tag::RESTORE, &[key, value]);
                let (expiry, millis) = expiry_code(*expiry);
                // The bits: type 0 to 1 and 5, `replace` 2, expiry 3 to 4.
                let kind = *kind as u8 & 3 | *kind as u8 >> 2 << 5;
                out.put_u8(kind | u8::from(*replace) << 2 | expiry << 3);
                millis.into_iter().for_each(|millis| out.put_u64_le(millis));
            }
            Command::Computed(_) | Command::Range(_) => self.encode_boxed(out),
            _ => self.encode_write(out),
        }
    }

    fn encode_boxed(&self, out: &mut Vec<u8>) {
        match self {
            Command::Computed(computed) => {
                out.put_u8(tag::COMPUTED);
                computed.encode(out);
            }
            Command::Range(range) => {
                out.put_u8(tag::RANGE);
                range.encode(out);
            }
            _ => unreachable!("`encode` has the other commands"),
        }
    }

    fn encode_write(&self, out: &mut Vec<u8>) {
        match self {
            Command::Set { key, value, when, get, expiry } => {
                out.put_u8(tag::SET);
                // The bits: condition 0 to 1, `get` 2, expiry 3 to 4, the condition's opposite 5,
                // and 6 if it compares digests.
                let (when, compared) = when_code(*when);
                let (expiry, millis) = expiry_code(*expiry);
                out.put_u8(when | u8::from(*get) << 2 | expiry << 3);
                put_bytes(out, key);
                put_bytes(out, value);
                compared.into_iter().for_each(|compared| put_bytes(out, compared));
                millis.into_iter().for_each(|millis| out.put_u64_le(millis));
            }
            Command::SetMany { pairs, only_new } => {
                out.put_u8(if *only_new { tag::SET_MANY_NEW } else { tag::SET_MANY });
                put_pairs(out, pairs);
            }
            Command::SetManyIf { pairs, when, expiry } => {
                put_set_many_if(out, pairs, *when, *expiry)
            }
            Command::CountWithin { key, counting } => {
                put_fields(out, tag::COUNT_WITHIN, &[key]);
                counting.encode(out);
            }
            Command::Edit { key, edit } => put_edit(out, key, edit),
            Command::Expire { key, expiry, when, get } => {
                put_fields(out, tag::EXPIRE, &[key]);
                let (expiry, millis) = expiry_code(*expiry);
                out.put_u8(expiry | u8::from(*get) << 2 | (*when as u8) << 3);
                millis.into_iter().for_each(|millis| out.put_u64_le(millis));
            }
            Command::Take { key } => put_fields(out, tag::TAKE, &[key]),
            Command::Delete { keys } => put_list(out, tag::DELETE, keys),
            Command::DeleteIf { key, when } => {
                put_fields(out, tag::DELETE_IF, &[key]);
                let (when, compared) = when_code(*when);
                out.put_u8(when);
                compared.into_iter().for_each(|compared| put_bytes(out, compared));
            }
            Command::Move { from, to, replace, copy } => {
                put_fields(out, tag::MOVE, &[from, to]);
                out.put_u8(u8::from(*replace) | u8::from(*copy) << 1);
            }
            Command::CombineBits { how, to, from } => {
                put_list(out, tag::COMBINE_BITS, from);
                put_bytes(out, to);
                out.put_u8(*how as u8);
            }
            Command::Clear => out.put_u8(tag::CLEAR),
            Command::Transaction { watched, commands } => {
                out.put_u8(tag::TRANSACTION);
                put_watched(out, watched);
                put_bytes(out, commands);
            }
            Command::Scripted(scripted) => {
                out.put_u8(tag::SCRIPTED);
                scripted.encode(out);
            }
            Command::Merge { write } => put_merge(out, write),
            Command::Sweep { keys } => put_list(out, tag::SWEEP, keys),
            Command::Members { members } => {
                out.put_u8(tag::MEMBERS);
                members.encode(out);
            }
            Command::User { by, name, rules } => put_user(out, [name, by], rules.as_deref()),
            _ => unreachable!("`encode` has the other commands"),
        }
    }

    /// Reads one command.
    #[inline]
    pub fn decode(reader: &mut Reader<'a>) -> Result<Command<'a>, Malformed> {
        // Most commands are GETs. They need not pay for the registers of all other kinds.
        match reader.u8("command tag")? {
            tag::GET => Ok(Command::Get { key: reader.bytes("key")? }),
            tag => Command::decode_read(tag, reader),
        }
    }

    fn decode_read(tag: u8, reader: &mut Reader<'a>) -> Result<Command<'a>, Malformed> {
        Ok(match tag {
            tag::GET_MANY => Command::GetMany { keys: take_list(reader)? },
            tag::LENGTH => Command::Length { key: reader.bytes("key")? },
            tag::EXISTS => Command::Exists { keys: take_list(reader)? },
            tag::LIFETIME => Command::Lifetime { key: reader.bytes("key")? },
            tag::INSPECT => {
                Command::Inspect { key: reader.bytes("key")?, aspect: Aspect::decode(reader)? }
            }
            tag::LCS => {
                let keys = [reader.bytes("key")?, reader.bytes("key")?];
                Command::Lcs { keys, form: take_lcs_form(reader)? }
            }
            tag::TYPE_OF => Command::TypeOf { key: reader.bytes("key")? },
            tag::STATES => Command::States { keys: take_list(reader)? },
            tag::FOREIGN => {
                let commands = reader.bytes("commands")?;
                Command::Foreign { id: ByteForm::take(reader)?, commands }
            }
            tag::GROUP => Command::Group(ByteForm::take(reader)?),
            tag::COUNT => Command::Count,
            tag::RANDOM_KEY => Command::RandomKey,
            tag::KEYS => Command::Keys { pattern: reader.bytes("pattern")? },
            tag @ (tag::SCAN | tag::SCAN_MATCHING) => take_scan(reader, tag, None)?,
            tag::SCAN_TYPE => {
                let only = take_type(reader)?;
                let tag = reader.u8("command tag")?;
                take_scan(reader, tag, Some(only))?
            }
            tag::IN_DATABASE => take_in_database(reader)?,
            tag::CLEAR_DATABASE => Command::ClearDatabase { database: take_database(reader)? },
            tag::SWAP => {
                Command::Swap { databases: [take_database(reader)?, take_database(reader)?] }
            }
            tag::QUERY => {
                let key = reader.bytes("key")?;
                let kind = usize::from(reader.u8("type of a collection")?);
                let kind = *Kind::ALL.get(kind).ok_or(Malformed("type of a collection"))?;
                let query = Query::decode(reader)?;
                if (kind == Kind::Stream) != matches!(query, Query::Stream(_)) {
                    return Err(Malformed("question about a stream"));
                }
                Command::Query { key, kind, query }
            }
            tag::ACROSS => Command::Across(Across::decode(reader)?),
            tag::COMPUTED => Command::Computed(Computed::decode(reader)?.into()),
            tag::RANGE => Command::Range(KeyRange::decode(reader)?.into()),
            tag::EDIT_COLLECTION => {
                let key = reader.bytes("key")?;
                Command::EditCollection { key, edit: CollectionEdit::decode(reader)? }
            }
            tag::RESTORE => {
                let (key, value) = (reader.bytes("key")?, reader.bytes("value")?);
                let flags = reader.u8("restore flags")?;
                let kind = Kind::ALL.get(usize::from(flags & 3 | flags >> 5 << 2));
                let (kind, replace) = (*kind.ok_or(Malformed("restore flags"))?, flags & 4 > 0);
                let expiry = take_expiry(reader, flags >> 3 & 3)?;
                Command::Restore { key, kind, value, replace, expiry }
            }
            tag => return Command::decode_write(tag, reader),
        })
    }

    fn decode_write(tag: u8, reader: &mut Reader<'a>) -> Result<Command<'a>, Malformed> {
        Ok(match tag {
            tag::SET => {
                let flags = reader.u8("set flags")?;
                let (key, value) = (reader.bytes("key")?, reader.bytes("value")?);
                let when = take_when(reader, flags & !0b1_1100)?;
                let expiry = take_expiry(reader, flags >> 3 & 3)?;
                Command::Set { key, value, when, get: flags & 4 != 0, expiry }
            }
            tag @ (tag::SET_MANY | tag::SET_MANY_NEW) => {
                Command::SetMany { pairs: take_pairs(reader)?, only_new: tag == tag::SET_MANY_NEW }
            }
            tag::SET_MANY_IF => take_set_many_if(reader)?,
            tag::COUNT_WITHIN => {
                let key = reader.bytes("key")?;
                Command::CountWithin { key, counting: Box::new(Counting::decode(reader)?) }
            }
            tag @ (tag::APPEND | tag::APPEND_WITHIN | tag::INCREMENT | tag::EDIT) => {
                let key = reader.bytes("key")?;
                Command::Edit { key, edit: take_edit(reader, tag)? }
            }
            tag::EXPIRE => take_expire(reader)?,
            tag::TAKE => Command::Take { key: reader.bytes("key")? },
            tag::DELETE => Command::Delete { keys: take_list(reader)? },
            tag::DELETE_IF => {
                let key = reader.bytes("key")?;
                let when = reader.u8("condition")?;
                Command::DeleteIf { key, when: take_when(reader, when)? }
            }
            tag::MOVE => {
                let (from, to) = (reader.bytes("key")?, reader.bytes("key")?);
                let flags = reader.u8("move flags")?;
                if flags > 3 {
                    return Err(Malformed("move flags"));
                }
                Command::Move { from, to, replace: flags & 1 != 0, copy: flags & 2 != 0 }
            }
            tag::COMBINE_BITS => {
                let (from, to) = (take_list(reader)?, reader.bytes("key")?);
                let how = [Combine::And, Combine::Or, Combine::Xor, Combine::Not];
                let code = usize::from(reader.u8("bit operation")?);
                let how = *how.get(code).ok_or(Malformed("bit operation"))?;
                Command::CombineBits { how, to, from }
            }
            tag::CLEAR => Command::Clear,
            tag::TRANSACTION => {
                let watched = take_watched(reader)?;
                Command::Transaction { watched, commands: reader.bytes("commands")? }
            }
            tag::SCRIPTED => Command::Scripted(Scripted::decode(reader)?),
            tag @ (tag::MERGE | tag::MERGE_DELETION | tag::MERGE_EXPIRING) => {
                take_merge(reader, tag)?
            }
            tag::SWEEP => Command::Sweep { keys: take_list(reader)? },
            tag::MEMBERS => Command::Members { members: Members::decode(reader)? },
            tag @ (tag::USER | tag::USER_DELETION) => {
                let rules = if tag == tag::USER { Some(take_list(reader)?) } else { None };
                let (name, by) = (reader.bytes("name of a user")?, reader.bytes("user")?);
                Command::User { by, name, rules }
            }
            _ => return Err(Malformed("command tag")),
        })
    }

    /// The members that a batch brings, if it brings nothing else.
    pub fn members_in(commands: &[u8]) -> Option<Members> {
        // Nearly every batch shows by its first byte that it is another one.
        let mut reader = Reader::new(commands.strip_prefix(&[tag::MEMBERS])?);
        Members::decode(&mut reader).ok().filter(|_| reader.is_empty())
    }

    /// The keys of the [claim](Scripted::Claim) at the head of a batch, if there is one.
    pub fn claim_in(commands: &'a [u8]) -> Option<Vec<&'a [u8]>> {
        Scripted::claim_in(commands.strip_prefix(&[tag::SCRIPTED])?)
    }

    /// The keys and milliseconds of the [long claim](Scripted::LongClaim) at the head of a batch.
    pub fn long_claim_in(commands: &'a [u8]) -> Option<(Vec<&'a [u8]>, u32)> {
        Scripted::long_claim_in(commands.strip_prefix(&[tag::SCRIPTED])?)
    }

    /// True if a batch changes users. Only in another group's request is such a change behind
    /// another command.
    pub fn changes_users(commands: &[u8]) -> bool {
        match commands {
            [tag::USER | tag::USER_DELETION, ..] => true,
            [tag::FOREIGN, rest @ ..] => Reader::new(rest).bytes("commands").is_ok_and(|inner| {
                Command::decode_all(inner).any(|it| matches!(it, Ok(Command::User { .. })))
            }),
            _ => false,
        }
    }

    /// Reads all commands of a batch, in order.
    pub fn decode_all(batch: &'a [u8]) -> impl Iterator<Item = Result<Command<'a>, Malformed>> {
        let mut reader = Reader::new(batch);
        let mut failed = false;
        std::iter::from_fn(move || {
            if failed || reader.is_empty() {
                return None;
            }
            let command = Command::decode(&mut reader);
            failed = command.is_err();
            Some(command)
        })
    }
}

/// Keys with their values.
type Pairs<'a> = Vec<(&'a [u8], &'a [u8])>;

fn put_pairs(out: &mut Vec<u8>, pairs: &Pairs<'_>) {
    out.put_u32_le(pairs.len() as u32);
    for (key, value) in pairs {
        put_bytes(out, key);
        put_bytes(out, value);
    }
}

fn take_pairs<'a>(reader: &mut Reader<'a>) -> Result<Pairs<'a>, Malformed> {
    let count = reader.count(8, "pairs")?;
    let mut pairs = Vec::with_capacity(count);
    for _ in 0..count {
        pairs.push((reader.bytes("key")?, reader.bytes("value")?));
    }
    Ok(pairs)
}

/// The flags are those of SET.
fn put_set_many_if(out: &mut Vec<u8>, pairs: &Pairs<'_>, when: When<'_>, expiry: Expiry) {
    let ((when, compared), (expiry, millis)) = (when_code(when), expiry_code(expiry));
    out.extend([tag::SET_MANY_IF, when | expiry << 3]);
    put_pairs(out, pairs);
    compared.into_iter().for_each(|compared| put_bytes(out, compared));
    millis.into_iter().for_each(|millis| out.put_u64_le(millis));
}

fn take_set_many_if<'a>(reader: &mut Reader<'a>) -> Result<Command<'a>, Malformed> {
    let (flags, pairs) = (reader.u8("set flags")?, take_pairs(reader)?);
    let when = take_when(reader, flags & !0b1_1000)?;
    Ok(Command::SetManyIf { pairs, when, expiry: take_expiry(reader, flags >> 3 & 3)? })
}

fn take_expire<'a>(reader: &mut Reader<'a>) -> Result<Command<'a>, Malformed> {
    let key = reader.bytes("key")?;
    let flags = reader.u8("expire flags")?;
    let when = [
        ExpireWhen::Always,
        ExpireWhen::Unset,
        ExpireWhen::Set,
        ExpireWhen::Later,
        ExpireWhen::Earlier,
        ExpireWhen::SetAndEarlier,
    ];
    let when = *when.get(usize::from(flags >> 3)).ok_or(Malformed("expire flags"))?;
    let expiry = take_expiry(reader, flags & 3)?;
    Ok(Command::Expire { key, expiry, when, get: flags & 4 != 0 })
}

impl ByteForm for KeyState {
    fn put(&self, out: &mut Vec<u8>) {
        match *self {
            KeyState::Absent(version) => (0_u8, version).put(out),
            KeyState::Present(version) => (1_u8, version).put(out),
            KeyState::PresentUntil(version, end) => (2_u8, (version, end)).put(out),
            KeyState::Until(end) => (3_u8, end).put(out),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<KeyState, Malformed> {
        Ok(match reader.u8("state of a watched key")? {
            0 => KeyState::Absent(Version::take(reader)?),
            1 => KeyState::Present(Version::take(reader)?),
            2 => KeyState::PresentUntil(Version::take(reader)?, UnixTime::take(reader)?),
            3 => KeyState::Until(UnixTime::take(reader)?),
            _ => return Err(Malformed("state of a watched key")),
        })
    }
}

/// Appends keys with their states behind their number.
pub(super) fn put_watched(out: &mut Vec<u8>, watched: &[(&[u8], KeyState)]) {
    out.put_u32_le(watched.len() as u32);
    for (key, state) in watched {
        put_bytes(out, key);
        state.put(out);
    }
}

pub(super) fn take_watched<'a>(
    reader: &mut Reader<'a>,
) -> Result<Vec<(&'a [u8], KeyState)>, Malformed> {
    let count = reader.count(4 + 8 + 1, "watched keys")?;
    let mut watched = Vec::with_capacity(count);
    for _ in 0..count {
        watched.push((reader.bytes("key")?, KeyState::take(reader)?));
    }
    Ok(watched)
}

fn put_user(out: &mut Vec<u8>, names: [&[u8]; 2], rules: Option<&[&[u8]]>) {
    match rules {
        Some(rules) => {
            put_list(out, tag::USER, rules);
            names.into_iter().for_each(|name| put_bytes(out, name));
        }
        None => put_fields(out, tag::USER_DELETION, &names),
    }
}

fn put_edit(out: &mut Vec<u8>, key: &[u8], edit: &Edit<'_>) {
    match edit {
        // One form for each limit: the longest is that of the tag without one.
        Edit::Append { value, len_max } if *len_max == VALUE_LEN_MAX as u32 => {
            put_fields(out, tag::APPEND, &[key, value]);
        }
        Edit::Append { value, len_max } => {
            put_fields(out, tag::APPEND_WITHIN, &[key, value]);
            out.put_u32_le(*len_max);
        }
        Edit::Increment { by } => {
            put_fields(out, tag::INCREMENT, &[key]);
            out.put_i64_le(*by);
        }
        edit => {
            put_fields(out, tag::EDIT, &[key]);
            edit.encode(out);
        }
    }
}

fn take_edit<'a>(reader: &mut Reader<'a>, tag: u8) -> Result<Edit<'a>, Malformed> {
    Ok(match tag {
        tag::APPEND => {
            Edit::Append { value: reader.bytes("value")?, len_max: VALUE_LEN_MAX as u32 }
        }
        tag::APPEND_WITHIN => {
            let value = reader.bytes("value")?;
            let len_max = reader.u32("length limit")?;
            if len_max == VALUE_LEN_MAX as u32 {
                return Err(Malformed("length limit"));
            }
            Edit::Append { value, len_max }
        }
        tag::INCREMENT => Edit::Increment { by: reader.u64("increment")?.cast_signed() },
        _ => Edit::decode(reader)?,
    })
}

fn take_scan<'a>(
    reader: &mut Reader<'a>,
    tag: u8,
    only: Option<ValueType>,
) -> Result<Command<'a>, Malformed> {
    let pattern = match tag {
        tag::SCAN => None,
        tag::SCAN_MATCHING => Some(reader.bytes("pattern")?),
        _ => return Err(Malformed("scan of a type")),
    };
    let (cursor, count) = (reader.u64("cursor")?, reader.u64("count")?);
    Ok(Command::Scan { cursor, pattern, count, only })
}

fn take_database(reader: &mut Reader<'_>) -> Result<Database, Malformed> {
    reader.u8("database").map(Database)
}

fn take_in_database<'a>(reader: &mut Reader<'a>) -> Result<Command<'a>, Malformed> {
    use tag::{COUNT, KEYS, RANDOM_KEY, RANGE, SCAN, SCAN_MATCHING, SCAN_TYPE};
    match (take_database(reader)?, reader.u8("command tag")?) {
        (
            database @ Database(1..),
            tag @ (COUNT | RANDOM_KEY | KEYS | SCAN | SCAN_MATCHING | SCAN_TYPE | RANGE),
        ) => Ok(Command::decode_read(tag, reader)?.in_database(database)),
        _ => Err(Malformed("read of a database")),
    }
}

/// The types of values by their numbers.
const TYPES: [ValueType; 6] = [
    ValueType::Collection(Kind::List),
    ValueType::Collection(Kind::Hash),
    ValueType::Collection(Kind::Set),
    ValueType::Collection(Kind::SortedSet),
    ValueType::Text,
    ValueType::Collection(Kind::Stream),
];

fn type_code(of: ValueType) -> u8 {
    TYPES.iter().position(|known| *known == of).expect("all types are listed") as u8
}

fn take_type(reader: &mut Reader<'_>) -> Result<ValueType, Malformed> {
    let code = usize::from(reader.u8("type of values")?);
    TYPES.get(code).copied().ok_or(Malformed("type of values"))
}

fn put_lcs_form(out: &mut Vec<u8>, form: LcsForm) {
    match form {
        LcsForm::Text => out.put_u8(0),
        LcsForm::Length => out.put_u8(1),
        LcsForm::Matches { len_min, with_len } => {
            out.put_u8(2 + u8::from(with_len));
            out.put_u64_le(len_min);
        }
    }
}

fn take_lcs_form(reader: &mut Reader<'_>) -> Result<LcsForm, Malformed> {
    Ok(match reader.u8("form of a subsequence")? {
        0 => LcsForm::Text,
        1 => LcsForm::Length,
        code @ (2 | 3) => {
            LcsForm::Matches { len_min: reader.u64("least length")?, with_len: code == 3 }
        }
        _ => return Err(Malformed("form of a subsequence")),
    })
}

fn put_merge(out: &mut Vec<u8>, write: &Write) {
    match write.value() {
        None => put_fields(out, tag::MERGE_DELETION, &[write.key()]),
        Some(value) => {
            let expires = write.deadline().is_some();
            let tag = if expires { tag::MERGE_EXPIRING } else { tag::MERGE };
            put_fields(out, tag, &[write.key(), value]);
        }
    }
    out.put_u64_le(write.version().0);
    write.deadline().into_iter().for_each(|deadline| out.put_u64_le(deadline.0));
}

fn take_merge<'a>(reader: &mut Reader<'a>, tag: u8) -> Result<Command<'a>, Malformed> {
    let key = reader.bytes("key")?;
    let value = if tag == tag::MERGE_DELETION { None } else { Some(reader.bytes("value")?) };
    let version = Version(reader.u64("version")?);
    let expires = tag == tag::MERGE_EXPIRING;
    let deadline = if expires { Some(UnixTime(reader.u64("deadline")?)) } else { None };
    Ok(Command::Merge { write: Write::expiring(version, key, value, deadline) })
}

/// The code of a condition, and the value that it compares.
fn when_code(when: When<'_>) -> (u8, Option<&[u8]>) {
    match when {
        When::Always => (0, None),
        When::Absent => (1, None),
        When::Present => (2, None),
        When::Equal(value) => (COMPARED, Some(value)),
        When::Differs(value) => (COMPARED | 1 << 5, Some(value)),
        When::DigestEqual(digest) => (COMPARED | 2 << 5, Some(digest)),
        When::DigestDiffers(digest) => (COMPARED | 3 << 5, Some(digest)),
    }
}

fn take_when<'a>(reader: &mut Reader<'a>, code: u8) -> Result<When<'a>, Malformed> {
    Ok(match code {
        0 => When::Always,
        1 => When::Absent,
        2 => When::Present,
        COMPARED => When::Equal(reader.bytes("compared value")?),
        code if code == COMPARED | 1 << 5 => When::Differs(reader.bytes("compared value")?),
        code if code == COMPARED | 2 << 5 => When::DigestEqual(reader.bytes("digest")?),
        code if code == COMPARED | 3 << 5 => When::DigestDiffers(reader.bytes("digest")?),
        _ => return Err(Malformed("condition")),
    })
}

/// The code of an expiry, and its time.
pub(super) fn expiry_code(expiry: Expiry) -> (u8, Option<u64>) {
    match expiry {
        Expiry::Never => (0, None),
        Expiry::Keep => (1, None),
        Expiry::At(UnixTime(deadline)) => (2, Some(deadline)),
        Expiry::After(millis) => (3, Some(millis)),
    }
}

pub(super) fn take_expiry(reader: &mut Reader<'_>, code: u8) -> Result<Expiry, Malformed> {
    Ok(match code {
        0 => Expiry::Never,
        1 => Expiry::Keep,
        2 => Expiry::At(UnixTime(reader.u64("deadline")?)),
        _ => Expiry::After(reader.u64("time to live")?),
    })
}

fn put_fields(out: &mut Vec<u8>, tag: u8, fields: &[&[u8]]) {
    out.put_u8(tag);
    for field in fields {
        put_bytes(out, field);
    }
}

fn put_list(out: &mut Vec<u8>, tag: u8, keys: &[&[u8]]) {
    out.put_u8(tag);
    put_names(out, keys);
}

/// Appends names behind their number.
pub(super) fn put_names(out: &mut Vec<u8>, keys: &[&[u8]]) {
    out.put_u32_le(keys.len() as u32);
    for key in keys {
        put_bytes(out, key);
    }
}

pub(super) fn take_list<'a>(reader: &mut Reader<'a>) -> Result<Vec<&'a [u8]>, Malformed> {
    let count = reader.count(4, "keys")?;
    (0..count).map(|_| reader.bytes("key")).collect()
}
