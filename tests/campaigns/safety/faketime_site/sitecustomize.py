"""Replace `time.sleep` in the processes that run under libfaketime. Python imports this module at startup.

It sleeps until an absolute monotonic time. libfaketime 0.9.10 converts that time even if
it does not fake the monotonic clock, and the call fails with EINVAL.
"""

import select
import time


def _sleep(seconds: float) -> None:
    select.select([], [], [], seconds)


time.sleep = _sleep
