"""The linearizability checkers, on scripted, forged and real histories."""
