"""How locks follow and borrow from the application's connection pool."""
