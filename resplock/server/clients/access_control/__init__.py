"""Who a connection is logged in as, and what that user may do. `resplock.acl` evaluates the rules.

startup_gate  restricts clients until a restarted node has the current ACL users
latest_users  the newest known users, applied or not
auth          ACL users and authentication
access        per-user permission and limit checks
user_quotas   per-user quotas on locks and waiters
rate_limit    per-second rate limiter
"""
