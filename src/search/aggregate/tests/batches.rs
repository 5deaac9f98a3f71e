//! Results in batches against whole results.

use nodesync_base::rng::Rng;

use super::*;

/// The memory of a query. All rows of a group would take more.
const BYTES_MAX: usize = 40_000;

const SCHEMA: &str =
    "i SCHEMA n NUMERIC u NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";

/// Documents of very different sizes and with many ties, spread unevenly over some groups.
fn groups(count: usize) -> Vec<Index> {
    let (mut rng, mut documents) = (Rng::new(7), vec![Vec::new(); count]);
    for key in 0..200 {
        let text = "x".repeat([1, 1, 100, 3_000][rng.below(4) as usize]);
        let group = if key < 30 { 0 } else { rng.below(count as u64) as usize };
        let n = rng.below(9);
        documents[group].push(format!(
            "k{key:03} n {n} u {} v {}z t {text}",
            key * 7 % 60,
            key % 10
        ));
    }
    documents.into_iter().map(|lines| index(SCHEMA, lines)).collect()
}

/// The groups of a cluster while a client reads one cursor.
struct Reader<'a> {
    groups: Vec<(Index, Option<Partition>)>,
    line: &'a str,
    bytes_max: usize,
    /// The work of all groups so far.
    work: u64,
}

impl<'a> Reader<'a> {
    fn new(groups: &[Index], line: &'a str) -> Reader<'a> {
        let groups = groups.iter().map(|index| (index.clone(), None)).collect();
        Reader { groups, line, bytes_max: BYTES_MAX, work: 0 }
    }

    fn batch(&mut self, progress: &BatchProgress) -> Result<RowBatch, Error> {
        let (query, aggregation) = parse(&self.groups[0].0, self.line)?;
        let (options, scope, mut shares) = (&Options::default(), &KeyScope::default(), Vec::new());
        for (index, partition) in &mut self.groups {
            let budget = &mut Budget::new(&|| false, self.bytes_max);
            let source = BatchSource { index, query: &query, options, scope };
            let share = match progress.position() {
                Some(position) => aggregation.run_batch(&source, &position, partition, budget)?,
                None => aggregation.run_first_batch(&source, budget)?,
            };
            self.work += budget.work();
            shares.push(PartialBatch::from_bytes(&share.to_bytes()).unwrap());
        }
        aggregation.merge_batch(shares, progress, &mut Budget::new(&|| false, self.bytes_max))
    }

    /// Reads the cursor to its end, three rows at a time.
    fn read_all(&mut self) -> Result<Aggregate, Error> {
        let (mut cursors, mut rows) = (Cursors::new(1, usize::MAX), Vec::new());
        let owner = CursorOwner { user: "ann".into(), index: "i".into() };
        let options = CursorOptions { count: 3, ..CursorOptions::default() };
        let first = self.batch(&BatchProgress::default())?;
        let id = cursors.open_in_batches(first, Vec::new(), options, owner.clone(), 0)?;
        loop {
            while let Some((from, _)) = cursors.missing_batch(id, &owner, None, 0) {
                let batch = self.batch(&cursors.progress(id, &from).unwrap())?;
                // Two connections fetch the same batch.
                let twin =
                    RowBatch { aggregate: batch.aggregate.clone(), next: batch.next.clone() };
                cursors.append(id, &from, batch, 0)?;
                cursors.append(id, &from, twin, 0)?;
            }
            let page = cursors.read(id, &owner, None, 0)?;
            assert!(page.id == 0 || page.aggregate.rows.len() == 3, "a short page: {}", self.line);
            rows.extend(page.aggregate.rows);
            if page.id == 0 {
                return Ok(Aggregate { total: page.aggregate.total, rows });
            }
        }
    }
}

fn read_all(groups: &[Index], line: &str) -> Result<Aggregate, Error> {
    Reader::new(groups, line).read_all()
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
    }
}

#[test]
fn groups_neighbours_and_later_barriers_come_in_batches() {
    let nearest = |rest| format!("*=>[KNN␣90␣@v␣$q␣AS␣d] PARAMS 2 q 3z DIALECT 2 {rest}");
    let counted = |rest| format!("* GROUPBY 2 @u @n REDUCE COUNT 0 AS c {rest}");
    let lines = [
        "* LOAD * SORTBY 1 @n MAX 150 FILTER @n>4".into(),
        "* LOAD * LIMIT 5 150 FILTER @n>4 LIMIT 7 30".into(),
        "* LOAD 1 t GROUPBY 1 @u REDUCE TOLIST 1 t REDUCE AVG 1 n REDUCE FIRST_VALUE 1 t".into(),
        "* APPLY split(format('%s,%s',@n,@u)) AS l GROUPBY 1 @l REDUCE SUM 1 n".into(),
        counted("FILTER @n>2 LIMIT 9 70"),
        counted("SORTBY 2 @c DESC"),
        counted("SORTBY 2 @c DESC LIMIT 3 140"),
        counted("GROUPBY 1 @u REDUCE RANDOM_SAMPLE 2 n 1 REDUCE SUM 1 c AS s SORTBY 1 @s"),
        counted("SORTBY 1 @c MAX 999 GROUPBY 2 @n @u"),
        counted("SORTBY 1 @c MAX 120 FILTER @n>1 LIMIT 0 70 GROUPBY 2 @n @u SORTBY 1 @u MAX 99"),
        "* LOAD 1 t GROUPBY 2 @u @n REDUCE FIRST_VALUE 1 t SORTBY 1 @n LIMIT 2 150".into(),
        nearest("LOAD *"),
        nearest("LOAD * SORTBY 1 @d LIMIT 4 80"),
        nearest("LOAD 1 __key SORTBY 2 @d DESC MAX 99"),
        nearest("GROUPBY 1 @u REDUCE FIRST_VALUE 1 __key"),
    ];
    for groups in [groups(1), groups(3)] {
        for line in &lines {
            let [batched, whole] = [read_all(&groups, line), aggregate(&groups, line)]
                .map(|it| it.unwrap_or_else(|error| panic!("{line}: {error}")).rows);
            assert!(batched == whole, "{line}: {} rows of {}", batched.len(), whole.len());
        }
    }
    let twice = "* LOAD 1 t GROUPBY 2 @u @n REDUCE TOLIST 1 t SORTBY 1 @n MAX 999 GROUPBY 2 @n @u";
    assert_eq!(read_all(&groups(1), twice), Err(Budget::OUT_OF_MEMORY));
}

fn shuffled(count: usize) -> Index {
    index(SCHEMA, (0..count).map(|key| format!("k{key} n {} v {}z", key * 7_919 % count, key % 10)))
}

#[test]
fn the_work_of_a_cursor_is_linear_in_its_rows() {
    let indexes = [shuffled(500), shuffled(4_000)];
    for line in [
        "@n:[0␣inf] LOAD 1 n",
        "* SORTBY 2 @n DESC MAX 9999",
        "@n:[0␣inf] GROUPBY 1 @n REDUCE COUNT 0",
        "* GROUPBY 1 @n REDUCE COUNT 0 AS c SORTBY 1 @c",
        "* GROUPBY 1 @n REDUCE COUNT 0 AS c SORTBY 2 @n DESC MAX 9999",
        "*=>[KNN␣9999␣@v␣$q␣AS␣d] PARAMS 2 q 3z DIALECT 2 SORTBY 1 @d MAX 9999",
    ] {
        let [small, large] = indexes.clone().map(|index| {
            let mut reader = Reader { bytes_max: 500_000, ..Reader::new(&[index], line) };
            reader.read_all().unwrap();
            reader.work
        });
        assert!(large < 12 * small, "{line}: {small} and {large} for eight times the rows");
    }
}

#[test]
fn documents_that_do_not_change_come_once_beside_those_that_do() {
    let mut reader = Reader::new(&[shuffled(300)], "* LOAD 1 __key SORTBY 1 @n MAX 9999");
    let (mut next, mut keys, mut rng) = (Some(BatchProgress::default()), Vec::new(), Rng::new(1));
    while let Some(progress) = next {
        let batch = reader.batch(&progress).unwrap();
        keys.extend(batch.aggregate.rows.into_iter().map(|row| row[0].1.clone()));
        next = batch.next;
        let index = &mut reader.groups[0].0;
        let [gone, new] = [(); 2].map(|()| format!("k{}", rng.below(100)));
        index.remove(gone.as_bytes(), &mut Budget::unlimited()).unwrap();
        index.put(record(&format!("{new} n {}", rng.below(300))), UnixTime(1));
        if progress.batches == 20 {
            // A rebuilt index has other numbers.
            let records: Vec<_> = index.records().cloned().collect();
            *index = Index::new(Arc::clone(index.definition()));
            records.into_iter().rev().for_each(|record| index.put(record, UnixTime(1)));
        }
    }
    for key in (100..300).map(|key| Datum::string(format!("k{key}").as_bytes())) {
        assert_eq!(keys.iter().filter(|it| **it == key).count(), 1, "{key:?}");
    }
}

#[test]
fn a_cursor_without_memory_for_a_batch_returns_its_rows_and_stays() {
    let (groups, mut cursors) = (groups(1), Cursors::new(1, 2_000));
    let owner = CursorOwner { user: "ann".into(), index: "i".into() };
    let first = Reader::new(&groups, "* LOAD 1 n").batch(&BatchProgress::default()).unwrap();
    let (from, options) =
        (first.next.as_ref().unwrap().position().unwrap(), CursorOptions::default());
    let id = cursors.open_in_batches(first, Vec::new(), options, owner.clone(), 0).unwrap();
    let large = || RowBatch { aggregate: aggregate(&groups, "* LOAD 1 n").unwrap(), next: None };
    assert_eq!(cursors.append(id, &from, large(), 0), Ok(false));
    assert_eq!(cursors.read(id, &owner, None, 0).unwrap().id, id);
    assert!(cursors.append(id, &from, large(), 0).is_err());
    assert!(cursors.missing_batch(id, &owner, None, 0).is_some());
}
