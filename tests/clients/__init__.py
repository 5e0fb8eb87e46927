"""The official clients, and the Redis clients and lock libraries of third parties."""
