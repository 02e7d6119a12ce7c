//! File I/O: private files and key files.

pub(crate) mod data_error;
pub mod key_file;
pub mod private_file;
