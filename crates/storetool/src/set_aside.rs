//! `skua store set-aside`: empties a store and keeps its files in a folder.

use std::io::Write;

use skua_store::{RealDisk, SetAsideError, aside_name, move_aside};

use crate::import::now;
use crate::{CommandOutcome, StoreLocation, StoreLocator, StoreToolError, open};

#[derive(Debug, clap::Args)]
pub(crate) struct SetAsideArgs {
    #[command(flatten)]
    location: StoreLocation,
}

pub(crate) fn run(
    args: &SetAsideArgs,
    locate: StoreLocator<'_>,
    out: &mut dyn Write,
) -> Result<CommandOutcome, StoreToolError> {
    open(&args.location, locate)?;
    let options = locate(&args.location).map_err(StoreToolError::Usage)?;
    // A closed output must not leave the store half moved.
    let moved = move_aside(&RealDisk, &options, &aside_name(now()), &mut |from, to| {
        let _ = writeln!(out, "{} -> {}", from.display(), to.display());
    });
    let aside = moved.map_err(|error| match error {
        SetAsideError::Open(error) => error.into(),
        other => StoreToolError::Usage(other.to_string()),
    })?;
    writeln!(out, "the next start finds an empty store; the old files are in {}", aside.display())?;
    Ok(CommandOutcome::Good)
}
