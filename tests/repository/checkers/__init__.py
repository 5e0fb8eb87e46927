"""Tests of the checkers: each must detect mutant servers and forged histories, and agree with porcupine."""
