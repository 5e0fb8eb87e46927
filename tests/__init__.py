"""The test suite. It imports the pure-Python build, because tests and mutants patch methods, which the
compiled build does not allow.

Servers that the tests start are separate processes, and use the same build as they would for a user.
"""

from resplock import compiled

compiled.use_pure_python()
