//! The byte form of formulas and their keys: a part of the log's format, like that of all commands.

use bytes::BufMut;

use super::{Centre, Computed, Formula, GeoOptions, GeoSearch, Probe, Sort};
use crate::codec::{ByteForm, Malformed, Reader, byte_form, put_bytes};
use crate::types::Limit;
use crate::types::command::codec::{put_names, take_list};
use crate::types::command::collection::codec::{put_score, take_one, take_score};
use crate::values::geo::{Area, Unit};

byte_form!(enum Probe { 0 Encoding, 1 Registers, 2 Runs, 3 MakeDense });
byte_form!(enum Unit { 0 Metres, 1 Kilometres, 2 Feet, 3 Miles });
byte_form!(struct GeoOptions {
    count, takes_any, is_sorted, is_reversed, with_distance, with_hash, with_place, is_older_form,
});

impl<'a> Computed<'a> {
    pub(in crate::types::command) fn encode(&self, out: &mut Vec<u8>) {
        put_names(out, &self.from);
        put_names(out, self.to.as_slice());
        match &self.formula {
            Formula::Sort(Sort { by, gets, limit, is_alpha, is_reversed }) => {
                out.put_u8(0);
                put_names(out, by.as_slice());
                put_names(out, gets);
                ((limit.skip, limit.take), (*is_alpha, *is_reversed)).put(out);
            }
            Formula::Search(search) => {
                out.put_u8(1);
                search.encode(out);
            }
            Formula::AddDistinct { elements, sparse_len_max } => {
                out.put_u8(2);
                put_names(out, elements);
                sparse_len_max.put(out);
            }
            Formula::MergeDistinct { sparse_len_max } => (3_u8, *sparse_len_max).put(out),
            Formula::CountDistinct => out.put_u8(4),
            Formula::Probe(probe) => (5_u8, *probe).put(out),
        }
    }

    pub(in crate::types::command) fn decode(
        reader: &mut Reader<'a>,
    ) -> Result<Computed<'a>, Malformed> {
        let (from, to) = (take_list(reader)?, take_one(reader)?);
        let formula = match reader.u8("formula")? {
            0 => {
                let (by, gets) = (take_one(reader)?, take_list(reader)?);
                let ((skip, take), (is_alpha, is_reversed)) = ByteForm::take(reader)?;
                Formula::Sort(Sort { by, gets, limit: Limit { skip, take }, is_alpha, is_reversed })
            }
            1 => Formula::Search(GeoSearch::decode(reader)?),
            2 => {
                let elements = take_list(reader)?;
                Formula::AddDistinct { elements, sparse_len_max: reader.u32("length limit")? }
            }
            3 => Formula::MergeDistinct { sparse_len_max: reader.u32("length limit")? },
            4 => Formula::CountDistinct,
            5 => Formula::Probe(Probe::take(reader)?),
            _ => return Err(Malformed("formula")),
        };
        let has_its_keys = match formula {
            Formula::Sort(_) | Formula::Search(_) => from.len() == 1,
            Formula::AddDistinct { .. } | Formula::Probe(Probe::MakeDense) => {
                from.is_empty() && to.is_some()
            }
            Formula::MergeDistinct { .. } => to.is_some(),
            Formula::CountDistinct => !from.is_empty() && to.is_none(),
            Formula::Probe(_) => from.len() == 1 && to.is_none(),
        };
        has_its_keys.then_some(Computed { from, to, formula }).ok_or(Malformed("keys of a formula"))
    }
}

impl<'a> GeoSearch<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(u8::from(matches!(self.centre, Centre::Member(_))));
        match self.centre {
            Centre::At(longitude, latitude) => {
                put_score(out, longitude);
                put_score(out, latitude);
            }
            Centre::Member(member) => put_bytes(out, member),
        }
        out.put_u8(u8::from(matches!(self.area, Area::Rectangle { .. })));
        match self.area {
            Area::Circle { radius } => put_score(out, radius),
            Area::Rectangle { width, height } => {
                put_score(out, width);
                put_score(out, height);
            }
        }
        (self.unit, self.options).put(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<GeoSearch<'a>, Malformed> {
        let centre = match reader.bool("kind of a centre")? {
            false => Centre::At(take_score(reader)?, take_score(reader)?),
            true => Centre::Member(reader.bytes("member")?),
        };
        let area = match reader.bool("kind of an area")? {
            false => Area::Circle { radius: take_score(reader)? },
            true => Area::Rectangle { width: take_score(reader)?, height: take_score(reader)? },
        };
        let (unit, options) = ByteForm::take(reader)?;
        Ok(GeoSearch { centre, area, unit, options })
    }
}
