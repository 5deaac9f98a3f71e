//! Values that are read from a stream: the ends of its pieces make no difference, and reading takes
//! little memory beside the value, also where short elements make that hardest.

use nodesync::allocations;
use nodesync::codec::{Malformed, StreamReader, pieces};
use nodesync::rdb::{Family, payload};
use nodesync::types::{Record, Version};
use nodesync::values::json::{DEPTH_MAX, Flat, Json};
use nodesync::values::{CollectionBuilder, Entry, Kind, Object, ObjectType, Score};

fn encoded(object: &Object) -> Vec<u8> {
    let mut bytes = Vec::new();
    object.as_ref().encode_into(&mut bytes);
    bytes
}

fn read(object_type: ObjectType, bytes: &[u8], piece_len: usize) -> Result<Object, Malformed> {
    let mut pieces = bytes.chunks(piece_len);
    let source = |buffer: &mut Vec<u8>| {
        Ok::<_, Malformed>(pieces.next().inspect(|piece| buffer.extend_from_slice(piece)).is_some())
    };
    StreamReader::over(source, |input| object_type.read(input))?
}

fn collection(kind: Kind, names: &[String]) -> Object {
    let (mut builder, score) = (CollectionBuilder::new(kind), Score::new(1.0).unwrap().pack());
    for (number, name) in names.iter().enumerate() {
        builder.push(Entry::two(name.as_bytes(), &score));
        if kind == Kind::Hash && number % 16 == 0 {
            builder.expire(name.as_bytes(), 1_000);
        }
    }
    Object::Collection(builder.build().unwrap())
}

fn document(text: &str) -> Object {
    Object::Json(Json::parse(text.as_bytes()).unwrap())
}

/// Each plain collection and a JSON object, with these names.
fn objects(names: &[String]) -> impl Iterator<Item = Object> {
    let members = document(&format!("{{\"{}\":0}}", names.join("\":0,\"")));
    Kind::PLAIN.into_iter().map(move |kind| collection(kind, names)).chain([members])
}

#[test]
fn reading_holds_neither_the_encoding_nor_a_list_of_all_entries() {
    // The shortest of these encodings has 1.7 MB, and such a list would take 4.8 MB.
    let names: Vec<_> = (0..100_000).map(|number| format!("{number:016}")).collect();
    for object in objects(&names) {
        let (object_type, bytes, mut copy) =
            (object.as_ref().object_type(), encoded(&object), None);
        let memory = allocations::measure(|| copy = read(object_type, &bytes, 4_096).ok());
        let beside = memory.peak - memory.retained.cast_unsigned();
        assert!(copy == Some(object) && beside < 1_600_000, "{object_type:?}: {beside}");
    }
}

#[test]
fn an_encoder_holds_neither_its_encoding_nor_a_long_element() {
    let mut names: Vec<_> = (0..20_000).map(|number| format!("{number:032}")).collect();
    names.push("n".repeat(60_000));
    let long = collection(Kind::List, &["n".repeat(1 << 20)]);
    for object in objects(&names).chain([long]) {
        let record = Record::of_object(Version(1), b"key", object, None);
        let (value, mut stored) = (record.share_object().unwrap(), Vec::new());
        record.encode(&mut stored);
        let dumped = payload::dump(&value, Family::Redis).to_vec();
        let encoders = [record.encoder(), payload::encoder(value.into(), Family::Redis)];
        for (mut encoder, bytes) in encoders.into_iter().zip([stored, dumped]) {
            let memory = allocations::measure(|| {
                for expected in bytes.chunks(1_000) {
                    let mut window = Vec::new();
                    encoder.fill(&mut window, 1_000);
                    assert_eq!(window, expected);
                }
            });
            assert!(encoder.skip(1) == 0 && memory.peak < 400_000, "{memory:?}");
        }
    }
}

#[test]
fn a_piece_may_end_anywhere_but_the_last_one_may_not() {
    let names: Vec<_> = (0..200).chain([9_000]).map(|len| "n".repeat(len + 1)).collect();
    for object in objects(&names).chain(objects(&names[..3])) {
        let (object_type, bytes) = (object.as_ref().object_type(), encoded(&object));
        // A snapshot takes the bytes of a value that was arriving from the decoded value.
        assert!(encoded(&object_type.decode(&bytes).unwrap()) == bytes);
        for piece_len in [1, 7, 1_000] {
            assert!(read(object_type, &bytes, piece_len).as_ref() == Ok(&object));
            assert!(read(object_type, &bytes[..bytes.len() - 1], piece_len).is_err());
        }
    }
}

/// RESTORE decodes at apply, so replicas of all versions must refuse the same documents.
#[test]
fn a_streamed_document_is_valid_exactly_if_its_bytes_are() {
    let is_valid = |bytes: &[u8]| {
        let checked = Flat::check(bytes).map(|root| Object::Json(Json::of(root)));
        assert!(read(ObjectType::Json, bytes, 5_000) == checked);
        checked.is_ok()
    };
    // A letter of three bytes spans the end of a chunk, and one flipped bit makes `b` a second `c`.
    let long = "€".repeat(6_000);
    let mut bytes = encoded(&document(&format!(r#"{{"b":[1,{{}},"{long}",300],"c":"x"}}"#)));
    assert!(is_valid(&bytes) && !is_valid(&[&bytes[..], &[0]].concat()));
    for at in (0..40).chain(16_405..16_420).chain(bytes.len() - 15..bytes.len()) {
        for bit in 0..8 {
            bytes[at] ^= 1 << bit;
            is_valid(&bytes);
            bytes[at] ^= 1 << bit;
        }
    }
    for (text, own_depth) in [(format!(r#"["{long}"]"#), 1), (format!(r#"["{long}",[]]"#), 2)] {
        let mut nested = encoded(&document(&text));
        for depth in own_depth + 1..=DEPTH_MAX + 1 {
            // The header of a long array with one element.
            let (len, count) = ((nested.len() as u32).to_le_bytes(), 1_u32.to_le_bytes());
            nested = [&nested[..1], &len, &count, &nested].concat();
            assert!(depth < DEPTH_MAX || is_valid(&nested) == (depth == DEPTH_MAX));
        }
    }
}

#[test]
fn a_document_is_printed_in_short_pieces() {
    let text =
        format!(r#"{{"a":["{}",{}1],"b":{{}}}}"#, "€\\n".repeat(30_000), "[],".repeat(30_000));
    let mut printed = Vec::new();
    Json::parse(text.as_bytes()).unwrap().root().print(&mut |piece| {
        assert!(piece.len() < 32 << 10);
        printed.extend_from_slice(piece);
    });
    assert!(printed == text.as_bytes());
}

#[test]
fn parts_do_not_depend_on_the_pieces() {
    let bytes = b"0123456789ab";
    for (piece_len, len) in (1..=12).flat_map(|piece_len| (1..=12).map(move |it| (piece_len, it))) {
        let encode = |put: &mut dyn FnMut(&[u8])| bytes.chunks(piece_len).for_each(put);
        let mut parts = Vec::new();
        let last = pieces::in_parts(encode, len, |part| {
            parts.push(part.to_vec());
            Ok::<_, ()>(())
        });
        parts.extend(last);
        assert_eq!(parts, bytes.chunks(len).collect::<Vec<_>>());
    }
}
