"""Benchmarks. The main ones are `compare` (throughput versus Redis), `locks` (client CPU cost) and `scale`
(memory and restart time)."""
