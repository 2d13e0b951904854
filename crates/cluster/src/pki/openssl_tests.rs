//! Tests in which the real openssl issues the old certificates, and signs and verifies the new ones.

use super::reissue::{IssuedCertificate, UnsignedCertificate};
use jiff::{SignedDuration, Timestamp};
use std::fs;
use std::process::Command;
use tempfile::TempDir;

const EC_KEY: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const KUBEADM_EXTENSIONS: &str = "keyUsage=critical,digitalSignature,keyEncipherment
extendedKeyUsage=serverAuth,clientAuth
basicConstraints=critical,CA:FALSE
subjectAltName=DNS:node1,DNS:localhost,IP:10.0.0.1,IP:::1";
const UNUSUAL_EXTENSIONS: &str = "2.25.329800735698586629295641978511506172918=DER:01:02:03
1.3.6.1.4.1.11129.1.2.3.4.5.6.7.8.9.10.11.12.13.14.15.16.17.18.19.20.21.22.23.24.25.26.27.28.29.30.31.32.33.34=ASN1:NULL
nsComment=old
subjectAltName=critical,DNS:node1,DNS:bücher,IP:10.0.0.1,URI:spiffe://a/b,email:a@b,RID:1.2.3,otherName:1.2.3.4;UNIV:x";

struct OpensslCa {
    dir: TempDir,
    certificate: IssuedCertificate,
}

fn run_openssl(dir: &TempDir, arguments: &str) -> Vec<u8> {
    let output = Command::new("openssl")
        .args(arguments.split_whitespace())
        .current_dir(dir)
        .output()
        .expect("openssl");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "openssl {arguments}: {errors}");
    output.stdout
}

fn validity() -> [Timestamp; 2] {
    [-1, 1].map(|hours| Timestamp::now() + SignedDuration::from_hours(hours))
}

fn rename_host(name: &str) -> String {
    name.replace("node1", "node6")
        .replace("10.0.0.1", "10.0.0.6")
}

impl OpensslCa {
    fn new(key: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let request = format!(
            "req -x509 -nodes -newkey {key} -keyout ca.key -out ca.crt -subj /CN=ca+O=example"
        );
        run_openssl(&dir, &request);
        let pem = fs::read(dir.path().join("ca.crt")).expect("written");
        let certificate = IssuedCertificate::read(&pem).expect("readable");
        Self { dir, certificate }
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.dir.path().join(name), content).expect("written");
    }

    /// Issues a certificate. `string_mask` selects the string types of the subject. Without
    /// extensions, openssl before 3.2 issues X.509 v1.
    fn issue(&self, string_mask: &str, serial: &str, extensions: &str) -> IssuedCertificate {
        self.write(
            "req.cnf",
            format!("[req]\ndistinguished_name=dn\nstring_mask={string_mask}\n[dn]"),
        );
        let subject = "/O=system:nodes/OU=Zürich/CN=node1+L=a/emailAddress=node1@b";
        let request = format!(
            "req -new -utf8 -config req.cnf -nodes -newkey {EC_KEY} -keyout key -out csr -subj {subject}"
        );
        run_openssl(&self.dir, &request);

        self.write("extensions", extensions);
        let file = if extensions.is_empty() {
            ""
        } else {
            "-extfile extensions"
        };
        let sign =
            format!("x509 -req -in csr -CA ca.crt -CAkey ca.key -set_serial {serial} {file}");
        IssuedCertificate::read(&run_openssl(&self.dir, &sign)).expect("readable")
    }

    fn sign_and_verify(&self, unsigned: &UnsignedCertificate, checks: &str) -> IssuedCertificate {
        self.write("unsigned", &unsigned.to_sign);
        let signature = run_openssl(&self.dir, "dgst -sha256 -sign ca.key unsigned");
        let new = unsigned
            .finish(&signature, &self.certificate)
            .expect("signed by the CA");
        self.write("new.crt", new.pem());
        run_openssl(
            &self.dir,
            &format!("verify -CAfile ca.crt {checks} new.crt"),
        );
        new
    }

    /// Returns the extensions as openssl prints them, without the identifier of the subject's key.
    fn print_extensions(&self, certificate: &IssuedCertificate) -> String {
        self.write("print.crt", certificate.pem());
        let only = "no_header,no_version,no_serial,no_signame,no_issuer,no_validity,no_subject,no_pubkey,no_sigdump";
        let text = run_openssl(
            &self.dir,
            &format!("x509 -in print.crt -noout -text -certopt {only}"),
        );

        let text = String::from_utf8_lossy(&text);
        let mut lines: Vec<_> = text.lines().collect();
        if let Some(at) = lines
            .iter()
            .position(|line| line.contains("Subject Key Identifier"))
        {
            lines.drain(at..at + 2);
        }
        lines.join("\n")
    }
}

#[test]
fn reissued_certificates_of_any_style_pass_openssl_verify() {
    let long_serial = format!("0x{}", "f1".repeat(30));
    let styles = [
        ("utf8only", "1", KUBEADM_EXTENSIONS),
        ("utf8only", "0", ""),
        ("default", "-5", KUBEADM_EXTENSIONS),
        ("pkix", &long_serial, UNUSUAL_EXTENSIONS),
    ];

    for ca in ["rsa:2048", EC_KEY].map(OpensslCa::new) {
        let key = run_openssl(&ca.dir, "pkey -in ca.key -pubout -outform DER");
        for (string_mask, serial, extensions) in styles {
            let old = ca.issue(string_mask, serial, extensions);
            let [from, to] = validity();
            let renewal = old.renewal(&ca.certificate, from, to).expect("renewable");
            assert_eq!(ca.sign_and_verify(&renewal, "").identity, old.identity);

            let copy =
                old.issue_for_other_host(&ca.certificate, &key, &rename_host, &[], validity());
            let new = ca.sign_and_verify(&copy.expect("issued"), "-verify_hostname node6");
            assert!(!new.subject.contains("node1"), "{}", new.subject);
            assert_eq!(
                ca.print_extensions(&new),
                rename_host(&ca.print_extensions(&old))
            );
        }
    }
}

/// Proves docs/security.md: "Root on a worker does not get a CA, or a hidden group, out of `certs rotate` with a stolen CA key".
#[test]
fn a_ca_that_passes_for_a_leaf_gets_a_leaf_as_its_successor() {
    let ca = OpensslCa::new(EC_KEY);
    let key = run_openssl(&ca.dir, "pkey -in ca.key -pubout -outform DER");
    let extensions = "basicConstraints=critical,CA:TRUE,pathlen:8589934592\nkeyUsage=keyCertSign\nsubjectAltName=DNS:node1,IP:10.0.0.1";
    let forged = ca.issue("utf8only", "1", extensions);
    assert!(!forged.ca && !forged.is_fully_parsed());

    let unsigned = forged
        .rekey(&ca.certificate, &key, validity())
        .expect("issued");
    let new = ca.sign_and_verify(
        &unsigned,
        "-verify_hostname node1 -verify_ip 10.0.0.1 -purpose sslclient",
    );
    let printed = ca.print_extensions(&new);
    assert!(
        printed.contains("CA:FALSE") && !printed.contains("Certificate Sign"),
        "{printed}"
    );
    assert!(new.is_fully_parsed());
}

#[test]
fn a_group_behind_an_empty_part_of_the_subject_is_noticed() {
    let honest = OpensslCa::new(EC_KEY).issue("utf8only", "1", KUBEADM_EXTENSIONS);
    assert!(honest.is_fully_parsed());

    // The first part, O=system:nodes, becomes an empty part and a shorter one. Go skips the empty
    // part and reads the rest.
    let part = b"\x31\x15\x30\x13\x06\x03\x55\x04\x0a\x0c\x0csystem:nodes";
    let forged_part = b"\x31\x00\x31\x13\x30\x11\x06\x03\x55\x04\x0a\x0c\x0asystem:all";
    let mut der = honest.der;
    let at = der
        .windows(part.len())
        .position(|bytes| bytes == part)
        .expect("the group");
    der[at..at + part.len()].copy_from_slice(forged_part);
    assert!(IssuedCertificate::der(&der).is_none_or(|forged| !forged.is_fully_parsed()));
}

#[test]
fn certificate_without_alternative_names_gets_the_added_hosts() {
    let ca = OpensslCa::new(EC_KEY);
    let key = run_openssl(&ca.dir, "pkey -in ca.key -pubout -outform DER");
    let old = ca.issue("utf8only", "1", "extendedKeyUsage=serverAuth");
    let hosts = ["db.example.test", "fd00::6"].map(str::to_owned);
    let copy = old.issue_for_other_host(&ca.certificate, &key, &rename_host, &hosts, validity());
    ca.sign_and_verify(
        &copy.expect("issued"),
        "-verify_hostname db.example.test -verify_ip fd00::6",
    );
}

#[test]
fn ca_with_ed25519_key_is_refused() {
    let ca = OpensslCa::new("ed25519").certificate;
    let [from, to] = validity();
    let error = ca.renewal(&ca, from, to).expect_err("refused");
    assert!(error.contains("a key of type 1.3.101.112;"), "{error}");
}

#[test]
fn hostile_certificates_cause_no_panic() {
    let ca = OpensslCa::new(EC_KEY);
    let samples = ["", UNUSUAL_EXTENSIONS].map(|extensions| ca.issue("pkix", "1", extensions).der);
    let hosts = ["node7".to_owned()];
    fuzz_support::feed("certificates", &[&samples[0], &samples[1]], |input| {
        if let Some(old) = IssuedCertificate::der(input) {
            let [from, to] = validity();
            old.renewal(&ca.certificate, from, to)
                .expect("a readable certificate is renewable");
            drop(old.issue_for_other_host(&ca.certificate, &[], &rename_host, &hosts, validity()));
        }
    });
}
