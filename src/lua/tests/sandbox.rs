//! A script reaches neither the machine nor the next script.

use super::*;

#[test]
fn a_script_has_the_globals_of_redis_and_no_others() {
    let names = |table: &str| {
        let collect = "local names = {} for name in pairs(...) do names[#names + 1] = name end";
        let script = format!("{collect} table.sort(names) return table.concat(names, ' ')");
        Bench::new().show(&script.replace("...", table))
    };
    assert_eq!(
        names("_G"),
        "ARGV KEYS _G _VERSION assert bit cjson cmsgpack collectgarbage coroutine error gcinfo \
         getmetatable ipairs load loadstring math next os pairs pcall rawequal rawget rawset redis \
         select server setmetatable string struct table tonumber tostring type unpack xpcall"
    );
    assert_eq!(names("os"), "clock");
    let missing = "-ERR user_script:1: Script attempted to access nonexistent global variable *";
    check(&[
        ("return require", missing),
        ("return setfenv", missing),
        ("return vector.create(1, 2, 3)", missing),
        ("--!optimize 2\nreturn bit32.band(1)", "-ERR user_script:2: Script attempted *"),
        ("return (pcall(loadstring('return debug')))", "Null"),
        ("return ('').pack", "Null"),
    ]);
}

#[test]
fn every_table_that_outlives_a_run_is_read_only() {
    let walk = "
        local seen, count = {[KEYS] = true, [ARGV] = true}, 0
        local function visit(value)
            if type(value) ~= 'table' or seen[value] then return end
            seen[value], count = true, count + 1
            assert(not pcall(rawset, value, 'new', 1) and not pcall(setmetatable, value, {}))
            visit(getmetatable(value))
            for _, inner in pairs(value) do visit(inner) end
        end
        visit(_G)
        visit(getmetatable(''))
        return count";
    let refused = "-ERR user_script:1: Attempt to modify a readonly table script: *";
    check(&[
        (walk, ":13"),
        ("x = 1", refused),
        ("KEYS = {}", refused),
        ("redis.call = nil", refused),
        ("table.insert(cjson, 1)", "-ERR Attempt to modify a readonly table script: *"),
        ("getmetatable('').__index = {}", refused),
    ]);
}

#[test]
fn inputs_and_settings_start_afresh() {
    check(&[
        ("ARGV[3] = 'x' setmetatable(KEYS, {}) cjson.encode_max_depth(1) return #ARGV", ":3"),
        ("return {#ARGV, getmetatable(KEYS) == nil, cjson.encode_max_depth()}", "[:2, :1, :1000]"),
    ]);
}

#[test]
fn bytecode_is_never_loaded() {
    let bytecode = super::super::source::compile(b"return 1").unwrap();
    let escaped: String = bytecode.iter().map(|byte| format!("\\{byte:03}")).collect();
    check(&[
        (&format!("return type((loadstring('{escaped}')))"), "nil"),
        ("return type((loadstring(string.dump(type))))", "nil"),
    ]);
    assert!(Engine::new(MEMORY_BYTES_MAX).compile(&sha(&bytecode), &bytecode).is_err());
}
