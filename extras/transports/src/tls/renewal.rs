//! Loads the PEM files, and follows their changes on a thread of its own because a disk can stall.
//!
//! The thread compares contents. File times and notifications miss some ways of replacing a file,
//! such as the swap of a directory link with which Kubernetes updates a secret.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use super::files::{Contents, TlsFiles, TlsFilesError};
use super::{Configs, Current, Tls};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLLS_PER_WARNING: u32 = 60;
const POLLS_PER_EXPIRY_CHECK: u32 = 4;

struct Watcher {
    files: TlsFiles,
    in_use: Contents,
    last_read: Result<Contents, TlsFilesError>,
    polls_until_warning: u32,
    polls_since_check: u32,
}

impl TlsFiles {
    /// Reads the files, which blocks briefly, and starts the thread that
    /// [watches them](Self#renewal). The thread ends after the last clone of the result is dropped.
    ///
    /// # Errors
    ///
    /// Returns an error if a file is unreadable, damaged or larger than 1 MiB, if the key does not
    /// match, or if a peer with the same settings would reject the certificate.
    pub fn load(self) -> Result<Tls, TlsFilesError> {
        let contents = self.read()?;
        let Configs { client, server } = self.configs(&contents)?;
        let tls = Tls::from_rustls(client, server, None);
        watch(self, contents, &tls).map_err(|error| {
            TlsFilesError(format!("cannot start the thread that watches the TLS files: {error}"))
        })?;
        Ok(tls)
    }
}

fn watch(files: TlsFiles, in_use: Contents, tls: &Tls) -> io::Result<()> {
    let current = Arc::downgrade(&tls.current);
    let last_read = Ok(in_use.clone());
    let mut watcher =
        Watcher { files, in_use, last_read, polls_until_warning: 0, polls_since_check: 0 };
    let run = move || {
        loop {
            thread::sleep(POLL_INTERVAL);
            let Some(current) = current.upgrade() else { return };
            if let Some(configs) = watcher.poll() {
                let mut current = current.lock();
                *current = Current { configs, renewals: current.renewals + 1 };
            }
        }
    };
    thread::Builder::new().name("swim-tls".into()).spawn(run).map(drop)
}

impl Watcher {
    /// Returns the new configuration if the files have been renewed.
    fn poll(&mut self) -> Option<Configs> {
        self.polls_until_warning = self.polls_until_warning.saturating_sub(1);
        let read = self.files.read();
        // A writer may be halfway through a file, or between two files.
        if read != self.last_read {
            self.last_read = read;
            return None;
        }
        if read.as_ref() == Ok(&self.in_use) {
            self.check_expiry();
            return None;
        }
        // Rejected files are checked again and again, because a certificate can become valid.
        match read.and_then(|contents| Ok((self.files.configs(&contents)?, contents))) {
            Ok((configs, contents)) => {
                (self.in_use, self.polls_until_warning) = (contents, 0);
                let path = self.files.certificate().display();
                tracing::info!("using the renewed TLS files of {path}");
                return Some(configs);
            }
            Err(error) if self.polls_until_warning == 0 => {
                self.polls_until_warning = POLLS_PER_WARNING;
                tracing::warn!("keeping the previous TLS certificates: {error}");
            }
            Err(_) => {}
        }
        None
    }

    /// As a fallback, the transport makes no connection that would reveal an expiry in time.
    fn check_expiry(&mut self) {
        self.polls_since_check = (self.polls_since_check + 1) % POLLS_PER_EXPIRY_CHECK;
        if self.polls_since_check == 0
            && self.polls_until_warning == 0
            && let Err(error) = self.files.configs(&self.in_use)
        {
            self.polls_until_warning = POLLS_PER_WARNING;
            tracing::warn!("peers refuse new connections with this member: {error}");
        }
    }
}
