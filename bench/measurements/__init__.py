"""Groups of measurements that are part of a larger benchmark."""
