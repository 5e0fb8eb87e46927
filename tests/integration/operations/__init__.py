"""Monitoring, the console, deployment files and the documentation's examples."""
