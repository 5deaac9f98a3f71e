-- Lets `redis.call` and `redis.pcall` suspend a script. Only a suspendable engine runs this file.
--
-- The script runs in a coroutine that it cannot tell from the main thread.
-- The results are `start`, an `xpcall` that takes its handler first, and `proceed`, which resumes
-- the script. Both return `false, proceed` if the script is suspended.
local globals, native = ...
local running, yield = coroutine.running, coroutine.yield

local main = nil
-- The running coroutine, if each one between it and `main` can pass a suspension on.
local innermost = nil

-- Luau cannot yield from a metamethod, an error handler, or a function that C has called.
local function can_suspend()
    return running() == innermost and coroutine.isyieldable()
end

local function proceed(...)
    local is_alive, has_returned, value = coroutine.resume(main, ...)
    if not is_alive then
        -- As when the handler of `xpcall` fails: the second result is the error.
        return false, has_returned
    end
    return has_returned, value
end

local redis = table.clone(globals.redis)
for name, try in { call = native.try_call, pcall = native.try_pcall } do
    local call_at_once = redis[name]
    redis[name] = function(...)
        if not can_suspend() then
            return call_at_once(...)
        end
        local is_done, reply = try(...)
        while not is_done do
            yield(false, proceed)
            is_done, reply = try(...)
        end
        return reply
    end
end

local coroutines = table.clone(globals.coroutine)

function coroutines.running()
    return if running() == main then nil else running()
end

function coroutines.yield(...)
    if running() == main then
        error("attempt to yield across metamethod/C-call boundary", 0)
    end
    return yield(...)
end

local resume = coroutines.resume

function coroutines.resume(thread, ...)
    if type(thread) ~= "thread" then
        return resume(thread, ...)
    end
    local outer = innermost
    innermost = if can_suspend() then thread else nil
    local results = table.pack(resume(thread, ...))
    -- No script has `proceed`, so this yield is a suspension. Pass it on, up to the engine.
    while rawequal(results[3], proceed) do
        yield(false, proceed)
        results = table.pack(resume(thread))
    end
    innermost = outer
    return unpack(results, 1, results.n)
end

local function after_wrapped(has_returned, ...)
    if not has_returned then
        error((...), 0)
    end
    return ...
end

function coroutines.wrap(body)
    local thread = coroutine.create(body)
    return function(...)
        return after_wrapped(coroutines.resume(thread, ...))
    end
end

local strings = table.clone(globals.string)
local gsub = strings.gsub

-- The captures of a longer subject would take much of the script's memory.
local SUBJECT_BYTES_MAX = 2 ^ 18

-- The matches do not depend on the callback. So this finds them first, and calls it from Lua.
function strings.gsub(subject, pattern, replace, count)
    local is_short = type(subject) == "string" and #subject <= SUBJECT_BYTES_MAX
    if type(replace) ~= "function" or not is_short or not can_suspend() then
        return gsub(subject, pattern, replace, count)
    end
    local captures, width, replacements = {}, 0, {}
    local _, matches = gsub(subject, pattern, function(...)
        width = select("#", ...)
        table.move({ ... }, 1, width, #captures + 1, captures)
    end, count)
    for index = 1, matches do
        local value = replace(unpack(captures, (index - 1) * width + 1, index * width))
        replacements[index] = value or false
        -- The second pass raises its error here, so no later match may have an effect.
        if value and type(value) ~= "string" and type(value) ~= "number" then
            break
        end
    end
    local index = 0
    return gsub(subject, pattern, function()
        index += 1
        return replacements[index]
    end, count)
end

globals.string = table.freeze(strings)
getmetatable("").__index = strings
globals.redis, globals.server = table.freeze(redis), redis
globals.coroutine = table.freeze(coroutines)

local function protected(handler, callee, ...)
    return xpcall(callee, handler, ...)
end

local function start(...)
    main = coroutine.create(protected)
    innermost = main
    return proceed(...)
end

return start, proceed
