"""What a release promises: its data and programs keep working, and its packages install."""
