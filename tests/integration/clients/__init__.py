"""Client libraries and Redis's tools."""
