"""The client in whole programs: imports, forks, frameworks and test suites."""
