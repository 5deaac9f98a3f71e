-- Lets `redis.call` and `redis.pcall` suspend a script. Only a suspendable engine runs this file.
--
-- The script runs in a coroutine that it cannot tell from the main thread.
-- The results are `start`, which stands in for `xpcall`, and `proceed`, which resumes the script.
-- Both return `false, proceed` if the script is suspended.
local globals, native = ...
local running, yield = coroutine.running, coroutine.yield

local main = nil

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
        -- Luau cannot yield from a metamethod, an iterator, or a callback of `sort` or `gsub`. In a
        -- coroutine of the script, the script itself would get the yield.
        if running() ~= main or not coroutine.isyieldable() then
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

globals.redis, globals.server = table.freeze(redis), redis
globals.coroutine = table.freeze(coroutines)

local function protected(...)
    return xpcall(...)
end

local function start(...)
    main = coroutine.create(protected)
    return proceed(...)
end

return start, proceed
