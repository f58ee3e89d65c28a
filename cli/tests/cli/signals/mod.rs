//! A command under `run` sees signals and its terminal as it does without `run`.
//!
//! # Differences from the bare command
//!
//! | Under `run` | Reason |
//! | --- | --- |
//! | The command's children get its signals too, unless you give `--signal-main-only`. So `TSTP` suspends them even if the command handles it | A shell passes no signals on |
//! | `run` can outlive the command, and wait for its children or stop them. It then ignores `TSTP` | They still need the lock |
//! | All of the command's processes get `CONT` after `--signal`, and after a suspension | A suspended process could not finish |
//! | `STOP` suspends only `run`. `KILL` and unlisted signals, such as `ALRM`, act on `run` itself. The watchdog then stops the command in time | `STOP` and `KILL` cannot be caught, and a timer may be meant for `run` |
//! | A signal that was ignored when `run` started is not forwarded. Inside `$(…)`, these are `TSTP`, `TTIN` and `TTOU` | The caller has asked for that, as `nohup` does |
//! | A standby ignores `USR1` and `USR2`. It ignores `TSTP` unless it has a terminal, and `TTIN` and `TTOU` unless it is a background job there | They are meant for a server, and nobody would resume the standby. So do not give a supervisor a terminal, as `docker run -t` does |
//! | Once the command has had the terminal, `TTIN` and `TTOU` return it to the other programs of a pipeline or script, and are not forwarded | Only one process group can use the terminal, and these signals ask for it |
//! | After the command has prompted, a pager can suspend the job until you type `fg`: in a script, or if your shell is dash. Inside `$(…)`, the pager's reads fail once the command has read from the terminal or, under zsh, has changed its settings | The terminal stops the pager until `run` resumes it, and the shell may notice only the stop. Inside `$(…)`, the pager cannot be stopped, so it cannot ask for the terminal |
//! | In a scheduled job, a pipeline or inside `$(…)`, a prompt that catches `TTIN`, as `openssl passwd` does, reads nothing, and what you type goes to the shell | The command is not suspended, so `run` does not learn that it needs the terminal. Put the pipe inside the command |
//! | Inside bash's `$(…)`, a prompt may appear twice | The command gets the terminal at its first read, and some programs then start over |
//! | If the command gets `STOP` while it has a suspended job of its own, or handles Ctrl-Z itself and has the terminal, `run` suspends the job. Resume it with `fg`, since `CONT` to the command misses `run` | That is how `top`, `runuser` and a nested `run` pass them on |
//!
//! # Cases that need another command line
//!
//! The command runs in its own process group, and job control knows only one group for each job.
//! `run --help` has the cases of `setsid` and `timeout`.
//!
//! | Case | What happens | What to do |
//! | --- | --- | --- |
//! | Ctrl-Z while `make -j` has started several calls of `run` | All calls are suspended, but only one of their commands. The others work on, and are killed before their locks expire | Type `fg` in time, or put `make` inside one `run` |
//! | A prompt in the same case | The job is suspended if another command has the terminal | Type `fg` |
//! | A prompt in `sudo redquorum run … \| cat` | `sudo` starts a pipeline in the background, so the job is suspended | Type `fg`, or put the pipe inside the command |
//! | Ctrl-Z under `--wait-for-all`, after the main process has ended | The remaining processes are suspended, but `run` is not. The lock stays held, and the shell does not return | Send `CONT` to `run` from another terminal |
#![cfg(target_os = "linux")]

mod descendants;
mod endings;
mod leftovers;
mod orphans;
mod other_users;
mod own_group;
mod programs;
mod prompts;
mod servers;
mod support;
mod table;
