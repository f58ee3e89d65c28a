//! The text below the flags of `run`. In the man page, each block of it becomes a section.

pub const MORE: &str = "\
Example: redquorum run --prefix locks:billing: --schedule @daily bill -- ./bill
--help has the rest: semaphores, readers, signals, TLS and exit codes.";

pub const TRAILER: &str = "\
Examples:
  export REDQUORUM_PREFIX=locks:billing:
  redquorum run backup -- tar czf /backup/data.tgz /data
  redquorum run --wait 0 billing -- ./billing.sh          # not twice at a time
  redquorum run --wait forever leader -- ./serve.sh       # stand by
  redquorum run --schedule @daily bill -- ./bill.sh       # once a day
  redquorum run --fenced job -- sh -c 'curl -H \"X-Fence: $REDQUORUM_FENCING_TOKEN\" …'

Signals:
  HUP, INT, QUIT, TERM, USR1, USR2, TSTP, CONT and WINCH go to the command's process group, and
  TTIN and TTOU to its own process. `run` works as PID 1 of a container, and on Linux under nohup.
  If the command dies of Ctrl-C, `run` releases the lock and dies by the same signal, so that a
  calling script stops too.
  A scheduled job gets the terminal only at its first prompt, so that `run` sees Ctrl-C, and
  records no success. From then on only the command sees Ctrl-C. If it catches that, it must exit
  with an error.
  On Linux, Ctrl-Z suspends `run` too, so nothing renews the lock. Type fg before the lock
  expires, or the command is killed. On other systems, `run` resumes the command at once.

Job control:
  The command has a process group of its own, so that `run` can stop all of it. That has effects:
  - Behind a script's exec, or as the last step of sh -c, setsid forks and exits, so its work goes
    on without the lock. Write setsid --wait, or make setsid an argument of its own, as in
    -- nice setsid ./script. A command with such an argument does not lead its group, so
    kill -- -$$ fails until setsid has run. It gets the terminal only at its first prompt.
  - A prompt under timeout, or in a pipeline, can hang or fail. Use --max-hold instead of timeout,
    and put the pipe inside the command.
  - A scheduled job's prompt hangs under timeout, and fails in openssl enc. Give the answer in a
    file, or run the command under a plain lock.
  - Nobody can answer a prompt in a background job whose shell has ended. On Linux, `run` then
    stops the command, and exits with 71. Run it in the foreground.
  - If make -j runs several calls of `run`, Ctrl-Z suspends only one command. The others work on
    until they are killed. Put make inside one `run`.
  - If a supervisor has a terminal, as with docker run -t, a standby can be suspended for good.
    Leave -t out.
  - After Ctrl-Z under --wait-for-all, the shell may not return. Send CONT to `run` from another
    terminal.

Exit codes: the command's own, 128+n if signal n ended it, and of redquorum:
  75 held by another   69 no quorum   76 lost   79 no attempt left
  124 --max-hold   64 usage   78 wrong set-up, clock or zone   126, 127 not run";
