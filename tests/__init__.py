"""The test suite. See README.md for its layout.

It imports the pure-Python build, because tests and mutants patch methods, which the compiled build does not
allow. Servers that the tests start are separate processes, and use the same build as they would for a user.
"""

from pathlib import Path

from resplock import compiled

ROOT = Path(__file__).parents[1]
"""The root of the repository."""

compiled.use_pure_python()
