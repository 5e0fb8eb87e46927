"""The lock classes, as an application uses them."""
