"""Tables, charts and stored results."""
