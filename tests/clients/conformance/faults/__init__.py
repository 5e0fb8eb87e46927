"""The fault matrix: each message of each short scenario, with each fault, judged by what the client believes.

scenarios.py   the short scenarios, which accept any outcome that breaks no promise
story.py       the steps of a scenario, which report the client's events to the belief oracles
mishaps.py     what can happen to one message, and when its late copies arrive
matrix.py      derives the cases from fault-free runs, and runs them
controls.py    released and mutant bugs, which the matrix must find
onclose.py     a client that uses ONCLOSE RELEASE, which no official client does
"""
