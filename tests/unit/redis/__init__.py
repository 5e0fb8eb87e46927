"""DUMP payloads, and the Redis commands that are not supported."""
