//! Signal handling: shutdown requests, and SIGHUP to reload keys and configuration.

use std::io;

/// A signal that requests a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Ctrl-C.
    Interrupt,
    /// SIGTERM.
    #[cfg(unix)]
    Terminate,
}

impl Signal {
    /// Returns the exit status of a process that this signal terminated: 128 plus the signal
    /// number.
    pub const fn exit_status(self) -> u8 {
        match self {
            Self::Interrupt => 130,
            #[cfg(unix)]
            Self::Terminate => 143,
        }
    }
}

/// A listener for Ctrl-C and SIGTERM.
#[cfg(unix)]
pub struct ShutdownSignals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl ShutdownSignals {
    pub fn listen() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    pub async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::Interrupt,
            _ = self.terminate.recv() => Signal::Terminate,
        }
    }
}

/// A listener for Ctrl-C, Ctrl-Break, the console window closing, and system shutdown.
#[cfg(windows)]
pub struct ShutdownSignals {
    interrupt: tokio::signal::windows::CtrlC,
    ctrl_break: tokio::signal::windows::CtrlBreak,
    close: tokio::signal::windows::CtrlClose,
    shutdown: tokio::signal::windows::CtrlShutdown,
}

#[cfg(windows)]
impl ShutdownSignals {
    pub fn listen() -> io::Result<Self> {
        use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown};
        Ok(Self {
            interrupt: ctrl_c()?,
            ctrl_break: ctrl_break()?,
            close: ctrl_close()?,
            shutdown: ctrl_shutdown()?,
        })
    }

    pub async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.ctrl_break.recv() => {}
            _ = self.close.recv() => {}
            _ = self.shutdown.recv() => {}
        }
        Signal::Interrupt
    }
}

/// Ignores the signals that terminate a process by default but are not shutdown requests, such as
/// SIGUSR1, SIGALRM, SIGXFSZ and real-time signals. Must be called inside a tokio runtime.
#[cfg(unix)]
pub fn ignore_non_shutdown_signals() {
    use nix::libc::{SIGABRT, SIGBUS, SIGQUIT, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU};
    use tokio::signal::unix::{SignalKind, signal};
    const MAX_SIGNAL_NUMBER: i32 = 64;
    const NOT_IGNORED: [i32; 8] =
        [SIGABRT, SIGBUS, SIGQUIT, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU];
    for number in (1..=MAX_SIGNAL_NUMBER).filter(|number| !NOT_IGNORED.contains(number)) {
        // The handler stays installed after the stream is dropped. Registration fails for signals
        // that cannot be caught.
        let _ = signal(SignalKind::from_raw(number));
    }
}

/// Does nothing, because these signals only exist on Unix.
#[cfg(not(unix))]
pub fn ignore_non_shutdown_signals() {}

/// Blocks SIGHUP until [`unblock_sighup`] is called, because the signal would otherwise terminate
/// an agent that is still starting.
#[cfg(unix)]
pub fn block_sighup() {
    // This only fails for an invalid signal.
    let _ = sighup_set().thread_block();
}

/// Unblocks SIGHUP after [`block_sighup`].
#[cfg(unix)]
pub fn unblock_sighup() {
    let _ = sighup_set().thread_unblock();
}

#[cfg(unix)]
fn sighup_set() -> nix::sys::signal::SigSet {
    [nix::sys::signal::Signal::SIGHUP].into_iter().collect()
}

/// Does nothing, because SIGHUP only exists on Unix.
#[cfg(not(unix))]
pub fn block_sighup() {}

#[cfg(not(unix))]
pub fn unblock_sighup() {}

/// A listener for SIGHUP.
#[cfg(unix)]
pub struct SighupListener(tokio::signal::unix::Signal);

#[cfg(unix)]
impl SighupListener {
    pub fn listen() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self(signal(SignalKind::hangup())?))
    }

    /// Waits for the next SIGHUP. This method is cancel safe.
    pub async fn next(&mut self) {
        if self.0.recv().await.is_none() {
            std::future::pending().await
        }
    }
}

/// A listener that never fires, because SIGHUP only exists on Unix.
#[cfg(not(unix))]
pub struct SighupListener;

#[cfg(not(unix))]
impl SighupListener {
    pub fn listen() -> io::Result<Self> {
        Ok(Self)
    }

    pub async fn next(&mut self) {
        std::future::pending().await
    }
}
