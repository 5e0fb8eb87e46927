"""Search the real state machine, and judge it by what its clients believe (`tests.framework.beliefs`).

steps         what clients, the network and time can do
alphabets     which steps each search combines
world         takes one step: the state machine, its clients, and the commands in transit
fingerprint   decides which worlds are the same
space         connects these to the search
"""
