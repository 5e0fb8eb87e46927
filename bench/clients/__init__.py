"""The clients and load generators that drive the systems under test."""
