"""Run the `resplock` command as `python -m resplock`."""

from resplock.cli import main

if __name__ == "__main__":
    main()
