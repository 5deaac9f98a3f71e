-- Fills the globals of scripts with the library of Lua 5.1, made from parts of Luau's.
--
-- `globals` arrives with the functions of Redis in it. `native` holds helpers in Rust. Everything
-- else that a script gets is named here, so nothing that Luau adds in a new version slips in.
-- The result is the handler for errors that a script does not catch.
local globals, native = ...

-- A global in this file is one of Luau's own. Scripts cannot reach those: as in a current Redis,
-- they have neither `getfenv` nor `setfenv`.
local find, format, gmatch, gsub = string.find, string.format, string.gmatch, string.gsub
local byte, match, rep, sub = string.byte, string.match, string.rep, string.sub
local concat, sort = table.concat, table.sort
local create, resume, info = coroutine.create, coroutine.resume, debug.info

local function take(target, source, names)
    for name in gmatch(names, "%S+") do
        target[name] = assert(source[name], name)
    end
    return target
end

take(globals, _G, [[assert error gcinfo getmetatable ipairs next pairs rawequal rawget rawset
    select setmetatable tonumber type]])
take(globals.math, math, [[abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge
    ldexp log log10 max min modf pi pow rad sin sinh sqrt tan tanh]])
globals.coroutine = take({}, coroutine, "create running status yield")
globals.string = take({}, string, "char")
globals.table = take({}, table, "getn insert maxn remove")
globals.math.mod = math.fmod
globals.server = globals.redis
globals._G = globals
globals._VERSION = "Lua 5.1"

---- Errors ----

-- Returns the innermost line of a script on the stack, unless a protected call is nearer.
local function place()
    for level = 2, 20 do
        local source, line, callee = info(level, "slf")
        if not source or callee == xpcall then
            return nil
        elseif source ~= "[C]" and source ~= "prelude" then
            return source .. ":" .. line
        end
    end
end

-- Running out of memory ends the run, wherever it is caught.
local function check_memory(problem)
    if problem == native.OUT_OF_MEMORY then
        native.abort_for_memory()
    end
end

-- Gives an error the form that it has in Redis.
local function mend(problem)
    check_memory(problem)
    if type(problem) ~= "string" then
        return problem
    end
    -- The line of a wrapper in this file means nothing to the author of the script.
    local start = match(problem, "^prelude:%d+: ()")
    if start then
        local where = place()
        problem = (if where then where .. ": " else "") .. sub(problem, start)
    end
    local tail = "ttempt to modify a readonly table"
    if sub(problem, -#tail - 1) == "a" .. tail then
        problem = sub(problem, 1, -#tail - 2) .. "A" .. tail
    end
    return problem
end

local function after_xpcall(has_returned, ...)
    if not has_returned then
        check_memory((...))
    end
    return has_returned, ...
end

local function after_pcall(has_returned, ...)
    if has_returned then
        return true, ...
    end
    local problem = ...
    check_memory(problem)
    -- Before Redis 7 a failed command raised a string, and `pcall` still returns one.
    if type(problem) == "table" and type(problem.err) == "string" then
        return false, problem.err
    end
    return false, problem
end

function globals.pcall(callee, ...)
    return after_pcall(xpcall(callee, mend, ...))
end

function globals.xpcall(callee, handler)
    return after_xpcall(xpcall(callee, function(problem)
        -- The handler may be the one that runs out of memory.
        return (select(2, after_xpcall(xpcall(handler, mend, mend(problem)))))
    end))
end

local function after_resume(has_returned, ...)
    if has_returned then
        return true, ...
    end
    return false, mend((...))
end

function globals.coroutine.resume(thread, ...)
    return after_resume(resume(thread, ...))
end

local function after_wrapped(has_returned, ...)
    if not has_returned then
        error(mend((...)), 0)
    end
    return ...
end

function globals.coroutine.wrap(body)
    local thread = create(body)
    return function(...)
        return after_wrapped(resume(thread, ...))
    end
end

---- Numbers as text: Lua 5.1 prints 14 digits, and Luau as many as the number needs ----

local function prints_differently(value)
    return type(value) == "number" and not (value % 1 == 0 and -1e14 < value and value < 1e14)
end

local function to_text(value)
    return if prints_differently(value) then format("%.14g", value) else tostring(value)
end

local function coerce(value)
    return if prints_differently(value) then to_text(value) else value
end

globals.tostring = to_text

for name, change in take({}, string, "len lower reverse upper") do
    globals.string[name] = function(subject)
        return change(if type(subject) == "number" then to_text(subject) else subject)
    end
end

function globals.string.rep(subject, count)
    subject = if type(subject) == "number" then to_text(subject) else subject
    local length = if type(subject) == "string" then #subject * (tonumber(count) or 0) else 0
    if length >= native.LONG_STRING_BYTES then
        native.probe_string(length)
    end
    return rep(subject, count)
end

function globals.string.format(pattern, ...)
    local count, values, needs_mending = select("#", ...), { ... }, false
    for index = 1, count do
        needs_mending = needs_mending or prints_differently(values[index])
    end
    if needs_mending and type(pattern) == "string" then
        local index = 0
        for kind in gmatch(pattern, "%%[-+ #%d.]*(.)") do
            index += if kind == "%" then 0 else 1
            if kind == "s" or kind == "q" then
                values[index] = coerce(values[index])
            end
        end
    end
    return format(pattern, unpack(values, 1, count))
end

-- `table.clone` refuses a table whose metatable is protected.
local function copy_of(list)
    local copy = {}
    for key, value in next, list do
        copy[key] = value
    end
    return copy
end

function globals.table.concat(list, separator, first, last)
    local copy = nil
    if type(list) == "table" then
        -- Only the part that is asked for: a script may join a long list piece by piece.
        for index = (tonumber(first) or 1) // 1, tonumber(last) or rawlen(list) do
            local value = rawget(list, index)
            if value == nil then
                break
            elseif prints_differently(value) then
                copy = copy or copy_of(list)
                copy[index] = to_text(value)
            end
        end
    end
    return concat(copy or list, coerce(separator), first, last)
end

---- Positions in strings: Lua 5.1 has 64 bits for them, and Luau 32 ----

local POSITION_MAX = 2 ^ 31 - 1

-- No string is longer than POSITION_MAX. Beyond 64 bits C gives the lowest integer, as on x86.
local function position(value)
    local number = tonumber(value)
    if not number or math.abs(number) <= POSITION_MAX then
        return value
    end
    return if 0 < number and number < 2 ^ 63 then POSITION_MAX else -POSITION_MAX
end

for name, cut in { byte = byte, sub = sub } do
    globals.string[name] = function(subject, first, last)
        -- Parsers call these for each byte, so the usual case calls nothing else.
        if type(subject) == "string" and type(first) == "number" then
            local to = last or first
            if type(to) == "number" and math.abs(first) + math.abs(to) <= POSITION_MAX then
                return cut(subject, first, last)
            end
        end
        return cut(coerce(subject), position(first), position(last))
    end
end

-- Lua 5.1 moves the start of a search that is beyond the end to the end.
local function start_in(subject, start)
    start = position(start)
    local is_beyond = type(subject) == "string" and (tonumber(start) or 0) > #subject
    return if is_beyond then #subject + 1 else start
end

---- Functions that could compute for hours between two safepoints ----

-- Between two safepoints Luau may compare each byte of the subject with each byte of a `[set]`.
local function check_pattern(subject, pattern)
    local COMPARISONS_MAX = 2 ^ 29
    if type(subject) ~= "string" or type(pattern) ~= "string" then
        return
    elseif #subject * #pattern <= COMPARISONS_MAX then
        return
    end
    -- This is no full reading of the pattern, so a long one counts as a single set.
    local widest = if #pattern > 256 then #pattern else 0
    for set in gmatch(gsub(pattern, "%%.", "__"), "%[%^?.[^%]]*") do
        widest = math.max(widest, #set)
    end
    if #subject * widest > COMPARISONS_MAX then
        error("pattern too complex")
    end
end

function globals.string.find(subject, pattern, start, is_plain)
    subject = if type(subject) == "number" then to_text(subject) else subject
    start = start and start_in(subject, start)
    if type(subject) == "string" and type(pattern) == "string" then
        -- Luau's search for a plain text has no safepoint at all.
        local is_costly = #subject * #pattern > 2 ^ 16
        if is_costly and (is_plain or not find(pattern, "[%^$*+?.([%%-]")) then
            return native.find(subject, pattern, start)
        end
    end
    check_pattern(subject, pattern)
    return find(subject, pattern, start, is_plain)
end

for name, search in { gfind = gmatch, gmatch = gmatch, match = match } do
    globals.string[name] = function(subject, pattern, start)
        subject = if type(subject) == "number" then to_text(subject) else subject
        check_pattern(subject, pattern)
        return search(subject, pattern, start and start_in(subject, start))
    end
end

local function drop_needless_escape(escaped)
    return if find(escaped, "[%d%%]") then nil else escaped
end

function globals.string.gsub(subject, pattern, replacement, count)
    subject = if type(subject) == "number" then to_text(subject) else subject
    check_pattern(subject, pattern)
    -- Lua 5.1 reads `%-` in a replacement as `-`, where Luau raises an error.
    if type(replacement) == "string" and find(replacement, "%%[^%d%%]") then
        replacement = gsub(replacement, "%%(.)", drop_needless_escape)
    end
    return gsub(subject, pattern, coerce(replacement), count)
end

local function is_less(left, right)
    return left < right
end

-- Only a comparison written in Lua has a safepoint.
function globals.table.sort(list, order)
    if type(order) == "function" and info(order, "s") == "[C]" then
        return sort(list, function(left, right)
            return order(left, right)
        end)
    end
    return sort(list, if order == nil then is_less else order)
end

function globals.table.foreach(list, visit)
    for key, value in next, list do
        local result = visit(key, value)
        if result ~= nil then
            return result
        end
    end
end

function globals.table.foreachi(list, visit)
    for index = 1, #list do
        local result = visit(index, rawget(list, index))
        if result ~= nil then
            return result
        end
    end
end

---- Limits ----

-- Luau allows a million results. Dramatiq probes for this limit with ever larger tables, and must
-- meet it before it meets the bound of memory, which it cannot catch.
function globals.unpack(list, first, last)
    local RESULTS_MAX = 7999
    if type(list) == "table" then
        if (tonumber(last) or rawlen(list)) - (tonumber(first) or 1) >= RESULTS_MAX then
            error("too many results to unpack")
        end
    end
    return unpack(list, first, last)
end

---- Code ----

function globals.loadstring(text, name)
    return native.load(text, name)
end

function globals.load(read, name)
    local pieces = {}
    for piece in read do
        if piece == "" then
            break
        end
        pieces[#pieces + 1] = piece
    end
    return native.load(concat(pieces), name or "=(load)")
end

-- No bytecode can be loaded, so a script gets only the signature, which `loadstring` refuses.
function globals.string.dump()
    return "\27Lua"
end

---- Nothing that outlives a run can be changed ----

local freeze = table.freeze

setmetatable(globals, freeze({
    __index = function(_, name)
        -- It fills `arg`. Here it is found from every environment, and no list of globals has it.
        if name == native.PACK then
            return table.pack
        end
        error("Script attempted to access nonexistent global variable '" .. to_text(name) .. "'")
    end,
}))
getmetatable("").__index = globals.string
freeze(getmetatable(""))
for _, value in next, globals do
    if type(value) == "table" and not table.isfrozen(value) then
        freeze(value)
    end
end

return function(problem)
    problem = mend(problem)
    if type(problem) ~= "table" then
        return { text = "ERR " .. to_text(problem), place = place() }
    end
    local text = rawget(problem, "err")
    return { text = if type(text) == "string" then text else "ERR unknown error", place = place() }
end
