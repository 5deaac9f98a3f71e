//! Compaction rules work alike within one group and across two.

use super::{Side, ask, assert_error, expect, slot_of};
use crate::common::client::Resp;
use crate::common::cluster::Cluster;
use crate::common::groups::Groups;
use crate::common::shared;
use crate::connections::caches::Cache;

const START: &str =
    "DEL @s @d @x @y ; TS.CREATE @s ; TS.CREATE @d ; TS.CREATERULE @s @d AGGREGATION sum 10 => +OK";

/// Plays lines like those of `compactions.txt`, each as a pipeline, with these keys.
#[track_caller]
fn play(client: &mut Resp, [s, d, x, y]: [&str; 4], lines: &str) {
    let lines = lines.replace("@s", s).replace("@d", d).replace("@x", x).replace("@y", y);
    for line in lines.lines() {
        let (commands, expected) = line.split_once(" => ").unwrap();
        let commands: Vec<Vec<_>> =
            commands.split(" ; ").map(|it| it.split(' ').collect()).collect();
        let mut replies = client.pipeline(&commands).unwrap();
        let last = format!("{:?}", replies.pop().unwrap());
        assert!(replies.iter().all(|it| it.error().is_none()), "{line}: {replies:?}");
        assert!(last.contains(expected), "{line}: {last}");
    }
}

fn play_all(client: &mut Resp, keys: [&str; 4]) {
    for paragraph in include_str!("compactions.txt").split("\n\n").skip(1) {
        play(client, keys, &format!("{START}\n{paragraph}"));
    }
}

#[test]
fn rules_work_in_a_single_group() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (node, keys) = (&cluster.nodes[0], ["s", "d", "x", "y"]);
    let client = &mut node.resp();
    play_all(client, keys);

    play(client, keys, START);
    let mut cache = Cache::new(node, &[]);
    // No write to the destination would announce the next change of this reply.
    expect(&mut cache.reader, "TS.GET d LATEST", "[]");
    cache.hear(Some("d"));

    expect(client, "ACL SETUSER sensor on nopass +@all ~s", "+OK");
    let sensor = &mut node.resp();
    play(sensor, keys, "AUTH sensor any ; TS.MADD s 1 1 s 11 2 => [:1, :11]");
    assert_error(&ask(sensor, "TS.DELETERULE s d"), &["NOPERM"]);
    assert_error(&ask(sensor, "TS.CREATERULE s x AGGREGATION sum 1"), &["NOPERM"]);
    let swapped = "SWAPDB 0 1 ; SELECT 1 ; TS.ADD s 21 1 ; TS.RANGE d - + => [[:0, +1], [:10, +2]]";
    let other = Cluster::start(1, &[]);
    // SWAPDB is refused beside eventual writes, so it gets a node that has had none.
    play(&mut other.nodes[0].resp(), keys, &format!("{START}\nTS.MADD s 1 1 s 11 2 ; {swapped}"));

    for number in 2..=65 {
        let expected = if number <= 64 { "+OK" } else { "at most 64 rules" };
        let line = format!("TS.CREATE @x ; TS.CREATERULE s @x AGGREGATION max 1 => {expected}");
        play(client, ["", "", &number.to_string(), ""], &line);
    }
}

#[test]
fn rules_work_across_groups_and_survive_moves_and_long_renames() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let [side, _] = Side::both(&groups);
    let client = &mut side.node.resp();
    let [s, d, x, y] = ["s", "d", "x", "y"].map(|name| [side.own(name), side.foreign(name)]);
    for (one, other) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        play_all(client, [&s[one], &d[other], &x[1 - one], &y[1]].map(String::as_str));
    }

    let keys = [&s[0], &d[0], &x[1], &y[0]].map(String::as_str);
    // More than a megabyte, so that RENAME brings it in parts.
    let samples: String = (0..70_000).map(|time| format!(" @s {time} 1")).collect();
    play(client, keys, START);
    play(client, keys, &format!("TS.ALTER @s ENCODING UNCOMPRESSED ; TS.MADD{samples} => :69999]"));
    play(client, keys, "RENAME @s @x ; TS.ADD @x 70000 2 ; TS.GET @d => [:69990, +10]");
    groups.move_slots(slot_of(keys[1]), 2);
    play(client, keys, "TS.ADD @x 70010 3 ; TS.GET @d => [:70000, +2]");
    groups.move_slots(slot_of(keys[2]), 1);
    play(client, keys, "TS.ADD @x 70020 1 ; TS.GET @d => [:70010, +3]");
}
