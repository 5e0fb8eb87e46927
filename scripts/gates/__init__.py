"""Run the gates of CI, a release or the nightly set. A gate creates .venv, so this needs only Python itself.

catalog.py   the gates, in order, and the skips that they may report
checkout.py  the commit under test, and the seed of its campaigns
reports.py   reads the JUnit reports of a gate's pytest runs
runner.py    runs gates, and keeps their logs and results
"""
