"""The parts of one connection: flow control, reply order, waits and transactions."""
