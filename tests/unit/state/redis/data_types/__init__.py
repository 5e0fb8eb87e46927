"""Redis's strings, collections and keyspace commands."""
