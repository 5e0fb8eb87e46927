"""Checks of the Promela models in `spec/`, and replays of their runs on the real classes.

`spin` builds and runs Spin's verifier. Each model has a test file, and a module that replays its events.
"""
