//! The agent as it travels: the first program for a host, blocks of the agent, and what the controller needs to know of both
//! (`crates/connection/src/agent_binaries.rs` reads it).

use agent_loader::{BLOCK, BlockHeader, DamageSum};
use lz4::block::{CompressionMode, compress};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

/// All in one: the first program, the blocks, the SHA-256 of the agent in hexadecimal, and how long the first program is.
pub(crate) fn pack(first: &[u8], blocks: &[u8], sha256: &str) -> Vec<u8> {
    let length = (first.len() as u32).to_le_bytes();
    [
        first,
        blocks,
        sha256.as_bytes(),
        &length,
        agent_loader::MARK,
    ]
    .concat()
}

/// The agent in blocks, which the first program unpacks.
pub(crate) fn blocks(agent: &[u8]) -> std::io::Result<Vec<u8>> {
    let (mut all, mut sum) = (Vec::new(), DamageSum::default());
    for plain in agent.chunks(BLOCK) {
        let packed = compress(plain, Some(CompressionMode::HIGHCOMPRESSION(12)), false)?;
        let header = BlockHeader {
            packed: packed.len(),
            plain: plain.len(),
        };
        all.extend(header.write());
        all.extend(packed);
        sum.add(plain);
    }
    all.extend(BlockHeader::END.write());
    all.extend(sum.bytes());
    Ok(all)
}

/// Refuses a first program that doesn't give back the agent.
pub(crate) fn check(
    first: &Path,
    blocks: &[u8],
    agent: &[u8],
    folder: &Path,
) -> Result<(), String> {
    let (own, out) = (folder.join("first"), folder.join("unpacked"));
    let run = || -> std::io::Result<bool> {
        fs::copy(first, &own)?;
        let mut child = Command::new(&own)
            .arg(&out)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()?;
        let sent = child.stdin.take().map(|mut to| to.write_all(blocks));
        let ended = child.wait()?;
        sent.transpose()?;
        Ok(ended.success() && fs::read(&out)? == agent)
    };
    let result = run();
    for file in [own, out] {
        fs::remove_file(file).ok();
    }
    match result {
        Ok(true) => Ok(()),
        Ok(false) => Err("the agent doesn't come out of its package as it went in".to_owned()),
        Err(error) => Err(format!("the agent can't be unpacked: {error}")),
    }
}
