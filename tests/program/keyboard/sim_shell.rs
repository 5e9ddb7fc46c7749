//! `sim --shell`, started from a shell that is set up for another cluster. The tutorial has its screens.

use std::fs;
use std::net::TcpStream;

use super::{CTRL_C, Terminal};
use crate::fixture::screen::of_command;
use crate::fixture::{FILE, Fixture, PROGRAM, read_log, wait_for, wait_until};

pub(super) const PROMPT: &str = "(sim) $ ";

impl Terminal {
    /// Runs a command in the simulator's shell, and returns its screen.
    pub(super) fn simulates(&mut self, line: &str) -> String {
        of_command(&self.types(&format!("{line}\n")).until(&[PROMPT]))
    }
}

#[test]
fn the_shell_has_none_of_the_users_settings() {
    let simulated = Fixture::new();
    let mut terminal = Terminal::open();

    // Point the user's shell at production, and start the simulator's shell from it.
    terminal.fixture.write(".bashrc", "export FROM_FILE=production\n");
    let names = ["AWS_PROFILE", "AWS_ENDPOINT_URL_EC2", "ESDB_ROLLOUT_STORE", "HTTPS_PROXY", "SSH_AUTH_SOCK"];
    let variables = names.map(|name| format!("{name}=production")).join(" ");
    terminal.types(&format!("export {variables} ESDB_ROLLOUT_CONFIG=~/{FILE} LC_TIME=C PATH=/usr/bin:/bin\n")).exits(0);
    terminal.simulates(&format!("'{PROGRAM}' sim --shell {}", simulated.sim_addresses()));

    // Only the harmless variables are inherited.
    let environment = terminal.simulates("env -u PS1");
    let real_home = terminal.fixture.path("");
    for absent in ["production", "AWS_ACCESS_KEY_ID", real_home.trim_end_matches('/')] {
        assert!(!environment.contains(absent), "{absent}:\n{environment}");
    }
    for present in ["USER=ada", "TERM=xterm", "LC_TIME=C", "AWS_EC2_METADATA_DISABLED=true"] {
        assert!(environment.contains(present), "{present}:\n{environment}");
    }

    // The user's configuration is not found, even in its own directory.
    terminal.simulates(&format!("cd {real_home}"));
    assert!(terminal.simulates("esdb-rollout nodes").contains("esdb-rollout setup ADDRESS"));

    // The simulator survives Ctrl-C, and a failed last command does not become its exit code.
    terminal.types(CTRL_C).until(&[PROMPT]);
    terminal.simulates(&format!("esdb-rollout setup {}", simulated.node(1)));
    assert!(terminal.simulates("esdb-rollout nodes").contains("esdb-4"));
    terminal.types("false; exit\n").exits(0);
}

#[test]
fn nothing_is_left_after_an_exit_or_a_signal() {
    let simulated = Fixture::new();
    let mut terminal = Terminal::open();

    // Each row has the signal that ends the simulator, or none for `exit`, and `&` if the job runs in the background.
    for (signal, background) in [(None, "&"), (Some("TERM"), "&"), (Some("HUP"), "")] {
        terminal.runs(&format!("sim --shell {}", simulated.sim_addresses())).until(&[PROMPT]);
        let home = terminal.simulates("pwd");
        let shell = terminal.simulates("echo $$");

        // Start a job that ignores both signals.
        terminal.types(&format!("true | (trap '' HUP TERM; echo $BASHPID > job; exec sleep 300) {background}\n"));
        let job = wait_for("the job", 30, || read_log(&format!("{home}/job")).strip_suffix('\n').map(str::to_owned));
        let processes = [shell, job];
        let is_running = |id: &String| !read_log(&format!("/proc/{id}/cmdline")).is_empty();
        wait_until("the jobs", 30, || processes.iter().all(is_running));
        assert!(fs::exists(&home).unwrap());
        assert!(TcpStream::connect(simulated.node(1)).is_ok());

        match signal {
            Some(name) => terminal.signals(name),
            None => _ = terminal.types("exit\n"),
        }
        terminal.exits(0);

        wait_until("the end of the jobs", 30, || !processes.iter().any(is_running));
        assert!(!fs::exists(&home).unwrap());
        assert!(TcpStream::connect(simulated.node(1)).is_err());
    }
}
