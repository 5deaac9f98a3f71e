//! The deletions that pass the locks of a transaction with a damaged value.

use super::catalog::step;
use super::staged::{DECIDER, destination, id, restored, step_of};
use super::{apply, value};
use crate::commands::Command;
use crate::store::Writer;
use crate::testing::requests::encoded;
use crate::types::groups::{Action, Branch};
use crate::types::{Key, KeyState, Outcome};

fn run(writer: &mut Writer, request: &str) -> Outcome {
    apply(writer, Command::decode_all(&encoded(request)).next().unwrap().unwrap())
}

#[test]
fn only_a_deletion_of_all_connected_keys_passes_a_stalled_transaction_also_after_a_restart() {
    let (mut writer, key) = (destination(), |name: &str| Key::from(name.as_bytes()));
    run(&mut writer, "MSET a 1 b 1 c 1 n 1");
    let state = |key: Key| (key.clone(), KeyState::Present(writer.store().version(&key)));
    let read_set = ["a", "b", "c", "n"].map(key).map(state).into();
    let effects = ["RENAME b c", "INCR a", "INCR n", "RENAME a b"].map(encoded).concat().into();
    let branch = Branch { read_set, effects, allows_oom: false };
    let prepare = Action::Prepare { decider: DECIDER, peers: Vec::new(), branch };
    assert_eq!(step(&mut writer, step_of(id(1), prepare)), Outcome::Done);
    assert!(matches!(run(&mut writer, "DEL a b c"), Outcome::Elsewhere(_)));

    let stall = step_of(id(1), Action::Stall { damaged: vec![key("a")] });
    assert_eq!(step(&mut writer, stall), Outcome::Nil);
    let mut writer = restored(writer.snapshot());
    for request in ["DEL a", "DEL a b", "DEL n", "DEL a b c n", "SET a 2"] {
        assert!(matches!(run(&mut writer, request), Outcome::Elsewhere(_)), "{request}");
    }
    assert_eq!(run(&mut writer, "DEL a b c"), Outcome::Integer(3));
    let finish = step_of(id(1), Action::Finish { is_committed: true });
    assert_eq!(step(&mut writer, finish), Outcome::Done);
    assert_eq!(run(&mut writer, "EXISTS a b c"), Outcome::Integer(0));
    assert_eq!(run(&mut writer, "GET n"), value(b"2"));
}
