//! Starting the agent on a host with one command: it runs the program that is there already, found by its hash, or
//! receives it on standard input.
//!
//! The folder must be ours and able to execute, and so must the file. An agent that is received is unpacked and checked by a
//! tiny program that comes before it (`crates/agent-loader`). A file that is there is hashed only after it didn't start (`careful`):
//! else the command forks nothing, because hashing took as long as all the rest that a log-in costs the host. What is
//! received then comes as it is, without that program, and is hashed too.

use super::agent_binaries::AgentPrograms;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use host::wire::{AgentHello, ControlMessage, Frame, FrameDecoder};
use std::fmt::Write as _;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// What the script's own lines begin with.
const MARK: &str = "kopsrun-boot ";

/// How much a host may say before it must have said something that we understand.
const MOST_NOISE: usize = 64 * 1024;

/// The part of the script that doesn't depend on the programs. It runs under any POSIX shell; it has no single quote,
/// no newline and no exclamation mark, so that csh, fish and zsh hand it on as it is.
///
/// The search works with a umask and a locale of its own; the agent, and what tasks make, get the login's (`$o`, `$l`).
/// `q DIR` runs the program if it is there, by what the shell can see without forking. `t DIR` tries one folder and only
/// returns when it can't be used. What the folder is and whose is read at once: where others may write beside it, they could
/// exchange it between two looks, and one that is ours they can't. `$h` is the wanted SHA-256, `$v` is set when files are to be hashed, `$skip` holds
/// folders that failed before, `$w` the agent's first task, `$r` collects reasons as `DIR=REASON|`. `j` gives up where nobody
/// knows how much of the program is still to be read.
const FUNCTIONS: &str = concat!(
    "k() { sha256sum < \"$1\" 2>/dev/null || openssl dgst -sha256 -r < \"$1\" 2>&1; }; ",
    "n() { r=\"$r$d=$1|\"; }; ",
    "j() { rm -f \"$p\"; echo \"kopsrun-boot run $d\"; exit 126; }; ",
    "x() { if [ -x \"$f\" ]; then echo \"kopsrun-boot run $d\"; if [ \"$o\" ]; then umask $o; ",
    "if [ -n \"$l\" ]; then LC_ALL=$l; else unset LC_ALL; fi; fi; exec \"$f\" --stdio $w; fi; }; ",
    "q() { d=$1; f=$d/agent-$h; case \"$v $skip \" in *\" $d \"* | v*) return;; esac; if [ -L \"$d\" ]; then return; fi; ",
    "if [ -O \"$d\" ] && [ -f \"$f\" ] && [ -O \"$f\" ]; then x; fi; }; ",
    "t() { d=$1; f=$d/agent-$h; ",
    "case \" $skip \" in *\" $d \"*) n \"cannot execute here\"; return;; esac; ",
    "if [ -d \"$d\" ] || [ -L \"$d\" ]; then :; else e=$(mkdir -p \"$d\" 2>&1) || { n \"$e\"; return; }; fi; ",
    "g=$(ls -ldn \"$d\"); set -- $g; ",
    "case $1 in d*) ;; *) n \"is a symbolic link\"; return;; esac; ",
    "if [ \"$3\" = \"$i\" ]; then :; else n \"owned by another user\"; return; fi; ",
    "case $g in drwx------*) ;; *) chmod 700 \"$d\" || { n \"mode is not 0700\"; return; };; esac; ",
    "if [ -f \"$f\" ] && [ -O \"$f\" ]; then case ${v:-$h}$(if [ \"$v\" ]; then k \"$f\"; fi) in v$h* | $h) ",
    "x; n \"mounted noexec\"; return;; esac; fi; ",
    "p=$d/t.$$; e=$({ : > \"$p\"; } 2>&1) || { n \"$e\"; return; }; chmod 700 \"$p\"; ",
    "if [ -x \"$p\" ]; then :; else rm -f \"$p\"; n \"mounted noexec\"; return; fi; ",
    "set -- \"$d\"/agent-*; if [ -f \"$1\" ]; then rm -f \"$@\"; fi; ",
    "echo \"kopsrun-boot need $a ${v:-p} $d\"; read -r c || exit 0; case $c in [0-9]*) ",
    "e=$({ head -c \"$c\" | { cat > \"$p\" || { s=$?; cat > /dev/null; exit $s; }; }; } 2>&1) ",
    "|| { rm -f \"$p\"; n \"$e\"; return; }; ",
    "case $(k \"$p\") in $h*) ;; *) e=$(k \"$p\"); rm -f \"$p\"; n \"corrupted upload: $e\"; return;; esac; ",
    "mv -f \"$p\" \"$f\" || { n \"cannot rename\"; return; };; *) ",
    "head -c \"${c#p}\" > \"$p\" || j; { e=$(\"$p\" \"$f\" 2>&1 1>&3 3>&-); } 3>&1; ",
    "case $? in 0) ;; 1) rm -f \"$p\"; n \"$e\"; return;; *) j;; esac;; esac; ",
    "set -- \"$d\"/t.*; if [ -f \"$1\" ]; then find \"$d\" -name \"t.*\" -mtime +0 -exec rm -f {} + 2>/dev/null; fi; ",
    "x; n \"cannot execute here\"; }; ",
    "b=${XDG_CACHE_HOME:-$HOME/.cache}/kopsrun; ",
);

/// The folders, in the order in which they are tried.
const SEARCH: &str = concat!(
    "i=$(id -u); t \"$b\"; ",
    "t /var/tmp/kopsrun-$i; t /run/user/$i/kopsrun; t /dev/shm/kopsrun-$i; t /tmp/kopsrun-$i; ",
);

const GIVE_UP: &str = "echo \"kopsrun-boot fail $r\" | tr \"\\n\" \" \"; echo";

impl AgentPrograms {
    /// The command for a login shell of any kind. `careful`: a program that is there already is hashed before it runs.
    /// `first`: a frame for the agent, or nothing.
    pub(super) fn command(
        &self,
        careful: bool,
        skip: &[String],
        first: &[u8],
        remote_tmp: Option<&str>,
    ) -> String {
        let last = match remote_tmp.filter(|folder| is_plain(folder)) {
            Some(folder) => format!("t {}/kopsrun-$i; ", folder.trim_end_matches('/')),
            None => String::new(),
        };
        let mut cases = String::new();
        for program in self.all() {
            let others = match program.arch.as_str() {
                "x86_64" => "|amd64",
                "aarch64" => "|arm64",
                _ => "",
            };
            write!(
                cases,
                "{}{others}) a={}; h={};; ",
                program.arch, program.arch, program.sha256
            )
            .expect("a String takes all");
        }
        // A program that is there must be for this machine: with one alone there is nothing to ask.
        let quick = match self.all() {
            [only] => format!("h={}; q \"$b\"; ", only.sha256),
            _ => String::new(),
        };
        format!(
            "exec /bin/sh -c 'v={}; skip=\"{}\"; w={}; {FUNCTIONS}{quick}\
             o=$(umask); l=$LC_ALL; LC_ALL=C; export LC_ALL; umask 077; m=$(uname -m); \
             case $m in {cases}*) echo \"kopsrun-boot arch $m\"; exit 0;; esac; {SEARCH}{last}{GIVE_UP}'",
            if careful { "v" } else { "" },
            skip.join(" "),
            match first {
                [] => String::new(),
                frame => format!("{}{}", host::FIRST, BASE64_STANDARD.encode(frame)),
            }
        )
    }
}

/// Why there is no agent.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum BootFault {
    /// The stream ended; what the host said so far.
    Ended {
        said: String,
        ran_in: Option<String>,
    },
    /// Nothing came within the time limit.
    Silent {
        said: String,
    },
    UnsupportedArch(String),
    /// No folder could be used: each with its reason.
    NoFolder(Vec<(String, String)>),
    Broken(String),
}

/// Speaks with the script, or with an agent that is started directly, until the agent says hello.
pub(super) async fn boot(
    reader: &mut (dyn AsyncRead + Send + Unpin),
    writer: &mut (dyn AsyncWrite + Send + Unpin),
    programs: Option<&AgentPrograms>,
    limit: Duration,
) -> Result<(FrameDecoder, AgentHello), BootFault> {
    let mut decoder = FrameDecoder::new();
    let mut lines = ScriptLines::default();
    let mut buffer = vec![0; 16 * 1024];
    let mut parts = Vec::new().into_iter();
    loop {
        let count = match timeout(limit, reader.read(&mut buffer)).await {
            Err(_) => {
                return Err(BootFault::Silent {
                    said: lines.noise(),
                });
            }
            Ok(Ok(0) | Err(_)) => {
                return Err(BootFault::Ended {
                    said: lines.noise(),
                    ran_in: lines.ran_in,
                });
            }
            Ok(Ok(count)) => count,
        };
        decoder.push(&buffer[..count]);
        match decoder.next_frame() {
            Ok(Some(Frame::Control(ControlMessage::Hello(hello)))) => return Ok((decoder, hello)),
            Ok(Some(_)) => {
                return Err(BootFault::Broken(
                    "the agent's first message is not a handshake".to_owned(),
                ));
            }
            Err(error) => return Err(BootFault::Broken(error.to_string())),
            Ok(None) => {}
        }
        if decoder.has_started() {
            continue;
        }
        for line in lines.push(&buffer[..count]) {
            if let Some((arch, whole)) = parse_agent_request(&line) {
                let Some(program) = programs.and_then(|programs| programs.for_arch(arch)) else {
                    return Err(BootFault::Broken(format!(
                        "the host requested an agent that is not available: {line}"
                    )));
                };
                let parcel = program.prepare_upload(whole);
                parts = parcel.parts;
                // An error here is an end of the stream, which the next read tells with more words.
                drop(send(writer, parcel.line.as_bytes(), limit).await);
                drop(send(writer, &parcel.start, limit).await);
            } else if line == "more" {
                if let Some(part) = parts.next() {
                    drop(send(writer, &part, limit).await);
                }
            } else if let Some(fault) = lines.handle_line(&line) {
                return Err(fault);
            }
        }
    }
}

/// The architecture that a host asks for, and whether it wants the agent as it is.
fn parse_agent_request(line: &str) -> Option<(&str, bool)> {
    let mut words = line.strip_prefix("need ")?.split(' ');
    Some((words.next()?, words.next()? == "v"))
}

async fn send(
    writer: &mut (dyn AsyncWrite + Send + Unpin),
    bytes: &[u8],
    limit: Duration,
) -> io::Result<()> {
    for part in bytes.chunks(64 * 1024) {
        timeout(limit, writer.write_all(part))
            .await
            .map_err(io::Error::other)??;
    }
    writer.flush().await
}

/// The script's lines among what a login shell may print.
#[derive(Debug, Default)]
struct ScriptLines {
    text: Vec<u8>,
    noise: Vec<u8>,
    ran_in: Option<String>,
}

impl ScriptLines {
    /// Takes bytes; gives the script's lines that became whole.
    fn push(&mut self, bytes: &[u8]) -> Vec<String> {
        self.text.extend_from_slice(bytes);
        let mut found = Vec::new();
        while let Some(end) = self.text.iter().position(|b| *b == b'\n') {
            let rest = self.text.split_off(end + 1);
            let line = std::mem::replace(&mut self.text, rest);
            // A `.bashrc` may print something without a final newline, so the mark needn't begin its line.
            let text = String::from_utf8_lossy(&line);
            let noise = match text.split_once(MARK) {
                Some((noise, own)) => {
                    found.push(own.trim_end().to_owned());
                    noise
                }
                None => &text,
            };
            if self.noise.len() < MOST_NOISE {
                self.noise.extend_from_slice(noise.as_bytes());
            }
        }
        found
    }

    fn handle_line(&mut self, line: &str) -> Option<BootFault> {
        if let Some(folder) = line.strip_prefix("run ") {
            self.ran_in = Some(folder.to_owned());
        } else if let Some(arch) = line.strip_prefix("arch ") {
            return Some(BootFault::UnsupportedArch(arch.to_owned()));
        } else if let Some(reasons) = line.strip_prefix("fail ") {
            let each = reasons
                .split('|')
                .filter_map(|one| one.trim().split_once('='));
            return Some(BootFault::NoFolder(
                each.map(|(d, r)| (d.to_owned(), r.to_owned())).collect(),
            ));
        }
        None
    }

    fn noise(&self) -> String {
        let mut all = self.noise.clone();
        all.extend_from_slice(&self.text);
        let text = String::from_utf8_lossy(&all);
        text.trim()
            .chars()
            .filter(|c| !c.is_control() || *c == '\n')
            .take(400)
            .collect()
    }
}

/// A folder that may be named in the next script: nothing in it means anything to a shell.
pub(super) fn is_plain(folder: &str) -> bool {
    folder.starts_with('/')
        && folder
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"/._-".contains(&b))
}

#[cfg(test)]
mod tests;
