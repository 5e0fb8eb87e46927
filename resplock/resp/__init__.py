"""The RESP protocol: parse client bytes into typed operations, and encode the results as replies.

Pure. The modules, in the order in which a command passes through them:

    parser.py             splits bytes into commands, within fixed limits
      oversized.py        the placeholder for a command that exceeds those limits
    commands/             the command table: one declaration per command, looked up with `find`
      suggestions.py      suggests a LOCK.* or RAFT.* command for a mistyped name
    command.py            the `Command` declaration type and its derived properties
      page_parser.py      parses a declaration's page (its documentation, in the style of the Redis manual)
      syntax_parser.py    parses the page's syntax line into arguments
      arguments.py        argument types
      flags.py            command flags
      reply_schemas.py    reply schemas of the LOCK commands
      history_schemas.py  reply schemas of LOCK.HISTORY and LOCK.WAITS
      error_codes.py      error codes
    binder.py             builds the binders, which turn argv into an Operation, Query or LocalCall
      readers.py          the parts of a binder, one for each kind of argument
      validation.py       the errors for invalid arguments
      local_call.py       a bound node-local command
    replies.py            encodes results and values as RESP2 or RESP3
      quoting.py          quotes client bytes in error messages
      limit_errors.py     recognizes and explains the errors for resplock's own limits
      error_texts.py      the client-facing wording of the state machine's errors
    events.py             the Pub/Sub messages for lock events
    introspection.py      COMMAND, COMMAND DOCS and HELP
    keys.py               extracts a command's keys
    access.py             the command table for ACL rules, and the keys and channels that a command accesses
    connection_changes.py the commands that only change their own connection
    redaction.py          removes passwords from commands before they are logged
    reference.py          generates docs/reference.md from the command table

This package executes no commands other than introspection: `state` executes operations and queries, and
`server` executes calls (node-local commands).
"""
