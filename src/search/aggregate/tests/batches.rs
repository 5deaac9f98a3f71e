//! Results in batches against whole results.

use super::*;
use crate::rng::Rng;

/// The memory of a query. All rows of a group would take more.
const BYTES_MAX: usize = 40_000;

/// Documents of very different sizes and with many ties, spread unevenly over some groups.
fn groups(count: usize) -> Vec<Index> {
    let (mut rng, mut documents) = (Rng::new(7), vec![Vec::new(); count]);
    for key in 0..200 {
        let text = "x".repeat([1, 1, 100, 3_000][rng.below(4) as usize]);
        let group = if key < 30 { 0 } else { rng.below(count as u64) as usize };
        documents[group].push(format!("k{key:03} n {} t {text}", rng.below(9)));
    }
    documents.into_iter().map(|lines| index("i SCHEMA n NUMERIC", lines)).collect()
}

fn batch(groups: &[Index], line: &str, from: Option<&BatchPosition>) -> Result<RowBatch, Error> {
    let (query, aggregation) = parse(&groups[0], line)?;
    let mut shares = Vec::new();
    for index in groups {
        let budget = &mut Budget::new(&|| false, BYTES_MAX);
        let matches = index.find(&query, &Options::default(), &KeyScope::default(), budget)?;
        let share = aggregation.run_batch(&matches, from, budget)?;
        shares.push(PartialBatch::from_bytes(&share.to_bytes()).unwrap());
    }
    aggregation.merge_batch(shares, from, &mut Budget::new(&|| false, BYTES_MAX))
}

/// Reads a cursor to its end, three rows at a time.
fn read_all(groups: &[Index], line: &str) -> Result<Aggregate, Error> {
    let (mut cursors, mut rows) = (Cursors::new(1, usize::MAX), Vec::new());
    let owner = CursorOwner { user: "ann".into(), index: "i".into() };
    let options = CursorOptions { count: 3, ..CursorOptions::default() };
    let first = batch(groups, line, None)?;
    let id = cursors.open_in_batches(first, Vec::new(), options, owner.clone(), 0)?;
    loop {
        while let Some((from, _)) = cursors.missing_batch(id, &owner, None, 0) {
            // Two connections fetch the same batch.
            for _ in 0..2 {
                cursors.append(id, &from, batch(groups, line, Some(&from))?, 0)?;
            }
        }
        let page = cursors.read(id, &owner, None, 0)?;
        assert!(page.id == 0 || page.aggregate.rows.len() == 3, "a short page of {line}");
        rows.extend(page.aggregate.rows);
        if page.id == 0 {
            return Ok(Aggregate { total: page.aggregate.total, rows });
        }
    }
}

#[test]
fn batches_add_up_to_the_whole_result() {
    for groups in [groups(1), groups(3)] {
        for pipeline in [
            "",
            " LIMIT 0 0",
            " LIMIT 0 2",
            " LIMIT 50 101",
            " LIMIT 500 1",
            " FILTER @n>6",
            " APPLY upper(@t) AS u",
            " SORTBY 2 @n DESC MAX 1000",
            " SORTBY 2 @t @n LIMIT 20 70 APPLY @n*2 AS m",
            " APPLY @t*2 AS wrong",
        ] {
            let line = format!("* LOAD 3 __key n t{pipeline}");
            let [batched, whole] = [read_all(&groups, &line), aggregate(&groups, &line)];
            assert!(batched == whole, "{line}: {:?}", batched.map(|it| (it.total, it.rows.len())));
        }
        let line = "* LOAD * SORTBY 1 @n MAX 150 FILTER @n>4";
        assert!(read_all(&groups, line).unwrap().rows == aggregate(&groups, line).unwrap().rows);
        assert_eq!(read_all(&groups, "* GROUPBY 1 @n"), Err(Budget::OUT_OF_MEMORY));
    }
}

#[test]
fn a_cursor_without_room_for_a_batch_returns_its_rows_and_stays() {
    let (groups, mut cursors) = (groups(1), Cursors::new(1, 2_000));
    let owner = CursorOwner { user: "ann".into(), index: "i".into() };
    let first = batch(&groups, "* LOAD 1 n", None).unwrap();
    let (from, options) = (first.next.clone().unwrap(), CursorOptions::default());
    let id = cursors.open_in_batches(first, Vec::new(), options, owner.clone(), 0).unwrap();
    let large = || RowBatch { aggregate: aggregate(&groups, "* LOAD 1 n").unwrap(), next: None };
    assert_eq!(cursors.append(id, &from, large(), 0), Ok(false));
    assert_eq!(cursors.read(id, &owner, None, 0).unwrap().id, id);
    assert!(cursors.append(id, &from, large(), 0).is_err());
    assert!(cursors.missing_batch(id, &owner, None, 0).is_some());
}
