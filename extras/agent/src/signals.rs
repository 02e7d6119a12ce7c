//! Signals: requests to end, and to read keys and settings again.

use std::io;

/// A request to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Ctrl-C.
    Interrupt,
    /// SIGTERM.
    #[cfg(unix)]
    Terminate,
}

impl Signal {
    /// The exit status of a program that was ended by this signal: 128 plus its number.
    pub const fn exit_status(self) -> u8 {
        match self {
            Self::Interrupt => 130,
            #[cfg(unix)]
            Self::Terminate => 143,
        }
    }
}

/// Ctrl-C and SIGTERM.
#[cfg(unix)]
pub struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl Signals {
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

/// Ctrl-C, Ctrl-Break, the closing of the console window, and a shutdown.
#[cfg(windows)]
pub struct Signals {
    interrupt: tokio::signal::windows::CtrlC,
    ctrl_break: tokio::signal::windows::CtrlBreak,
    close: tokio::signal::windows::CtrlClose,
    shutdown: tokio::signal::windows::CtrlShutdown,
}

#[cfg(windows)]
impl Signals {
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

/// Ignores signals that would end this process by default although they are no request to end:
/// SIGUSR1, SIGALRM, SIGXFSZ, real-time signals and others. Must be called inside a runtime.
#[cfg(unix)]
pub fn ignore_others() {
    use nix::libc::{SIGABRT, SIGBUS, SIGQUIT, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU};
    use tokio::signal::unix::{SignalKind, signal};
    const NUMBER_MAX: i32 = 64;
    const KEPT: [i32; 8] = [SIGABRT, SIGBUS, SIGQUIT, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU];
    for number in (1..=NUMBER_MAX).filter(|number| !KEPT.contains(number)) {
        // The handler remains when the stream is dropped. Fails for signals that cannot be handled.
        let _ = signal(SignalKind::from_raw(number));
    }
}

/// Other systems do not have these signals.
#[cfg(not(unix))]
pub fn ignore_others() {}

/// Lets SIGHUP wait until [`accept_hangups`]: it would end an agent that has just started.
#[cfg(unix)]
pub fn defer_hangups() {
    // Fails for invalid signals only.
    let _ = hangup().thread_block();
}

/// Ends [`defer_hangups`].
#[cfg(unix)]
pub fn accept_hangups() {
    let _ = hangup().thread_unblock();
}

#[cfg(unix)]
fn hangup() -> nix::sys::signal::SigSet {
    [nix::sys::signal::Signal::SIGHUP].into_iter().collect()
}

/// Other systems do not have this signal.
#[cfg(not(unix))]
pub fn defer_hangups() {}

#[cfg(not(unix))]
pub fn accept_hangups() {}

/// SIGHUP.
#[cfg(unix)]
pub struct Hangups(tokio::signal::unix::Signal);

#[cfg(unix)]
impl Hangups {
    pub fn listen() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self(signal(SignalKind::hangup())?))
    }

    /// Cancel safe.
    pub async fn next(&mut self) {
        if self.0.recv().await.is_none() {
            std::future::pending().await
        }
    }
}

/// Other systems do not have this signal.
#[cfg(not(unix))]
pub struct Hangups;

#[cfg(not(unix))]
impl Hangups {
    pub fn listen() -> io::Result<Self> {
        Ok(Self)
    }

    pub async fn next(&mut self) {
        std::future::pending().await
    }
}
