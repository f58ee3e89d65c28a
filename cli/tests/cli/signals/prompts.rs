//! Prompts, pagers and job control, typed into an interactive shell.

use harness::ServerSet;
use nix::sys::signal::{Signal, kill, killpg};

use super::support::{State, interactive_shell, is_idle, state};
use crate::support::*;
use crate::terminal::Terminal;

/// Asks for a password on the terminal without echo, as ssh and psql do, and prints it. In the
/// background, `stty` starts from the settings of the shell's line editor, so it resets them.
const ASK: &str = "echo $PPID > run.pid
stty sane -echo < /dev/tty; echo Password: > /dev/tty
read -r password < /dev/tty; stty echo < /dev/tty
echo \"got [$password]\"";

/// Shows a line of its input, waits for a line from the terminal, and then shows the rest.
const PAGER: &str = "read -r line; echo \"paged $line\" > /dev/tty
read -r key < /dev/tty; echo \"key [$key]\" > /dev/tty; : > paged; cat";

/// Goes on until the pager has read from the terminal.
///
/// A loop that job control may suspend sleeps in a subshell. dash starts a plain command with
/// `vfork`, and a signal before the `exec` suspends only the child. dash would then wait for it,
/// and never count as suspended.
const LINGER: &str = "until [ -e paged ]; do (sleep 0.02); done";

const NESTED: &str = "$RUN --pass-nodes job -- $RUN inner --";

struct Console {
    terminal: Terminal,
    scratch: Scratch,
    cluster: ServerSet,
}

impl Console {
    /// `None` if there is no tmux.
    fn open() -> Option<Self> {
        let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
        for (name, script) in [("ask", ASK), ("pager", PAGER), ("linger", LINGER)] {
            std::fs::write(scratch.path(name), script).expect("write a file");
        }
        let terminal = interactive_shell(&cluster)?;
        terminal
            .enter(&format!("cd {}; set -b; RUN=\"$RQ run --ttl 2m\"", scratch.dir().display()));
        Some(Self { terminal, scratch, cluster })
    }

    #[track_caller]
    fn answer(&self, prompt: &str, line: &str) {
        self.terminal.shows(prompt);
        self.terminal.enter(line);
    }

    /// Types `fg` once the job is suspended, and waits until the process in `run.pid` goes on. A
    /// line that is typed earlier meets the shell's line editor, and never gets its newline.
    #[track_caller]
    fn resume(&self) {
        self.answer("Stopped", "fg; echo ended $?");
        eventually("it is resumed", || state(self.scratch.pid("run.pid")) == State::Running);
    }

    #[track_caller]
    fn assert_ends_well(&self) {
        self.terminal.shows("ended 0");
        assert!(!self.cluster[0].exists("locks:job"));
    }
}

#[test]
fn a_prompt_and_a_pager_share_the_terminal() {
    // The pager reads while the command runs, or just as it exits.
    for command in [". ./ask; . ./linger", ". ./ask"] {
        let Some(console) = Console::open() else { return };
        console.terminal.enter(&format!("$RUN job -- sh -c '{command}' | sh pager; echo ended $?"));

        console.answer("Password:", "secret");
        console.answer("paged got [secret]", "q");

        console.terminal.shows("key [q]");
        console.assert_ends_well();
    }
}

#[test]
fn a_command_can_ask_again_after_the_pager_and_its_password_is_not_echoed() {
    let Some(console) = Console::open() else { return };
    let command = "echo > /dev/tty; stty -echo; echo first; . ./linger; read -r word; stty echo; echo ${#word} letters";
    console.terminal.enter(&format!("$RUN job -- sh -c '{command}' | sh pager; echo ended $?"));

    console.answer("paged first", "q");
    console.answer("key [q]", "secret");

    console.terminal.shows("6 letters");
    console.assert_ends_well();
    assert!(!console.terminal.screen().contains("secret"), "{}", console.terminal.screen());
}

#[test]
fn a_prompt_works_inside_a_command_substitution() {
    let Some(console) = Console::open() else { return };
    console.terminal.enter("output=$($RUN job -- sh ask); echo \"ended $?, $output\"");

    console.answer("Password:", "secret");

    console.terminal.shows("ended 0, got [secret]");
}

/// There the command turns the echo off before it has the terminal, so `run` must not restore what
/// it finds then.
#[test]
fn a_prompt_inside_a_command_substitution_hides_the_password_and_leaves_the_echo_on() {
    let Some(console) = Console::open() else { return };
    console
        .terminal
        .enter("output=$($RUN job -- sh ask > /dev/null; sh pager < ask); echo ended $?");

    console.answer("Password:", "secret");
    console.answer("paged echo", "visible");

    console.assert_ends_well();
    let screen = console.terminal.screen();
    assert!(!screen.contains("secret") && screen.contains("visible\nkey [visible]"), "{screen}");
}

#[test]
fn setting_modes_inside_a_command_substitution_leaves_the_terminal_to_the_pager() {
    for run in ["$RUN job --", NESTED] {
        let Some(console) = Console::open() else { return };
        let command = "stty sane < /dev/tty; echo first; . ./linger";
        console
            .terminal
            .enter(&format!("output=$({run} sh -c '{command}' | sh pager); echo ended $?"));

        console.answer("paged first", "q");

        console.terminal.shows("key [q]");
        console.assert_ends_well();
    }
}

#[test]
fn a_prompt_works_under_nested_calls() {
    for line in [
        format!("output=$({NESTED} sh ask); echo \"ended $?, $output\""),
        format!("{NESTED} sh ask | cat; echo ended $?"),
        "$RUN --pass-nodes job -- sh -c \"$RUN inner -- sh ask; :\" | cat; echo ended $?"
            .to_owned(),
    ] {
        let Some(console) = Console::open() else { return };
        console.terminal.enter(&line);

        console.answer("Password:", "secret");

        console.terminal.shows("got [secret]");
        console.assert_ends_well();
    }
}

#[test]
fn ctrl_z_suspends_nested_calls_until_fg() {
    // The signal comes to the command if that has the terminal, and otherwise to the outer `run`.
    for job in ["sh wait", "sh wait | cat"] {
        let Some(console) = Console::open() else { return };
        std::fs::write(console.scratch.path("wait"), "echo Waiting; read -r line < go")
            .expect("write a file");
        console.terminal.enter(&format!("mkfifo go; {NESTED} {job}"));
        console.terminal.shows("Waiting");

        console.terminal.type_in("C-z");
        console.answer("Stopped", "(echo > go &); fg; echo ended $?");

        console.assert_ends_well();
    }
}

/// As with `$(… | fzf)`.
#[test]
fn a_pager_keeps_the_terminal_inside_a_command_substitution() {
    let Some(console) = Console::open() else { return };
    console
        .terminal
        .enter("output=$($RUN job -- sh -c 'echo first; . ./linger' | sh pager); echo ended $?");

    console.answer("paged first", "q");

    console.terminal.shows("key [q]");
    console.assert_ends_well();
}

/// `run`'s own messages come while the command has the terminal.
#[test]
fn all_programs_of_a_pipeline_can_write_under_tostop() {
    let Some(console) = Console::open() else { return };
    let command = "echo $((1 + 1)) notes >&2; echo first; . ./linger; echo $((1 + 2)) notes >&2";
    console.terminal.enter(&format!(
        "stty tostop; $RUN -vv job -- sh -c '{command}' | sh pager; echo ended $?"
    ));

    console.answer("paged first", "q");

    console.terminal.shows("3 notes");
    console.assert_ends_well();
}

#[test]
fn only_the_commands_output_suspends_a_background_job_under_tostop() {
    let Some(console) = Console::open() else { return };
    console
        .terminal
        .enter("stty tostop; $RUN -v --metrics /dev/tty job -- true & wait $!; echo quiet: $?");
    console.terminal.shows("quiet: 0");
    console.terminal.shows("redquorum_run_held_seconds{");

    console.terminal.enter("clear; $RUN job -- sh -c 'echo $((1 + 1)) notes' &");
    console.answer("Stopped", "fg; echo ended $?");

    console.terminal.shows("2 notes");
    console.assert_ends_well();
}

#[test]
fn a_background_job_that_needs_the_terminal_is_suspended_until_fg() {
    for (job, prompt, result) in [
        ("sh ask", "Password:", "got [word]"),
        (
            "sh -c 'echo $PPID > run.pid; echo first; exec sh linger' | sh pager",
            "paged first",
            "key [word]",
        ),
    ] {
        let Some(console) = Console::open() else { return };
        console.terminal.enter(&format!("$RUN job -- {job} &"));

        console.resume();
        console.answer(prompt, "word");

        console.terminal.shows(result);
        console.assert_ends_well();
    }
}

#[track_caller]
fn assert_ctrl_z_suspends_the_prompt_of(command: &str) {
    for pipe in ["", "| cat"] {
        let Some(console) = Console::open() else { return };
        console.terminal.enter(&format!("$RUN job -- {command} {pipe}"));
        console.terminal.shows("Password:");

        console.terminal.type_in("C-z");
        console.resume();
        console.terminal.enter("secret");

        console.terminal.shows("got [secret]");
        console.assert_ends_well();
    }
}

#[test]
fn ctrl_z_suspends_a_prompt_until_fg() {
    assert_ctrl_z_suspends_the_prompt_of("sh ask");
}

#[test]
fn ctrl_z_suspends_the_prompt_of_a_command_that_leads_no_group() {
    assert_ctrl_z_suspends_the_prompt_of("sh ask setsid");
}

/// The stand-in for `sudo` only runs its arguments.
#[test]
fn setsid_behind_sudo_is_refused_in_a_terminal_unless_it_has_an_option() {
    let Some(console) = Console::open() else { return };
    console.terminal.enter("ln -s $(command -v env) sudo");

    console.terminal.enter("$RUN job -- ./sudo setsid sh -c 'exit 3'; echo plain $?");
    console.terminal.shows("setsid --wait");
    console.terminal.shows("plain 64");

    console.terminal.enter("$RUN job -- ./sudo setsid --wait sh -c 'exit 3'; echo waited $?");
    console.terminal.shows("waited 3");
    console.terminal.enter("setsid -w $RUN job -- ./sudo setsid sh -c 'exit 4'; echo alone $?");
    console.terminal.shows("alone 4");
}

/// bash goes on with its script unless `run` dies of the signal too.
#[test]
fn ctrl_c_ends_the_calling_script_of_a_command_that_leads_no_group() {
    for command in ["sh wait setsid", "setsid sh wait"] {
        let Some(console) = Console::open() else { return };
        let script = format!("$RUN job -- {command}; true");
        for (name, text) in [("wait", "echo Waiting; exec sleep 600"), ("script", &script)] {
            std::fs::write(console.scratch.path(name), text).expect("write a file");
        }
        console.terminal.enter("RUN=$RUN bash script");
        console.terminal.shows("Waiting");

        console.terminal.type_in("C-c");
        eventually("the lock is released", || !console.cluster[0].exists("locks:job"));
        console.terminal.enter("echo ended $?");

        console.terminal.shows("ended 130");
    }
}

/// The script is suspended along with the pager, and its shell may notice that before `run` resumes
/// both.
#[test]
fn a_script_with_a_prompt_and_a_pager_goes_on_after_fg() {
    let Some(console) = Console::open() else { return };
    let script = "$RUN job -- sh -c '. ./ask; until [ -e go ]; do sleep 0.02; done; echo; . ./linger' | \
                  (read -r line; : > asked; sh pager); echo ended $?";
    std::fs::write(console.scratch.path("script"), script).expect("write a file");
    console.terminal.enter("RUN=$RUN sh script");
    console.answer("Password:", "secret");
    eventually("the command has the password", || console.scratch.path("asked").exists());

    // This makes sure that the shell is first.
    let run = console.scratch.pid("run.pid");
    kill(run, Signal::SIGSTOP).expect("send a signal");
    std::fs::write(console.scratch.path("go"), "").expect("write a file");
    console.terminal.shows("Stopped");
    console.terminal.enter("fg");
    eventually("it is resumed", || state(run) == State::Running);
    console.terminal.enter("q");

    console.terminal.shows("key [q]");
    console.assert_ends_well();
}

/// top does that, after it has restored the screen.
#[test]
fn ctrl_z_suspends_the_job_if_the_command_answers_it_with_sigstop() {
    for pipe in ["", "| cat"] {
        let Some(console) = Console::open() else { return };
        let top = "trap 'kill -STOP $$; exit 0' TSTP; echo Waiting; read -r line <> go";
        std::fs::write(console.scratch.path("top"), top).expect("write a file");
        console.terminal.enter(&format!("mkfifo go; $RUN job -- sh top {pipe}"));
        console.terminal.shows("Waiting");

        console.terminal.type_in("C-z");
        console.answer("Stopped", "fg; echo ended $?");

        console.assert_ends_well();
    }
}

/// A debugger or a CPU limiter resumes only the process that it has stopped.
#[test]
fn a_stop_from_outside_does_not_suspend_run() {
    let Some(console) = Console::open() else { return };
    // It waits without a child. dash blocks all signals while it starts or awaits one, and a stop
    // at that moment looks like a reaction to Ctrl-Z.
    let command =
        "stty sane; echo $$ > command.pid; echo $PPID > run.pid; echo Waiting; read -r line";
    std::fs::write(console.scratch.path("command"), command).expect("write a file");
    console.terminal.enter("$RQ run job -- sh command; echo ended $?");
    console.terminal.shows("Waiting");
    let [command, run] = ["command.pid", "run.pid"].map(|name| console.scratch.pid(name));
    let ttl_left = || console.cluster[0].pttl("locks:job");

    kill(command, Signal::SIGSTOP).expect("send a signal");
    eventually("the command is stopped", || state(command) == State::Suspended);
    let mut before = ttl_left();
    eventually("run renews the lock, or is suspended", || {
        std::mem::replace(&mut before, ttl_left()) < before || state(run) != State::Running
    });
    assert_eq!(state(run), State::Running);

    kill(command, Signal::SIGCONT).expect("send a signal");
    console.terminal.enter("go");
    console.assert_ends_well();
}

/// runuser blocks the terminal's signals, and follows its suspended child with SIGSTOP.
#[test]
fn a_prompt_and_ctrl_z_work_under_runuser() {
    let works = std::process::Command::new("runuser").args(["-u", "root", "true"]).output();
    if !works.is_ok_and(|output| output.status.success()) {
        return harness::skip("needs root and runuser");
    }
    assert_ctrl_z_suspends_the_prompt_of("runuser -u root -- sh ask");
}

/// As under `ssh -t`, the script is in the session's first process group, which never had a shell.
#[test]
fn parallel_calls_without_a_shell_take_turns_at_the_terminal() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let script = r#"cd "$(dirname "$0")"
        $RQ run one -- sh -c 'stty sane; : > up; read -r line; echo "one got $line"' < /dev/tty &
        until [ -e up ]; do sleep 0.02; done
        $RQ run two -- sh -c 'echo $PPID > run; echo $$ > two; read -r line; echo "two got $line"'
        second=$?; wait $!; echo "codes $? $second""#;
    std::fs::write(scratch.path("script"), script).expect("write a file");
    let mut shell = cli_at("sh", &[&scratch.path("script").to_string_lossy()]);
    shell
        .env("REDQUORUM_NODES", cluster.urls().join(","))
        .env("RQ", env!("CARGO_BIN_EXE_redquorum"));
    let Some(terminal) = Terminal::open(shell) else { return harness::skip("needs tmux") };

    eventually("the second command is up", || scratch.read("two").ends_with('\n'));
    eventually("it needs the terminal", || state(scratch.pid("two")) != State::Running);
    eventually("run has seen that", || is_idle(scratch.pid("run")));
    terminal.enter("first");
    terminal.enter("second");

    terminal.shows("codes ");
    let screen = terminal.screen();
    assert!(screen.contains("two got second") && screen.contains("codes 0 0"), "{screen}");
}

/// No `fg` can give such a job the terminal. The command exits with 0 on the signal, which must not
/// count as a success.
#[test]
fn a_job_that_has_lost_its_shell_is_stopped_at_a_prompt() {
    // The second command has had the terminal, before the script that started it ended.
    for first in [":", "stty sane < /dev/tty"] {
        let Some(console) = Console::open() else { return };
        let command =
            format!("trap 'echo > told; exit 0' USR1; {first}; : > up; . ./linger; . ./ask");
        std::fs::write(console.scratch.path("command"), command).expect("write a file");
        let script = "($RUN --signal USR1 job -- sh command 2> log; echo $? > code) &
            until [ -e up ]; do sleep 0.02; done";
        std::fs::write(console.scratch.path("script"), script).expect("write a file");

        console.terminal.enter("RUN=$RUN sh script; : > paged");

        eventually("run ends", || console.scratch.read("code").ends_with('\n'));
        let log = console.scratch.read("log");
        assert_eq!(
            (console.scratch.read("code").trim().parse(), console.scratch.path("told").exists()),
            (Ok(exit::SYSTEM), true)
        );
        assert!(log.contains("needs the terminal") && log.contains("foreground"), "{log}");
        console.terminal.enter("echo ended $?");
        console.assert_ends_well();
    }
}

/// `run` has lost its parent, but the shell can still put the script, and so `run`, in the
/// foreground.
#[test]
fn a_prompt_waits_for_fg_while_the_script_that_started_it_runs() {
    let Some(console) = Console::open() else { return };
    let script = "($RUN job -- sh -c 'echo $$ > pid; . ./linger; . ./ask; : > done' &); : > paged
        until [ -e done ]; do (sleep 0.02); done";
    std::fs::write(console.scratch.path("script"), script).expect("write a file");
    console.terminal.enter("RUN=$RUN sh script &");
    eventually("the command is up", || console.scratch.read("pid").ends_with('\n'));
    eventually("it needs the terminal", || state(console.scratch.pid("pid")) == State::Suspended);

    // bash resumes only a job that it has seen suspended.
    console.terminal.enter("kill -STOP %1");
    console.answer("Stopped", "fg");
    console.answer("Password:", "secret");

    console.terminal.shows("got [secret]");
}

/// A child that is suspended after it has left the job's process group, and before `exec`, would
/// block `run` for ever.
#[test]
fn ctrl_z_and_fg_at_any_moment_of_the_start_do_not_hang_the_job() {
    use std::os::unix::process::CommandExt as _;

    let cluster = ServerSet::start(1);
    for _ in 0..20 {
        let mut command = cli(&cluster, &["run", "--ttl", "2m", "job", "--", "true"]);
        command.process_group(0);
        let mut running = spawn(command);
        let started = std::time::Instant::now();

        while is_alive(running.pid()) && started.elapsed().as_millis() < 300 {
            for signal in [Signal::SIGCONT, Signal::SIGTSTP] {
                let _ = killpg(running.pid(), signal);
            }
        }

        eventually("it ends", || {
            let _ = killpg(running.pid(), Signal::SIGCONT);
            running.ends_within(std::time::Duration::ZERO)
        });
        assert_eq!(code(&running.end()), 0);
    }
}
