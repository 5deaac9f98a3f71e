//! A strong query sees a transaction across groups whole, and neither starves the other.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use super::{ask, expect};
use crate::common::client::Resp;
use crate::common::groups::Groups;
use crate::common::shared;
use crate::indexes::search::{CREATE, found};

const DOCUMENTS: usize = 6;

/// The least number of checks, and of renames of each document.
const TURNS: usize = 12;

/// Renames documents between the groups without a pause. Meanwhile it runs `beside` once, and
/// `check` again and again.
fn amid_renames(groups: &Groups, beside: impl FnOnce() + Send, check: fn(&mut Resp)) {
    let mut readers: Vec<Resp> = groups.nodes().map(|node| node.resp()).collect();
    expect(&mut readers[0], CREATE, "+OK");
    let (is_over, content) = (&AtomicBool::new(false), &AtomicUsize::new(0));
    thread::scope(|scope| {
        let mut writers = Vec::new();
        for n in 0..DOCUMENTS {
            let mut client = groups.nodes().nth(n % readers.len()).unwrap().resp();
            let keys = [1, 2].map(|group| groups.key_of(group, &format!("doc:{n}")));
            expect(&mut client, &format!("HSET {} n {n}", keys[0]), ":1");
            // The script does not name its keys.
            let script = "EVAL return(redis.call('RENAME',ARGV[1],ARGV[2])) 0";
            let command = if n == 0 { script } else { "RENAME" };
            writers.push(scope.spawn(move || {
                for turn in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    let line = format!("{command} {} {}", keys[turn % 2], keys[1 - turn % 2]);
                    expect(&mut client, &line, "+OK");
                    content.fetch_add(usize::from(turn == TURNS), Ordering::Relaxed);
                }
            }));
        }
        let beside = scope.spawn(beside);
        let reader = scope.spawn(move || {
            let (mut turn, nodes) = (0, readers.len());
            while turn < TURNS
                || content.load(Ordering::Relaxed) < DOCUMENTS
                || !beside.is_finished()
            {
                assert!(!writers.iter().any(|it| it.is_finished()), "a writer has failed");
                check(&mut readers[turn % nodes]);
                turn += 1;
            }
        });
        let result = reader.join();
        is_over.store(true, Ordering::Relaxed);
        result.unwrap();
    });
}

fn finds_each_document_once(client: &mut Resp) {
    let keys = found(client, "*");
    let numbers: Vec<usize> = keys.iter().map(|key| key[4..5].parse().unwrap()).collect();
    assert_eq!(numbers, Vec::from_iter(0..DOCUMENTS), "{keys:?}");

    let mut line = "FT.AGGREGATE docs * LOAD 1 n SORTBY 1 @n WITHCURSOR COUNT 4".to_owned();
    let mut rows: Vec<usize> = Vec::new();
    loop {
        let reply = ask(client, &line);
        let [page, id] = reply.items() else { panic!("{reply:?}") };
        for row in &page.items()[1..] {
            rows.push(row.items()[1].text().parse().unwrap());
        }
        match id.number().unwrap() {
            0 => break,
            id => line = format!("FT.CURSOR READ docs {id}"),
        }
    }
    assert_eq!(rows, numbers);
}

#[test]
fn a_document_that_is_renamed_between_groups_is_found_once_at_any_node() {
    let _shared = shared();
    amid_renames(&Groups::halved([3, 1], &[]), || {}, finds_each_document_once);
}

#[test]
fn a_renamed_document_is_found_once_while_slots_move() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &[]);
    let moves = || {
        groups.move_slots(0..=6_000, 2);
        groups.move_slots(10_000..=16_383, 1);
    };
    amid_renames(&groups, moves, finds_each_document_once);
}

#[test]
fn groups_below_level_9_answer_queries_amid_renames() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &["--feature-level=8"]);
    amid_renames(&groups, || {}, |client| drop(found(client, "*")));
}
