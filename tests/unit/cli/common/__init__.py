"""What the subcommands share: connections, units and usage errors."""
