"""The systems under test: their processes, clusters, certificates and networks."""
