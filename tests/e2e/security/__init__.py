"""TLS and ACL users."""
