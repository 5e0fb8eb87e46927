"""Handlers for the string and generic key commands.

Pure.

    key_commands     the combined handlers of the modules below
    key_values       a key as a lock: lookup, and changes to its value, deadline and holders
    strings          SET, INCR, APPEND and other writes to a string
    key_deletion     DEL, GETDEL, DELIFEQ
    key_copies       RENAME, COPY, MOVE, RESTORE, and the destination of the *STORE commands
    key_expiry       EXPIRE, GETEX, PERSIST
    key_reads        GET, EXISTS, TYPE, TTL, DUMP
"""
