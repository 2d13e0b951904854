//! `include_dir!` tells cargo of the files that it embeds, but not of one that is added later.

fn main() {
    println!("cargo::rerun-if-changed=../../playbooks");
    println!("cargo::rerun-if-changed=../../roles");
}
