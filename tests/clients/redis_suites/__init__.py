"""`make redis-suites`: Redis's own test suites, run against resplock.

runner.py               fetches and runs the suites, and writes skipped_redis_tests.md
adapter.tcl             adapts Redis's test harness to resplock
"""
