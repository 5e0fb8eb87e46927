"""Run the gates of CI and of a release. This needs only the standard library, since a gate creates .venv.

catalog.py  the gates, in order, and the skips that they may report
inputs.py   the files on which a gate's result depends, and their hash
passes.py   the file that stores the passes of the release check
reports.py  reads the JUnit reports of a gate's pytest runs
runner.py   runs gates, and decides which passes to store
"""
