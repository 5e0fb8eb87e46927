"""Redis ACLs: parse the rules of ACL SETUSER, and check permissions against them.

Pure. A client's commands are checked by the node that it is connected to. A script's commands are checked by
every replica.

    catalog.py          commands and their ACL categories
    rules.py            parses ACL SETUSER rules into a `User`, and formats a `User` as rules
    permissions.py      checks a user's access to commands, keys and channels
    server_channels.py  further checks for the channels of Sentinel and of lock events
    users_file.py       parses a users file

Except for `server_channels`, decisions and error messages match Redis 7.2 exactly.
"""
