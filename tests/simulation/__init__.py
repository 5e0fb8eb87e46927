"""The real code in virtual time: random seeds, exhaustive searches, and replays of formal models."""
