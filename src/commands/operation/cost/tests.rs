//! Estimates for sizes that no test could build.

use nodesync_base::types::{Database, ReplyFormat};

use super::*;
use crate::*;

/// Every key holds a large collection of a million elements of 10 bytes.
struct Million;

impl Sizes for Million {
    fn size(&self, _: &[u8]) -> Size {
        Size { len: 10_000_000, count: 1_000_000, weight: 15_000_000 }
    }

    fn measure(&self, _: &[u8], _: &dyn Fn(&Record) -> u64) -> Option<u64> {
        None
    }

    fn keys(&self) -> u64 {
        1_000
    }
}

fn cost(commands: &[Command<'_>]) -> Cost {
    let encoded: Vec<u8> = commands.iter().flat_map(Command::to_vec).collect();
    Estimate::new(Million).all(&encoded)
}

fn sunionstore(keys: Vec<&'static [u8]>) -> Command<'static> {
    Command::SetAlgebra(SetAlgebra { how: SetOperator::Union, keys, to: Some(b"to") })
}

fn zunionstore(keys: Vec<&'static [u8]>) -> Command<'static> {
    let (how, weights, aggregate) = (SetOperator::Union, Vec::new(), Aggregate::Sum);
    let (to, shown) = (Some(&b"to"[..]), ReplyFormat::Names);
    Command::SortedSetAlgebra(SortedSetAlgebra {
        how,
        keys,
        weights,
        aggregate,
        adds_by_size: true,
        to,
        shown,
    })
}

#[test]
fn the_figures_of_memory_are_part_of_level_8_and_never_change() {
    let push = Edit::Push(Push { elements: vec![b"x"], end: End::Left, only_existing: false });
    let commands = [
        Command::set(b"key", b"value"),
        Command::SetBit(SetBit { key: b"key", offset: 1 << 30, bit: true }),
        Command::EditCollection(EditCollection { key: b"key", edit: push }),
        Command::Move(Move { from: b"from", to: b"to", replace: true, copy: true }),
        sunionstore(vec![b"a", b"b"]),
        zunionstore(vec![b"a", b"b"]),
        Command::Del(Del { keys: vec![b"key"], by: None }),
    ];
    let figures = commands.map(|command| cost(&[command])).map(|it| (it.growth, it.scratch));
    let frozen = [
        (85, 0),
        (124_217_809, 0),
        (101, 0),
        (15_000_079, 0),
        (90_000_079, 96_000_000),
        (180_000_079, 96_000_000),
        (0, 0),
    ];
    assert_eq!(figures, frozen);
    assert_eq!(Kind::ALL.map(|kind| element_bytes(kind, 100)), [149, 200, 200, 378, 149, 149]);
}

#[test]
fn one_pass_over_its_keys_is_never_too_much_work_for_a_command() {
    let keys: Vec<&[u8]> = b"abcdefghijklmnopqrstuvwxyz".chunks(1).collect();
    assert_eq!(cost(&[zunionstore(keys.clone())]).work, COMMAND_WORK_MAX);
    assert!(cost(&[sunionstore(keys.clone()), sunionstore(keys)]).work > COMMAND_WORK_MAX);
}

#[test]
fn a_repeated_key_costs_only_where_its_scores_are_added() {
    assert_eq!(cost(&[sunionstore(vec![b"s"; 1_500])]), cost(&[sunionstore(vec![b"s"])]));
    assert!(cost(&[zunionstore(vec![b"z"; 1_500])]).work > COMMAND_WORK_MAX);
}

#[test]
fn results_that_feed_each_other_never_overflow_the_estimate() {
    let join = |to, keys| Command::SetAlgebra(SetAlgebra { how: SetOperator::Union, keys, to });
    let round = [join(Some(b"a"), vec![b"a", b"b"]), join(Some(b"b"), vec![b"a", b"b"])];
    let commands: Vec<_> = round.iter().cycle().take(200).cloned().collect();
    assert!(cost(&commands).growth > SIZE_MAX);
}

#[test]
fn no_size_is_known_after_swapdb() {
    let swap = Command::SwapDb(SwapDb { databases: [Database(0), Database(1)] });
    assert_eq!(cost(&[swap, sunionstore(vec![b"s"])]).growth, u64::MAX);
}

#[test]
fn a_few_long_members_are_as_much_work_as_many_short_ones() {
    struct LongMembers;
    impl Sizes for LongMembers {
        fn size(&self, _: &[u8]) -> Size {
            Size { len: 100 << 20, count: 100, weight: 300 << 20 }
        }

        fn measure(&self, _: &[u8], _: &dyn Fn(&Record) -> u64) -> Option<u64> {
            None
        }

        fn keys(&self) -> u64 {
            1
        }
    }
    let commands = zunionstore(vec![b"z"]).to_vec().repeat(100);
    assert!(Estimate::new(LongMembers).all(&commands).work > COMMAND_WORK_MAX);
}
