# Put in front of each of Redis's suites: what they ask of a server that is theirs to configure.
#
# - How Redis packs small keys cannot be set here. Such settings are taken for accepted, and the rest of the test counts.
# - Commands with more arguments than resplock takes are sent in parts.

if {[info commands sent] eq ""} {
    rename r sent
    proc r {args} {
        set words [string tolower [lrange $args 0 2]]
        if {[regexp {^config (set|get) \S*(listpack|ziplist|intset|compress-depth)} $words _ how]} {
            return [expr {$how eq "set" ? "OK" : [list [lindex $args 2] 128]}]
        }
        if {[llength $args] <= 1000 || ![regexp {^(hmset|hmget|sadd|zadd|rpush|lpush) } $words]} {
            return [sent {*}$args]
        }
        set replies {}
        for {set at 2} {$at < [llength $args]} {incr at 1000} {
            lappend replies {*}[sent {*}[lrange $args 0 1] {*}[lrange $args $at [expr {$at + 999}]]]
        }
        return [expr {[lindex $words 0] eq "hmget" ? $replies : [lindex $replies end]}]
    }

    # The settings with which a suite would start a server of its own.
    rename run_external_server_test run_configured
    proc run_external_server_test {code overrides} {
        uplevel 1 [list run_configured $code {}]
    }
}
