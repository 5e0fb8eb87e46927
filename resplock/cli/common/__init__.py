"""Options and helpers that all subcommands share.

The client-only package includes these modules, so they import no server code.

    connection.py    options for connecting to a node, with urls.py, target.py and client_certificates.py
    parameters.py    parameter types, and options for secrets
    units.py         durations and sizes with units
    usage.py         sections in --help, `-h`, and suggestions for typos
    secret_files.py  reading passwords from files
    sources.py       where a setting's value came from, for error messages
    messages.py      best-effort progress messages
    command_line.py  hiding secrets from process listings
    imports.py       importing without garbage collections
    prctl.py         Linux prctl(2) calls
"""
