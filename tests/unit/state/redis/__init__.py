"""The Redis commands of the state machine."""
