# Runs one unit of Redis's test suite against a server that runs already. Prints a line for each test:
# `passed`, `failed`, `foreign` or `skipped`, the test's name and the reason, with tabs between them.
# redis_suite.sh calls it in Redis's source directory:
#
#   tclsh redis_suite.tcl UNIT SECONDS OPTIONS...
#
# SECONDS is the longest wait for one reply; OPTIONS are those of Redis's `runtest`. The tests and their
# procedures are Redis's. `runtest --durable` ends a whole block of tests at the first error between two
# tests, and waits for ever for a reply that does not come. Here the next statement follows.

set unit [lindex $argv 0]
set patience_ms [expr {1000 * [lindex $argv 1]}]
set argv [lrange $argv 2 end]

proc contents {path} {
    set file [open $path]
    set text [read $file]
    close $file
    return $text
}

# The last statement of this file starts the suite. Everything before it is definitions.
set helper [contents tests/test_helper.tcl]
eval [string range $helper 0 [string last "\nif {\$::client} \{" $helper]]

proc report {result name {reason ""}} {
    puts [join [lmap text [list $result $name $reason] { regsub -all {\s+} $text " " }] "\t"]
    flush stdout
}

# Redis's `test` calls this with each result.
proc send_data_packet {_fd status data {_elapsed 0}} {
    switch $status {
        ok { report passed $data }
        ignore {
            # "name: reason" is a test. A reason alone is a block of tests.
            if {![regexp {^(.*): (Tag: .*|Not supported .*|large memory .*)$} $data _ name reason]} {
                set name "(a block of tests)"
                set reason $data
            }
            report skipped $name $reason
        }
        err {
            lassign [lindex $::tests_failed end] name assertion trace
            # An error that is no assertion stands in the first line of the trace.
            set reason [expr {$trace eq "" ? $assertion : [lindex [split $trace "\n"] 0]}]
            report failed [string range $name 0 [string last " in " $name]-1] $reason
            settle
        }
    }
}

# Makes the connection usable after an error, which may leave a transaction open or replies unread. Only a
# connection that cannot be saved is replaced, because later tests may build on its state.
proc settle {} {
    resume
    catch { r client unpause }
    # Several tests lower the limit for a moment.
    catch { r config set maxmemory $::maxmemory }
}
proc resume {} {
    catch {
        r readraw 0
        r deferred 0
        set token "settled [incr ::settled]"
        set reply [r ping $token]
        if {$reply eq "QUEUED"} { r discard; return }
        for {set unread 0} {$unread < 1000} {incr unread} {
            if {$reply eq $token || [lindex $reply 1] eq $token} { return }
            catch { r read } reply
            if {$reply eq "I/O error reading reply"} { break }
        }
    }
    catch { reconnect }
}

# These tests need a second server: a replica, a master, or the target of a migration.
set foreign "replicaof|slaveof|migrate"

# `r` and variables such as `$rd` are clients, and a script calls by `redis.call`.
set uses_foreign [format {(?:\mr\s+|\$\w+\s+|redis\.p?call\(['"])(%s)\M} $foreign]

# These fail on NodeSync by design, and would leave replies behind that fail the rest of their unit.
set spoilers {
    "Timedout read-only scripts can be killed by SCRIPT KILL" "nobody gets BUSY"
    "Timedout read-only scripts can be killed by SCRIPT KILL even when use pcall" "nobody gets BUSY"
    "Timedout script does not cause a false dead client" "nobody gets BUSY"
    "FUNCTION - test function kill" "nobody gets BUSY"
    "FUNCTION - test script kill not working on function" "nobody gets BUSY"
    "FUNCTION - test function kill not working on eval" "nobody gets BUSY"
    "Invalid keys should not be tracked for scripts in NOLOOP mode" "a client hears of its script's writes"
    "Tracking only occurs for scripts when a command calls a read-only command" "keys count as read, not as named"
}

# A test that needs such a command is not run: what it leaves half done would spoil the tests behind it.
rename test run_test
proc test {name code {okpattern undefined} {tags {}}} {
    if {[regexp -nocase $::uses_foreign $code _ command]} {
        report foreign $name "uses [string toupper $command]"
        # The next test relies on an empty database.
        if {[regexp {r flushdb\s*$} $code]} { r flushdb }
    } elseif {[dict exists $::spoilers $name] && [string match *raft_role* [r info all]]} {
        report failed $name "not run: [dict get $::spoilers $name]"
    } else {
        uplevel 1 [list run_test $name $code $okpattern $tags]
    }
}

# Redis's tests of these units run well on a server that runs already, though Redis itself leaves them out.
if {$unit in {unit/info unit/pubsubshard unit/type/hash-field-expire}} {
    rename tags_acceptable all_tags_acceptable
    proc tags_acceptable {tags err_return} {
        upvar $err_return err
        all_tags_acceptable [lsearch -all -inline -not -exact $tags external:skip] err
    }
}

# All blocks of this unit want DEBUG, which only some of their tests call, and then mostly to stop the removal of
# expired fields. The last block starts servers and replicas.
if {$unit eq "unit/type/hash-field-expire"} {
    set ::denytags [lsearch -all -inline -not -exact $::denytags needs:debug]
    rename start_server start_any_server
    proc start_server {options code} {
        if {[string match *appendonly* $code]} { return [report skipped "(a block of tests)" "needs replicas and an AOF"] }
        uplevel 1 [list start_any_server $options $code]
    }
}

# Evaluates a script at `level`, one statement after the other: an error costs its own statement alone.
proc run_statements {level script} {
    set statement ""
    foreach line [split $script "\n"] {
        append statement $line "\n"
        if {![info complete $statement] || [string index $line end] eq "\\"} { continue }
        if {[catch { uplevel $level $statement } error]} {
            report failed "(between tests) [string range [string trim $statement] 0 60]" $error
            settle
        }
        set statement ""
    }
}

# As in tests/support/server.tcl, but with `run_statements`, and the overrides may fail.
proc run_external_server_test {code overrides} {
    set client [redis $::host $::port 0 $::tls]
    lappend ::servers [dict create host $::host port $::port client $client config [dict create port $::port]]
    if {!$::singledb} { r select 9 }
    if {![info exists ::maxmemory]} { catch { set ::maxmemory [lindex [r config get maxmemory] 1] } }
    r flushall
    catch { r function flush }
    set saved {}
    foreach {name value} $overrides {
        catch {
            dict set saved $name [lindex [r config get $name] 1]
            r config set $name $value
        }
    }
    run_statements "#[expr {[info level] - 2}]" $code
    dict for {name value} $saved { catch { r config set $name $value } }
    catch { [srv 0 client] close }
    set ::servers [lrange $::servers 0 end-1]
}

# The client library calls `read` and `gets`. In its namespace they give up in time. The library takes an
# empty result for the end of the connection: it raises an error, and connects again.
proc ::redis::has_reply {fd} {
    if {[chan pending input $fd] > 0} { return 1 }
    fileevent $fd readable { set ::redis::readable 1 }
    set timer [after $::patience_ms { set ::redis::readable 0 }]
    vwait ::redis::readable
    after cancel $timer
    fileevent $fd readable {}
    return $::redis::readable
}
proc ::redis::read {fd args} {
    if {[has_reply $fd]} { ::read $fd {*}$args }
}
proc ::redis::gets {fd} {
    if {[has_reply $fd]} { ::gets $fd }
}

set ::test_server_fd ""
set ::curfile "tests/$unit.tcl"
run_statements "#0" [contents $::curfile]
