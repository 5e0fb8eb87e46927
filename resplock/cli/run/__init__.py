"""resplock run: run a command while holding a lock.

command.py           the options
runner.py            acquiring, renewing and releasing the lock around the command; the guarantees
once_marker.py       success markers for --once
process_tree.py      starting and signaling the command and its descendants, with launch.py and procfs.py
job.py               which processes keep the lock
termination.py       the order of SIGTERM and SIGKILL; guard.py applies it if `resplock run` cannot
signal_forwarder.py  forwarding signals and job-control stops, with signals.py and group_monitor.py

Signals, beyond what docs/run.md says:

- A signal for the whole process group, such as Ctrl-C, has already reached the command, and is not forwarded.
- After SIGTERM, SIGHUP, SIGINT or SIGQUIT, processes that the command leaves behind get SIGTERM, and then
  SIGKILL after --grace, unless the signal was SIGHUP and the command exits with status 0.
- After SIGTSTP, SIGTTIN or SIGTTOU, a command that keeps running, as Sidekiq does, keeps the lock. If it
  stops, `resplock run` stops its descendants and then itself. If the lock is lost by the time the job
  resumes, the command is terminated immediately, and --grace counts from the lock's expiry.
- A fatal signal during the wait for the lock cancels the wait, and the exit status is 128 + N. If no node
  confirms the cancellation within 3 more seconds, a warning says that the lock may stay held for its TTL.
- If `resplock run` gets a SIGINT that kills the command or ends the wait, it releases the lock and then dies
  of SIGINT, so that Ctrl-C also aborts a shell loop.
- After a loss, the lock is free as soon as all processes have exited, or 1 second after the end of --grace if
  the host cannot reach the cluster.

The command inherits the caller's environment, file descriptors, ignored and blocked signals, umask, resource
limits, process group and terminal. These differences from running it directly remain:

- `$!` and `$_` in the caller, and `$PPID` in the command, refer to `resplock run`. On Linux, it has two
  more children, named `pgrp-monitor` and `job-guard`.
- If a signal other than SIGINT kills the command, the caller sees a normal exit with status 128 + N, so a
  shell does not print "Segmentation fault".
- Without --close, the command inherits one extra pipe, at descriptor 10 or above. `resplock run` keeps
  standard error open until it exits.
- SIGPIPE and SIGXFSZ have their default action, even if the caller ignores them, as systemd does for SIGPIPE.
- SIGKILL, SIGSTOP and SIGCHLD are not forwarded. A forwarded signal has `resplock run` as its sender, and no
  `sigqueue` value. SIGTERM, SIGHUP, SIGINT and SIGQUIT are delayed by about 50 ms.
- The command gets a signal twice if a supervisor signals `resplock run` first and the other processes more
  than 50 ms later, or signals both by PID.
- The command does not lead its process group. If it creates its own, as `timeout` does, it gets the job's
  signals but cannot read from the terminal.
- Resource limits and variables such as PYTHONPATH also apply to `resplock run`, which is a Python program. To
  set them for the command only, run `prlimit` or `env` under the lock.
- On systems other than Linux, a signal for the process group reaches the command twice, unless it comes from
  the terminal. In the C locale, the command inherits an LC_CTYPE variable that Python sets.

If standard error is a terminal, it shows failovers and failed renewals, at most one of each per 10 seconds.
Otherwise, a failure that the lock survives prints nothing, so that cron sends no mail.
"""

from resplock.cli.run.command import run

__all__ = ["run"]
