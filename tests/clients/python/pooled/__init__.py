"""How locks follow and check the application's connection pool."""
