//! The cursors of a node.

use super::*;
use crate::aggregate::cursors::CURSORS_MAX;

fn owner(user: &'static str, index: &'static str) -> CursorOwner {
    CursorOwner { user: user.into(), index: index.into() }
}

/// Opens a cursor over the rows from 0 to 9, which reads two at a time and may idle for 100 ms.
fn open(cursors: &mut Cursors, now_ms: u64) -> Result<CursorRead, Error> {
    let rows = (0..10).map(|n| vec![("n".into(), Datum::Number(f64::from(n)))]).collect();
    let options = CursorOptions { count: 2, idle_ms: 100 };
    cursors.open(Aggregate { total: 10, rows }, options, owner("ann", "i"), now_ms)
}

#[test]
fn reads_return_each_row_once_and_then_the_id_zero() {
    let (mut cursors, ann) = (Cursors::new(1, usize::MAX), owner("ann", "i"));
    let CursorRead { aggregate, id } = open(&mut cursors, 0).unwrap();
    assert_eq!(shown(Ok(aggregate)), "10: n=0; n=1");
    for (count, rows, next) in
        [(None, "n=2; n=3", id), (Some(3), "n=4; n=5; n=6", id), (None, "n=7; n=8; n=9", 0)]
    {
        let read = cursors.read(id, &ann, count, 0).unwrap();
        assert_eq!((shown(Ok(read.aggregate)), read.id), (format!("10: {rows}"), next));
    }
    assert_eq!(cursors.read(id, &ann, None, 0), Err(Error::new("Cursor not found")));
    assert_eq!(cursors.bytes(), 0);
}

#[test]
fn a_cursor_exists_only_for_its_user_its_index_and_its_node() {
    let (mut cursors, ann) = (Cursors::new(1, usize::MAX), owner("ann", "i"));
    let id = open(&mut cursors, 0).unwrap().id;
    for other in [owner("bob", "i"), owner("ann", "j")] {
        assert!(cursors.read(id, &other, None, 0).is_err());
        assert!(cursors.delete(id, &other, 0).is_err());
    }
    let mut elsewhere = Cursors::new(2, usize::MAX);
    open(&mut elsewhere, 0).unwrap();
    assert!(elsewhere.read(id, &ann, None, 0).is_err());
    assert_eq!(cursors.delete(id, &ann, 0), Ok(()));
    assert_eq!(cursors.delete(id, &ann, 0), Err(Error::new("Cursor does not exist")));
}

#[test]
fn each_read_starts_the_idle_time_anew() {
    let (mut cursors, ann) = (Cursors::new(1, usize::MAX), owner("ann", "i"));
    let id = open(&mut cursors, 0).unwrap().id;
    for (now_ms, is_open) in [(99, true), (198, true), (298, false)] {
        assert_eq!(cursors.read(id, &ann, None, now_ms).is_ok(), is_open, "{now_ms}");
    }
}

#[test]
fn number_and_bytes_are_bounded_until_cursors_expire() {
    let mut cursors = Cursors::new(1, usize::MAX);
    (0..CURSORS_MAX).for_each(|_| assert!(open(&mut cursors, 0).is_ok()));
    assert!(open(&mut cursors, 99).unwrap_err().0.starts_with("Too many cursors"));
    assert!(open(&mut cursors, 100).is_ok());
    let mut small = Cursors::new(1, 2 * cursors.bytes());
    assert!(open(&mut small, 0).is_ok() && open(&mut small, 0).is_ok());
    assert!(open(&mut small, 0).unwrap_err().0.starts_with("OOM"));
    small.expire(100);
    assert_eq!((small.owners().len(), small.bytes()), (0, 0));
}
