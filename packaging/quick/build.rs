//! Compiles Luau and links it, in place of the build script of mlua-sys.

use std::env;

fn main() {
    // The same stack size as mlua-sys sets.
    let luau = luau0_src::Build::new().set_max_cstack_size(1_000_000).build();
    println!("cargo::rustc-link-search=native={}", luau.lib_dir().display());
    for library in luau.libs() {
        // GNU ld reads these archives before mlua, and would take nothing from them.
        println!("cargo::rustc-link-lib=static:+whole-archive={library}");
    }
    let is_linux = env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux");
    println!("cargo::rustc-link-lib={}", if is_linux { "stdc++" } else { "c++" });
}
