"""The components of the state machine, each in isolation."""
