"""Run the pure-Python build of `resplock`, even if the checkout has a current compiled build.

usage: python -m bench.launchers.pure_python serve ...
"""

from resplock import compiled

compiled.use_pure_python()

if __name__ == "__main__":
    from resplock.cli import main

    main()
