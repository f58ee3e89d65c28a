//! The launcher: a child process that waits for a go-ahead and then `exec`s the command.
//!
//! Loading a program can take seconds, for example from a sleeping disk, over a network or through
//! a virus scanner. Spawning the launcher first gives `run` and the watchdog a PID to kill during
//! that time, and lets renewal continue.
//!
//! The launcher's stdin is a socket. The go-ahead is a message that passes the command's real
//! stdin. The socket closes on a successful `exec`; otherwise the launcher sends back the `errno`.

use std::ffi::{OsStr, OsString};
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use nix::errno::Errno;
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use rustix::cmsg_space;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

use crate::exit::{Failure, Kind, NOT_FOUND, NOT_RUN, SYSTEM};
use crate::signals::startup;

/// The first argument that makes this executable run as the launcher.
pub const NAME: &str = "launch";

/// The handle through which `run` controls the launcher.
pub struct Launch {
    socket: UnixStream,
    program: OsString,
}

impl Launch {
    /// Spawns the launcher in a new process group. A variable whose value is `None` is removed from
    /// its environment.
    pub fn start(
        command: &[OsString],
        environment: &[(&str, Option<String>)],
    ) -> Result<(Child, Self), Failure> {
        let Some(program) = command.first() else {
            return Err(Failure::usage("no command is given").next("put it after `--`"));
        };
        let mut launcher = self_command();
        launcher.arg(NAME).args(command);
        for (name, value) in environment {
            match value {
                Some(value) => launcher.env(name, value),
                // Remove the variable, because a value inherited from an enclosing `run` would be
                // mistaken for this lock's.
                None => launcher.env_remove(name),
            };
        }
        let started = UnixStream::pair().and_then(|(socket, child_socket)| {
            launcher.stdin(OwnedFd::from(child_socket));
            // As the leader of a group, setsid would fork and exit at once, and leave its work
            // unlocked. Otherwise it makes a group itself, and becomes its command.
            let child = if names_setsid(command) {
                spawn_as_member(&mut launcher)?
            } else {
                spawn_in_new_group(&mut launcher)?
            };
            Ok((child, Self { socket, program: program.clone() }))
        });
        started.map_err(|error| not_run(program, &error))
    }

    /// Passes stdin to the launcher, which makes it execute the command.
    pub fn begin(&self) {
        let input = io::stdin();
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let inputs = [input.as_fd()];
        let mut message = SendAncillaryBuffer::new(&mut space);
        message.push(SendAncillaryMessage::ScmRights(&inputs));
        // This fails if the launcher has died, which the supervisor learns from SIGCHLD.
        let _ = sendmsg(&self.socket, &[IoSlice::new(b"!")], &mut message, SendFlags::empty());
    }

    /// The error from `exec`, if it failed. Call this after the process has exited.
    pub fn failure(&mut self) -> Option<Failure> {
        let mut errno = [0; 4];
        self.socket.read_exact(&mut errno).ok()?;
        Some(not_run(&self.program, &io::Error::from_raw_os_error(i32::from_ne_bytes(errno))))
    }
}

fn not_run(program: &OsStr, error: &io::Error) -> Failure {
    let exhausted = [Errno::EAGAIN, Errno::ENOMEM, Errno::EMFILE, Errno::ENFILE];
    let (code, next) = match error.kind() {
        io::ErrorKind::NotFound
            if program.to_string_lossy().contains([' ', ';', '|', '&', '>']) =>
        {
            (
                NOT_FOUND,
                "no shell reads the command: give each argument separately, or use -- sh -c 'LINE'",
            )
        }
        io::ErrorKind::NotFound => {
            (NOT_FOUND, "check its name and the PATH; a script also needs its interpreter")
        }
        _ if error.raw_os_error().is_some_and(|raw| exhausted.contains(&Errno::from_raw(raw))) => {
            (SYSTEM, "the machine, or `ulimit`, allows no more processes, memory or files")
        }
        _ => (NOT_RUN, "check that it may be executed"),
    };

    Failure::new(
        Kind::NotRun { code },
        format!("{} cannot be run: {error}", program.to_string_lossy()),
    )
    .next(next)
}

/// The launcher's main function. Returns only if it has not replaced itself with the command.
pub fn launch() -> u8 {
    // The command must inherit the signal mask that `run` was started with.
    startup::unblock();
    let _ = job_control_signals().thread_unblock();
    exec_command().unwrap_or(NOT_RUN)
}

fn exec_command() -> io::Result<u8> {
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    // If `run` has died, nothing renews the lock, so the command must not start.
    let Some(input) = receive_stdin(&socket)? else { return Ok(NOT_RUN) };
    rustix::stdio::dup2_stdin(&input)?;
    drop(input);

    let mut argv = std::env::args_os().skip(2);
    let program = argv.next().unwrap_or_default();
    let mut command = Command::new(&program);
    command.args(argv);

    let error = command.exec();
    socket.write_all(&error.raw_os_error().unwrap_or_default().to_ne_bytes())?;
    Ok(NOT_RUN)
}

/// Receives the command's stdin. Returns `None` if the socket was closed instead.
fn receive_stdin(socket: &UnixStream) -> io::Result<Option<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut message = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut message, RecvFlags::empty())?;
    let received = message.drain().find_map(|part| match part {
        RecvAncillaryMessage::ScmRights(mut inputs) => inputs.next(),
        _ => None,
    });
    Ok(received)
}

/// Whether the command may become `setsid`, also behind a program such as `nice`.
///
/// Only whole arguments count. A script that mentions `setsid` may need to lead its group, as for
/// `kill -- -$$`.
pub fn names_setsid(command: &[OsString]) -> bool {
    command.iter().any(|argument| Path::new(argument).ends_with("setsid"))
}

/// Whether `sudo` is to start a `setsid` without options.
pub fn has_plain_setsid_behind_sudo(command: &[OsString]) -> bool {
    let from = |name| move |argument: &&OsString| !Path::new(argument).ends_with(name);
    let mut from_setsid = command.iter().skip_while(from("sudo")).skip_while(from("setsid"));
    from_setsid.nth(1).is_some_and(|next| !next.as_encoded_bytes().starts_with(b"-"))
}

/// Spawns a helper as the leader of a new process group.
pub fn spawn_in_new_group(command: &mut Command) -> io::Result<Child> {
    spawn_in_group(command, 0)
}

/// Spawns a helper in a new process group that it does not lead. An idle launcher founds the group,
/// which outlives it.
fn spawn_as_member(command: &mut Command) -> io::Result<Child> {
    let (_socket, founder_socket) = UnixStream::pair()?;
    let mut founder =
        spawn_in_new_group(self_command().arg(NAME).stdin(OwnedFd::from(founder_socket)))?;

    let child = spawn_in_group(command, founder.id().cast_signed());

    let _ = founder.kill();
    let _ = founder.wait();
    child
}

/// Spawns a helper in `group`, or in a new one if that is 0, with the signals of job control
/// blocked.
///
/// A Ctrl-Z could otherwise suspend the child after it has left this group, and before `exec`. `fg`
/// would miss it, and `spawn` would never return.
fn spawn_in_group(command: &mut Command, group: i32) -> io::Result<Child> {
    let before = job_control_signals().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let child = command.process_group(group).spawn();
    let _ = before.thread_set_mask();
    child
}

fn job_control_signals() -> SigSet {
    [Signal::SIGTSTP, Signal::SIGTTIN, Signal::SIGTTOU].into_iter().collect()
}

/// Returns a `Command` that runs this executable again. If an upgrade has removed the file,
/// `/proc/self/exe` still refers to it.
pub fn self_command() -> Command {
    let paths = [std::env::current_exe().ok(), Some("/proc/self/exe".into())];
    let found = paths.into_iter().flatten().find(|path| path.exists());
    // Without /proc, fall back to argv[0].
    Command::new(
        found.or_else(|| std::env::args_os().next().map(PathBuf::from)).unwrap_or_default(),
    )
}
