//! Stops a build for any system other than Linux with one error, instead of one for each Linux-only call.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let system = std::env::var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    if system != "linux" {
        println!(
            "cargo::error=Vedette needs Linux, and this build is for {system}. Use the container image instead: \
             `docker build -t vedette -f Containerfile .` (see docs/containers.md)"
        );
    }
}
