"""The data structures that the state machine is built on."""
