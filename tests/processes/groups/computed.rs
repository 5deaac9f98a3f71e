//! SORT, places, HyperLogLogs and ranges of keys, where the keys belong to two groups.

use super::{Side, ask, expect, fill};
use crate::common::client::Reply;
use crate::common::groups::Groups;
use crate::common::shared;

#[test]
fn formulas_and_ranges_work_at_both_groups() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    for side in Side::both(&groups) {
        pages_have_the_keys_of_both_groups(&side);
        for tag in [side.own("tag"), side.foreign("tag")] {
            keys_with_one_tag_work_together(&side, &tag);
        }
        let (client, own, foreign) = (&mut side.node.resp(), side.own("a"), side.foreign("a"));
        expect(client, &format!("PFADD {own} a b"), ":1");
        expect(client, &format!("PFADD {foreign} b c"), ":1");
        expect(client, &format!("PFCOUNT {own} {foreign}"), ":3");
        expect(client, &format!("PFMERGE {foreign} {own}"), "+OK");
        expect(client, &format!("PFCOUNT {foreign}"), ":3");
        patterns_name_keys_of_both_groups(&side);
        expect(client, "FLUSHALL", "+OK");
    }
}

fn pages_have_the_keys_of_both_groups(side: &Side<'_>) {
    let client = &mut side.node.resp();
    expect(client, "SELECT 2", "+OK");
    let (keys, mut min) = (Vec::from_iter(fill(client, 50)), "-".to_owned());
    for wanted in keys.chunks(15) {
        let page = ask(client, &format!("KEYRANGE {min} + LIMIT 15"));
        assert_eq!(page.items().iter().map(Reply::text).collect::<Vec<_>>(), wanted);
        min = format!("({}", wanted[wanted.len() - 1]);
    }
    let last = r#"[["key:49", "key:49"], ["key:48", "key:48"]]"#;
    expect(client, "KEYRANGE - + PREFIX key:4 REV LIMIT 2 WITHVALUES", last);
}

fn keys_with_one_tag_work_together(side: &Side<'_>, tag: &str) {
    let client = &mut side.node.resp();
    let tagged = |line: &str| line.replace('@', &format!("{{{tag}}}"));
    for (line, reply) in [
        ("RPUSH @ids 1 2", ":2"),
        ("MSET @w1 9 @w2 8", "+OK"),
        ("SORT @ids BY @w* GET # GET @none*", r#"["2", nil, "1", nil]"#),
        ("SORT @ids DESC", r#"["2", "1"]"#),
        ("SORT @ids BY @w* STORE @sorted", ":2"),
        ("KEYRANGE - + PREFIX @w", r#"["@w1", "@w2"]"#),
        ("GEOADD @towns 15 37 a 16 37 b", ":2"),
        ("GEOSEARCH @towns FROMMEMBER a BYRADIUS 1 km WITHDIST", r#"[["a", "0.0000"]]"#),
        ("GEOSEARCHSTORE @near @towns FROMMEMBER a BYRADIUS 100 km", ":2"),
        ("GEOHASH @near none", "[nil]"),
        ("PFADD @seen a b c", ":1"),
        ("PFMERGE @all @seen", "+OK"),
        ("PFCOUNT @all @seen", ":3"),
    ] {
        expect(client, &tagged(line), &tagged(reply));
    }
    let script = "return redis.call('SORT', KEYS[1], 'BY', ARGV[1])";
    let sorted = client.call(&["EVAL", script, "1", &tagged("@ids"), &tagged("@w*")]);
    assert_eq!(format!("{:?}", sorted.unwrap()), r#"["2", "1"]"#);
}

fn patterns_name_keys_of_both_groups(side: &Side<'_>) {
    let (client, near, far) = (&mut side.node.resp(), side.own("w"), side.foreign("w"));
    let (ids, sorted) = (side.own("ids"), side.foreign("sorted"));
    expect(client, &format!("MSET {near} 9 {far} 8"), "+OK");
    expect(client, &format!("RPUSH {ids} {near} {far}"), ":2");
    expect(client, &format!("SORT {ids} BY * GET * STORE {sorted}"), ":2");
    expect(client, &format!("LRANGE {sorted} 0 -1"), r#"["8", "9"]"#);
    let script = "return redis.call('SORT', KEYS[1], 'BY', '*')";
    let reply = client.call(&["EVAL", script, "1", &ids]).unwrap();
    assert_eq!(reply.items().iter().map(Reply::text).collect::<Vec<_>>(), [far, near]);
}
