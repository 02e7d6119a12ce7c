//! Loads the PEM files, and follows their changes on a thread of its own because a disk can stall.
//!
//! The thread compares contents. File times and notifications miss some ways of replacing a file,
//! such as the swap of a directory link with which Kubernetes updates a secret.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use rustls::crypto::{CryptoProvider, aws_lc_rs};

use super::files::{Contents, TlsFiles, TlsFilesError};
use super::renewal::Renewal;
use super::verifier::build_configs;
use super::{Current, Tls};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_mins(1);
/// Before an expiry, the interval is a tenth of the remaining time, but at most this.
const MAX_WARNING_INTERVAL: Duration = Duration::from_hours(24);

pub(crate) struct Watcher {
    files: TlsFiles,
    provider: Arc<CryptoProvider>,
    renewal: Renewal,
    /// The newest contents that were valid.
    accepted: Contents,
    last_read: Result<Contents, TlsFilesError>,
    /// When each of the two warnings may be repeated.
    rejection_warning_at: Option<Instant>,
    expiry_warning_at: Option<Instant>,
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
        let (mut watcher, tls) = Watcher::new(self)?;
        let current = Arc::downgrade(&tls.current);
        let run = move || {
            loop {
                thread::sleep(POLL_INTERVAL);
                let Some(current) = current.upgrade() else { return };
                watcher.poll(
                    &Tls { current, server_name: None },
                    Instant::now(),
                    SystemTime::now(),
                );
            }
        };
        thread::Builder::new().name("swim-tls".into()).spawn(run).map_err(|error| {
            TlsFilesError(format!("cannot start the thread that watches the TLS files: {error}"))
        })?;
        Ok(tls)
    }
}

impl Watcher {
    pub(crate) fn new(files: TlsFiles) -> Result<(Self, Tls), TlsFilesError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let accepted = files.read()?;
        let renewal = Renewal::new(files.credentials(&accepted, &provider, SystemTime::now())?);
        let watcher = Self {
            files,
            provider,
            renewal,
            last_read: Ok(accepted.clone()),
            accepted,
            rejection_warning_at: None,
            expiry_warning_at: None,
        };
        let tls = Tls::new(watcher.current()?, None);
        Ok((watcher, tls))
    }

    /// Reads the files, and updates `tls`.
    pub(crate) fn poll(&mut self, tls: &Tls, now: Instant, clock: SystemTime) {
        let presented = Arc::clone(&self.renewal.presented().own);
        let is_new = self.read_files(now, clock);
        if self.renewal.advance(now, clock) || is_new {
            match self.current() {
                Ok(current) => *tls.current.lock() = current,
                Err(error) => tracing::warn!("keeping the previous TLS certificates: {error}"),
            }
        }
        let path = self.files.certificate().display();
        if !Arc::ptr_eq(&presented, &self.renewal.presented().own) {
            self.expiry_warning_at = None;
            tracing::info!("using the renewed TLS files of {path}");
        } else if is_new {
            tracing::info!(
                "trusting the renewed TLS files of {path}; their certificate is used once the \
                 peers can accept it"
            );
        }
        if !self.renewal.is_waiting() {
            self.warn_of_expiry(now, clock);
        }
    }

    /// Returns whether the files have new and valid contents.
    fn read_files(&mut self, now: Instant, clock: SystemTime) -> bool {
        let read = self.files.read();
        // A writer may be halfway through a file, or between two files.
        if read != self.last_read {
            self.last_read = read;
            return false;
        }
        if read.as_ref() == Ok(&self.accepted) {
            return false;
        }
        // Rejected files are checked again and again, because a certificate can become valid.
        match read.and_then(|it| Ok((self.files.credentials(&it, &self.provider, clock)?, it))) {
            Ok((credentials, contents)) => {
                self.renewal.add(credentials, now);
                (self.accepted, self.rejection_warning_at) = (contents, None);
                return true;
            }
            Err(error) if self.rejection_warning_at <= Some(now) => {
                self.rejection_warning_at = Some(now + WARNING_INTERVAL);
                tracing::warn!("keeping the previous TLS certificates: {error}");
            }
            Err(_) => {}
        }
        false
    }

    /// As a fallback, the transport makes no connection that would reveal an expiry in time.
    fn warn_of_expiry(&mut self, now: Instant, clock: SystemTime) {
        let path = self.renewal.presented().path.iter().enumerate();
        let ending = path.filter(|(_, it)| it.validity.is_about_to_end(clock));
        let first = ending.min_by_key(|(_, it)| it.validity.not_after);
        let Some((index, certificate)) = first.filter(|_| self.expiry_warning_at <= Some(now))
        else {
            return;
        };
        let file = self.files.certificate().display();
        let subject = match index {
            0 => format!("the certificate in {file}"),
            _ => format!("the CA {:?} of the certificate in {file}", certificate.subject),
        };
        let date = humantime::format_rfc3339_seconds(certificate.validity.not_after);
        let wait = if let Ok(left) = certificate.validity.not_after.duration_since(clock) {
            tracing::warn!("{subject} expires at {date}; renew it");
            (left / 10).clamp(WARNING_INTERVAL, MAX_WARNING_INTERVAL).min(left)
        } else {
            tracing::warn!("{subject} has expired at {date}; peers refuse new connections");
            WARNING_INTERVAL
        };
        self.expiry_warning_at = Some(now + wait);
    }

    fn current(&self) -> Result<Current, TlsFilesError> {
        let presented = self.renewal.presented();
        let build = |has_key| {
            build_configs(&self.provider, &presented.own, self.renewal.trusts(), has_key)
                .map_err(|error| self.files.explain(&error))
        };
        let expires_at = presented.first_to_expire().map(|it| it.validity.not_after);
        Ok(Current { without_key: build(false)?, with_key: build(true)?, expires_at })
    }
}
