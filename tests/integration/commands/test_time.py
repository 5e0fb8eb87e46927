"""The TIME command, beside the clock of scripts."""

import time


def to_ms(reply):
    seconds, microseconds = map(int, reply)
    return seconds * 1000 + microseconds // 1000


def test_deadline_from_time_command_holds_while_script_clock_lags(make_server):
    server = make_server().start()
    script_time = ("EVAL", "return redis.call('TIME')", 0)
    server.call("SET", "kept", "me")  # without keys, the scripts' clock catches up immediately
    server.call(*script_time)
    while (
        time.time() * 1000 - to_ms(server.call(*script_time)) < 1000
    ):  # each outage adds to the lag
        server.kill9()
        server.start().call("INCR", "restarts")

    before_ms = time.time_ns() // 1_000_000
    now_ms = to_ms(server.call("TIME"))
    assert before_ms <= now_ms <= time.time_ns() // 1_000_000
    assert server.call("SET", "job", "first", "NX", "PXAT", now_ms + 60_000) == "OK"
    assert server.call("PEXPIRETIME", "job") >= before_ms + 59_900
