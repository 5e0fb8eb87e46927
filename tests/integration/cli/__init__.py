"""The subcommands of `resplock`."""
