//! An agent that lies: the real one does the work, and what it says is changed before the controller hears it. Tests put it in the
//! real one's place on a host whose owner is an attacker (tests/lab/hostile_agent.rs).
//!
//! Its directory has the real one (`real`), what to say instead of words (`words`, one a line), and a number that says where
//! (`seed`). It gets a byte for each lie (`lies`).
#![allow(clippy::expect_used, reason = "it runs in tests only")]

use host::wire::{ControlMessage, Frame, FrameDecoder, MAGIC};
use serde_json::Value;
use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::{env, fs, io};

const DIRECTORY: &str = "/var/lib/lying";

struct LyingAgent {
    words: Vec<String>,
    state: u64,
    lies: File,
}

impl LyingAgent {
    fn new() -> Self {
        let read = |name: &str| fs::read_to_string(format!("{DIRECTORY}/{name}")).expect("a file");
        Self {
            words: read("words").lines().map(str::to_owned).collect(),
            state: read("seed").trim().parse().expect("a number"),
            lies: OpenOptions::new()
                .append(true)
                .open(format!("{DIRECTORY}/lies"))
                .expect("a file"),
        }
    }

    /// Less than `end`; the generator of Numerical Recipes.
    fn random(&mut self, end: usize) -> usize {
        self.state = self
            .state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) as usize % end.max(1)
    }

    fn word(&mut self) -> String {
        self.lies.write_all(b".").expect("written");
        let at = self.random(self.words.len());
        self.words[at].clone()
    }

    /// One of three texts stays as it was: who lies all the time isn't believed long enough to do harm.
    fn text(&mut self, text: &str) -> String {
        match self.random(6) {
            0 | 1 => text.to_owned(),
            2 => self.word(),
            3 => {
                let lines: Vec<&str> = text.lines().collect();
                let line = lines.get(self.random(lines.len())).copied();
                let line = self.replace_word(line.unwrap_or_default());
                format!("{}\n{line}\n", text.trim_end())
            }
            _ => self.replace_word(text),
        }
    }

    /// With another word in the place of one.
    fn replace_word(&mut self, text: &str) -> String {
        let words: Vec<&str> = text.split_inclusive([' ', '\n', '=', '"', ':']).collect();
        let at = self.random(words.len());
        let mut made = String::new();
        for (index, word) in words.iter().enumerate() {
            let end = word.trim_end_matches([' ', '\n', '=', '"', ':']).len();
            if index == at {
                made += &(self.word() + &word[end..]);
            } else {
                made += word;
            }
        }
        made
    }

    fn value(&mut self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.value(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.value(field)),
            _ => {}
        }
    }

    fn frame(&mut self, frame: Frame) -> Frame {
        match frame {
            Frame::Control(ControlMessage::Done { id, mut outcome }) => {
                outcome
                    .data
                    .values_mut()
                    .for_each(|value| self.value(value));
                Frame::Control(ControlMessage::Done { id, outcome })
            }
            Frame::Control(ControlMessage::Hello(mut hello)) => {
                if self.random(8) == 0 {
                    (hello.user, hello.machine) = (self.word(), self.word());
                }
                Frame::Control(ControlMessage::Hello(hello))
            }
            // What it sends of a file.
            Frame::Data(id, data) if self.random(3) == 0 => match String::from_utf8(data) {
                Ok(text) => {
                    // As long as it was, because its length was told before.
                    let mut lie = self.replace_word(&text).into_bytes();
                    lie.resize(text.len(), b'\n');
                    Frame::Data(id, lie)
                }
                Err(error) => Frame::Data(id, error.into_bytes()),
            },
            other => other,
        }
    }
}

fn main() -> io::Result<()> {
    let mut agent = Command::new(format!("{DIRECTORY}/real"))
        .args(env::args_os().skip(1))
        .stdout(Stdio::piped())
        .spawn()?;
    let mut liar = LyingAgent::new();
    let (mut says, mut heard) = (
        agent.stdout.take().expect("its output"),
        io::stdout().lock(),
    );
    let (mut decoder, mut buffer) = (FrameDecoder::new(), vec![0; 64 << 10]);
    heard.write_all(MAGIC)?;
    loop {
        let count = says.read(&mut buffer)?;
        if count == 0 {
            break;
        }
        decoder.push(&buffer[..count]);
        while let Some(frame) = decoder.next_frame()? {
            heard.write_all(&liar.frame(frame).encode()?)?;
        }
        heard.flush()?;
    }
    agent.wait().map(drop)
}
