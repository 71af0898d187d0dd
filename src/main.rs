//! argv to one daemon or one command; nothing else lives here.

use vedette::io::process::allocator::Allocator;
use vedette::io::process::memory_meter::Counting;

#[global_allocator]
static ALLOCATOR: Counting<Allocator> = Counting(Allocator);

fn main() -> std::process::ExitCode {
    vedette::cli::main()
}
