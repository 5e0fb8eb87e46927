"""The behavior of commands, over real sockets."""
