//! Documents beside a plain tree, on both sides of the length at which they stop being flat.

mod model;
mod paths;

use xxhash_rust::xxh3::xxh3_64;

use super::*;
use crate::rng::Rng;
use model::Model;

fn document(text: &str) -> Json {
    Json::parse(text.as_bytes()).unwrap()
}

fn text(document: &Json) -> String {
    String::from_utf8(document.to_text()).unwrap()
}

/// Plans with `note` for each match of a path, and applies the plan.
fn edit<'v>(
    document: &mut Json,
    path: &str,
    note: impl for<'d> Fn(&mut Plan<'d, 'v>, Match<'d>) -> Result<(), Limit>,
) -> Result<usize, Limit> {
    let mut plan = Plan::new(Search::new(document.root(), StepBudget::default()));
    for found in plan.search.find(&Path::parse(path.as_bytes()).unwrap())? {
        note(&mut plan, found)?;
    }
    let changes = plan.finish(document.encoded_len())?;
    let len_max = document.encoded_len() + changes.growth();
    document.apply(&changes);
    assert!(document.encoded_len() <= len_max);
    Ok(changes.len())
}

/// All that a replica must agree on, however its document came about.
fn assert_equals_its_decoded_copy(document: &Json) {
    let bytes = document.root().to_flat();
    let copy = Json::decode(&bytes).unwrap();
    let figures = |it: &Json| (it.encoded_len(), it.digest(), it.memory());
    assert_eq!(figures(document), figures(&copy));
    assert_eq!(bytes.len(), document.encoded_len());
    assert!(document.memory() as u64 <= Json::memory_bound(bytes.len() as u64));
}

/// Makes one random change at a random place of both.
fn change_both(document: &mut Json, model: &mut Model, rng: &mut Rng) {
    let (path, place) = model.random_place(rng);
    let value = Model::random(rng, 2);
    let encoded = parse(value.to_string().as_bytes()).unwrap();
    let flat = Flat::check(&encoded).unwrap();
    let mut make =
        |change: Change<'_>| edit(document, &path, |it, at| it.change(at, change.clone()));
    let count = place.count() as u64;
    match (place, value, rng.below(8)) {
        (Model::String(string), Model::String(suffix), _) => {
            make(Change::Append(flat)).unwrap();
            string.push_str(&suffix);
        }
        (Model::Array(elements), Model::Array(inserted), _) => {
            let at = rng.below(count + 1) as usize;
            make(Change::Insert(at, flat)).unwrap();
            elements.splice(at..at, inserted);
        }
        (Model::Array(elements), _, 0) => {
            let kept =
                rng.below(count / 3 + 1) as usize..(count - rng.below(count / 3 + 1)) as usize;
            make(Change::Keep(kept.clone())).unwrap();
            *elements = elements[kept].to_vec();
        }
        (Model::Array(elements), _, 1..=3) => {
            let step = 1 + rng.below(9) as usize;
            let path = format!("{path}[::{step}]");
            edit(document, &path, |plan, found| plan.change(found, Change::Remove)).unwrap();
            let mut positions = 0_usize..;
            elements.retain(|_| !positions.next().unwrap().is_multiple_of(step));
        }
        (place @ Model::Object(_), patch @ Model::Object(_), _) => {
            edit(document, &path, |plan, found| plan.merge(found, flat)).unwrap();
            place.merge(patch);
        }
        // The root would seldom get large if it were often replaced.
        (_, _, 1..) if path == "$" => {}
        (place, value, _) => {
            make(Change::Replace(flat.into())).unwrap();
            *place = value;
        }
    }
}

#[test]
fn random_changes_have_the_effect_that_they_have_in_a_plain_tree() {
    let mut crossings = 0;
    for seed in 0..12 {
        let mut rng = Rng::new(seed);
        let mut model = Model::random(&mut rng, 3);
        let mut document = document(&model.to_string());
        for step in 0..60 {
            // A clone changes how the next change is made, so only some steps have one.
            let before = (step % 3 == 0).then(|| (document.clone(), model.to_string()));
            let (was_flat, digest) = (document.encoded_len() <= FLAT_LEN_MAX, document.digest());
            let old_model = model.clone();
            change_both(&mut document, &mut model, &mut rng);
            assert_eq!(text(&document), model.to_string(), "seed {seed}, step {step}");
            assert_eq!(digest == document.digest(), old_model == model, "seed {seed}, step {step}");
            assert_equals_its_decoded_copy(&document);
            assert!(before.is_none_or(|(clone, then)| text(&clone) == then));
            crossings += usize::from(was_flat != (document.encoded_len() <= FLAT_LEN_MAX));
        }
    }
    assert!(crossings >= 10, "{crossings}");
}

#[test]
fn a_flat_value_that_becomes_large_reports_its_steps() {
    let mut document = document(&format!("[{}]", ["0"; FLAT_LEN_MAX - 10].join(",")));
    let one = parse(b"[1]").unwrap();
    let steps = [(); 3].map(|()| {
        let mut plan = Plan::new(Search::new(document.root(), StepBudget::default()));
        let root = plan.search.find(&Path::parse(b"$").unwrap()).unwrap()[0];
        plan.change(root, Change::Insert(0, Flat::check(&one).unwrap())).unwrap();
        let changes = plan.finish(document.encoded_len()).unwrap();
        document.apply(&changes)
    });
    assert_eq!(steps, [0, FLAT_LEN_MAX as u64 * BUILD_STEPS, 0]);
}

#[test]
fn many_large_children_come_and_go() {
    let child = format!("\"{}\"", "x".repeat(FLAT_LEN_MAX));
    let mut document = document(&format!("[{}]", vec![&child[..]; 300].join(",")));
    let (clone, added) =
        (document.clone(), parse_each([child.as_bytes(); 200].into_iter()).unwrap());
    assert_eq!(edit(&mut document, "$[::2]", |it, at| it.change(at, Change::Remove)), Ok(150));
    let insert = Change::Insert(7, Flat::check(&added).unwrap());
    edit(&mut document, "$", |plan, found| plan.change(found, insert.clone())).unwrap();
    assert_eq!(text(&document), format!("[{}]", vec![&child[..]; 350].join(",")));
    assert_eq!(text(&clone), format!("[{}]", vec![&child[..]; 300].join(",")));
    assert_equals_its_decoded_copy(&document);
}

#[test]
fn a_value_that_is_matched_twice_or_inside_a_removed_one_is_changed_once() {
    let mut nested = document(r#"{"a":{"a":{"a":1}},"b":[{"a":2},3]}"#);
    assert_eq!(edit(&mut nested, "$..a", |plan, found| plan.change(found, Change::Remove)), Ok(2));
    assert_eq!(edit(&mut nested, "$.b[1,1,-1]", |it, at| it.change(at, Change::Remove)), Ok(1));
    assert_eq!(text(&nested), r#"{"b":[{}]}"#);
    // The patch of the outer match adds `n` to the inner one, and so does that one's own patch.
    let (mut nested, patch) =
        (document(r#"{"a":{"a":{}}}"#), parse(br#"{"n":1,"a":{"n":2}}"#).unwrap());
    edit(&mut nested, "$..a", |plan, found| plan.merge(found, Flat::check(&patch).unwrap()))
        .unwrap();
    assert_eq!(text(&nested), r#"{"a":{"a":{"n":2,"a":{"n":2}},"n":1}}"#);
}

#[test]
fn encodings_digests_and_texts_never_change() {
    let given = r#"[null, true, 0, 95, 96, -1, -129, 9223372036854775807, -9223372036854775808,
        18446744073709551615, 18446744073709551616, 1.0, -0, 0.1, 1e15, 1e16, 1.5e300, 1e-5, 1e-7,
        5e-324, 0.30000000000000004, "\u0000\u007f\b\/é\ud83d\ude00\"", {"b":1, "a":{}, "b":[]}]"#;
    let printed = "[null,true,0,95,96,-1,-129,9223372036854775807,-9223372036854775808,\
        18446744073709551615,1.8446744073709552e19,1.0,-0.0,0.1,1000000000000000.0,1e16,1.5e300,\
        0.00001,1e-7,5e-324,0.30000000000000004,\"\\u0000\u{7f}\\b/é😀\\\"\",{\"b\":[],\"a\":{}}]";
    assert_eq!(text(&document(given)), printed);
    let long = "é".repeat(20_000);
    let large = format!(r#"{{"list":[{}],"text":"{long}"}}"#, [given; 100].join(","));
    let figures = |it: Json| (xxh3_64(&it.root().to_flat()), it.digest(), it.memory());
    assert_eq!(
        figures(document(given)),
        (18_020_309_913_402_613_375, 18_020_309_913_402_613_375, 293)
    );
    assert_eq!(
        figures(document(&large)),
        (6_240_458_422_620_540_052, 11_402_518_284_217_875_645, 61_986)
    );
}

#[test]
fn only_the_shortest_encoding_of_a_value_is_valid() {
    let long_array_of_null = [15, 1, 0, 0, 0, 1, 0, 0, 0, 0];
    let nan = [&[3][..], &f64::NAN.to_le_bytes()].concat();
    for bytes in [
        &[][..],
        &[0, 0],
        &[18, 0, 0, 0, 0],
        &[5, 1],
        &[6, 100, 0],
        &[4, 1, 0, 0, 0, 0, 0, 0, 0],
        &nan,
        &[13, 1, 0, 0, 0, b'a'],
        &[129, 0xff],
        &long_array_of_null,
        &[14, 1, 2, 0],
        &[14, 1, 1, 3],
        &[16, 3, 1, 1, 0xff, 0],
        &[16, 6, 2, 1, b'a', 0, 1, b'a', 1],
    ] {
        assert!(Json::decode(bytes).is_err(), "{bytes:?}");
    }
}

fn nested(depth: usize, innermost: &str) -> String {
    format!("{}{innermost}{}", "{\"a\":".repeat(depth), "}".repeat(depth))
}

#[test]
fn the_deepest_document_fits_the_stack_of_a_client() {
    let work = || {
        for innermost in ["1".to_owned(), format!("\"{}\"", "x".repeat(FLAT_LEN_MAX))] {
            let given = nested(DEPTH_MAX, &innermost);
            let (mut document, patch) =
                (document(&given), parse(nested(DEPTH_MAX, "2").as_bytes()));
            assert_eq!(text(&document), given);
            assert_equals_its_decoded_copy(&document);
            assert_eq!(
                document.root().equals(document.root(), &mut StepBudget::default()),
                Ok(true)
            );
            let patch = Flat::check(patch.as_ref().unwrap()).unwrap();
            edit(&mut document, "$", |plan, found| plan.merge(found, patch)).unwrap();
            assert_eq!(text(&document), nested(DEPTH_MAX, "2"));
        }
    };
    // A client's thread has 1 MiB, and its connection needs a part of that.
    std::thread::Builder::new().stack_size(512 << 10).spawn(work).unwrap().join().unwrap();
}

#[test]
fn a_change_beyond_a_limit_changes_nothing() {
    let too_deep = Json::parse(nested(DEPTH_MAX + 1, "1").as_bytes()).unwrap_err().to_string();
    assert!(too_deep.starts_with("recursion limit exceeded at line 1"), "{too_deep}");
    let name = "n".repeat(NAME_LEN_MAX + 1);
    assert!(Json::parse(format!("{{\"{name}\":1}}").as_bytes()).is_err());
    let given = format!(r#"{{"deep":{},"wide":[{}]}}"#, nested(126, "1"), ["1"; 1_100].join(","));
    let mut document = document(&given);
    let mut replace = |path: &str, text: &str| {
        let value = parse(text.as_bytes()).unwrap();
        let change = Change::Replace(Flat::check(&value).unwrap().into());
        edit(&mut document, path, |plan, found| plan.change(found, change.clone()))
    };
    let innermost = format!("$.deep{}", ".a".repeat(126));
    assert_eq!(replace(&innermost, "[[]]"), Err(Limit::Depth));
    assert_eq!(replace("$.wide[*]", &format!("\"{name}\"")), Err(Limit::Document));
    assert_eq!(replace(&innermost, "[]").and(replace(&innermost, "1")), Ok(1));
    let add = Change::Add(name.as_bytes().into(), Flat::ZERO.into());
    assert_eq!(edit(&mut document, "$", |it, at| it.change(at, add.clone())), Err(Limit::Name));
    assert_eq!(text(&document), given);
}

#[test]
fn a_text_stops_at_its_limit() {
    let document = document(&nested(100, "[1,2]"));
    let format = Format { indent: &[b' '; 1_000], ..Format::default() };
    let mut printer = Printer::new(format, 100_000);
    assert_eq!(printer.value(document.root()), Err(Limit::Text));
    assert!(printer.finish().len() <= 100_010);
}
