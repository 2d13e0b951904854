//! The static agents as a part of this program.

/// Packed agents by architecture: in release builds (build.rs). Other builds look for them beside the program.
pub static EMBEDDED_AGENTS: &[(&str, &[u8])] = &[
    #[cfg(embedded_agent)]
    ("x86_64", include_bytes!(env!("KOPSRUN_AGENT_X86_64"))),
    #[cfg(embedded_arm_agent)]
    ("aarch64", include_bytes!(env!("KOPSRUN_AGENT_AARCH64"))),
];
