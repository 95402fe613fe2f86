//! Standard output. Its reader may go away at any time, which must be an error and never a panic.

use std::io::{Write as _, stdout};

use super::error::CliError;

/// Writes and flushes all bytes.
pub(super) fn write(bytes: &[u8]) -> Result<(), CliError> {
    let mut stdout = stdout().lock();
    stdout.write_all(bytes)?;
    Ok(stdout.flush()?)
}
