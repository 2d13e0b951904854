//! `get_certificate`: what a port shows, by the host's openssl.

use super::der;
use super::document::{X509Document, X509Extension};
use super::key::no_openssl;
use super::names::{SubjectParts, short_name};
use super::oids::{EXTENSIONS, signature};
use super::output::BACKEND;
use super::time::moment;
use crate::os_error::OsError;
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::net::IpAddr;

/// The exit code of `timeout` for what it ended.
const TIMED_OUT: i32 = 124;

#[derive(Deserialize)]
pub struct GetCertificate {
    host: String,
    port: u16,
    ca_cert: Option<String>,
    server_name: Option<String>,
    proxy_host: Option<String>,
    proxy_port: u16,
    starttls: Option<String>,
    timeout: u64,
    ciphers: Option<Vec<String>>,
    asn1_base64: bool,
}

impl Module for GetCertificate {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "get_certificate",
        "Gets the certificate that a server presents on a port. Needs openssl 1.1.1 or newer on the host.",
        &[
            ArgSpec::new("host", ArgKind::Str, "Name or address of the server.").required(),
            ArgSpec::new("port", ArgKind::Int, "Its port.").required(),
            ArgSpec::new("ca_cert", ArgKind::Path, "File of CA certificates to verify against. Without it, any certificate is accepted."),
            ArgSpec::new("server_name", ArgKind::Str, "Server name for SNI. Default: host."),
            ArgSpec::new("proxy_host", ArgKind::Str, "Proxy to connect through."),
            ArgSpec::new("proxy_port", ArgKind::Int, "The proxy's port.").default("8080"),
            ArgSpec::new("starttls", ArgKind::Str, "The protocol to use for STARTTLS.").choices(&["mysql"]),
            ArgSpec::new("timeout", ArgKind::Int, "Timeout in seconds.").default("10"),
            ArgSpec::new("ciphers", ArgKind::List, "TLS ciphers to offer, by their OpenSSL names."),
            ArgSpec::new("asn1_base64", ArgKind::Bool, "Return extension data in base64. Must be true, because results cannot contain raw bytes.").default("yes"),
            BACKEND,
        ],
    )
    .without_check_mode()
    .unsupported_args(&[
        ("tls_ctx_options", "these options are specific to Python's ssl module."),
        ("get_certificate_chain", "openssl doesn't print the chain that it verified."),
    ])
    .with_return_values(&[
        ReturnSpec::new("cert", "The certificate, as PEM."),
        ReturnSpec::new("subject, issuer", "The fields, by their short names."),
        ReturnSpec::new("not_before, not_after, expired", "The validity period, and whether the certificate is valid."),
        ReturnSpec::new("extensions", "Each with name, critical and asn1_data."),
        ReturnSpec::new("serial_number, signature_algorithm, version", "A serial number over 64 bits is returned as a string. The version counts from 0."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        if !self.asn1_base64 {
            return Err(ModuleFailure::new(
                "asn1_base64: false isn't supported: results cannot contain raw bytes",
            ));
        }
        let text = self.handshake_output(cx)?;
        let certificate = X509Document::certificate(&text)
            .map_err(|failure| failure.with_context("the certificate can't be read"))?;
        let extensions: Value = certificate.extensions.iter().map(extension).collect();
        Ok(ModuleOutcome::ok()
            .with("cert", der::to_pem("CERTIFICATE", &certificate.bytes))
            .with("subject", by_name(&certificate.subject))
            .with("issuer", by_name(&certificate.issuer))
            .with("expired", moment(&certificate.not_after)? < moment("+0s")?)
            .with("not_before", certificate.not_before.as_str())
            .with("not_after", certificate.not_after.as_str())
            .with("extensions", extensions)
            .with("serial_number", der::number(&certificate.serial))
            .with("signature_algorithm", signature(&certificate.algorithm))
            .with("version", certificate.version - 1))
    }
}

impl GetCertificate {
    /// What openssl prints of the handshake: the server's own certificate is the only one in it.
    fn handshake_output(&self, cx: &ModuleContext) -> Result<String, ModuleFailure> {
        if let Some(path) = &self.ca_cert
            && !cx.expand(path).is_file()
        {
            return Err(ModuleFailure::new("ca_cert file does not exist"));
        }
        let failed = |why: &str| {
            let way = match &self.proxy_host {
                Some(proxy) => format!("via proxy {proxy}:{} ", self.proxy_port),
                None => String::new(),
            };
            ModuleFailure::new(format!(
                "Failed to get cert {way}from {}:{}, error: {why}",
                self.host, self.port
            ))
        };
        let mut args = vec!["s_client".to_owned(), "-connect".to_owned()];
        args.push(address(&self.host, self.port));
        match self.server_name.as_ref().unwrap_or(&self.host) {
            // A name of a server is never an address (RFC 6066, 3).
            name if name.parse::<IpAddr>().is_ok() => args.push("-noservername".to_owned()),
            name => args.extend(["-servername".to_owned(), name.clone()]),
        }
        if let Some(path) = &self.ca_cert {
            let path = cx.expand(path).to_string_lossy().into_owned();
            let strict = ["-verify_return_error", "-no-CApath", "-CAfile"];
            args.extend(strict.map(ToOwned::to_owned));
            args.push(path);
        }
        if let Some(proxy) = &self.proxy_host {
            args.extend(["-proxy".to_owned(), address(proxy, self.proxy_port)]);
        }
        for (name, value) in [
            ("-starttls", self.starttls.clone()),
            ("-cipher", self.ciphers.as_ref().map(|list| list.join(":"))),
        ] {
            args.extend(value.into_iter().flat_map(|value| [name.to_owned(), value]));
        }
        let openssl = cx.find_program("openssl").ok_or_else(no_openssl)?;
        let output = cx
            .process("timeout")
            .system()
            .arg(self.timeout.to_string())
            .arg(openssl)
            .args(&args)
            .run()?;
        if output.rc == TIMED_OUT {
            return Err(failed("timed out"));
        }
        let said = output.stderr_text();
        let reason = |line: &&str| {
            ["verify error:", "connect:", "error:", "errno"]
                .iter()
                .any(|word| line.contains(word))
        };
        let why = said.lines().find(reason).or(said.lines().next());
        if output.ok() {
            return Ok(output.stdout_text());
        }
        let why = why.unwrap_or("the server presented no certificate");
        // As Python says it.
        Err(failed(&if said.contains("Connection refused") {
            OsError::from_errno(rustix::io::Errno::CONNREFUSED).to_string()
        } else if why.starts_with("verify error:") {
            let reason = why.rsplit(':').next().unwrap_or(why);
            format!("[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed: {reason}")
        } else {
            why.to_owned()
        }))
    }
}

fn address(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

fn by_name(subject: &SubjectParts) -> Map<String, Value> {
    subject
        .iter()
        .map(|(oid, value)| (short_name(oid), value.as_str().into()))
        .collect()
}

fn extension(extension: &X509Extension) -> Value {
    let known = EXTENSIONS.iter().find(|(oid, _)| *oid == extension.oid);
    json!({
        "critical": extension.critical,
        "asn1_data": BASE64.encode(&extension.value),
        "name": known.map_or(extension.oid.as_str(), |(_, name)| name),
    })
}
