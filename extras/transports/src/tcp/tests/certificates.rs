//! Makes certificates with the `openssl` command, as users do, and captures the log.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use tempfile::{NamedTempFile, TempDir};

use super::*;
use crate::TlsFiles;

pub(super) const LEAF: &str = "subjectAltName=DNS:swim.test";
pub(super) const EXPIRED: &str = "-startdate 200101000000Z -enddate 200102000000Z";
const CONFIG: &str = "
[ca]
default_ca = test
[test]
database = index
serial = serial
new_certs_dir = .
default_md = sha256
default_days = 2
unique_subject = no
policy = policy
[policy]
commonName = supplied
[req]
distinguished_name = policy
[root]
basicConstraints = critical,CA:TRUE
";

/// The subscriber is global, because the thread that watches the files logs too.
static LOG: LazyLock<NamedTempFile> = LazyLock::new(|| {
    let log = NamedTempFile::new().unwrap();
    let file = Arc::new(File::options().append(true).open(&log).unwrap());
    tracing_subscriber::fmt().with_ansi(false).with_thread_names(true).with_writer(file).init();
    log
});

/// A directory with the CA `ca`. Each certificate NAME has the files `NAME.crt` and `NAME.key`.
pub(super) struct Pki(TempDir);

impl Pki {
    pub(super) fn new() -> Self {
        LazyLock::force(&LOG);
        let pki = Self(TempDir::new().unwrap());
        pki.write("openssl.cnf", CONFIG);
        pki.write("index", "");
        pki.write("serial", "01");
        pki.add_ca("ca", "ca");
        pki
    }

    pub(super) fn add_ca(&self, name: &str, subject: &str) {
        self.add_key(name);
        self.certify_ca(name, subject, "");
    }

    pub(super) fn certify_ca(&self, name: &str, subject: &str, options: &str) {
        self.openssl(&format!(
            "req -config openssl.cnf -x509 -extensions root -key {name}.key -subj /CN={subject} \
             -out {name}.crt {options}"
        ));
    }

    /// Writes SEC 1, after a section with the curve's name.
    pub(super) fn add_key(&self, name: &str) {
        self.openssl(&format!("ecparam -genkey -name prime256v1 -out {name}.key"));
    }

    pub(super) fn issue(&self, name: &str, ca: &str, extensions: &str) {
        self.add_key(name);
        self.sign(name, ca, extensions, "");
    }

    pub(super) fn sign(&self, name: &str, ca: &str, extensions: &str, options: &str) {
        self.write("extensions", extensions);
        self.openssl(&format!(
            "req -config openssl.cnf -new -key {name}.key -subj /CN={name} -out request"
        ));
        self.openssl(&format!(
            "ca -config openssl.cnf -batch -cert {ca}.crt -keyfile {ca}.key -extfile extensions \
             -in request -out {name}.crt {options}"
        ));
    }

    pub(super) fn openssl(&self, line: &str) {
        let _child = CHILD_PROCESSES.read();
        let mut command = Command::new("openssl");
        let output = command.args(line.split_whitespace()).current_dir(&self.0).output();
        let output = output.expect("these tests need the openssl command");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    pub(super) fn files(&self, name: &str, ca: &str) -> TlsFiles {
        let path = |name, extension| self.path(&format!("{name}.{extension}"));
        TlsFiles::new(path(name, "crt"), path(name, "key"), path(ca, "crt"))
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    pub(super) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    pub(super) fn write(&self, file: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.path(file), contents).unwrap();
    }
}

/// Counts the warnings that contain all of the texts.
pub(super) fn warnings(texts: &[&str]) -> usize {
    let log = fs::read_to_string(&*LOG).unwrap();
    let warnings = log.lines().filter(|line| line.contains("WARN"));
    warnings.filter(|line| texts.iter().all(|text| format!("{line} ").contains(text))).count()
}
