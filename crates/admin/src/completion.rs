//! Describes mqadmin's commands to clap, which completes them in a shell.
//!
//! mqadmin itself reads its options with `crate::options`, because clap has no short names of
//! several letters.

use clap::{Arg, ArgAction, Command};

use crate::commands::COMMANDS;
use crate::options::{CliOption, CommandSyntax, SKUA_OPTIONS};

/// `mqadmin` with all its commands and options.
pub fn mqadmin() -> Command {
    let command = Command::new("mqadmin")
        .about("RocketMQ's mqadmin")
        .disable_help_flag(true)
        .disable_help_subcommand(true);
    command.subcommands(COMMANDS.iter().map(|sub| {
        let syntax = CommandSyntax::new(sub.options);
        let args = syntax.all().chain(SKUA_OPTIONS).map(|opt| arg(&opt));
        Command::new(sub.name).about(sub.about).disable_help_flag(true).args(args)
    }))
}

fn arg(opt: &CliOption) -> Arg {
    // Some of Java's long names contain a blank, which a shell cannot complete.
    let long = opt.long.split(' ').next().unwrap_or(opt.long);
    let action = if opt.takes_value { ArgAction::Set } else { ArgAction::SetTrue };
    let arg = Arg::new(opt.key()).long(long).help(opt.help).action(action);
    let mut letters = opt.short.chars();
    match (letters.next(), letters.next()) {
        (Some(letter), None) => arg.short(letter),
        _ => arg,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_command_can_be_completed() {
        let command = super::mqadmin();
        command.clone().debug_assert();
        assert_eq!(command.get_subcommands().count(), crate::commands::COMMANDS.len());
    }
}
