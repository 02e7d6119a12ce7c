//! Logging macros that forward to `log` or `defmt`, whichever is enabled. Both backends must be
//! able to format the arguments.

#![macro_use]

#[cfg(feature = "demux")]
macro_rules! trace {
    ($($arg:tt)*) => { log_at_level!(trace, $($arg)*) };
}

#[cfg(any(feature = "defmt", feature = "log"))]
macro_rules! debug {
    ($($arg:tt)*) => { log_at_level!(debug, $($arg)*) };
}

macro_rules! warn {
    ($($arg:tt)*) => { log_at_level!(warn, $($arg)*) };
}

macro_rules! log_at_level {
    ($level:ident, $text:literal $(, $arg:expr)* $(,)?) => {{
        #[cfg(feature = "defmt")]
        ::defmt::$level!($text $(, $arg)*);
        #[cfg(feature = "log")]
        ::log::$level!($text $(, $arg)*);
        #[cfg(not(any(feature = "defmt", feature = "log")))]
        let _ = ($(&$arg,)*);
    }};
}
