//! PEM files as users save them.

use super::certificates::{EXPIRED, LEAF, Pki};
use super::tls::load;

#[tokio::test]
async fn all_common_keys_work() {
    let pki = Pki::new();
    pki.issue("peer", "ca", LEAF);
    let peer = load(pki.files("peer", "ca"));
    for (command, label) in [
        ("ecparam -genkey -name secp384r1", "BEGIN EC PRIVATE KEY"),
        ("ecparam -genkey -name secp521r1", "BEGIN EC PRIVATE KEY"),
        ("genpkey -algorithm ed25519", "BEGIN PRIVATE KEY"),
        ("genpkey -algorithm rsa", "BEGIN PRIVATE KEY"),
        ("rsa -traditional -in a.key", "BEGIN RSA PRIVATE KEY"),
    ] {
        pki.openssl(&format!("{command} -out new.key"));
        pki.write("a.key", pki.read("new.key"));
        assert!(pki.read("a.key").contains(label), "{command}");
        pki.sign("a", "ca", &format!("{LEAF}\nextendedKeyUsage=serverAuth,clientAuth"), "");
        let a = load(pki.files("a", "ca"));
        a.deliver_to(&peer).await;
        peer.deliver_to(&a).await;
    }
}

#[tokio::test]
async fn a_chain_works_in_one_file_with_its_key_and_with_windows_line_ends() {
    let pki = Pki::new();
    pki.issue("middle", "ca", "basicConstraints=critical,CA:TRUE");
    pki.add_key("a");
    pki.sign("a", "middle", LEAF, "-notext");
    let windows = |file| format!("\u{feff}{}", pki.read(file).replace('\n', "\r\n"));
    pki.write("all.pem", ["a.crt", "middle.crt", "a.key"].map(windows).concat());
    pki.write("ca.pem", windows("ca.crt").trim_end());
    let files = crate::TlsFiles::new(pki.path("all.pem"), pki.path("all.pem"), pki.path("ca.pem"));
    load(files.clone()).deliver_to(&load(files)).await;
}

#[tokio::test]
async fn files_work_in_utf_16() {
    let pki = Pki::new();
    pki.issue("a", "ca", LEAF);
    for file in ["a.crt", "a.key", "ca.crt"] {
        let text = format!("\u{feff}{}", pki.read(file).replace('\n', "\r\n"));
        pki.write(file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    }
    load(pki.files("a", "ca")).deliver_to(&load(pki.files("a", "ca"))).await;
}

#[test]
fn an_unusable_file_is_named_with_its_fault() {
    let pki = Pki::new();
    pki.issue("a", "ca", LEAF);
    let expect = |file: &str, cause: &str| {
        let (name, extension) = file.split_once('.').unwrap();
        let [certificate, key] = ["crt", "key"].map(|it| {
            let own = pki.path(&format!("{name}.{it}"));
            if it == extension || own.exists() { own } else { pki.path(&format!("a.{it}")) }
        });
        let error = crate::TlsFiles::new(certificate, key, pki.path("ca.crt")).load().unwrap_err();
        let error = error.to_string();
        assert!(error.contains(file) && error.contains(cause), "{file}: {error}");
    };
    let (certificate, key) = (pki.read("a.crt"), pki.read("a.key"));
    expect("missing.crt", "cannot be read");
    for (file, contents, cause) in [
        ("empty.crt", Vec::new(), "no certificate in PEM format"),
        ("half.crt", certificate[..certificate.len() - 100].into(), "is incomplete"),
        ("cut.key", key[..key.len() - 50].into(), "is incomplete"),
        ("flat.key", key.replace('\n', "\\n").into(), "is damaged"),
        ("huge.crt", vec![b'\n'; 2 << 20], "larger than 1 MiB"),
        ("swapped.key", certificate.clone().into(), "no private key"),
        ("indented.crt", format!("{certificate} {}", pki.read("ca.crt")).into(), "start of a line"),
        ("reversed.crt", (pki.read("ca.crt") + &certificate).into(), "does not match the first"),
        ("foreign.key", pki.read("ca.key").into(), "does not match"),
    ] {
        pki.write(file, contents);
        expect(file, cause);
    }
    for (command, file, cause) in [
        ("x509 -in a.crt -outform der", "der.crt", "no certificate in PEM format"),
        ("pkey -in a.key -aes128 -passout pass:test", "pkcs8.key", "passphrase"),
        ("ec -in a.key -aes128 -passout pass:test", "sec1.key", "passphrase"),
        ("genpkey -algorithm ed448", "ed448.key", "unsupported"),
    ] {
        pki.openssl(&format!("{command} -out {file}"));
        expect(file, cause);
    }
    pki.add_ca("other", "other");
    for (ca, extensions, options, cause) in [
        ("ca", LEAF, EXPIRED, "has expired"),
        ("ca", LEAF, "-startdate 490101000000Z -enddate 490102000000Z", "not valid yet"),
        ("other", LEAF, "", "unknown CA"),
        ("ca", "extendedKeyUsage=serverAuth", "", "both serverAuth and clientAuth"),
        ("ca", "extendedKeyUsage=clientAuth", "", "both serverAuth and clientAuth"),
        ("ca", "basicConstraints=CA:TRUE", "", "belongs to a CA"),
    ] {
        pki.add_key("b");
        pki.sign("b", ca, extensions, options);
        expect("b.crt", cause);
    }
    for (name, cause) in [("web.test", "lacks the required name"), ("*.test", "is no DNS name")] {
        let error = pki.files("a", "ca").peer_name(name).load().unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn a_ca_may_use_p_521_and_sha_512() {
    let pki = Pki::new();
    pki.openssl("ecparam -genkey -name secp521r1 -out big.key");
    pki.certify_ca("big", "big", "");
    pki.add_key("a");
    for ca in ["big", "ca"] {
        pki.sign("a", ca, LEAF, "-md sha512");
        load(pki.files("a", ca)).deliver_to(&load(pki.files("a", ca))).await;
    }
}

#[test]
fn what_openssl_accepts_but_rustls_does_not_is_named_in_words() {
    let pki = Pki::new();
    let expect = |ca: &str, extensions: &str, options: &str, cause: &str| {
        pki.add_key("a");
        pki.sign("a", ca, extensions, options);
        let error = pki.files("a", ca).load().unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains(['[', '{']), "{error}");
    };
    for (key, cause) in [
        ("ecparam -genkey -name secp256k1", "unsupported signature"),
        ("genpkey -algorithm ed448", "unsupported signature"),
        ("genpkey -algorithm rsa -pkeyopt rsa_keygen_bits:1024", "fewer than 2048 bits"),
    ] {
        pki.openssl(&format!("{key} -out odd.key"));
        pki.certify_ca("odd", "odd", "");
        expect("odd", LEAF, "", cause);
    }
    expect("ca", LEAF, "-md sha1", "unsupported signature");
    expect("ca", "certificatePolicies=critical,1.2.3.4", "", "critical extension");
    pki.add_key("spiffe");
    pki.certify_ca("spiffe", "spiffe", "-addext nameConstraints=critical,permitted;URI:test");
    expect("spiffe", "subjectAltName=URI:spiffe://test/swim", "", "name constraint");
}

#[test]
fn an_expired_ca_is_refused_unless_it_has_been_issued_again() {
    let pki = Pki::new();
    pki.issue("a", "ca", LEAF);
    let valid = pki.read("ca.crt");
    pki.sign("ca", "ca", "basicConstraints=critical,CA:TRUE", &format!("-selfsign {EXPIRED}"));
    let error = pki.files("a", "ca").load().unwrap_err().to_string();
    assert!(error.contains("from a CA that has expired"), "{error}");
    pki.write("ca.crt", pki.read("ca.crt") + &valid);
    pki.files("a", "ca").load().unwrap();

    pki.write("ca.crt", valid);
    pki.add_key("middle");
    pki.sign("middle", "ca", "basicConstraints=critical,CA:TRUE", EXPIRED);
    pki.issue("a", "middle", LEAF);
    pki.write("a.crt", pki.read("a.crt") + &pki.read("middle.crt"));
    let error = pki.files("a", "ca").load().unwrap_err().to_string();
    assert!(error.contains("from a CA that has expired"), "{error}");
}
