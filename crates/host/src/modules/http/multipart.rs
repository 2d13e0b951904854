//! `multipart/form-data` as Ansible writes it: texts as they are, files in Base64 unless asked otherwise.

use crate::files::random_hex;
use crate::{ModuleContext, ModuleFailure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Map, Value};
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;

/// Bytes that make a line of Base64.
const LINE: usize = 57;

/// Kinds of content by the end of a file's name; all others are `application/octet-stream`.
const KINDS: &[(&str, &str)] = &[
    ("css", "text/css"),
    ("csv", "text/csv"),
    ("gif", "image/gif"),
    ("htm", "text/html"),
    ("html", "text/html"),
    ("jpeg", "image/jpeg"),
    ("jpg", "image/jpeg"),
    ("js", "text/javascript"),
    ("json", "application/json"),
    ("md", "text/markdown"),
    ("pdf", "application/pdf"),
    ("png", "image/png"),
    ("py", "text/x-python"),
    ("sh", "application/x-sh"),
    ("svg", "image/svg+xml"),
    ("tar", "application/x-tar"),
    ("tgz", "application/x-tar"),
    ("txt", "text/plain"),
    ("xml", "text/xml"),
    ("zip", "application/zip"),
];

/// Writes the body to `into` and says what the header `Content-Type` is. The file of a field comes from the controller
/// where that sent one under the field's name.
pub(super) fn write(
    cx: &ModuleContext,
    body: Option<&Value>,
    into: &Path,
) -> Result<String, ModuleFailure> {
    let fields = body.and_then(Value::as_object).ok_or_else(|| {
        ModuleFailure::new("with body_format form-multipart, body must be a mapping of fields")
    })?;
    let mut names: Vec<&String> = fields.keys().collect();
    names.sort();
    let boundary = format!("==============={}==", random_hex());
    let failed = |error: io::Error| ModuleFailure::io("cannot write", into, &error);
    let mut out = BufWriter::new(File::create(into).map_err(failed)?);
    for name in names {
        let part = MultipartField::from_field(name, &fields[name])?;
        write!(out, "--{boundary}\r\n{}", part.head()).map_err(failed)?;
        part.content(cx, &mut out)?;
        out.write_all(b"\r\n").map_err(failed)?;
    }
    write!(out, "--{boundary}--\r\n")
        .and_then(|()| out.flush())
        .map_err(failed)?;
    Ok(format!("multipart/form-data; boundary=\"{boundary}\""))
}

/// One field.
struct MultipartField<'a> {
    name: &'a str,
    filename: Option<&'a str>,
    content: Option<&'a str>,
    kind: &'a str,
    /// A file goes as it is, not in Base64.
    plain: bool,
}

impl<'a> MultipartField<'a> {
    fn from_field(name: &'a str, value: &'a Value) -> Result<Self, ModuleFailure> {
        let wrong = |what: &str| {
            ModuleFailure::new(format!("body field {name}: {what}"))
                .words(format!("failed to parse body as form-multipart: {what}"))
        };
        let fields = match value {
            Value::String(text) => {
                return Ok(Self {
                    name,
                    filename: None,
                    content: Some(text),
                    kind: "text/plain",
                    plain: true,
                });
            }
            Value::Object(fields) => fields,
            _ => {
                return Err(wrong(
                    "it must be a string, or a mapping with filename or content",
                ));
            }
        };
        let filename = text(fields, "filename");
        let content = text(fields, "content");
        if filename.is_none() && content.is_none() {
            return Err(wrong(
                "at least one of filename or content must be provided",
            ));
        }
        let encoding = text(fields, "multipart_encoding").unwrap_or("base64");
        if !["base64", "7or8bit"].contains(&encoding) {
            return Err(wrong("multipart_encoding must be base64 or 7or8bit"));
        }
        Ok(Self {
            name,
            filename,
            content,
            kind: text(fields, "mime_type").unwrap_or_else(|| guess_mime_type(filename)),
            plain: encoding != "base64",
        })
    }

    fn head(&self) -> String {
        let mut head = String::new();
        if self.content.is_none() && !self.plain {
            head += "Content-Transfer-Encoding: base64\r\n";
        }
        let quoted = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
        head += &format!(
            "Content-Type: {}\r\nContent-Disposition: form-data; name=\"{}\"",
            self.kind,
            quoted(self.name)
        );
        if let Some(path) = self.filename {
            let name = path.rsplit('/').next().unwrap_or(path);
            head += &format!("; filename=\"{}\"", quoted(name));
        }
        head + "\r\n\r\n"
    }

    fn content(&self, cx: &ModuleContext, out: &mut dyn Write) -> Result<(), ModuleFailure> {
        if let Some(text) = self.content {
            let lines = text.replace("\r\n", "\n").replace('\n', "\r\n");
            return out
                .write_all(lines.as_bytes())
                .map_err(|error| ModuleFailure::new(format!("cannot write the body: {error}")));
        }
        let path = cx.expand(self.filename.unwrap_or_default());
        let failed = |error: io::Error| ModuleFailure::io("cannot send", &path, &error);
        let mut input: Box<dyn Read> = match cx.blob_ref(self.name) {
            Some(_) => Box::new(cx.blob(self.name)?),
            None => Box::new(File::open(&path).map_err(failed)?),
        };
        if self.plain {
            return io::copy(&mut input, out).map(drop).map_err(failed);
        }
        let mut line = Vec::with_capacity(LINE);
        loop {
            line.clear();
            let read = (&mut input).take(LINE as u64).read_to_end(&mut line);
            if read.map_err(failed)? == 0 {
                return Ok(());
            }
            write!(out, "{}\r\n", BASE64_STANDARD.encode(&line)).map_err(failed)?;
        }
    }
}

fn text<'a>(fields: &'a Map<String, Value>, name: &str) -> Option<&'a str> {
    let text = fields.get(name).and_then(Value::as_str);
    text.filter(|text| !text.is_empty())
}

fn guess_mime_type(filename: Option<&str>) -> &'static str {
    let name = filename.unwrap_or_default().to_lowercase();
    // How it is compressed isn't what it is.
    let name = [".gz", ".bz2", ".xz"]
        .iter()
        .find_map(|end| name.strip_suffix(end))
        .unwrap_or(&name);
    let known = name
        .rsplit_once('.')
        .and_then(|(_, end)| KINDS.iter().find(|(known, _)| *known == end));
    known.map_or("application/octet-stream", |(_, kind)| kind)
}
