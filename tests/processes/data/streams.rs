//! Streams on real nodes: clients that wait, groups across failovers, changes and snapshots.

use std::collections::BTreeSet;
use std::process::Command;
use std::thread::scope;

use parking_lot::Mutex;

use crate::common::client::{Reply, Resp};
use crate::common::cluster::{Cluster, run_to_end};
use crate::common::groups::Groups;
use crate::common::{SOON, binary, eventually, shared};
use crate::data::changes::changes;

fn send(client: &mut Resp, line: &str) {
    client.send(&line.split(' ').collect::<Vec<_>>()).unwrap();
}

fn call(client: &mut Resp, line: &str) -> Reply {
    send(client, line);
    client.receive().unwrap()
}

/// A reply in short: without quotes and commas.
fn short(reply: &Reply) -> String {
    format!("{reply:?}").replace(['"', ','], "")
}

#[track_caller]
fn expect(client: &mut Resp, line: &str, expected: &str) {
    assert_eq!(short(&call(client, line)), expected, "{line}");
}

/// Sends a command that waits, and returns once it does.
#[track_caller]
fn blocked(port: u16, line: &str) -> Resp {
    let (mut client, mut own) = (Resp::connect(port).unwrap(), Resp::connect(port).unwrap());
    let before = own.info("blocked_clients");
    send(&mut client, line);
    eventually(line, SOON, || (own.info("blocked_clients") != before).then_some(()));
    client
}

/// Readers at one node wait for a stream that `writer` fills.
fn readers_get_what_comes(port: u16, writer: &mut Resp, key: &str) {
    expect(writer, &format!("XADD {key} 1-0 old 0"), "1-0");
    expect(writer, &format!("XGROUP CREATE {key} g $"), "+OK");
    let lines = ["XREAD", "XREAD", "XREADGROUP GROUP g a COUNT 1", "XREADGROUP GROUP g b COUNT 1"];
    let mut readers = [0, 1, 2, 3].map(|at| {
        blocked(port, &format!("{} BLOCK 0 STREAMS {key} {}", lines[at], ["$", "1", ">", ">"][at]))
    });
    let mut ahead = blocked(port, &format!("XREAD BLOCK 0 STREAMS {key} 2"));
    for id in ["2-0", "3-0"] {
        expect(writer, &format!("XADD {key} {id} new 1"), id);
        if id == "2-0" {
            for reader in &mut readers[..2] {
                assert_eq!(short(&reader.receive().unwrap()), format!("[[{key} [[2-0 [new 1]]]]]"));
            }
        }
    }
    let entry = |id| format!("[[{key} [[{id} [new 1]]]]]");
    assert_eq!(short(&ahead.receive().unwrap()), entry("3-0"));
    let delivered = readers[2..].iter_mut().map(|reader| short(&reader.receive().unwrap()));
    assert_eq!(delivered.collect::<BTreeSet<_>>(), ["2-0", "3-0"].map(entry).into());
    expect(writer, &format!("XPENDING {key} g"), "[:2 2-0 3-0 [[a 1] [b 1]]]");
    expect(&mut ahead, &format!("XREAD BLOCK 10 STREAMS {key} $"), "nil");
    expect(&mut ahead, &format!("XRANGE {key} (1 2"), "[[2-0 [new 1]]]");
}

#[test]
fn all_readers_get_an_entry_and_one_consumer_of_a_group_does() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let cluster = Cluster::start(3, &["--io", io]);
        readers_get_what_comes(cluster.nodes[0].port, &mut cluster.nodes[1].resp(), "s");
    }
}

#[test]
fn readers_wait_for_a_stream_of_another_group_and_it_moves_whole() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let (key, mut client) = (groups.key_of(2, "s"), groups.node(1).resp());
    readers_get_what_comes(groups.node(1).port, &mut client, &key);
    let error = format!("-NOGROUP No such key '{key}' or consumer group 'h'");
    expect(&mut client, &format!("XPENDING {key} h"), &error);
    let before = call(&mut client, &format!("XINFO STREAM {key} FULL"));
    let slot = call(&mut client, &format!("CLUSTER KEYSLOT {key}")).number().unwrap() as u16;
    groups.move_slots(slot..=slot, 1);
    assert_eq!(call(&mut client, &format!("XINFO STREAM {key} FULL")), before);
}

#[test]
fn a_consumer_learns_that_its_group_has_gone() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let mut own = cluster.nodes[0].resp();
    for (line, error) in [
        ("XGROUP DESTROY s g", "NOGROUP"),
        ("DEL s", "NOGROUP"),
        ("RENAME s t", "NOGROUP"),
        ("PEXPIRE s 1", "NOGROUP"),
        ("FLUSHALL", "NOGROUP"),
        ("SET s text", "WRONGTYPE"),
    ] {
        expect(&mut own, "XGROUP CREATE s g $ MKSTREAM", "+OK");
        let mut consumer =
            blocked(cluster.nodes[0].port, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >");
        assert_eq!(call(&mut own, line).error(), None);
        let reply = consumer.receive().unwrap();
        assert!(reply.error().is_some_and(|text| text.starts_with(error)), "{line}: {reply:?}");
    }
}

#[test]
fn no_entry_is_delivered_twice_or_lost_while_leaders_are_killed() {
    const ENTRIES: usize = 400;
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let (survivors, leader) = ([0, 1].map(|at| cluster.nodes[at].port), cluster.nodes[2].port);
    let (mut producer, mut added) = (cluster.nodes[0].resp(), Vec::new());
    expect(&mut producer, "XGROUP CREATE s g 0 MKSTREAM", "+OK");
    let delivered = Mutex::new(Vec::new());
    scope(|scope| {
        for number in 0..4 {
            let delivered = &delivered;
            scope.spawn(move || {
                let mut consumer = Resp::connect(survivors[number % 2]).unwrap();
                let line = format!("XREADGROUP GROUP g c{number} COUNT 1 BLOCK 0 STREAMS s >");
                loop {
                    let reply = call(&mut consumer, &line);
                    let entry = reply.items()[0].items()[1].items()[0].items();
                    delivered.lock().push((entry[0].text(), format!("c{number}")));
                    if entry[1].items()[0] == *"end" {
                        return;
                    }
                }
            });
        }
        for number in 0..ENTRIES {
            let field = if number < ENTRIES - 4 { "job" } else { "end" };
            send(&mut producer, &format!("XADD s * {field} {number}"));
            match number % 200 {
                50 => cluster.nodes[2].kill(),
                100 => cluster.nodes[2].start(),
                199 => cluster.wait_until_led_by(leader),
                _ => {}
            }
            added.push(producer.receive().unwrap().text());
        }
    });
    // What was delivered is pending for its consumer, also after all nodes were down.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.start_all();
    cluster.wait_until_ready();
    let pending = call(&mut cluster.nodes[1].resp(), "XPENDING s g - + 1000");
    let pending = pending.items().iter().map(|it| (it.items()[0].text(), it.items()[1].text()));
    let (pending, delivered): (Vec<_>, _) = (pending.collect(), delivered.into_inner());
    assert!(pending.iter().map(|(id, _)| id).eq(&added), "ids grow, and none is lost");
    assert_eq!(delivered.len(), ENTRIES);
    assert_eq!(BTreeSet::from_iter(delivered), BTreeSet::from_iter(pending));
}

/// All that commands can repeat of a stream.
fn described(client: &mut Resp, key: &str) -> String {
    let full = call(client, &format!("XINFO STREAM {key} FULL COUNT 0"));
    let pending = |group: &Reply| short(&group.items()[13]);
    let pending: Vec<_> = full.items()[29].items().iter().map(pending).collect();
    let lines = [format!("XRANGE {key} - +"), format!("XINFO GROUPS {key}")];
    let (head, all) = (&full.items()[..18], lines.map(|line| call(client, &line)));
    format!("{head:?} {all:?} {pending:?}")
}

/// Commands that leave the stream `s` with something of everything, and `empty` with nothing.
const HISTORY: [&str; 21] = [
    "XGROUP CREATE s g $ MKSTREAM",
    "XADD s 1-* a 1",
    "XADD s 2 a 2 b 3",
    "XADD s 3 a 3",
    "XADD s MAXLEN 3 4 a 4",
    "XADD s IDMP producer message * a 5",
    "XADD s IDMP producer message * a 5",
    "XADD s * a 6",
    "XGROUP CREATE s h 0",
    "XREADGROUP GROUP g ann COUNT 4 STREAMS s >",
    "XREADGROUP GROUP g ann STREAMS s 0",
    "XREADGROUP GROUP h bob NOACK COUNT 1 STREAMS s >",
    "XCLAIM s g cat 0 3",
    "XNACK s g FAIL IDS 1 4",
    "XACKDEL s g IDS 1 2",
    "XGROUP CREATECONSUMER s h dan",
    "XGROUP DELCONSUMER s h bob",
    "XCFGSET s IDMP-MAXSIZE 7",
    "EVAL return(redis.call('XADD','s','*','a',7)) 0",
    "XADD empty MAXLEN 0 5-5 a 1",
    "COPY s copy",
];

#[test]
fn the_commands_of_changes_build_equal_streams() {
    let _shared = shared();
    let cluster = Cluster::start(1, &["--feed-memory", "8mb"]);
    let (mut client, mut copier) = (cluster.nodes[0].resp(), cluster.nodes[0].resp());
    let (mut position, _) = changes(&mut client, "$", &[]);
    // A long stream that is new as a whole comes in parts.
    let value = "v".repeat(1_000);
    client.pipeline(&vec![vec!["XADD", "short", "*", "a", &value]; 1_500]).unwrap();
    for line in HISTORY.into_iter().chain(["RENAME short long", "RENAME empty void"]) {
        assert_eq!(call(&mut client, line).error(), None, "{line}");
    }
    expect(&mut copier, "SELECT 1", "+OK");
    loop {
        let reply = call(&mut client, &format!("CHANGES SINCE {position} COMMANDS"));
        let commands = reply.items()[1].items().iter().flat_map(|it| it.items()[3].items());
        let words = |command: &Reply| command.items().iter().map(Reply::text).collect();
        let commands: Vec<Vec<String>> = commands.map(words).collect();
        if commands.is_empty() {
            break;
        }
        assert!(copier.pipeline(&commands).unwrap().iter().all(|reply| reply.error().is_none()));
        position = reply.items()[0].text();
    }
    for key in ["s", "copy", "long", "void"] {
        assert_eq!(described(&mut copier, key), described(&mut client, key), "{key}");
    }
}

#[test]
fn a_script_gets_the_ids_and_times_that_the_log_holds() {
    let _shared = shared();
    let cluster = Cluster::start(3, &[]);
    let mut client = cluster.nodes[0].resp();
    // The loop takes some milliseconds, so the entry has a later time than the script.
    let script = "local id = redis.call('XADD', KEYS[1], '*', 'a', 1) \
                  for _ = 1, 300000 do end redis.call('SET', KEYS[2], id) return id";
    let id = client.call(&["EVAL", script, "2", "s", "last"]).unwrap().text();
    expect(&mut cluster.nodes[2].resp(), "XRANGE s - +", &format!("[[{id} [a 1]]]"));
    assert_eq!(client.get("last"), Some(id));
}

#[test]
fn a_short_request_cannot_copy_gigabytes() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.nodes[0].resp();
    client.call(&["XADD", "s", "1", "a", &"v".repeat(8 << 20)]).unwrap();
    expect(&mut client, "XGROUP CREATE s g 0", "+OK");
    let claimed = call(&mut client, &format!("XCLAIM s g c 0 {}FORCE", "1 ".repeat(10_000)));
    assert_eq!(claimed.items().len(), 8);
    let line = format!("XREADGROUP GROUP g c STREAMS {}{}0", "s ".repeat(1_000), "0 ".repeat(999));
    assert_eq!(call(&mut client, &line).items().len(), 1);
    let name = "g".repeat(513);
    let error = "-ERR name of 513 bytes is longer than 512";
    expect(&mut client, &format!("XGROUP CREATE s {name} 0"), error);
}

#[test]
fn streams_travel_by_export_import_and_dump() {
    let _shared = shared();
    let [source, target] = [(); 2].map(|()| Cluster::start(1, &[]));
    let (mut client, mut copy) = (source.nodes[0].resp(), target.nodes[0].resp());
    let value = [b'\xff'; 1_000];
    client.pipeline(&vec![vec![&b"XADD"[..], b"long", b"*", b"a", &value]; 600]).unwrap();
    let more = ["XGROUP CREATE long g 0", "XREADGROUP GROUP g c STREAMS long >", "EXPIRE long 999"];
    for line in HISTORY.into_iter().chain(more) {
        assert_eq!(call(&mut client, line).error(), None, "{line}");
    }
    let (dir, from, to) =
        (tempfile::tempdir().unwrap(), &source.addresses()[0], &target.addresses()[0]);
    let run = |line: String| {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).current_dir(dir.path());
        let (code, said) = run_to_end(command, SOON);
        assert_eq!(code, Some(0), "{line}: {said}");
    };
    for form in ["json", "resp", "server"] {
        expect(&mut copy, "FLUSHALL", "+OK");
        if form == "server" {
            run(format!("import --to {to} --from-redis {from}"));
        } else {
            run(format!("export --from {from} --form {form} {form}"));
            run(format!("import --to {to} {form}"));
        }
        for key in ["s", "empty", "long"] {
            let [own, copied] = [&mut client, &mut copy].map(|it| described(it, key));
            assert_eq!(without_times(&copied), without_times(&own), "{form}: {key}");
        }
        assert!(call(&mut copy, "TTL long").number().is_some_and(|left| left > 900), "{form}");
    }
    let Reply::Bulk(dumped) = call(&mut client, "DUMP s") else { panic!("DUMP") };
    assert!(copy.call(&[&b"RESTORE"[..], b"s", b"0", &dumped, b"REPLACE"]).unwrap().is_ok());
    let full = "XINFO STREAM s FULL";
    assert_eq!(call(&mut copy, full), call(&mut client, full));
}

/// A server tells only how long an entry has been idle, so a copy of the time is not exact.
fn without_times(described: &str) -> Vec<&str> {
    described.split(' ').filter(|word| !word.starts_with(':') || word.len() < 13).collect()
}

/// Each poll, with a consumer that has one pending entry and another consumer that has none.
const EMPTY_POLLS: [&str; 14] = [
    "XREADGROUP GROUP g idle BLOCK 1 STREAMS KEY >",
    "XREADGROUP GROUP g idle BLOCK 1 CLAIM 3600000 STREAMS KEY >",
    "XREADGROUP GROUP g idle BLOCK 1 STREAMS KEY 0",
    "XREADGROUP GROUP g idle STREAMS KEY >",
    "XREADGROUP GROUP g idle STREAMS KEY 0",
    "XAUTOCLAIM KEY g idle 3600000 0",
    "BLPOP NONE 0.001",
    "BLMOVE NONE NONE LEFT LEFT 0.001",
    "LPOP NONE",
    "RPOP NONE 2",
    "RPOPLPUSH NONE NONE",
    "LMPOP 2 NONE NONE LEFT",
    "SPOP NONE 2",
    "ZPOPMIN NONE",
];

#[test]
fn an_empty_poll_has_the_reply_of_its_entry_without_one() {
    let _shared = shared();
    for io in ["poll", "threads"] {
        let groups = Groups::halved([1, 1], &["--io", io]);
        let (key, none) = (groups.key_of(1, "jobs"), groups.key_of(1, "none"));
        let owner = &mut groups.node(1).resp();
        expect(owner, &format!("XGROUP CREATE {key} g $ MKSTREAM"), "+OK");
        expect(owner, &format!("XADD {key} 1-0 job 1"), "1-0");
        call(owner, &format!("XREADGROUP GROUP g busy STREAMS {key} >"));
        let entries = |owner: &mut Resp| owner.info("master_repl_offset").parse::<u64>().unwrap();
        for (group, poll) in [1, 2].into_iter().flat_map(|at| EMPTY_POLLS.map(|poll| (at, poll))) {
            let poll = poll.replace("KEY", &key).replace("NONE", &none);
            let worker = &mut groups.node(group).resp();
            let first = call(worker, &poll);
            // A busy machine takes longer, and each second may bring an entry with the times.
            eventually(&poll, SOON, || {
                let before = entries(owner);
                (0..10).for_each(|_| assert_eq!(call(worker, &poll), first, "{poll}"));
                (entries(owner) - before < 5).then_some(())
            });
        }
    }
}
