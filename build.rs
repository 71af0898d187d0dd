//! Compiles Lua 5.1 from the source in the `lua-src` crate, with the changes in [`PATCHES`].
//!
//! It also stops a build for any system other than Linux with one error, instead of one for each Linux-only call.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Includes Lua's files, and defines what the patches call.
const INTERPRETER: &str = "src/server/script/lua/interpreter.c";

/// The argument with which this program runs itself, see [`find_lua_source`].
const LIST_SOURCE: &str = "--list-lua-source";

/// Replaces a text that must occur exactly once in a file of Lua, so that a new `lua-src` cannot drop a change unnoticed.
struct Patch {
    file: &'static str,
    old: &'static str,
    new: &'static str,
}

const PATCHES: [Patch; 4] = [
    // Lua hashes at most 32 bytes of a string. Similar strings then collide, and creating them takes quadratic time.
    Patch {
        file: "lstring.c",
        old: "cast(unsigned int, l);  /* seed */
  size_t step = (l>>5)+1;  /* if string is too long, don't hash all its chars */
  size_t l1;
  for (l1=l; l1>=step; l1-=step)  /* compute hash */
    h = h ^ ((h<<5)+(h>>2)+cast(unsigned char, str[l1-1]));",
        new: "hash_string(str, l);",
    },
    // Similar strings have long common prefixes, which makes comparing their bytes slow.
    Patch {
        file: "lstring.c",
        old: "if (ts->tsv.len == l &&",
        new: "if (ts->tsv.hash == h && ts->tsv.len == l &&",
    },
    // Lua does not verify bytecode, so every chunk is parsed as text. The chunk's name stays on the stack meanwhile,
    // or the collector could free it (CVE-2025-49844).
    Patch {
        file: "ldo.c",
        old: "tf = ((c == LUA_SIGNATURE[0]) ? luaU_undump : luaY_parser)(L, p->z,
                                                             &p->buff, p->name);",
        new: "setsvalue2s(L, L->top, luaS_new(L, p->name));
  incr_top(L);
  tf = luaY_parser(L, p->z, &p->buff, p->name);
  L->top--;",
    },
    // Redis accepts `[[` inside a long string or comment, as later versions of Lua do.
    Patch { file: "luaconf.h", old: "#define LUA_COMPAT_LSTR\t\t1", new: "#undef LUA_COMPAT_LSTR" },
];

fn main() -> Result<()> {
    if env::args().any(|argument| argument == LIST_SOURCE) {
        return lua_src::Build::new().try_build(lua_src::Lua51).map(drop);
    }
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed={INTERPRETER}");
    let system = env::var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    if system != "linux" {
        println!(
            "cargo::error=Vedette needs Linux, and this build is for {system}. Use the container image instead: \
             `docker build -t vedette -f Containerfile .` (see docs/containers.md)"
        );
    } else if let Err(error) = compile_lua() {
        for line in format!("cannot compile Lua: {error}").lines() {
            println!("cargo::error={line}");
        }
    }
    Ok(())
}

fn compile_lua() -> Result<()> {
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let source = find_lua_source(&empty_directory(out.join("listing"))?)?;
    let patched = empty_directory(out.join("lua"))?;
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        // `fs::copy` would keep the permissions of a read-only source.
        fs::write(patched.join(entry.file_name()), fs::read(entry.path())?)?;
    }
    for Patch { file, old, new } in PATCHES {
        let text = fs::read_to_string(patched.join(file))?;
        if text.matches(old).count() != 1 {
            return Err(format!("{file} does not have this text exactly once:\n{old}").into());
        }
        fs::write(patched.join(file), text.replace(old, new))?;
    }
    cc::Build::new()
        .file(INTERPRETER)
        .include(patched)
        .define("LUA_USE_POSIX", None)
        // Lua's range checks on table indexes assume that signed integers wrap (CVE-2025-46817).
        .flag("-fwrapv")
        // The same in every profile, so that tests run the code that is released.
        .opt_level(2)
        .warnings(false)
        // The linker reads this library before `mlua`, and so before it knows which functions `mlua` needs.
        .link_lib_modifier("+whole-archive")
        .try_compile("lua")?;
    Ok(())
}

/// The directory of Lua's source. `lua-src` only offers to compile it, so it is run with the compiler flag `-MM`,
/// which writes the paths of the input files in place of each object file.
fn find_lua_source(scratch: &Path) -> Result<PathBuf> {
    let mut flags = env::var_os("CFLAGS").unwrap_or_default();
    flags.push(" -MM");
    let mut command = Command::new(env::current_exe()?);
    let output = command.arg(LIST_SOURCE).env("CFLAGS", flags).env("OUT_DIR", scratch).output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    for entry in fs::read_dir(scratch.join("lib"))? {
        let path = entry?.path();
        if !path.to_string_lossy().ends_with("lapi.o") {
            continue;
        }
        // The file has a Make rule: `lapi.o: DIRECTORY/lapi.c HEADERS`.
        let rule = fs::read_to_string(path)?.replace("\\\n", "");
        if let Some((directory, _)) =
            rule.split_once(':').and_then(|(_, inputs)| inputs.split_once("/lapi.c"))
        {
            return Ok(directory
                .trim_start()
                .replace("\\ ", " ")
                .replace("\\#", "#")
                .replace("$$", "$")
                .into());
        }
    }
    Err("the C compiler did not list the source files of lua-src".into())
}

fn empty_directory(path: PathBuf) -> Result<PathBuf> {
    if path.exists() {
        fs::remove_dir_all(&path)?;
    }
    fs::create_dir(&path)?;
    Ok(path)
}
