//! A call costs the same however many other scripts and functions are loaded.

use crate::bench::Bench;
use crate::scripted::keeping_interpreter;

/// With the larger number, the compiled scripts exceed the least size of their cache.
const SCRIPT_COUNTS: [usize; 2] = [100, 4_000];

const LIBRARY_COUNTS: [usize; 2] = [20, 500];

/// Checks that the measured requests allocate about as much among many texts as among few.
#[track_caller]
fn assert_constant([few, many]: [u64; 2]) {
    assert!(many <= few + few / 4, "{few} → {many} bytes");
}

#[test]
fn evalsha_compiles_nothing_among_thousands_of_scripts() {
    let padding = "x".repeat(2_000);
    let allocated = |count: usize| {
        let mut bench = Bench::new(1);
        let mut load = |number: usize| {
            let request = format!("SCRIPT LOAD \"local text = '{padding}' return {number}\"");
            let reply = bench.run(&request).unwrap();
            format!("EVALSHA {} 0", reply[5..45].escape_ascii())
        };
        let calls: Vec<String> = (0..count).map(&mut load).collect();
        let some: Vec<String> = calls.into_iter().step_by(count / 50).collect();
        bench.measure(&some.join(" ; ")).unwrap().counts.allocated
    };
    assert_constant(SCRIPT_COUNTS.map(|count| keeping_interpreter(|| allocated(count))));
}

#[test]
fn a_function_and_its_known_library_cost_nothing_for_other_libraries() {
    let load = |number: usize| {
        let code = format!("redis.register_function('f{number}', function() return 1 end)");
        format!("FUNCTION LOAD REPLACE \"#!lua name=l{number}\n{code}\"")
    };
    let allocated = |count: usize| {
        let mut bench = Bench::new(1);
        let all: Vec<String> = (0..count).map(load).collect();
        bench.run(&format!("MULTI ; {} ; EXEC", all.join(" ; "))).unwrap();
        bench.measure(&format!("{} ; FCALL f7 0", load(7))).unwrap().counts.allocated
    };
    assert_constant(LIBRARY_COUNTS.map(|count| keeping_interpreter(|| allocated(count))));
}
