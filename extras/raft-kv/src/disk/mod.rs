//! Reading and writing the files of the data directory.

pub mod log_file;
pub mod saved_file;
