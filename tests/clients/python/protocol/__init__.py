"""The rules for acquiring, renewing, losing and releasing a lock."""
