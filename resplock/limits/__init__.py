"""The server's limits, timeouts and cost constants.

    replicated.py  read by `apply`; a released value never changes
    peers.py       enforced on the messages of peers; a released value never changes
    local.py       all others; some that only one module needs are defined in that module

Pure. Import limits from this package, not from its modules, so that tests patch one place. A patch has
no effect on a name that a module has imported, or on a `Final` constant in the compiled (mypyc) build, which
inlines it for speed.

A *step* is a deterministic unit of work; scripts, transactions and glob matching each have their own. A
*turn* is one iteration of the event loop.
"""

from resplock.limits.local import *  # noqa: F403 - the modules contain only constants
from resplock.limits.peers import *  # noqa: F403
from resplock.limits.replicated import *  # noqa: F403
