"""The joining simulator, a separate scenario for cluster formation, --auto-join and restores.

scenario  the operator, the faults and the command line
pods      its machines and network
checks    its invariants (J1 to J10)
mutants   its mutants
"""
