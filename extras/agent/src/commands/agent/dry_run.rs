//! The checks of a start that need the saved data and a member, for `--print-config`.

use std::net::{Ipv4Addr, SocketAddr};

use swim_cluster::Cluster;
use swim_cluster::services::Catalog;
use swim_tokio::{Swim, TagsBuf};

use super::{Args, start_error};
use crate::cli_error::CliError;
use crate::daemon::{DataDir, SavedData};

/// Checks that the agent has room for its entries and services. Changes no file, and sends nothing.
///
/// # Errors
///
/// Returns the error of a start if they do not fit, or if the saved data cannot be used.
pub async fn validate_size(args: &Args, tags: &TagsBuf) -> Result<(), CliError> {
    let (name, configured) = (tags.as_tags().name(), args.configured(tags));
    // The user may be checking the configuration of another machine, without its key and its data.
    let data_dir = match args.keys.read_key_ring() {
        Ok(ring) => args.data.peek(&args.owner(name, ring.as_ref())),
        Err(_) => Ok(DataDir::Disabled),
    };
    let saved = SavedData::load(&data_dir?, configured).await?;
    // The limits are those of a member. This one never runs.
    let member = Swim::builder(name).bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    let (swim, _runner) = Cluster::builder(member).build().await.map_err(|it| start_error(&it))?;
    saved.validate_size(&Catalog::new(&swim), configured).await
}
