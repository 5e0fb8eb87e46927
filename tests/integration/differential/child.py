"""Run a program on this process's build. See `comparing`."""

import hashlib
import sys
import traceback
from importlib import import_module

import resplock.raft.core
import resplock.resp.parser
import resplock.script.compiler
import resplock.state.table

MODULES = (
    resplock.raft.core,
    resplock.resp.parser,
    resplock.script.compiler,
    resplock.state.table,
)


def main(form: str, program: str, seeds: range, is_shown: bool) -> None:
    """Print one line per seed, or each seed's full output. Exit with status 1 if a seed failed."""
    for module in MODULES:
        assert module.__file__.endswith(".py") == (form == "sources"), module.__file__
    run = import_module(f"tests.integration.differential.{program}").run
    has_failed = False
    for seed in seeds:
        digest = hashlib.blake2b(digest_size=16)
        try:
            for thing in run(seed):
                text = ascii(thing)
                digest.update(text.encode())
                if is_shown:
                    sys.stdout.write(f"{text}\n")
        except Exception as error:  # noqa: BLE001 - the other form may do without it
            has_failed = True
            sys.stderr.write(f"{program}, seed {seed}, {form}:\n{traceback.format_exc()}")
            digest.update(type(error).__name__.encode())
        if not is_shown:
            sys.stdout.write(f"{digest.hexdigest()}\n")
    sys.exit(has_failed)
