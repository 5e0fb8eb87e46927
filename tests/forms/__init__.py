"""The same work on machine code and on the sources: all that comes of it must be equal.

    python -m tests.forms --seeds 500            a campaign; exit status 1 says where the forms part
    python -m tests.forms tables --start 17      one program, from this seed on

A program is a module with a function `run(seed)`, which yields whatever users, other nodes or disks would
see.

    commands     random calls of all commands, from their words to the bytes of the replies
    tables       random logs: at once and in pieces, with snapshots, restores and dry runs meanwhile
    requests     what the parser makes of random bytes, cut anywhere
    scripts      random Lua, with its steps
    clusters     the simulator

`calls` draws the words of commands. `child` runs a program in one form, and `comparing` two of them.
"""
