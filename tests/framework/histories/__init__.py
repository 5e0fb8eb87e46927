"""Histories of commands to real servers: the clients that record them, and the linearizability checkers.

load          clients of one server
cluster_load  clients on all nodes of a cluster
history       the history's types, and this project's checker
porcupine     a cross-check with a third-party checker
stories       scripted and random histories, for testing the checkers
"""
