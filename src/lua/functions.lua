-- Runs the top level of a library of functions, and then one of its functions.
--
-- The top level runs before each call. So the variables of a library are fresh in each run, and a
-- run depends on its inputs alone, at whichever node it is made or repeated.
-- The results are the globals of libraries, and the functions `declare` and `call` below.
local globals = ...
local freeze, match, lower = table.freeze, string.match, string.lower

local FLAGS = { "no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys" }
local NAMED = "argument given to redis.register_function"

-- What `redis.register_function` does at the moment; nil outside of a top level.
local register = nil
local is_declaring = false

local function fail(text)
    error({ err = "ERR " .. text })
end

-- The names in a list of flags, in Redis's order.
local function flags_of(list)
    if type(list) ~= "table" then
        fail("flags argument to redis.register_function must be a table representing function "
            .. "flags")
    end
    local given, flags = {}, {}
    for _, flag in ipairs(list) do
        if type(flag) ~= "string" or not table.find(FLAGS, lower(flag)) then
            fail("unknown flag given")
        end
        given[lower(flag)] = true
    end
    for _, flag in FLAGS do
        flags[#flags + 1] = if given[flag] then flag else nil
    end
    return flags
end

local TYPES = { function_name = "string", description = "string", callback = "function" }

-- Returns name, callback, description and flags from a table of named arguments.
local function named(arguments)
    local given = {}
    for key, value in next, arguments do
        if type(key) ~= "string" then
            fail("named argument key given to redis.register_function is not a string")
        end
        key = lower(key)
        if key == "flags" then
            value = flags_of(value)
        elseif not TYPES[key] then
            fail("unknown " .. NAMED)
        elseif type(value) ~= TYPES[key] then
            fail(key .. " " .. NAMED .. " must be a " .. TYPES[key])
        end
        given[key] = value
    end
    if not given.function_name then
        fail("redis.register_function must get a function name argument")
    elseif not given.callback then
        fail("redis.register_function must get a callback argument")
    end
    return given.function_name, given.callback, given.description, given.flags
end

local function register_function(...)
    local count, first, second = select("#", ...), ...
    if not register then
        fail("redis.register_function can only be called on FUNCTION LOAD command")
    elseif count == 1 and type(first) == "table" then
        return register(named(first))
    elseif count == 1 then
        fail("calling redis.register_function with a single argument is only applicable to Lua "
            .. "table (representing named arguments).")
    elseif count ~= 2 then
        fail("wrong number of arguments to redis.register_function")
    elseif type(first) ~= "string" then
        fail("first argument to redis.register_function must be a string")
    elseif type(second) ~= "function" then
        fail("second argument to redis.register_function must be a function")
    end
    register(first, second)
end

---- As in Redis, a top level sees nothing but a part of `redis` ----

local api = { register_function = register_function }
for name, value in next, globals.redis do
    api[name] = if match(name, "^LOG_") or match(name, "^REDIS_VERSION") then value else nil
end

-- A top level writes to the node's log only when its library is loaded.
function api.log(...)
    if is_declaring or not register then
        globals.redis.log(...)
    end
end

local strict = getmetatable(globals)
freeze(setmetatable(api, strict))
local top_level = freeze(setmetatable({ redis = api, server = api }, strict))

-- A function sees the globals of scripts. Luau's own error would not name what is missing there.
local redis = table.clone(globals.redis)
function redis.register_function()
    error("attempt to call field 'register_function' (a nil value)")
end
local in_function = { redis = freeze(redis), server = redis }
freeze(setmetatable(in_function, freeze({ __index = globals })))

-- No script reaches this metatable: it has no name for the table that holds its globals.
local switch = {}
local environment = freeze(setmetatable({}, switch))

local function run_top_level(library, on_register)
    register, switch.__index = on_register, top_level
    library()
    register, switch.__index = nil, in_function
end

-- Returns name, description and flags of each function of a library.
local function declare(library)
    local functions, is_taken = {}, {}
    is_declaring = true
    run_top_level(library, function(name, _, description, flags)
        if not match(name, "^[A-Za-z0-9_]+$") then
            fail("Library names can only contain letters, numbers, or underscores(_) and must be "
                .. "at least one character long")
        elseif is_taken[lower(name)] then
            fail("Function already exists in the library")
        end
        is_taken[lower(name)] = true
        functions[#functions + 1] = { name, description or false, flags or {} }
    end)
    return functions
end

local function call(library, wanted, keys, arguments)
    local found = nil
    is_declaring = false
    run_top_level(library, function(name, callback)
        found = if name == wanted then callback else found
    end)
    if not found then
        fail("Function not found")
    end
    return found(keys, arguments)
end

return environment, declare, call
