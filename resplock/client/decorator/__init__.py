"""The `locked` decorator, and the checks that reject a call that its lock would not protect.

decorators.py      `locked` and `current_lock`
keys.py            computing the key of a call
wrappers.py        following a call's arguments through other decorators
key_stability.py   detecting key text that differs between processes
deferred.py        detecting results that would run after the release
references.py      walking the objects inside a value, for those two checks
client_sources.py  resolving a function or a proxy to its client
"""
