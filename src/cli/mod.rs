//! Command lines, output and exit codes in the manner of etcd's tools, for `etcdctl`, `etcdutl` and the proxies.

mod cobra;
mod exit;
mod order;
mod output;

pub use crate::error_line;
pub use cobra::{error_text, finish, follow_cobra, refuse};
pub use detcd_driver::startup::text::shell_quote;
pub use exit::Exit;
pub use order::names_first;
pub use output::{clear_status, show_status, write_err, write_out};
