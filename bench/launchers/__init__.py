"""Programs that run `resplock` in a special way, in place of `python -m resplock`."""
