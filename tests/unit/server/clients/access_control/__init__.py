"""ACL users: their permissions and limits, and when changes take effect."""
