//! The flags of the Unix socket, with Redis's names.

use std::path::PathBuf;

use crate::config::heading;

/// The Unix socket of a node.
#[derive(Clone, Debug, Default, clap::Args)]
#[non_exhaustive]
pub struct UnixSocketArgs {
    /// Also serve clients on this Unix socket
    #[arg(long, env = "NODESYNC_UNIXSOCKET", value_name = "PATH", help_heading = heading::NETWORK)]
    pub unixsocket: Option<PathBuf>,

    /// Permissions of the Unix socket; 0: by the umask
    #[arg(long, env = "NODESYNC_UNIXSOCKETPERM", default_value = "0", value_parser = permissions)]
    #[arg(value_name = "OCTAL", help_heading = heading::NETWORK)]
    pub unixsocketperm: u32,
}

fn permissions(text: &str) -> Result<u32, &'static str> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
    mode.ok_or("expected an octal number up to 777, such as 770")
}
