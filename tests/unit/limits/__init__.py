"""Tests of `resplock.limits`: which kind each limit is, how limits relate, and what happens at each one."""
