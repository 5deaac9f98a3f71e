//! Files and payloads that are built byte by byte, with the values that they stand for.

use nodesync::allocations;
use nodesync::rdb::{Content, Decoder, Error, Family, Item, Reason, payload};
use nodesync::values::{Kind, Score};

use super::{decode, repair, stored};
use crate::Seeds;

/// 2100-01-01, in milliseconds since 1970.
const LATER: u64 = 4_102_444_800_000;

fn length(number: u64) -> Vec<u8> {
    match number {
        ..64 => vec![number as u8],
        _ => [&[0x81][..], &number.to_be_bytes()].concat(),
    }
}

fn string(bytes: &[u8]) -> Vec<u8> {
    [&length(bytes.len() as u64), bytes].concat()
}

/// A compressed string: `start`, and then its last byte for another `264 * runs` bytes.
fn repeating(start: &[u8], runs: usize) -> Vec<u8> {
    let stored = [&[start.len() as u8 - 1], start, &[0xe0, 0xff, 0].repeat(runs)].concat();
    let lens = [stored.len(), start.len() + 264 * runs].map(|len| length(len as u64));
    [vec![0xc3], lens.concat(), stored].concat()
}

/// A ziplist of encoded elements, as a string.
fn ziplist(elements: &[&[u8]]) -> Vec<u8> {
    let (mut body, mut previous_len, mut tail) = (Vec::new(), 0_usize, 10);
    for element in elements {
        tail = 10 + body.len();
        match u8::try_from(previous_len) {
            Ok(len @ ..254) => body.push(len),
            _ => body.extend([&[254][..], &(previous_len as u32).to_le_bytes()].concat()),
        }
        body.extend_from_slice(element);
        previous_len = 10 + body.len() - tail;
    }
    let numbers = [body.len() + 11, tail].map(|number| (number as u32).to_le_bytes()).concat();
    string(&[numbers, (elements.len() as u16).to_le_bytes().into(), body, vec![0xff]].concat())
}

/// A listpack of encoded elements below 16 KiB, as a string.
fn listpack(elements: &[&[u8]]) -> Vec<u8> {
    let mut body = Vec::new();
    for element in elements {
        body.extend_from_slice(element);
        match element.len() {
            len @ ..128 => body.push(len as u8),
            len => body.extend([(len >> 7) as u8, len as u8 | 0x80]),
        }
    }
    let (len, count) = (body.len() as u32 + 7, elements.len() as u16);
    string(&[&len.to_le_bytes()[..], &count.to_le_bytes(), &body, &[0xff]].concat())
}

fn key(type_number: u8, name: &str, value: &[&[u8]]) -> Vec<u8> {
    [vec![type_number], string(name.as_bytes()), value.concat()].concat()
}

fn file(header: &str, items: &[Vec<u8>]) -> Vec<u8> {
    let checksum = if header < "REDIS0005" { &[][..] } else { &[0; 8] };
    let mut file = [header.as_bytes(), &items.concat(), &[0xff], checksum].concat();
    repair(&mut file);
    file
}

fn payload_of(version: u16, content: &[&[u8]]) -> Vec<u8> {
    let mut payload = [&content.concat()[..], &version.to_le_bytes(), &[0; 8]].concat();
    repair(&mut payload);
    payload
}

fn raw_id(ms: u64, seq: u64) -> Vec<u8> {
    [ms.to_be_bytes(), seq.to_be_bytes()].concat()
}

/// Redis 2.4: expiries in seconds, scores as text, zipmaps, and no checksum.
fn version_2() -> Vec<u8> {
    let long = [&b"\x01l\xfe\x2c\x01\0\0\0"[..], &[b'x'; 300]].concat();
    let zipmap = [&b"\x02\x01f\x02\x03ab..."[..], &long, b"\xff"].concat();
    file(
        "REDIS0002",
        &[
            b"\xfe\x03\xfd\x00\x94\x35\x77".to_vec(),
            key(0, "seconds", &[b"\xc1\x00\x80"]),
            key(0, "compressed", &[b"\xc3\x07\x0c\x02abc\xe0\x00\x02"]),
            key(1, "list", &[b"\x02\x01a\xc0\xff"]),
            key(2, "empty", &[b"\x00"]),
            key(3, "scores", &[b"\x03\x01a\x031.5\x01b\xfe\x01c\xff"]),
            key(9, "zipmap", &[&string(&zipmap)]),
            key(11, "intset", &[&string(b"\x02\0\0\0\x02\0\0\0\xfe\xff\x07\x00")]),
        ],
    )
}

/// The value of a stream of Redis 5: entries 5-1, 5-2 (deleted) and 7-0, and a group.
fn first_stream() -> Vec<u8> {
    #[rustfmt::skip]
    let node = listpack(&[
        &[2], &[1], &[1], b"\x81f", &[0],
        &[2], &[0], &[0], b"\x81a", &[4],
        &[3], &[0], &[1], b"\x81b", &[4],
        &[0], &[2], b"\xdf\xff", &[1], b"\x81g", &[9], &[6],
    ]);
    let (id, time) = (raw_id(5, 1), 77_u64.to_le_bytes());
    let group =
        [&b"\x01g\x05\x01\x01"[..], &id, &time, b"\x03\x01\x01c", &time, &[1], &id].concat();
    [&[1][..], &string(&id), &node, b"\x02\x07\x00\x01", &group].concat()
}

/// Redis 6.2: ziplists, the first streams, and modules.
fn version_9() -> Vec<u8> {
    let long = [&b"\x41\x2c"[..], &[b'y'; 300]].concat();
    #[rustfmt::skip]
    let all_encodings = ziplist(&[
        b"\x01a", &long, b"\x80\0\0\0\x01b", b"\xf1", b"\xfd", b"\xfe\x80", b"\xc0\x00\x80",
        b"\xf0\x00\x00\x80", b"\xd0\x00\x00\x00\x80", b"\xe0\0\0\0\0\0\0\0\x80",
    ]);
    // The type `MBbloom--` in its version 4, and one field of each kind.
    let module =
        [&length(0x3016_e5a2_89be_f804)[..], b"\x02\x05\x01\x06\x03....\x04........\x05\x01s\0"];
    file(
        "REDIS0009",
        &[
            b"\xfa\x09redis-ver\x056.2.0\xfe\x00\xfb\x05\x01".to_vec(),
            [vec![247], module.concat()].concat(),
            [&[0xfc][..], &LATER.to_le_bytes(), b"\xf8\x05"].concat(),
            key(10, "ziplist", &[&all_encodings]),
            b"\xf9\x05".to_vec(),
            key(12, "zset", &[&ziplist(&[b"\x01m", b"\x032.5", b"\xf8", b"\xf3"])]),
            key(13, "hash", &[&ziplist(&[b"\x01f", b"\xf2"])]),
            key(
                14,
                "quicklist",
                &[&[3], &ziplist(&[b"\x01a"]), &ziplist(&[b"\x01b"]), &ziplist(&[])],
            ),
            key(7, "filter", &module),
            key(15, "stream", &[&first_stream()]),
        ],
    )
}

/// A version of the future, with the types of release candidates and the opcodes of Redis 8.
fn version_20() -> Vec<u8> {
    let later = [&[0xf4][..], &LATER.to_le_bytes()].concat();
    let long_name = [&[0, 0, 0, 0, 1][..], &repeating(b"g", 2), &[0, 0, 0, 0]].concat();
    file(
        "REDIS0020",
        &[
            b"\xf4\x01\x02\x03\xf5\x04code\xf6\x01n\x03LUA\x01\x01d\x01c".to_vec(),
            key(22, "table", &[&[2], &length(LATER), b"\x01a\x011\x00\x01b\x012"]),
            key(23, "packed", &[&listpack(&[b"\x81a", &[1], &later, b"\x81b", &[2], &[0]])]),
            b"\xf3\x01name\x02\x05\x00".to_vec(),
            key(0, "marked", &[b"\x01v"]),
            key(15, "named", &[&long_name]),
            [&b"\0\x08\xffnsdb\xc0\x00\xfe"[..], b"\x01v"].concat(),
            b"\xfe\x41\x00".to_vec(),
            key(1, "far", &[&[2], &repeating(b"a", 1), b"\x01b"]),
        ],
    )
}

/// Documents in each encoding of `ReJSON-RL`, and one whose text is wrong.
fn documents() -> Vec<u8> {
    let document = |name, encoding: u64, text: &[u8], rest: &[u8]| {
        key(7, name, &[&length(0x45e2_5238_df91_2c00 + encoding), &[5], &string(text), rest])
    };
    file(
        "REDIS0012",
        &[
            document("cbor", 4, b"\xa1\x61v\x82\x20\xd8\x54\x42\xcd\x34", b"\0"),
            document("binary", 5, b"\xa1", b"\0"),
            document("cut", 3, b"[1,", b"\0"),
            document("older", 2, b"[1.5,null]", b"\x02\0\0"),
            document("text", 3, b"{\"b\":-1,\"a\":[\"x\"]}", b"\0"),
        ],
    )
}

fn valkey() -> Vec<u8> {
    let fields = [&b"\x02\x01a\x011"[..], &LATER.to_le_bytes(), b"\x01b\x012", &[0xff; 8]];
    file("VALKEY080", &[key(22, "table", &fields)])
}

/// A stream of Redis 8.8 with IDMP and a released entry, as a payload.
fn newest_stream() -> Vec<u8> {
    let node = listpack(&[&[1], &[0], &[1], b"\x81f", &[0], &[2], &[0], &[0], &[7], &[4]]);
    let id = raw_id(5, 1);
    let entries = [&[27, 1][..], &string(&id), &node, &[1, 5, 1, 5, 1, 0, 0, 1]].concat();
    let pending = [&b"\x01\x01g\x05\x01\x01\x01"[..], &id, &[0; 8], &[1]].concat();
    let members = [&b"\x01\x01c"[..], &[0; 8], &[0xff; 8], &[0, 1], &id].concat();
    payload_of(14, &[&entries, &pending, &members, b"\x3c\x32\x01\x01p\x01\x01i\x05\x01\x01\x00"])
}

/// Two suggestions, as RediSearch 2.10 has written them.
const SUGGESTIONS: &[u8] = b"\x07\x81\xb6\xb8\x9e\xb7*^\xd0\x01\x02\x02\
    \x05\x03he\x00\x04\x00\x00\x00\x00\x00\x00\x10@\x05\x01\x00\
    \x05\x06Hello\x00\x04\x00\x00\x00\x00\x00\x00\x00@\x05\x02pe\x00";

pub fn seeds() -> Seeds {
    let stream = payload::restore(&payload_of(9, &[&[15], &first_stream()]), usize::MAX).unwrap();
    let members = listpack(&[b"\x81m", b"\x831.5", b"\xf2\x00\x00\x80", b"\xc1\x00"]);
    let nodes = [&[18, 2, 1][..], &repeating(b"ab", 2), &[2], &members].concat();
    let mut series = super::series_file::SERIES_FILE.to_vec();
    repair(&mut series);
    let seeds = [
        ("version-2", version_2()),
        ("version-9", version_9()),
        ("version-20", version_20()),
        ("documents", documents()),
        ("time-series", series),
        ("valkey", valkey()),
        ("payload-suggestions", payload_of(10, &[SUGGESTIONS])),
        ("payload-list", payload_of(10, &[&nodes])),
        ("payload-sorted-set", payload_of(10, &[&[17], &members])),
        ("payload-own-stream", payload::dump(&stored(&stream), Family::Redis).to_vec()),
        ("payload-newest-stream", newest_stream()),
        ("payload-libraries", payload_of(10, &[b"\xf5\x01a\xf5", &repeating(b"b", 1)])),
        ("refused-repeated-member", payload_of(10, &[b"\x02\x02\x01a\x01a"])),
    ];
    seeds.map(|(name, bytes)| (name.to_owned(), bytes)).into()
}

/// Bytes as text; of many, the first and their number.
fn short(bytes: &[u8]) -> String {
    match bytes.len() {
        ..30 => bytes.escape_ascii().to_string(),
        len => format!("{}*{len}", char::from(bytes[0])),
    }
}

fn shown(value: &Content) -> String {
    let held = match value {
        Content::String(string) => return short(string),
        Content::Collection(collection) => collection.as_ref(),
        Content::Suggestions(set) => return format!("{} suggestions", set.starting_at(0).count()),
        Content::Json(document) => return format!("JSON {}", short(&document.to_text())),
        Content::Own(object) => return object.as_ref().object_type().name().into(),
    };
    if let Some(stream) = held.stream() {
        let command = |words: Vec<_>| words.join(&b' ').escape_ascii().to_string();
        let steps = stream.steps(0).map(|step| command(step.command(b"k")));
        return steps.collect::<Vec<_>>().join("; ");
    }
    let elements = held.from(0).map(|it| match (held.kind(), held.deadline(it.first)) {
        (Kind::SortedSet, _) => format!("{}={}", short(it.first), Score::unpack(it.second)),
        (Kind::Hash, None) => format!("{}={}", short(it.first), short(it.second)),
        (Kind::Hash, Some(at)) => format!("{}={}@{at}", short(it.first), short(it.second)),
        _ => short(it.first),
    });
    format!("{} {}", held.kind().name(), elements.collect::<Vec<_>>().join(" "))
}

#[track_caller]
fn assert_items(file: &[u8], expected: &[&str]) {
    let with_tail = [file, b"*1\r\n"].concat();
    let (items, rest) = decode(&with_tail, usize::MAX).unwrap();
    let line = |item: &Item| match item {
        Item::Key(key) => {
            let expiry = key.expiry.map_or(String::new(), |at| format!("@{}", at.0));
            format!("{} {}{expiry}: {}", key.database, short(&key.name), shown(&key.value))
        }
        Item::Library(code) => format!("library {}", short(code)),
        Item::Catalog(catalog) => format!("{} indexes", catalog.names().len()),
        Item::Aux { name, value } => format!("{} is {}", short(name), short(value)),
        Item::LeftOut(left_out) => format!("without {left_out}"),
    };
    assert_eq!(items.iter().map(line).collect::<Vec<_>>(), expected);
    assert_eq!(rest, 4, "the decoder stops at the end of the RDB data");
}

#[test]
fn the_encodings_of_old_versions_are_read() {
    assert_items(
        &version_2(),
        &[
            "3 seconds@2000000000000: -32768",
            "3 compressed: abcabcabcabc",
            "3 list: list a -1",
            "3 scores: zset c=-inf a=1.5 b=inf",
            "3 zipmap: hash f=ab l=x*300",
            "3 intset: set -2 7",
        ],
    );
    assert_items(
        &version_9(),
        &[
            "redis-ver is 6.2.0",
            "without data of the module type MBbloom--",
            "0 ziplist@4102444800000: list a y*300 b 0 12 -128 -32768 -8388608 -2147483648 \
             -9223372036854775808",
            "0 zset: zset 7=2 m=2.5",
            "0 hash: hash f=1",
            "0 quicklist: list a b",
            "without filter: its type MBbloom-- belongs to a module",
            "0 stream: XADD k 5-1 f a; XADD k 7-0 g 9; \
             XSETID k 7-0 ENTRIESADDED 2 MAXDELETEDID 0-0; \
             XGROUP CREATE k g 5-1 ENTRIESREAD 1 MKSTREAM; XGROUP CREATECONSUMER k g c; \
             XCLAIM k g c 0 5-1 TIME 77 RETRYCOUNT 3 FORCE JUSTID",
        ],
    );
}

#[test]
fn a_newer_file_is_judged_by_its_types_and_its_family() {
    assert_items(
        &version_20(),
        &[
            "library code",
            "without a library of functions from a release candidate of Redis 7.0",
            "0 table: hash a=1@4102444800000 b=2",
            "0 packed: hash a=1@4102444800000 b=2",
            "0 marked: v",
            "without marked: the metadata that a module has attached to it",
            "0 named: XADD k MAXLEN 0 0-1  ; XSETID k 0-0 ENTRIESADDED 0 MAXDELETEDID 0-0",
            "without named: a group, consumer or producer whose name exceeds 512 bytes",
            "without \\xffnsdb\\xc0\\x00\\xfe: its name begins with bytes that NodeSync reserves",
            "without far (database 256): NodeSync has at most 256 databases",
        ],
    );
    assert_items(&valkey(), &["0 table: hash a=1@4102444800000 b=2"]);
    let error =
        |header, item: &[u8]| decode(&file(header, &[item.into()]), 1).unwrap_err().to_string();
    assert_eq!(error("REDIS0015", &[29]), "NodeSync does not know the type 29 of RDB version 15");
    assert_eq!(error("VALKEY081", &[24]), "NodeSync does not know the type 24 of RDB version 81");
    assert!(error("VALKEY080", &[243]).contains("was importing slots"));
}

#[test]
fn a_document_that_cannot_be_read_is_named_and_the_next_ones_count() {
    let (items, _) = decode(&documents(), usize::MAX).unwrap();
    let [
        Item::Key(cbor),
        Item::LeftOut(binary),
        Item::LeftOut(cut),
        Item::Key(older),
        Item::Key(text),
    ] = &items[..]
    else {
        panic!("{items:?}");
    };
    assert_eq!(binary.reason, Reason::JsonEncoding(5));
    assert_eq!(shown(&cbor.value), r#"JSON {\"v\":[-1,[0.3]]}"#);
    assert!(matches!(cut.reason, Reason::JsonText(_)), "{cut}");
    assert_eq!(shown(&older.value), "JSON [1.5,null]");
    assert_eq!(shown(&text.value), r#"JSON {\"b\":-1,\"a\":[\"x\"]}"#);
}

#[test]
fn a_changed_or_missing_byte_is_noticed() {
    for (sound, first) in [(version_9(), "REDIS0009".len()), (newest_stream(), 0)] {
        let is_accepted =
            |bytes: &[u8]| decode(bytes, 20).is_ok() || payload::restore(bytes, 1 << 20).is_ok();
        assert!(is_accepted(&sound));
        for at in first..sound.len() {
            let mut changed = sound.clone();
            changed[at] ^= 1;
            assert!(!is_accepted(&changed) && !is_accepted(&sound[..at]), "byte {at}");
        }
    }
}

/// The most bytes that `read` holds at once.
fn held_by(read: impl FnOnce()) -> u64 {
    allocations::measure(read).peak
}

#[test]
fn no_length_is_believed_before_its_bytes_are_there() {
    let (huge, most) = (length(u64::MAX >> 1), length(500 << 20));
    for (type_number, value) in [
        (0, most.clone()),
        (0, huge.clone()),
        (0, [&[0xc3, 2][..], &most, b"\0a"].concat()),
        (0, [&[0xc3][..], &most, &most].concat()),
        (1, huge.clone()),
        (5, huge.clone()),
        (18, huge.clone()),
        (21, huge),
    ] {
        let file = file("REDIS0011", &[key(type_number, "k", &[&value])]);
        let held = held_by(|| assert!(decode(&file, usize::MAX).is_err()));
        assert!(held < 16 << 10, "type {type_number}: {held} bytes");
    }
}

/// The value of a stream with one node, whose entries share a field name of 4,000 bytes.
fn stream_with_a_shared_name(count: u16) -> Vec<u8> {
    let name = [&b"\xef\xa0"[..], &[b'n'; 4_000]].concat();
    let number = |number: u16| [&[0xf1][..], &number.to_le_bytes()].concat();
    let mut elements = vec![number(count), vec![0], vec![1], name, vec![0]];
    for seq in 0..count {
        elements.extend([vec![2], vec![0], number(seq), vec![0], vec![4]]);
    }
    let node = listpack(&elements.iter().map(Vec::as_slice).collect::<Vec<_>>());
    [&[1][..], &string(&raw_id(1, 0)), &node, &length(count.into()), &[2, 0, 0]].concat()
}

#[test]
fn memory_does_not_grow_with_a_collection_in_parts() {
    // Each has about 4 MB.
    let list = [length(1_000), repeating(b"a", 15).repeat(1_000)].concat();
    for item in [key(1, "k", &[&list]), key(15, "k", &[&stream_with_a_shared_name(1_000)])] {
        let (file, mut parts) = (file("REDIS0009", &[item]), 0);
        let decoder = Decoder::new(&file[..]).unwrap().in_parts(32 << 10);
        let held = held_by(|| parts = decoder.map(Result::unwrap).count());
        assert!(held < 256 << 10 && parts > 100, "{held} bytes for {parts} parts");
    }
}

#[test]
fn a_small_payload_does_not_explode() {
    const LEN_MAX: usize = 100_000;
    let list = [&[1][..], &length(1_000), &repeating(b"a", 15).repeat(1_000)].concat();
    let stream = [vec![15], stream_with_a_shared_name(2_000)].concat();
    for content in [&[vec![0], repeating(b"a", 20_000)].concat(), &list, &stream] {
        let payload = payload_of(9, &[content]);
        let restore = || payload::restore(&payload, LEN_MAX);
        let held = held_by(|| assert!(matches!(restore(), Err(Error::TooLong(LEN_MAX)))));
        assert!(held < 4 * LEN_MAX as u64, "{held} bytes");
    }
    // Without a limit, only what LZF alone has shortened is taken.
    assert!(payload::restore(&payload_of(9, &[&list]), usize::MAX).is_ok());
    let error = payload::restore(&payload_of(9, &[&stream]), usize::MAX).unwrap_err();
    assert_eq!(error.to_string(), "the value is more than 256 times as long as its payload");
}
