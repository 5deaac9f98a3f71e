//! The memory and the time of an aggregation.

use super::*;
use crate::aggregate::clauses::{CLAUSES_MAX, EXPRESSIONS_LEN_MAX, PROPERTIES_MAX};

fn numbers(count: u32) -> Index {
    index("i SCHEMA n NUMERIC", (0..count).map(|n| format!("k{n:05} n {}", count - n)))
}

#[test]
fn reducers_and_windows_hold_no_row_for_each_document() {
    let index = numbers(5000);
    let fits = |line| partial(&index, line, &mut Budget::new(&|| false, 8000)).is_ok();
    assert!(fits("* GROUPBY 0 REDUCE COUNT 0 REDUCE SUM 1 n REDUCE STDDEV 1 n REDUCE MAX 1 n"));
    assert!(fits("* GROUPBY 0 REDUCE FIRST_VALUE 3 n BY n REDUCE RANDOM_SAMPLE 2 n 10"));
    assert!(fits("* LOAD * APPLY @n*2 AS m SORTBY 1 @m"));
    assert!(fits("* LOAD * LIMIT 0 10"));
    for line in ["* LOAD *", "* GROUPBY 1 @n", "* GROUPBY 0 REDUCE TOLIST 1 n"] {
        assert!(!fits(line), "{line}");
    }
    // More rows than are sorted at once.
    let all = aggregate(&[index], "* SORTBY 1 @n MAX 5000").unwrap();
    assert!(all.rows.iter().zip(1..).all(|(row, n)| row[0].1 == Datum::Number(f64::from(n))));
}

#[test]
fn a_pipeline_that_multiplies_its_data_meets_the_budget() {
    let index = numbers(1);
    let doubling = format!("* APPLY 'aaaa' AS s{}", " APPLY format('%s%s',@s,@s) AS s".repeat(20));
    let error = partial(&index, &doubling, &mut Budget::new(&|| false, 1 << 16)).unwrap_err();
    assert!(error.0.starts_with("OOM"), "{error}");
    let product = |count: usize| {
        let lists: String = (0..count).map(|n| format!(" APPLY split('a,a,a') AS l{n}")).collect();
        let names: String = (0..count).map(|n| format!(" @l{n}")).collect();
        let line = format!("*{lists} GROUPBY {count}{names}");
        partial(&index, &line, &mut Budget::new(&|| true, usize::MAX)).unwrap_err().to_string()
    };
    assert_eq!(product(19), Budget::TIMED_OUT);
    assert!(product(60).contains("too many groups"));
}

#[test]
fn clauses_and_properties_have_limits() {
    let groups = [numbers(1)];
    let nesting = |count| format!("*{}", " GROUPBY 0 REDUCE TOLIST 1 n AS n".repeat(count));
    assert_eq!(aggregate(&groups, &nesting(CLAUSES_MAX)).unwrap().total, 1);
    assert!(shown(aggregate(&groups, &nesting(CLAUSES_MAX + 1))).contains("at most 100"));
    let loading =
        |count| (0..count).fold(format!("* LOAD {count}"), |it, n| it + &format!(" f{n}"));
    assert_eq!(aggregate(&groups, &loading(PROPERTIES_MAX)).unwrap().total, 1);
    assert!(shown(aggregate(&groups, &loading(PROPERTIES_MAX + 1))).contains("at most 2048"));
    let quarter = format!(" FILTER '{}'", "a".repeat(EXPRESSIONS_LEN_MAX / 4 - 2));
    assert_eq!(aggregate(&groups, &format!("*{}", quarter.repeat(4))).unwrap().total, 1);
    let longer = format!("*{} FILTER 1", quarter.repeat(4));
    assert!(shown(aggregate(&groups, &longer)).contains("bytes together"));
}
