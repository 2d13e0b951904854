//! `uri`: a request, and what was answered.

use super::{
    ARGS, HttpConnection, HttpRequest, HttpResponse, RequestDirectory, disposition, file_name,
    multipart,
};
use crate::files::sha1;
use crate::modules::ownership::{self, OwnershipArgs, OwnershipDiff, describe};
use crate::modules::replace_file::{ContentStream, RewriteOptions};
use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec, globs,
};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

/// What the controller calls a src of its own.
const BLOB: &str = "src";

#[derive(Deserialize)]
pub struct UriArgs {
    dest: Option<String>,
    method: String,
    body: Option<Value>,
    body_format: String,
    src: Option<String>,
    remote_src: bool,
    return_content: bool,
    follow_redirects: String,
    status_code: Vec<i64>,
    timeout: u64,
    creates: Option<String>,
    removes: Option<String>,
    unix_socket: Option<String>,
    #[serde(flatten)]
    connection: HttpConnection,
    #[serde(flatten)]
    ownership: OwnershipArgs,
}

const OWN: [ArgSpec; 13] = [
    ArgSpec::new(
        "dest",
        ArgKind::Path,
        "File or directory to save the response body in.",
    ),
    ArgSpec::new("method", ArgKind::Str, "The HTTP method.").default("GET"),
    ArgSpec::new(
        "body",
        ArgKind::Raw,
        "Request body: a string, or with body_format a mapping or list. A form-multipart field is a string, or has filename, content, mime_type, multipart_encoding (base64, 7or8bit).",
    ),
    ArgSpec::new("body_format", ArgKind::Str, "Format of the request body.")
        .choices(&["form-urlencoded", "json", "raw", "form-multipart"])
        .default("raw"),
    ArgSpec::new(
        "src",
        ArgKind::Path,
        "File to send, on the controller, or on the host with remote_src.",
    ),
    ArgSpec::new(
        "remote_src",
        ArgKind::Bool,
        "src and the files of form-multipart are on the host.",
    )
    .default("no"),
    ArgSpec::new("return_content", ArgKind::Bool, "Return the response body.").default("no"),
    ArgSpec::new(
        "follow_redirects",
        ArgKind::Str,
        "Which redirects to follow. safe: only for GET and HEAD.",
    )
    .choices(&["all", "no", "none", "safe", "urllib2", "yes"])
    .default("safe"),
    ArgSpec::new(
        "status_code",
        ArgKind::List,
        "Status codes that count as success.",
    )
    .with_elements(ArgKind::Int)
    .default("200"),
    ArgSpec::new(
        "timeout",
        ArgKind::Int,
        "Timeout in seconds, for connecting and for a stalled transfer.",
    )
    .default("30"),
    ArgSpec::new(
        "creates",
        ArgKind::Path,
        "Skip the request if this file exists.",
    ),
    ArgSpec::new(
        "removes",
        ArgKind::Path,
        "Skip the request if this file does not exist.",
    ),
    ArgSpec::new(
        "unix_socket",
        ArgKind::Path,
        "Unix socket to connect through.",
    ),
];

const ALL: [ArgSpec; 40] = join::<21, 19, 40>(join::<13, 8, 21>(OWN, ownership::ARGS), ARGS);

impl Module for UriArgs {
    const SPEC: ModuleSpec =
        ModuleSpec::new("uri", "Sends an HTTP request with the host's curl.", &ALL)
            .without_check_mode()
            .rules(&[ArgRule::Exclusive(&["body", "src"])])
            .with_return_values(&[
                ReturnSpec::new(
                    "status, msg, url, redirected, elapsed",
                    "The server's response, the final URL, and the elapsed seconds.",
                ),
                ReturnSpec::new(
                    "content, json",
                    "The response body, with return_content. json is set if the body is JSON.",
                ),
                ReturnSpec::new(
                    "cookies, cookies_string",
                    "The cookies that the server set.",
                ),
                ReturnSpec::new("path", "Path of the saved file, with dest."),
            ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        for (path, wanted) in [(&self.creates, true), (&self.removes, false)] {
            let Some(path) = path else {
                continue;
            };
            let there = !globs::glob(&cx.expand(path).to_string_lossy()).is_empty();
            if there == wanted {
                let state = if there { "exists" } else { "does not exist" };
                let text = format!("skipped, since '{path}' {state}");
                return Ok(ModuleOutcome::ok().with("stdout", text.as_str()).msg(text));
            }
        }
        let scratch = RequestDirectory::new()?;
        let output = scratch.file("content");
        let (body, kind) = self.body(cx, &scratch)?;
        let headers = kind.map(|kind| ("Content-Type", kind));
        let safe = ["GET", "HEAD"].contains(&self.method.as_str());
        let response = self.connection.send(
            cx,
            &HttpRequest {
                method: &self.method,
                body: body.as_deref(),
                headers: headers.into_iter().collect(),
                follow: match self.follow_redirects.as_str() {
                    "all" | "yes" => true,
                    "no" | "none" => false,
                    _ => safe,
                },
                timeout: self.timeout,
                unix_socket: self.unix_socket.as_deref(),
                output: &output,
            },
        )?;
        self.answer(cx, &response, &output)
    }
}

impl UriArgs {
    /// The file that is sent, and its type.
    fn body(
        &self,
        cx: &ModuleContext,
        scratch: &RequestDirectory,
    ) -> Result<(Option<PathBuf>, Option<String>), ModuleFailure> {
        let file = scratch.file("sent");
        let failed = |error: std::io::Error| ModuleFailure::io("cannot write", &file, &error);
        if let Some(src) = &self.src {
            if self.remote_src {
                return Ok((Some(cx.expand(src)), None));
            }
            let mut copy = File::create(&file).map_err(failed)?;
            std::io::copy(&mut cx.blob(BLOB)?, &mut copy).map_err(failed)?;
            return Ok((Some(file), None));
        }
        if self.body_format == "form-multipart" {
            let kind = multipart::write(cx, self.body.as_ref(), &file)?;
            return Ok((Some(file), Some(kind)));
        }
        let Some(body) = &self.body else {
            return Ok((None, None));
        };
        let text = match body {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let (text, kind) = match self.body_format.as_str() {
            "json" => (text, Some("application/json")),
            "form-urlencoded" => (form(body)?, Some("application/x-www-form-urlencoded")),
            _ => (text, None),
        };
        fs::write(&file, text).map_err(failed)?;
        Ok((Some(file), kind.map(ToOwned::to_owned)))
    }

    fn answer(
        &self,
        cx: &ModuleContext,
        response: &HttpResponse,
        output: &Path,
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let kind = response.header("content_type").to_lowercase();
        let is_json = kind
            .split(';')
            .next()
            .is_some_and(|kind| kind.contains("json") || kind.trim().ends_with("javascript"));
        let mut outcome = ModuleOutcome::ok();
        outcome.data.extend(response.headers.clone());
        if let Some(place) = response.headers.get("location").and_then(Value::as_str) {
            outcome = outcome.with("location", absolute(&response.url, place));
        }
        let status = if response.status < 0 {
            response.reason.clone()
        } else if response.status >= 300 {
            format!("HTTP Error {}: {}", response.status, response.reason)
        } else {
            let size = response.header("content_length");
            let size = if size.is_empty() { "unknown" } else { size };
            format!("{} ({size} bytes)", response.reason)
        };
        let cookies: Map<String, Value> = response
            .cookies
            .iter()
            .map(|(name, value)| (name.clone(), value.as_str().into()))
            .collect();
        let line: Vec<String> = response
            .cookies
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        outcome = outcome
            .with("status", response.status)
            .with("url", response.url.as_str())
            .with("redirected", response.redirected)
            .with("elapsed", response.elapsed)
            .with("cookies", cookies)
            .with("cookies_string", line.join("; "))
            .msg(status.as_str());
        let fine = self.status_code.contains(&response.status);
        let is_error = response.status >= 300;
        if is_json || self.return_content || is_error {
            let bytes = fs::read(output).unwrap_or_default();
            let text = String::from_utf8_lossy(&bytes);
            if is_json && let Ok(json) = serde_json::from_str::<Value>(&text) {
                outcome = outcome.with("json", json);
            }
            if self.return_content {
                outcome = outcome.with("content", text.into_owned());
            } else if is_error && fine && !is_json {
                outcome = outcome.with("body", text.into_owned());
            }
        }
        if !fine {
            let codes: Vec<String> = self.status_code.iter().map(ToString::to_string).collect();
            let mut failure = response.failure(format!(
                "Status code was {} and not [{}]: {status}",
                response.status,
                codes.join(", ")
            ));
            outcome.data.remove("msg");
            failure.data.extend(outcome.data);
            return Err(failure);
        }
        match &self.dest {
            Some(dest) => self.write_content(cx, outcome, response, &cx.expand(dest), output),
            None => Ok(outcome),
        }
    }

    /// Writes the content to `dest`.
    fn write_content(
        &self,
        cx: &ModuleContext,
        mut outcome: ModuleOutcome,
        response: &HttpResponse,
        dest: &Path,
        output: &Path,
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let dest: PathBuf = if dest.is_dir() {
            let name = disposition(response.header("content_disposition"))
                .or_else(|| file_name(&response.url))
                .unwrap_or("index.html");
            dest.join(name)
        } else {
            dest.to_path_buf()
        };
        if !output.exists() {
            fs::write(output, b"")
                .map_err(|error| ModuleFailure::io("cannot write", output, &error))?;
        }
        let failed = |error: std::io::Error| ModuleFailure::io("cannot read", output, &error);
        let new = sha1(output).map_err(failed)?;
        let old = fs::symlink_metadata(&dest).ok();
        let wanted = self.ownership.resolve(cx)?;
        if !dest.is_file() || sha1(&dest).ok().as_deref() != Some(&new) {
            let mut input = File::open(output).map_err(failed)?;
            let size = input.metadata().map_err(failed)?.len();
            let mut content = ContentStream {
                input: &mut input,
                size,
            };
            RewriteOptions::default().put(
                cx,
                &dest,
                wanted.attributes(old.as_ref()),
                &mut content,
            )?;
            outcome.changed = true;
        }
        outcome.changed |= wanted.apply(cx, &dest, &mut OwnershipDiff::default())?;
        outcome
            .data
            .insert("path".to_owned(), dest.to_string_lossy().into());
        outcome.data.extend(describe(&dest));
        Ok(outcome)
    }
}

/// Where a place leads that the answer for `url` names.
fn absolute(url: &str, place: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://").filter(|_| !place.contains("://")) else {
        return place.to_owned();
    };
    let host = rest.split('/').next().unwrap_or_default();
    if place.starts_with('/') {
        return format!("{scheme}://{host}{place}");
    }
    let path = rest.split(['?', '#']).next().unwrap_or_default();
    let dir = path.rsplit_once('/').map_or(host, |(dir, _)| dir);
    format!("{scheme}://{dir}/{place}")
}

/// `a=1&b=x+y` of a mapping or of pairs; text is taken as it is.
fn form(body: &Value) -> Result<String, ModuleFailure> {
    let mut pairs = Vec::new();
    let wrong = || {
        ModuleFailure::new(
            "with body_format form-urlencoded, body must be a mapping, a list of pairs, or a string",
        )
    };
    let mut add = |name: &str, value: &Value| {
        let values = match value {
            Value::Array(values) => values.clone(),
            one => vec![one.clone()],
        };
        for value in values {
            let text = match &value {
                Value::String(text) => text.clone(),
                Value::Bool(true) => "True".to_owned(),
                Value::Bool(false) => "False".to_owned(),
                other => other.to_string(),
            };
            pairs.push(format!("{}={}", form_encode(name), form_encode(&text)));
        }
    };
    match body {
        Value::String(text) => return Ok(text.clone()),
        Value::Object(entries) => entries.iter().for_each(|(name, value)| add(name, value)),
        Value::Array(items) => {
            for item in items {
                match item.as_array().map(Vec::as_slice) {
                    Some([Value::String(name), value]) => add(name, value),
                    _ => return Err(wrong()),
                }
            }
        }
        _ => return Err(wrong()),
    }
    Ok(pairs.join("&"))
}

fn form_encode(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b' ' => "+".to_owned(),
            plain if plain.is_ascii_alphanumeric() || b"_.-~".contains(&plain) => {
                char::from(plain).to_string()
            }
            other => format!("%{other:02X}"),
        })
        .collect()
}
