//! Creates the single-threaded tokio runtimes of this program.

use tokio::runtime::Runtime;

use crate::cli_error::CliError;

/// Creates a single-threaded runtime. Worker threads are avoided because tokio panics if it cannot
/// spawn one.
///
/// # Errors
///
/// Returns an error if the operating system cannot provide a resource that the runtime needs.
pub fn single_threaded_runtime() -> Result<Runtime, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| CliError::Runtime(format!("cannot start the async runtime: {error}")))
}
