"""Release gates: the current clients pass the public-API tests of earlier releases."""
