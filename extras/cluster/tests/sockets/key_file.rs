//! Key files: permission checks, size limits and pipes.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use swim_cluster::key_file::{self, KeyFileError};

const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n";

/// Returns a path in a directory that only this test uses.
fn path(name: &str) -> PathBuf {
    let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("key_file");
    fs::create_dir_all(&directory).unwrap();
    let path = directory.join(name);
    let _ = fs::remove_file(&path);
    path
}

fn create(path: &Path, text: &str) {
    swim_cluster::private_file::create(path).unwrap().write_all(text.as_bytes()).unwrap();
}

/// Attack: reading key and token files. A file whose owner is neither the program's user nor root
/// is rejected too.
#[cfg(unix)]
#[test]
fn a_file_that_others_can_read_or_write_is_rejected() {
    use std::os::unix::fs::PermissionsExt;

    let path = path("exposed");
    create(&path, KEY);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    for mode in [0o640, 0o604, 0o620, 0o602, 0o666] {
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        let error = key_file::read(&path).unwrap_err();
        assert!(matches!(error, KeyFileError::Exposed { mode: found } if found == mode), "{error}");
    }
    fs::set_permissions(&path, fs::Permissions::from_mode(0o400)).unwrap();
    key_file::read(&path).unwrap();
}

#[test]
fn an_oversized_file_is_rejected() {
    let path = path("long");
    create(&path, &"#".repeat(1 << 20));
    assert!(matches!(key_file::read(&path), Err(KeyFileError::TooLong)));
}

#[test]
fn a_directory_is_not_a_key_file() {
    let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR"));
    assert!(matches!(key_file::read(&directory), Err(KeyFileError::NotAFile)));
}

#[test]
fn a_reason_is_reported_once() {
    let error = key_file::read(&path("missing")).unwrap_err();
    assert!(matches!(error, KeyFileError::Io(_)), "{error}");
    assert!(std::error::Error::source(&error).is_none(), "it is in the text");
}

#[cfg(target_os = "linux")]
#[test]
fn a_pipe_is_read_and_one_without_a_writer_does_not_block() {
    use std::io::Write;
    use std::os::fd::AsRawFd;

    let (reader, mut writer) = std::io::pipe().unwrap();
    let path = PathBuf::from(format!("/dev/fd/{}", reader.as_raw_fd()));
    let (id, line) = (swim_tokio::encryption::KeyRing::from_text(KEY).unwrap().primary_id(), KEY);
    let writing = std::thread::spawn(move || {
        std::thread::sleep(std::time::Duration::from_millis(100));
        writer.write_all(line.as_bytes()).unwrap();
    });
    assert_eq!(key_file::read(&path).unwrap().primary_id(), id);
    writing.join().unwrap();
    assert!(matches!(
        key_file::read(&path),
        Err(KeyFileError::Text(swim_tokio::encryption::KeyTextError::NoKey))
    ));
}
