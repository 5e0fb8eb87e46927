"""The LOCK commands: holds, wait queues, cooldowns and retries."""
