//! The agent programs that this kopsrun has, and how they travel to a host that hasn't one.

use super::settings::{AgentBinaries, AgentProgram};
use agent_loader::{BLOCK, BlockHeader, MARK};
use bytes::Bytes;
use sha2::{Digest, Sha256};

/// A SHA-256 in hexadecimal.
const SHA256: usize = 64;

/// Agent programs, read once.
#[derive(Debug, Default)]
pub(super) struct AgentPrograms(Vec<LoadedAgent>);

#[derive(Debug)]
pub(super) struct LoadedAgent {
    pub(super) arch: String,
    /// Of the agent as it runs.
    pub(super) sha256: String,
    bytes: Bytes,
    /// In a packed agent: how long the program before its blocks is.
    first: Option<usize>,
}

/// What a host gets that asks for an agent.
pub(super) struct AgentUpload {
    /// A line for the script, which says how many bytes follow at once, with a `p` where they are the first program.
    pub(super) line: String,
    pub(super) start: Bytes,
    /// What the first program asks for, part by part.
    pub(super) parts: std::vec::IntoIter<Bytes>,
}

impl AgentPrograms {
    /// Blocking: reads files. The error names the file.
    pub(super) fn load(agents: &AgentBinaries) -> Result<Self, String> {
        let mut programs = Vec::new();
        for (arch, program) in agents.iter() {
            let bytes = match program {
                AgentProgram::Embedded(bytes) => Bytes::from_static(bytes),
                AgentProgram::File(path) => std::fs::read(path)
                    .map_err(|error| format!("agent program {}: {error}", path.display()))?
                    .into(),
            };
            programs.push(LoadedAgent::new(arch, bytes));
        }
        if programs.is_empty() {
            return Err(
                "this kopsrun binary includes no agent; build one: cargo xtask agent".to_owned(),
            );
        }
        Ok(Self(programs))
    }

    pub(super) fn all(&self) -> &[LoadedAgent] {
        &self.0
    }

    pub(super) fn for_arch(&self, arch: &str) -> Option<&LoadedAgent> {
        self.0.iter().find(|program| program.arch == arch)
    }
}

impl LoadedAgent {
    fn new(arch: &str, bytes: Bytes) -> Self {
        let packed = read_pack_trailer(&bytes);
        let (sha256, first) = match packed {
            Some((sha256, first)) => (sha256, Some(first)),
            None => (sum(&bytes), None),
        };
        Self {
            arch: arch.to_owned(),
            sha256,
            bytes,
            first,
        }
    }

    /// `whole`: for a host that couldn't run what unpacks it.
    pub(super) fn prepare_upload(&self, whole: bool) -> AgentUpload {
        match self.first {
            Some(first) if !whole => AgentUpload {
                line: format!("p{first}\n"),
                start: self.bytes.slice(..first),
                parts: self.blocks(first).into_iter(),
            },
            first => {
                let agent = first.map_or_else(|| self.bytes.clone(), |first| self.agent(first));
                AgentUpload {
                    line: format!("{}\n", agent.len()),
                    start: agent,
                    parts: Vec::new().into_iter(),
                }
            }
        }
    }

    /// The blocks with their headers, the sum last.
    fn blocks(&self, first: usize) -> Vec<Bytes> {
        let end = self.bytes.len() - MARK.len() - size_of::<u32>() - SHA256;
        let mut rest = self.bytes.slice(first..end);
        let mut blocks = Vec::new();
        while let Some(header) = rest.first_chunk().and_then(|head| BlockHeader::read(*head)) {
            let length = match header {
                BlockHeader::END => rest.len(),
                header => rest.len().min(BlockHeader::SIZE + header.packed),
            };
            blocks.push(rest.split_to(length));
        }
        blocks
    }

    fn agent(&self, first: usize) -> Bytes {
        let (mut agent, mut plain) = (Vec::new(), vec![0; BLOCK]);
        let mut blocks = self.blocks(first);
        // The sum.
        blocks.pop();
        for block in blocks {
            let length = agent_loader::unpack(&block[BlockHeader::SIZE..], &mut plain);
            agent.extend_from_slice(&plain[..length.unwrap_or_default()]);
        }
        agent.into()
    }
}

/// The SHA-256 and the length of the first program, where this is a packed agent (`xtask/src/pack.rs` makes it).
fn read_pack_trailer(bytes: &[u8]) -> Option<(String, usize)> {
    let (rest, first) = bytes.strip_suffix(MARK)?.split_last_chunk()?;
    let (_, sha256) = rest.split_last_chunk::<SHA256>()?;
    let sha256 = String::from_utf8(sha256.to_vec()).ok()?;
    Some((sha256, u32::from_le_bytes(*first) as usize))
}

fn sum(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}
