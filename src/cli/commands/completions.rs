//! `completions`: prints a shell's completion script, generated from the command line's definition.

use clap::Args;
use clap_complete::Shell;

use crate::app::failure::Failure;
use crate::cli::command_line::CommandLine;
use crate::cli::output::print::print;
use crate::exit::Exit;

/// Options of `completions`.
#[derive(Args, Debug)]
#[command(after_help = "\
The Debian package installs the scripts for bash, zsh and fish. Otherwise, add one of these lines to your shell's
startup file:
  source <(esdb-rollout completions bash)     # ~/.bashrc
  source <(esdb-rollout completions zsh)      # ~/.zshrc, after compinit
  esdb-rollout completions fish | source      # ~/.config/fish/config.fish")]
pub struct CompletionsArgs {
    /// Shell to print the script for
    #[arg(value_enum)]
    shell: Shell,
}

/// Prints the completion script.
pub(crate) fn run(args: &CompletionsArgs) -> Result<Exit, Failure> {
    let mut definition = CommandLine::definition();
    let program = definition.get_name().to_owned();
    // The bash generator escapes a hyphen in the program's name inconsistently, which breaks the completion of every
    // option. So generate the bash script for a name without hyphens, then put the real name into its `complete` lines.
    let name = if args.shell == Shell::Bash { program.replace('-', "_") } else { program.clone() };

    // The generator panics on a write error, so it must not write to stdout directly.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut definition, &name, &mut script);
    let script = String::from_utf8_lossy(&script).replace(&format!(" {name}\n"), &format!(" {program}\n"));
    print(&script)?;
    Ok(Exit::Completed)
}
