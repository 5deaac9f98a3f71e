//! The deletions that pass the locks of a transaction with a damaged value.

use nodesync_base::types::groups::{Action, Branch};
use nodesync_base::types::{Database, Key, KeyState, Outcome};
use nodesync_commands::{Command, Del, Move};

use super::catalog::step;
use super::staged::{DECIDER, destination, id, restored, step_of};
use super::{apply, value};
use crate::Writer;
use crate::testing::requests::encoded;

fn run(writer: &mut Writer, request: &str) -> Outcome {
    apply(writer, Command::decode_all(&encoded(request)).next().unwrap().unwrap())
}

fn stall(writer: &mut Writer) {
    let stall = Action::Stall { damaged: vec![Key::from(&b"a"[..])] };
    assert_eq!(step(writer, step_of(id(1), stall)), Outcome::Nil);
}

fn finish(writer: &mut Writer) {
    assert_eq!(step(writer, step_of(id(1), Action::Finish { is_committed: true })), Outcome::Done);
}

/// The stored name of `a` in database 1.
fn copy_of_a() -> Vec<u8> {
    Database::all().nth(1).unwrap().qualify(b"a")
}

/// A store whose transaction waits for `a`, which its writes connect with all keys but `n`.
fn stalled() -> Writer {
    let mut writer = destination();
    let to = copy_of_a();
    let copy = Command::from(Move { from: b"a", to: &to, replace: true, copy: true });
    run(&mut writer, "MSET a 1 b 1 c 1 n 1 free 1");
    assert_eq!(apply(&mut writer, copy.clone()), Outcome::Integer(1));
    let state = |key: &[u8]| (Key::from(key), KeyState::Present(writer.store().version(key)));
    let read_set = [&b"a"[..], b"b", b"c", b"n", &to].map(state).into();
    let writes = ["RENAME b c", "INCR a", "INCR n", "RENAME a b"].map(encoded).concat();
    let effects = [copy.to_vec(), writes].concat().into();
    let branch = Branch { read_set, effects, allows_oom: false };
    let prepare = Action::Prepare { decider: DECIDER, peers: Vec::new(), branch };
    assert_eq!(step(&mut writer, step_of(id(1), prepare)), Outcome::Done);
    assert!(matches!(run(&mut writer, "DEL a b c"), Outcome::Elsewhere(_)));
    stall(&mut writer);
    writer
}

#[test]
fn the_lost_keys_of_two_databases_are_deleted_one_by_one_also_across_a_restart() {
    let mut writer = stalled();
    let copy = copy_of_a();
    assert_eq!(run(&mut writer, "DEL a a free"), Outcome::Integer(2));
    let mut writer = restored(writer.snapshot());
    for request in ["DEL n", "DEL a b c n", "SET a 2"] {
        assert!(matches!(run(&mut writer, request), Outcome::Elsewhere(_)), "{request}");
    }
    assert_eq!(run(&mut writer, "DEL a b c"), Outcome::Integer(2));
    assert_eq!(writer.store().groups.locks.lost_keys(id(1)).len(), 4);
    let delete_copy = Command::from(Del { keys: vec![&copy], by: None });
    assert_eq!(apply(&mut writer, delete_copy.clone()), Outcome::Integer(1));
    // This step was proposed before the last DEL.
    stall(&mut writer);
    assert!(writer.store().groups.locks.lost_keys(id(1)).is_empty());
    let (effects, _) = writer.store().groups.locks.read().prepared_effects(id(1)).unwrap();
    assert_eq!(effects, encoded("INCR n"));
    finish(&mut writer);
    assert_eq!(run(&mut writer, "EXISTS a b c free"), Outcome::Integer(0));
    assert_eq!(apply(&mut writer, delete_copy), Outcome::Integer(0));
    assert_eq!(run(&mut writer, "GET n"), value(b"2"));
}

#[test]
fn after_a_repair_the_lost_keys_that_were_not_deleted_have_their_results() {
    let mut writer = stalled();
    assert_eq!(run(&mut writer, "DEL a c"), Outcome::Integer(2));
    finish(&mut writer);
    assert_eq!(run(&mut writer, "EXISTS a c"), Outcome::Integer(0));
    assert_eq!(run(&mut writer, "GET b"), value(b"2"));
}
