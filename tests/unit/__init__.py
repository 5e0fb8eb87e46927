"""Tests of one package or module of `resplock`, which the folders mirror."""
