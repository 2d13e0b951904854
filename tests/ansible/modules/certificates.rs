//! What keys and certificates are: new ones differ in every byte and mean the same.

use crate::oracle;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

/// A private key (`.key`) or certificate (`.crt`) in words, without what is random in it; none for other files.
pub fn describe_certificate(path: &Path) -> Option<String> {
    match path.extension()?.to_str()? {
        "key" => {
            let text = std::fs::read_to_string(path).ok()?;
            let label = text.lines().next()?.to_owned();
            let about = openssl(
                &["pkey", "-noout", "-text", "-passin", "pass:a b", "-in"],
                path,
            )?;
            let curve = about.lines().find(|line| line.starts_with("ASN1 OID"));
            Some(format!("{label} {:?} {curve:?}", about.lines().next()))
        }
        "crt" => {
            let about = openssl(
                &[
                    "x509",
                    "-noout",
                    "-text",
                    "-certopt",
                    "no_serial,no_sigdump",
                    "-in",
                ],
                path,
            )?;
            Some(about)
        }
        _ => None,
    }
}

fn openssl(args: &[&str], path: &Path) -> Option<String> {
    let output = Command::new("openssl")
        .args(args)
        .arg(path)
        .stdin(Stdio::null())
        .output()
        .ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// One expression a line.
const FILTER_CASES: &str = include_str!("crypto_filters.txt");

#[test]
fn filters_of_community_crypto_give_what_they_give_in_ansible() {
    let mut kopsrun = Command::new(env!("CARGO_BIN_EXE_kopsrun"));
    kopsrun.arg("play");
    let ansible = Command::new(oracle::program_with_collections("ansible-playbook"));

    let expected = render_filter_cases(ansible);
    let failures = expected.iter().filter(|value| value.is_none()).count();
    assert_eq!(failures, 1, "only the text that is no certificate fails");
    assert_eq!(render_filter_cases(kopsrun), expected);
}

/// The value of each case as JSON, or `None` if the case fails.
fn render_filter_cases(mut program: Command) -> Vec<Option<String>> {
    let dir = tempfile::tempdir().expect("a directory");
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/ansible/templates_oracle/data");
    for name in ["rsa.pem", "ec.pem", "ed.pem"] {
        fs::copy(data.join("files").join(name), dir.path().join(name)).expect("copied");
    }

    let result_file = |index: usize| dir.path().join(format!("{index}.json"));
    let mut tasks: Vec<Value> = Vec::new();
    for (index, case) in FILTER_CASES.lines().enumerate() {
        let content = format!("{{{{ ({case}) | to_json(sort_keys=true) }}}} ");
        let copy = json!({"content": content, "dest": result_file(index)});
        tasks.push(json!({"copy": copy, "ignore_errors": true}));
    }
    let play = json!([{"hosts": "localhost", "gather_facts": false, "tasks": tasks}]);
    fs::write(dir.path().join("site.yml"), play.to_string()).expect("written");

    let output = program
        .arg("site.yml")
        .current_dir(&dir)
        .env_clear()
        .env("PATH", oracle::path_with_collections())
        .env("HOME", dir.path())
        .env("LC_ALL", "C.UTF-8")
        .stdin(Stdio::null())
        .output()
        .expect("it starts");
    assert!(output.status.success(), "{output:?}");

    (0..tasks.len())
        .map(|index| fs::read_to_string(result_file(index)).ok())
        .collect()
}
