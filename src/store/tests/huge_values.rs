//! The reserve for a copy of the longest block follows the values.

use nodesync_commands::{Command, Edit, End, LMove, Pop, Push};

use super::{Writer, apply, set, snapshot_bytes};
use crate::Snapshot;

const MB: usize = 1 << 20;

fn reserve_after(writer: &mut Writer, command: Command<'_>) -> usize {
    apply(writer, command);
    writer.store().copy_reserve() as usize / MB
}

#[test]
fn the_reserve_is_that_of_the_longest_string_or_element() {
    let writer = &mut Writer::new();
    let bytes = vec![7; 17 * MB];
    writer.store().working_memory().set_max(20 * MB);
    assert_eq!(reserve_after(writer, set(b"s", &bytes[MB..])), 16);
    let elements = vec![&bytes[..MB], &bytes];
    let push = Edit::from(Push { elements, end: End::Right, only_existing: false });
    assert_eq!(reserve_after(writer, push.at(b"l")), 17);
    let rotation = LMove { from: (b"l", End::Right), to: (b"l", End::Left) };
    assert_eq!(reserve_after(writer, rotation.into()), 17);
    let snapshot = snapshot_bytes(writer);

    let pop = Edit::from(Pop { end: End::Left, count: None });
    assert_eq!(reserve_after(writer, pop.at(b"l")), 16);
    assert_eq!(reserve_after(writer, set(b"s", b"short")), 0);

    let mut restored = Writer::new();
    drop(restored.restore(Snapshot::read(&mut &snapshot[..]).unwrap()));
    for (working, reserve) in [(20, 17), (40, 0)] {
        restored.store().working_memory().set_max(working * MB);
        assert_eq!(restored.store().copy_reserve() as usize / MB, reserve);
    }
}
