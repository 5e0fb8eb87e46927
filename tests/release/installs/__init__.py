"""Installation tests: real installers build resplock from a copy of the repository, outside the checkout."""
