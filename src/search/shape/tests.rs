//! Shapes in an index. `tests/processes/compatibility/redis_twin` compares their relations with
//! those of Redis.

use nodesync_base::codec::ByteForm;
use nodesync_base::rng::Rng;
use nodesync_base::types::{Level, Record, UnixTime, Version};
use nodesync_base::values::Listed;
use nodesync_base::values::json::Json;

use super::CoordinateSystem::{Flat, Spherical};
use super::{Relation, Shape};
use crate::index::Options;
use crate::testing::{index, parsed};
use crate::{Budget, Definition, Index, KeyScope, Query};

fn index_of(system: &str, shapes: &[String]) -> Index {
    let mut index = index(&format!("i ON JSON SCHEMA $ GEOSHAPE {system}"), [""; 0]);
    for (key, shape) in shapes.iter().enumerate() {
        let object = Json::parse(format!("{shape:?}").as_bytes()).unwrap().into_object();
        index.put(Record::of_object(Version(1), &key.to_le_bytes(), object, None), UnixTime(1));
    }
    index
}

fn count(index: &Index, relation: Relation, shape: &str, budget: &mut Budget<'_>) -> usize {
    let query = Query::Shape(0, relation, shape.to_owned().into());
    index.find(&query, &Options::default(), &KeyScope::default(), budget).unwrap().count()
}

#[test]
fn an_index_finds_what_a_test_of_each_shape_finds() {
    let (rng, budget) = (&mut Rng::new(1), &mut Budget::unlimited());
    for system in [Flat, Spherical] {
        // A coarse grid makes shapes touch, and reach the poles and the date line.
        let mut draw = || {
            let (x, y, len) = (rng.below(24) as i64 - 12, rng.below(9) as i64 - 6, rng.below(6));
            let mut near = |start| 15 * (start + rng.below(5) as i64);
            let points: Vec<_> = (0..len).map(|_| format!("{} {}", near(x), near(y))).collect();
            let points = points.join(",");
            if len == 1 { format!("POINT({points})") } else { format!("POLYGON(({points}))") }
        };
        let texts: Vec<String> = (0..250).map(|_| draw()).collect();
        let parsed =
            texts.iter().map(|it| Some((it, Shape::parse(it.as_bytes(), system, budget).ok()?)));
        let (shapes, index) = (Vec::from_iter(parsed.flatten()), index_of(system.name(), &texts));
        assert!(shapes.len() > 50);
        for (text, asked) in &shapes {
            for (_, relation) in Relation::ALL {
                let wanted =
                    shapes.iter().filter(|it| it.1.relates(relation, asked, budget).unwrap());
                assert_eq!(
                    wanted.count(),
                    count(&index, relation, text, budget),
                    "{relation:?} {text}"
                );
            }
        }
    }
}

#[test]
fn a_query_looks_only_at_nearby_shapes() {
    for system in ["FLAT", "SPHERICAL"] {
        let [few, many] = [16, 64].map(|side| {
            let points = (0..side * side).map(|n| format!("POINT({} {})", n / side, n % side));
            let (index, budget) =
                (index_of(system, &Vec::from_iter(points)), &mut Budget::unlimited());
            let square = "POLYGON((6.5 6.5, 9.5 6.5, 9.5 9.5, 6.5 9.5))";
            assert_eq!(count(&index, Relation::Within, square, budget), 9);
            budget.work()
        });
        assert!(many < 2 * few, "{system}: {few}, then {many}");
    }
}

#[test]
fn a_wrong_shape_is_left_out_with_its_reason() {
    let comb = (0..4_000).map(|n| format!("{n} 0,{} 9,", n + 9_000)).collect::<String>();
    for (system, text, reason) in [
        ("FLAT", "LINESTRING(1 1,2 2)", "unknown geometry type"),
        ("FLAT", "POINT(1)", "Expected a number at ')'"),
        ("FLAT", "POINT(1 2)x", "Expected the end"),
        ("FLAT", "POINT(1e999 2)", "out of range"),
        ("FLAT", "POLYGON((0 0,1 1,0 1,1 0))", "self-intersections"),
        ("FLAT", "POLYGON((0 0,1 1,2 2))", "self-intersections"),
        ("FLAT", "POLYGON((0 0,0 9,9 0),(0 1,0 2,1 1))", "a hole is not inside"),
        ("FLAT", "POLYGON((0 0,0 9,9 0),(1 1,1 6,6 1),(2 2,2 3,3 2))", "two holes overlap"),
        ("FLAT", &*format!("POLYGON(({}0 0))", "1 1,".repeat(32_768)), "limited to 32768"),
        ("FLAT", &*format!("POLYGON(({comb}20000 -1))"), "too long to check"),
        ("SPHERICAL", "POINT(0 91)", "out of range"),
        ("SPHERICAL", "POLYGON((0 0,120 0,-120 0))", "one hemisphere"),
    ] {
        let index = index_of(system, &[text.to_owned()]);
        let statistics = index.statistics(&KeyScope::default(), &mut Budget::unlimited()).unwrap();
        let (_, error) = statistics.misfits[0].first.as_ref().expect(reason);
        assert!(error.0.contains(reason), "{error}");
    }
}

#[test]
fn only_a_field_of_shapes_needs_their_level() {
    for (fields, level) in [
        ("s GEOSHAPE sortable AS f GEOSHAPE FLAT NOINDEX", Level::SHAPES),
        ("t TEXT SORTABLE AS AS geoshape TEXT", Level::SEARCH),
    ] {
        let definition = parsed(&format!("i SCHEMA {fields}")).unwrap();
        assert_eq!((definition.level(), definition.fields.len()), (level, 2));
        assert_eq!(Definition::from_bytes(&definition.to_bytes()), Ok(definition));
    }
}
