//! Files and payloads of Redis and Valkey. For any bytes:
//!
//! - they are refused; or each value is sound in NodeSync's own encoding, and survives the encoder;
//! - a file has the same elements whether its values come whole or in parts;
//! - the decoder reads no byte after the end of a file;
//! - the value of a payload stays within its limit.
//!
//! `samples` builds the encodings that today's servers no longer write, and checks their values.

#[path = "rdb/samples.rs"]
mod samples;
#[path = "rdb/series_file.rs"]
mod series_file;

use crc::{CRC_64_REDIS, Crc};
use nodesync::rdb::{Content, Decoder, Error, Family, Item, is_rdb, payload};
use nodesync::types::{Record, Value, Version};
use nodesync::values::{Collection, Object, Step};

use super::Case;
pub use samples::seeds;

const PAYLOAD_VALUE_LEN_MAX: usize = 8 << 10;

/// The items of a file, and the number of bytes after it.
fn decode(mut bytes: &[u8], part_len: usize) -> Result<(Vec<Item>, usize), Error> {
    let len = bytes.len();
    let mut decoder = Decoder::new(&mut bytes)?.in_parts(part_len);
    let items = decoder.by_ref().collect::<Result<_, _>>()?;
    let position = decoder.position() as usize;
    assert_eq!(position + bytes.len(), len);
    Ok((items, bytes.len()))
}

/// A line for each element of a collection, or for each step that builds a stream.
fn lines(collection: &Collection) -> Vec<String> {
    let held = collection.as_ref();
    if let Some(series) = held.series() {
        let labels = series.labels().map(|label| format!("{label:?}"));
        // A later part may let the samples of an earlier one expire.
        let samples = series.samples(0..=u64::MAX).filter(|_| series.options().retention_ms == 0);
        return labels.chain(samples.map(|sample| format!("{sample:?}"))).collect();
    }
    let Some(stream) = held.stream() else {
        return held.from(0).map(|it| format!("{it:?} {:?}", held.deadline(it.first))).collect();
    };
    // Each part has a head, and only that of the last one counts.
    let steps = stream.steps(0).filter(|step| !matches!(step, Step::SetHead { .. }));
    steps.map(|step| format!("{step:?}")).collect()
}

/// All that items hold, in an order that does not depend on their parts.
fn contents(items: &[Item]) -> Vec<String> {
    let mut all = Vec::new();
    for (at, item) in items.iter().enumerate() {
        let Item::Key(key) = item else {
            all.push(format!("{item:?}"));
            continue;
        };
        let goes_on = matches!(items.get(at + 1), Some(Item::Key(next)) if next.name == key.name);
        assert!(!key.has_more || goes_on, "the next part is missing");
        let lines = match &key.value {
            Content::String(string) => vec![format!("{string:?}")],
            Content::Collection(collection) => lines(collection),
            Content::Suggestions(set) => set.starting_at(0).map(|it| format!("{it:?}")).collect(),
            Content::Json(document) => vec![format!("{:?}", document.to_text())],
            Content::Own(object) => vec![format!("{object:?}")],
        };
        all.extend(lines.iter().map(|line| format!("{:?} {:?} {line}", key.name, key.expiry)));
    }
    all.sort_unstable();
    all
}

fn stored(content: &Content) -> Value {
    let object = match content {
        Content::String(string) => return string.clone().into(),
        Content::Collection(collection) => Object::Collection(collection.clone()),
        Content::Suggestions(set) => Object::Suggestions(set.clone()),
        Content::Json(document) => Object::Json(document.clone()),
        Content::Own(object) => object.clone(),
    };
    let record = Record::of_object(Version::default(), &[], object, None);
    record.share_object().expect("no collection is empty")
}

fn check_value(content: &Content) {
    // DUMP has no payload of Redis for it.
    if matches!(content, Content::Own(_)) {
        return;
    }
    if let Content::Collection(collection) = content {
        let mut encoded = Vec::new();
        collection.as_ref().encode(&mut |piece| encoded.extend_from_slice(piece));
        assert_eq!(
            Collection::decode(collection.as_ref().kind(), &encoded).as_ref(),
            Ok(collection)
        );
    }
    for family in [Family::Redis, Family::Valkey] {
        let restored = payload::restore(&payload::dump(&stored(content), family), usize::MAX);
        match (restored.expect("the encoder's payload is sound"), content) {
            (Content::Collection(restored), Content::Collection(original)) => {
                assert_eq!(lines(&restored), lines(original));
            }
            (restored, original) => assert_eq!(&restored, original),
        }
    }
}

pub fn run(case: &Case<'_>) -> bool {
    if !is_rdb(case.bytes) {
        let Ok(content) = payload::restore(case.bytes, PAYLOAD_VALUE_LEN_MAX) else {
            return payload::restore_libraries(case.bytes).is_ok();
        };
        let len = match &content {
            Content::String(string) => string.len(),
            Content::Collection(collection) => collection.as_ref().len(),
            Content::Suggestions(set) => set.starting_at(0).map(|it| it.payload.len()).sum(),
            // The limit holds for the text in the payload. `1e15` is printed with 18 bytes.
            Content::Json(document) => document.to_text().len() / 5,
            Content::Own(_) => panic!("only a file has such a value"),
        };
        assert!(len <= PAYLOAD_VALUE_LEN_MAX, "{len} bytes");
        check_value(&content);
        return true;
    }
    // Parts may be accepted where the whole is not: a name that repeats in two of them goes unseen.
    let in_parts = decode(case.bytes, 20);
    let Ok((items, rest)) = decode(case.bytes, usize::MAX) else { return false };
    let (parts, rest_after_parts) = in_parts.expect("the whole file is sound");
    assert_eq!((contents(&parts), rest_after_parts), (contents(&items), rest));
    for item in &items {
        if let Item::Key(key) = item {
            check_value(&key.value);
        }
    }
    true
}

/// Corrects the checksum at the end, unless the file is of a version that has none.
pub fn repair(bytes: &mut [u8]) {
    let has_none = bytes.starts_with(b"REDIS000") && bytes.get(8) < Some(&b'5');
    if !has_none && let Some((checked, checksum)) = bytes.split_last_chunk_mut() {
        *checksum = Crc::<u64>::new(&CRC_64_REDIS).checksum(checked).to_le_bytes();
    }
}
