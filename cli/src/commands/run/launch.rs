//! The command's process, before it is the command.
//!
//! To load a program may take seconds: from a disk that sleeps, over a network, past a scanner. So the process is there
//! before the command. The lock is extended meanwhile, and tool and watchdog can end the process at any moment.
//!
//! Its standard input is a socket. The command's input comes through it, and is the permission to begin. The socket closes
//! when the command begins. If the command cannot begin, the system's reason comes back.

use std::ffi::{OsStr, OsString};
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};

use nix::errno::Errno;
use rustix::cmsg_space;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};

use crate::exit::{Failure, NOT_FOUND, NOT_RUN, SYSTEM};
use crate::signals::startup;

/// The first argument of the program that makes it such a process.
pub const NAME: &str = "launch";

/// The tool's way to the process.
pub struct Launch {
    socket: UnixStream,
    program: OsString,
}

impl Launch {
    /// Starts the process, in a group of its own.
    pub fn start(
        command: &[OsString],
        environment: &[(&str, Option<String>)],
    ) -> Result<(Child, Self), Failure> {
        let Some(program) = command.first() else {
            return Err(Failure::usage("no command is given").next("put it after `--`"));
        };
        let mut starting = self_command();
        starting.arg(NAME).args(command).process_group(0);
        for (name, value) in environment {
            match value {
                Some(value) => starting.env(name, value),
                // One that comes from another lock would be taken for this one's.
                None => starting.env_remove(name),
            };
        }
        let started = UnixStream::pair().and_then(|(socket, its)| {
            let child = starting.stdin(OwnedFd::from(its)).spawn()?;
            Ok((child, Self { socket, program: program.clone() }))
        });
        started.map_err(|error| not_run(program, &error))
    }

    /// Lets the command begin.
    pub fn begin(&self) {
        let (input, mut space) = (io::stdin(), [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))]);
        let inputs = [input.as_fd()];
        let mut message = SendAncillaryBuffer::new(&mut space);
        message.push(SendAncillaryMessage::ScmRights(&inputs));
        // It fails if the process was ended, which the tool notices anyway.
        let _ = sendmsg(&self.socket, &[IoSlice::new(b"!")], &mut message, SendFlags::empty());
    }

    /// Why the command did not begin, if that is why its process has ended.
    pub fn failure(&mut self) -> Option<Failure> {
        let mut number = [0; 4];
        self.socket.read_exact(&mut number).ok()?;
        Some(not_run(&self.program, &io::Error::from_raw_os_error(i32::from_ne_bytes(number))))
    }
}

fn not_run(program: &OsStr, error: &io::Error) -> Failure {
    let exhausted = [Errno::EAGAIN, Errno::ENOMEM, Errno::EMFILE, Errno::ENFILE];
    let (code, next) = match error.kind() {
        io::ErrorKind::NotFound if program.to_string_lossy().contains([' ', ';', '|', '&', '>']) => {
            (NOT_FOUND, "no shell reads the command: give each argument separately, or use -- sh -c 'LINE'")
        }
        io::ErrorKind::NotFound => {
            (NOT_FOUND, "check its name and the PATH; a script also needs its interpreter")
        }
        _ if error.raw_os_error().is_some_and(|raw| exhausted.contains(&Errno::from_raw(raw))) => {
            (SYSTEM, "the machine, or `ulimit`, allows no more processes, memory or files")
        }
        _ => (NOT_RUN, "check that it may be executed"),
    };
    Failure::new(code, "not_run", format!("{} cannot be run: {error}", program.to_string_lossy())).next(next)
}

/// Waits for the permission, and becomes the command. Returns if there is none, or if the command cannot begin.
pub fn launch() -> u8 {
    // The command should find blocked what the tool found blocked.
    startup::unblock();
    let _ = become_command();
    NOT_RUN
}

fn become_command() -> io::Result<()> {
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    // Without the tool there is no lock.
    let Some(input) = receive(&socket)? else { return Ok(()) };
    rustix::stdio::dup2_stdin(&input)?;
    drop(input);
    let mut words = std::env::args_os().skip(2);
    let error = Command::new(words.next().unwrap_or_default()).args(words).exec();
    socket.write_all(&error.raw_os_error().unwrap_or_default().to_ne_bytes())
}

/// The command's input; nothing if the other end has closed.
fn receive(socket: &UnixStream) -> io::Result<Option<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut message = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut message, RecvFlags::empty())?;
    let received = message.drain().find_map(|part| match part {
        RecvAncillaryMessage::ScmRights(mut inputs) => inputs.next(),
        _ => None,
    });
    Ok(received)
}

/// This program, to be started once more. After an upgrade its path leads nowhere, and the system still has the program.
pub fn self_command() -> Command {
    let paths = [std::env::current_exe().ok(), Some("/proc/self/exe".into())];
    let found = paths.into_iter().flatten().find(|path| path.exists());
    // Without /proc, as it was called.
    Command::new(found.or_else(|| std::env::args_os().next().map(PathBuf::from)).unwrap_or_default())
}
