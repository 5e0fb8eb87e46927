"""Check that three nodes keep their speed and their memory use over ten million lock cycles.

`make bench-endurance` runs this benchmark, which takes 20 to 50 minutes on two cores. It needs Go.

The nodes use TLS and a restricted user, as in docs/production.md, and have the Helm chart's default memory
and disk size. bench/gobench/endurance generates the load, and bench/RESULTS.md describes it.

The exit status is 1 after an election, an error or a lost lock, or if the CPU time per cycle or the memory
use changes by more than 10% after the warm-up.
"""
