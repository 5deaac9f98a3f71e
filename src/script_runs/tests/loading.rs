//! Scripts that meet cold values, while the readers work only when a test says so.

use super::bench;
use super::bench::Bench;

/// A node with the cold strings `a` and `b`, and a list with cold pages.
fn cold_bench() -> Bench {
    let mut bench = bench();
    for key in ["a", "b"] {
        bench.write_cold(&format!("SET {key} {}", key.repeat(1_000)));
    }
    let elements = Vec::from_iter((0..2_000).map(|number| format!("{number:030}")));
    bench.write_cold(&format!("RPUSH list {}", elements.join(" ")));
    bench
}

#[test]
fn other_scripts_run_while_a_reader_loads_an_undeclared_key_or_a_page() {
    let element = format!("{:030}", 1_000);
    let search = format!("!LPOS list {element}");
    let cases = [
        ("EVAL redis.call('incr','n')redis.call('get','a')return(redis.call('get','n')) 0", "2"),
        ("!LINDEX list 1000", &element[..]),
        (&search[..], "1000"),
        ("!LSET list 1000 x", "OK"),
    ];
    for (request, reply) in cases {
        let mut bench = cold_bench();
        bench.send(request);
        bench.send("!INCR n");
        assert_eq!(bench.finish().1, "1", "{request}");
        assert_eq!(bench.run_readers(), 1, "{request}");
        assert_eq!(bench.finish().1, reply, "{request}");
    }
}

#[test]
fn a_script_that_has_waited_in_vain_loads_its_value_itself() {
    let mut bench = cold_bench();
    bench.write("RPUSH jobs a b");
    for _ in 0..2 {
        bench.send("EVAL return(redis.call('getrange',redis.call('lpop','jobs'),0,0)) 0");
    }
    assert_eq!((bench.finish().1, bench.run_readers()), (String::new(), 2));
    assert_eq!(bench.finish().1, "a | b");
}
