"""Compare the lock history with what real clients did, while nodes fail. See ../README.md.

journal.py     what the clients did and saw, as time intervals and possible outcomes
clients.py     the client libraries; adapters/ has those that are not in Python
workload.py    the clients' activities: lock churn, staged waits, and a flood
questions.py   random LOCK.HISTORY and LOCK.WAITS queries
checker.py     compares the answers with the journal
campaign.py    the sequence of activities, faults and questions
service.py     a program with a default client, which freezes while it holds a lock
pauses.py      runs such services on a busy cluster, and compares the overlaps with their journals
mutants.py     incorrect servers that the checker must detect
test_java_libraries.py  late attempts and shortened TTLs of ShedLock and Redisson
"""
