//! The byte form of commands on collections: a part of the log's format, like that of all commands.

use bytes::BufMut;

use super::{
    Across, Aggregate, CollectionEdit, End, FieldEdit, Joined, Limit, NameBound, Query, ScoredWhen,
    Shown, Span,
};
use crate::codec::{BorrowedForm, Malformed, Reader, put_bytes};
use crate::types::command::codec::{put_names, take_list};
use crate::values::{Kind, Score};

/// The code of a question, a change and a read of several keys that concern streams.
const STREAM: u8 = 32;

/// Values that stand in one byte.
const SHOWN: [Shown; 8] = [
    Shown::Names,
    Shown::Values,
    Shown::Set,
    Shown::Map,
    Shown::Pairs,
    Shown::Nested,
    Shown::Flat,
    Shown::Texts,
];
const ENDS: [End; 2] = [End::Left, End::Right];
const JOINED: [Joined; 3] = [Joined::Union, Joined::Intersection, Joined::Difference];
const AGGREGATES: [Aggregate; 3] = [Aggregate::Sum, Aggregate::Min, Aggregate::Max];

fn take_of<T: Copy>(reader: &mut Reader<'_>, all: &[T]) -> Result<T, Malformed> {
    let code = usize::from(reader.u8("choice")?);
    all.get(code).copied().ok_or(Malformed("choice"))
}

fn put_number(out: &mut Vec<u8>, number: Option<u64>) {
    out.put_u8(u8::from(number.is_some()));
    number.into_iter().for_each(|number| out.put_u64_le(number));
}

fn take_number(reader: &mut Reader<'_>) -> Result<Option<u64>, Malformed> {
    Ok(if reader.bool("presence")? { Some(reader.u64("number")?) } else { None })
}

pub(in crate::types::command) fn put_score(out: &mut Vec<u8>, score: Score) {
    out.put_f64_le(score.get());
}

pub(in crate::types::command) fn take_score(reader: &mut Reader<'_>) -> Result<Score, Malformed> {
    let bits = reader.u64("score")?;
    // Each score has one form, and none is a negative zero.
    let score = Score::new(f64::from_bits(bits)).filter(|score| score.get().to_bits() == bits);
    score.ok_or(Malformed("score"))
}

fn take_signed(reader: &mut Reader<'_>) -> Result<i64, Malformed> {
    reader.u64("number").map(u64::cast_signed)
}

impl NameBound<'_> {
    pub(in crate::types::command) fn encode(self, out: &mut Vec<u8>) {
        match self {
            NameBound::Lowest => out.put_u8(0),
            NameBound::Highest => out.put_u8(1),
            NameBound::At(name, is_exclusive) => {
                out.put_u8(2 + u8::from(is_exclusive));
                put_bytes(out, name);
            }
        }
    }

    pub(in crate::types::command) fn decode<'a>(
        reader: &mut Reader<'a>,
    ) -> Result<NameBound<'a>, Malformed> {
        Ok(match reader.u8("bound")? {
            0 => NameBound::Lowest,
            1 => NameBound::Highest,
            code @ (2 | 3) => NameBound::At(reader.bytes("member")?, code == 3),
            _ => return Err(Malformed("bound")),
        })
    }
}

impl Span<'_> {
    fn encode(self, out: &mut Vec<u8>) {
        match self {
            Span::Places(start, end) => {
                out.put_u8(0);
                out.put_i64_le(start);
                out.put_i64_le(end);
            }
            Span::Scores(min, max) => {
                out.put_u8(1);
                for (score, is_exclusive) in [min, max] {
                    put_score(out, score);
                    out.put_u8(u8::from(is_exclusive));
                }
            }
            Span::Names(min, max) => {
                out.put_u8(2);
                min.encode(out);
                max.encode(out);
            }
        }
    }

    fn decode<'a>(reader: &mut Reader<'a>) -> Result<Span<'a>, Malformed> {
        Ok(match reader.u8("span")? {
            0 => Span::Places(take_signed(reader)?, take_signed(reader)?),
            1 => {
                let min = (take_score(reader)?, reader.bool("bound")?);
                Span::Scores(min, (take_score(reader)?, reader.bool("bound")?))
            }
            2 => Span::Names(NameBound::decode(reader)?, NameBound::decode(reader)?),
            _ => return Err(Malformed("span")),
        })
    }
}

impl Limit {
    fn encode(self, out: &mut Vec<u8>) {
        out.put_u64_le(self.skip);
        put_number(out, self.take);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Limit, Malformed> {
        Ok(Limit { skip: reader.u64("number")?, take: take_number(reader)? })
    }
}

impl<'a> Query<'a> {
    pub(in crate::types::command) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Query::Count => out.put_u8(0),
            Query::Range { start, end, shown } => {
                out.put_u8(1);
                out.put_i64_le(*start);
                out.put_i64_le(*end);
                out.put_u8(*shown as u8);
            }
            Query::Random { count, shown } => {
                out.put_u8(2);
                put_number(out, count.map(i64::cast_unsigned));
                out.put_u8(*shown as u8);
            }
            Query::Scan { cursor, pattern, count, shown } => {
                out.put_u8(3);
                out.put_u64_le(*cursor);
                put_names(out, pattern.as_slice());
                out.put_u64_le(*count);
                out.put_u8(*shown as u8);
            }
            Query::Element { index } => {
                out.put_u8(4);
                out.put_i64_le(*index);
            }
            Query::Places { element, rank, count, len_max } => {
                out.put_u8(5);
                put_bytes(out, element);
                out.put_i64_le(*rank);
                put_number(out, *count);
                out.put_u64_le(*len_max);
            }
            Query::Get { name } => put_name(out, 6, name),
            Query::GetMany { names } => {
                out.put_u8(7);
                put_names(out, names);
            }
            Query::Has { name } => put_name(out, 8, name),
            Query::HasMany { names } => {
                out.put_u8(9);
                put_names(out, names);
            }
            Query::ValueLength { field } => put_name(out, 10, field),
            Query::Deadlines { fields } => {
                out.put_u8(60);
                put_names(out, fields);
            }
            Query::Whole => out.put_u8(61),
            Query::Stream(query) => {
                out.put_u8(STREAM);
                query.encode(out);
            }
            Query::Rank { member, is_reversed, with_score } => {
                put_name(out, 11, member);
                out.put_u8(u8::from(*is_reversed) | u8::from(*with_score) << 1);
            }
            Query::CountSpan { span } => {
                out.put_u8(12);
                span.encode(out);
            }
            Query::Span { span, is_reversed, limit, shown } => {
                out.put_u8(13);
                span.encode(out);
                out.put_u8(u8::from(*is_reversed));
                limit.encode(out);
                out.put_u8(*shown as u8);
            }
        }
    }

    pub(in crate::types::command) fn decode(
        reader: &mut Reader<'a>,
    ) -> Result<Query<'a>, Malformed> {
        Ok(match reader.u8("kind of a query")? {
            0 => Query::Count,
            1 => {
                let (start, end) = (take_signed(reader)?, take_signed(reader)?);
                Query::Range { start, end, shown: take_of(reader, &SHOWN)? }
            }
            2 => {
                let count = take_number(reader)?.map(u64::cast_signed);
                Query::Random { count, shown: take_of(reader, &SHOWN)? }
            }
            3 => {
                let (cursor, patterns) = (reader.u64("cursor")?, take_list(reader)?);
                let pattern = match patterns[..] {
                    [] => None,
                    [pattern] => Some(pattern),
                    _ => return Err(Malformed("pattern")),
                };
                let count = reader.u64("count")?;
                Query::Scan { cursor, pattern, count, shown: take_of(reader, &SHOWN)? }
            }
            4 => Query::Element { index: take_signed(reader)? },
            5 => Query::Places {
                element: reader.bytes("element")?,
                rank: take_signed(reader)?,
                count: take_number(reader)?,
                len_max: reader.u64("number")?,
            },
            6 => Query::Get { name: reader.bytes("name")? },
            7 => Query::GetMany { names: take_list(reader)? },
            8 => Query::Has { name: reader.bytes("name")? },
            9 => Query::HasMany { names: take_list(reader)? },
            10 => Query::ValueLength { field: reader.bytes("name")? },
            11 => {
                let (member, flags) = (reader.bytes("member")?, reader.u8("rank flags")?);
                if flags > 3 {
                    return Err(Malformed("rank flags"));
                }
                Query::Rank { member, is_reversed: flags & 1 > 0, with_score: flags & 2 > 0 }
            }
            12 => Query::CountSpan { span: Span::decode(reader)?.into() },
            13 => Query::Span {
                span: Span::decode(reader)?.into(),
                is_reversed: reader.bool("order")?,
                limit: Limit::decode(reader)?,
                shown: take_of(reader, &SHOWN)?,
            },
            60 => Query::Deadlines { fields: take_list(reader)? },
            61 => Query::Whole,
            STREAM => Query::Stream(Box::new(BorrowedForm::decode(reader)?)),
            _ => return Err(Malformed("kind of a query")),
        })
    }
}

fn put_name(out: &mut Vec<u8>, kind: u8, name: &[u8]) {
    out.put_u8(kind);
    put_bytes(out, name);
}

impl<'a> CollectionEdit<'a> {
    /// Appends the byte form.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            CollectionEdit::SetFields { fields, only_new } => {
                out.put_u8(6);
                out.put_u8(u8::from(*only_new));
                out.put_u32_le(fields.len() as u32);
                for (field, value) in fields {
                    put_bytes(out, field);
                    put_bytes(out, value);
                }
            }
            CollectionEdit::Increment { field, by } => {
                put_name(out, 7, field);
                out.put_i64_le(*by);
            }
            CollectionEdit::IncrementFloat { field, by } => {
                put_name(out, 8, field);
                put_bytes(out, by);
            }
            CollectionEdit::Stream(edit) => {
                out.put_u8(STREAM);
                edit.encode(out);
            }
            CollectionEdit::Fields(edit) => {
                out.put_u8(60);
                edit.encode(out);
            }
            CollectionEdit::Add { members } => {
                out.put_u8(9);
                put_names(out, members);
            }
            CollectionEdit::Remove { kind, names } => {
                out.put_u8(10);
                out.put_u8(*kind as u8);
                put_names(out, names);
            }
            CollectionEdit::PopRandom { count, seed } => {
                out.put_u8(11);
                put_number(out, *count);
                out.put_u64_le(*seed);
            }
            CollectionEdit::SetScores { members, when, counts_changes, increments } => {
                out.put_u8(12);
                let ScoredWhen { absent, present, greater, less } = *when;
                let flags = [absent, present, greater, less, *counts_changes, *increments];
                let flags = flags.into_iter().enumerate();
                out.put_u8(flags.map(|(at, flag)| u8::from(flag) << at).sum());
                out.put_u32_le(members.len() as u32);
                for (score, member) in members {
                    put_score(out, *score);
                    put_bytes(out, member);
                }
            }
            CollectionEdit::PopScored { end, count } => {
                out.put_u8(13);
                out.put_u8(*end as u8);
                put_number(out, *count);
            }
            CollectionEdit::RemoveSpan { span } => {
                out.put_u8(14);
                span.encode(out);
            }
            _ => self.encode_of_list(out),
        }
    }

    fn encode_of_list(&self, out: &mut Vec<u8>) {
        match self {
            CollectionEdit::Push { elements, end, only_existing } => {
                out.put_u8(0);
                put_names(out, elements);
                out.put_u8(*end as u8);
                out.put_u8(u8::from(*only_existing));
            }
            CollectionEdit::Pop { end, count } => {
                out.put_u8(1);
                out.put_u8(*end as u8);
                put_number(out, *count);
            }
            CollectionEdit::SetElement { index, element } => {
                put_name(out, 2, element);
                out.put_i64_le(*index);
            }
            CollectionEdit::InsertBeside { pivot, element, is_after } => {
                put_name(out, 3, pivot);
                put_bytes(out, element);
                out.put_u8(u8::from(*is_after));
            }
            CollectionEdit::RemoveEqual { count, element } => {
                put_name(out, 4, element);
                out.put_i64_le(*count);
            }
            CollectionEdit::Trim { start, end } => {
                out.put_u8(5);
                out.put_i64_le(*start);
                out.put_i64_le(*end);
            }
            _ => unreachable!("`encode` writes the others"),
        }
    }

    /// Reads the byte form.
    pub fn decode(reader: &mut Reader<'a>) -> Result<CollectionEdit<'a>, Malformed> {
        Ok(match reader.u8("kind of a change")? {
            0 => CollectionEdit::Push {
                elements: take_list(reader)?,
                end: take_of(reader, &ENDS)?,
                only_existing: reader.bool("condition")?,
            },
            1 => CollectionEdit::Pop { end: take_of(reader, &ENDS)?, count: take_number(reader)? },
            2 => {
                let element = reader.bytes("element")?;
                CollectionEdit::SetElement { element, index: take_signed(reader)? }
            }
            3 => CollectionEdit::InsertBeside {
                pivot: reader.bytes("element")?,
                element: reader.bytes("element")?,
                is_after: reader.bool("place")?,
            },
            4 => {
                let element = reader.bytes("element")?;
                CollectionEdit::RemoveEqual { element, count: take_signed(reader)? }
            }
            5 => CollectionEdit::Trim { start: take_signed(reader)?, end: take_signed(reader)? },
            6 => {
                let only_new = reader.bool("condition")?;
                let count = reader.count(8, "fields")?;
                let pair = |_| Ok((reader.bytes("field")?, reader.bytes("value")?));
                let fields = (0..count).map(pair).collect::<Result<_, _>>()?;
                CollectionEdit::SetFields { fields, only_new }
            }
            7 => {
                let field = reader.bytes("field")?;
                CollectionEdit::Increment { field, by: take_signed(reader)? }
            }
            8 => CollectionEdit::IncrementFloat {
                field: reader.bytes("field")?,
                by: reader.bytes("increment")?,
            },
            STREAM => CollectionEdit::Stream(Box::new(BorrowedForm::decode(reader)?)),
            60 => FieldEdit::decode(reader)?.into(),
            9 => CollectionEdit::Add { members: take_list(reader)? },
            10 => CollectionEdit::Remove {
                kind: take_of(reader, &Kind::PLAIN)?,
                names: take_list(reader)?,
            },
            11 => {
                let count = take_number(reader)?;
                CollectionEdit::PopRandom { count, seed: reader.u64("seed")? }
            }
            12 => {
                let flags = reader.u8("score flags")?;
                if flags >= 1 << 6 {
                    return Err(Malformed("score flags"));
                }
                let has = |at: u8| flags >> at & 1 > 0;
                let when =
                    ScoredWhen { absent: has(0), present: has(1), greater: has(2), less: has(3) };
                let count = reader.count(12, "members")?;
                let pair = |_| Ok((take_score(reader)?, reader.bytes("member")?));
                let members = (0..count).map(pair).collect::<Result<_, _>>()?;
                let (counts_changes, increments) = (has(4), has(5));
                CollectionEdit::SetScores { members, when, counts_changes, increments }
            }
            13 => {
                let end = take_of(reader, &ENDS)?;
                CollectionEdit::PopScored { end, count: take_number(reader)? }
            }
            14 => CollectionEdit::RemoveSpan { span: Span::decode(reader)?.into() },
            _ => return Err(Malformed("kind of a change")),
        })
    }
}

impl<'a> Across<'a> {
    pub(in crate::types::command) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Across::PopFirst { kind, keys, end, count } => {
                out.put_u8(0);
                out.put_u8(*kind as u8);
                put_names(out, keys);
                out.put_u8(*end as u8);
                out.put_u64_le(*count);
            }
            Across::Streams(read) => {
                out.put_u8(STREAM);
                read.encode(out);
            }
            Across::MoveElement { from, to } => {
                out.put_u8(1);
                for (key, end) in [from, to] {
                    put_bytes(out, key);
                    out.put_u8(*end as u8);
                }
            }
            Across::MoveMember { from, to, member } => {
                out.put_u8(2);
                [from, to, member].into_iter().for_each(|name| put_bytes(out, name));
            }
            Across::JoinSets { how, keys, to } => {
                out.put_u8(3);
                out.put_u8(*how as u8);
                put_names(out, keys);
                put_names(out, to.as_slice());
            }
            Across::CountCommon { kind, keys, limit } => {
                out.put_u8(4);
                out.put_u8(*kind as u8);
                put_names(out, keys);
                out.put_u64_le(*limit);
            }
            Across::JoinSorted { how, keys, weights, aggregate, to, shown } => {
                out.put_u8(5);
                out.put_u8(*how as u8);
                put_names(out, keys);
                out.put_u32_le(weights.len() as u32);
                weights.iter().for_each(|weight| put_score(out, *weight));
                out.put_u8(*aggregate as u8);
                put_names(out, to.as_slice());
                out.put_u8(*shown as u8);
            }
            Across::StoreSpan { from, to, span, is_reversed, limit } => {
                out.put_u8(6);
                put_bytes(out, from);
                put_bytes(out, to);
                span.encode(out);
                out.put_u8(u8::from(*is_reversed));
                limit.encode(out);
            }
        }
    }

    pub(in crate::types::command) fn decode(
        reader: &mut Reader<'a>,
    ) -> Result<Across<'a>, Malformed> {
        Ok(match reader.u8("kind of a command on collections")? {
            STREAM => Across::Streams(Box::new(BorrowedForm::decode(reader)?)),
            0 => Across::PopFirst {
                kind: take_of(reader, &Kind::PLAIN)?,
                keys: take_list(reader)?,
                end: take_of(reader, &ENDS)?,
                count: reader.u64("count")?,
            },
            1 => {
                let from = (reader.bytes("key")?, take_of(reader, &ENDS)?);
                let to = (reader.bytes("key")?, take_of(reader, &ENDS)?);
                Across::MoveElement { from, to }
            }
            2 => Across::MoveMember {
                from: reader.bytes("key")?,
                to: reader.bytes("key")?,
                member: reader.bytes("member")?,
            },
            3 => Across::JoinSets {
                how: take_of(reader, &JOINED)?,
                keys: take_list(reader)?,
                to: take_one(reader)?,
            },
            4 => Across::CountCommon {
                kind: take_of(reader, &Kind::PLAIN)?,
                keys: take_list(reader)?,
                limit: reader.u64("limit")?,
            },
            5 => {
                let (how, keys) = (take_of(reader, &JOINED)?, take_list(reader)?);
                let count = reader.count(8, "weights")?;
                let weights =
                    (0..count).map(|_| take_score(reader)).collect::<Result<Vec<_>, _>>()?;
                if !weights.is_empty() && weights.len() != keys.len() {
                    return Err(Malformed("weights"));
                }
                let aggregate = take_of(reader, &AGGREGATES)?;
                let (to, shown) = (take_one(reader)?, take_of(reader, &SHOWN)?);
                Across::JoinSorted { how, keys, weights, aggregate, to, shown }
            }
            6 => Across::StoreSpan {
                from: reader.bytes("key")?,
                to: reader.bytes("key")?,
                span: Span::decode(reader)?.into(),
                is_reversed: reader.bool("order")?,
                limit: Limit::decode(reader)?,
            },
            _ => return Err(Malformed("kind of a command on collections")),
        })
    }
}

/// A key that may be missing.
pub(in crate::types::command) fn take_one<'a>(
    reader: &mut Reader<'a>,
) -> Result<Option<&'a [u8]>, Malformed> {
    match take_list(reader)?[..] {
        [] => Ok(None),
        [key] => Ok(Some(key)),
        _ => Err(Malformed("key")),
    }
}
