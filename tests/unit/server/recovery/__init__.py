"""What a node logs and saves when its state has diverged."""
