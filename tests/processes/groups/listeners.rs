//! Clients that hear of changes: subscribers, caches, and followers of CHANGES.

use std::collections::BTreeSet;

use super::{Side, ask, expect, slot_of};
use crate::common::groups::{Groups, LOWER};
use crate::common::shared;
use crate::connections::caches::Cache;
use crate::data::changes::changes;

#[test]
fn listeners_hear_publications_of_both_groups_and_moves_of_their_keys() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &["--feed-memory", "1mb"]);
    for side in Side::both(&groups) {
        publications_reach_the_other_group_once_and_in_order(&side);
        a_foreign_key_is_not_left_in_a_cache(&side);
        an_undeclared_foreign_key_of_a_script_is_not_left_in_a_cache(&side);
        a_tracked_prefix_covers_the_other_group(&side);
        noloop_withholds_no_change_after_a_pipeline_that_ends_with_a_read(&side);
        noloop_hides_only_the_writes_of_the_own_script(&side, &side.own("lock"));
        noloop_hides_only_the_writes_of_the_own_script(&side, &side.foreign("lock"));
    }
    a_tracked_key_that_moves_is_invalidated(&groups);
    feeds_mark_a_move_and_show_no_change_of_a_key(&groups);
}

#[test]
fn no_key_expires_twice_while_its_slot_moves() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &["--notify-keyspace-events", "Ex"]);
    let (mut listener, mut writer) = (groups.node(1).resp(), groups.node(1).resp());
    ask(&mut listener, "SUBSCRIBE __keyevent@0__:expired");
    // Some key expires in each millisecond, and so in the moment of each handover.
    let keys = (1..=2_000).map(|millis| (format!("once{millis}"), millis.to_string()));
    let keys: Vec<_> = keys.collect();
    let sets = keys.iter().map(|(key, millis)| vec!["SET", key, "1", "PX", millis]);
    writer.pipeline(&sets.collect::<Vec<_>>()).unwrap();
    groups.move_slots(LOWER, 2);
    expect(&mut writer, "SET last 1 PX 2000", "+OK");

    let mut expired = BTreeSet::new();
    while !expired.contains("last") {
        let key = listener.receive().unwrap().items()[2].text();
        assert!(expired.insert(key.clone()), "{key} has expired twice");
    }
}

fn publications_reach_the_other_group_once_and_in_order(side: &Side<'_>) {
    let mut listeners = [side.node.resp(), side.other.resp()];
    listeners.iter_mut().for_each(|listener| _ = ask(listener, "SUBSCRIBE news"));
    let texts: Vec<String> = (0..20).map(|number| number.to_string()).collect();
    let publications: Vec<_> = texts.iter().map(|text| vec!["PUBLISH", "news", text]).collect();
    side.node.resp().pipeline(&publications).unwrap();
    for listener in &mut listeners {
        for text in &texts {
            assert_eq!(listener.receive().unwrap().items()[2], **text);
        }
    }
}

fn a_foreign_key_is_not_left_in_a_cache(side: &Side<'_>) {
    let (mut cache, key) = (Cache::new(side.node, &[]), side.foreign("cached"));
    assert_eq!(cache.reader.get(&key), None);
    side.other.resp().set(&key, "new");
    cache.hear(Some(&key));
}

fn an_undeclared_foreign_key_of_a_script_is_not_left_in_a_cache(side: &Side<'_>) {
    const READ: &str = "return redis.call('get', ARGV[1])";
    let (declared, key) = (side.foreign("declared"), side.foreign("undeclared"));
    for options in [&[][..], &["NOLOOP"]] {
        for command in ["EVAL", "EVAL_RO"] {
            for keys in [&["0"][..], &["1", &declared]] {
                let mut cache = Cache::new(side.node, options);
                cache.reader.call(&[&[command, READ], keys, &[&key]].concat()).unwrap();
                side.other.resp().set(&key, "new");
                cache.hear(Some(&key));
            }
        }
    }
}

fn a_tracked_prefix_covers_the_other_group(side: &Side<'_>) {
    let key = side.foreign("broadcast");
    let mut cache = Cache::new(side.node, &["BCAST", "PREFIX", &key]);
    side.other.resp().set(&key, "at once");
    cache.hear_of_key_or_all(&key);
    // By now the node has subscribed, so it knows each changed key.
    for writer in [side.other, side.node] {
        writer.resp().set(&key, "later");
        cache.hear(Some(&key));
    }
    assert_eq!(ask(&mut side.other.resp(), &format!("DEL {key}")).number(), Some(1));
    cache.hear(Some(&key));
}

fn noloop_withholds_no_change_after_a_pipeline_that_ends_with_a_read(side: &Side<'_>) {
    let (near, far) = (side.own("noloop"), side.foreign("noloop"));
    let mut cache = Cache::new(side.node, &["NOLOOP"]);
    let requests = [("INCR", &near), ("INCR", &far), ("WATCH", &far)];
    cache.reader.pipeline(&requests.map(|(name, key)| vec![name, key.as_str()])).unwrap();
    cache.reader.get(&near);
    side.node.resp().set(&near, "7");
    cache.hear(Some(&near));
}

fn noloop_hides_only_the_writes_of_the_own_script(side: &Side<'_>, key: &str) {
    const EXTEND: &str = "redis.call('expire', KEYS[1], ARGV[1]) return redis.call('get', KEYS[1])";
    // An equal expiry is no change, and two scripts may run in the same millisecond. So each call
    // asks for a longer time than the previous one.
    let mut seconds = 600;
    let mut extend = |cache: &mut Cache| {
        seconds += 1;
        cache.reader.call(&["EVAL", EXTEND, "1", key, &seconds.to_string()]).unwrap()
    };
    let (writer, marker) = (&mut side.node.resp(), side.own("marker"));
    let [mut cache, mut rival] = [(); 2].map(|()| Cache::new(side.node, &["NOLOOP"]));
    writer.set(key, "mine");
    assert_eq!(extend(&mut cache), *"mine");
    cache.hear_nothing(writer, &marker);

    // The same value is a change too.
    writer.set(key, "mine");
    cache.hear(Some(key));
    // The client's next script overwrites the change.
    extend(&mut cache);
    writer.set(key, "other");
    assert_eq!(extend(&mut cache), *"other");
    cache.hear(Some(key));

    let mut cache = Cache::new(side.node, &["NOLOOP"]);
    extend(&mut cache);
    extend(&mut rival);
    cache.hear(Some(key));
}

fn a_tracked_key_that_moves_is_invalidated(groups: &Groups) {
    let (mut cache, key) = (Cache::new(groups.node(1), &[]), groups.key_of(1, "tracked"));
    groups.node(1).resp().set(&key, "old");
    cache.reader.get(&key);
    groups.move_slots(slot_of(&key), 2);
    // The node will hear of no later change, so the client must forget its whole cache now.
    cache.hear(None);
}

fn feeds_mark_a_move_and_show_no_change_of_a_key(groups: &Groups) {
    let key = groups.key_of(1, "followed");
    let mut clients = [1, 2].map(|group| groups.node(group).resp());
    clients[0].set(&key, "value");
    let positions = clients.each_mut().map(|client| changes(client, "$", &[]).0);
    groups.move_slots(slot_of(&key), 2);
    // The destination has logged `own` once it serves the key.
    expect(&mut clients[1], &format!("GET {key}"), r#""value""#);
    let mut marks = Vec::new();
    for (at, event) in ["slots_out", "slots_in"].into_iter().enumerate() {
        let (_, found) = changes(&mut clients[at], &positions[at], &["BLOCK", "20000"]);
        assert!(found.len() == 1 && found[0][1] == *event, "{found:?}");
        marks.push(found[0][3].text());
    }
    assert_eq!(marks[0], marks[1]);
    assert!(marks[0].starts_with(&format!("{} 2 ", slot_of(&key).start())), "{marks:?}");
}
