//! Loads a library: compiles its source, runs it so that it registers its functions, and adds it to the
//! loaded libraries atomically.

use super::library::Library;
use super::register::{self, Collector, LibraryEnv};
use super::{Functions, metadata};
use crate::base::stdx::time::{Duration, Instant};
use crate::server::script::channel::{ScriptRequest, ScriptResponse};
use crate::server::script::machine::{Outcome, Step};
use crate::server::script::{Machine, build_for};
use mlua::MultiValue;

/// Loading is aborted if a library takes longer than this to register its functions.
const LOAD_TIME_MAX: Duration = Duration::from_millis(500);

/// Time limit for loading a library.
pub(crate) struct LoadBudget {
    clock: Option<fn() -> Instant>,
    end: Option<Instant>,
    yields_left: u32,
}

impl LoadBudget {
    /// Without a clock, each instruction-hook yield counts as 1 ms.
    pub(crate) fn limited(clock: Option<fn() -> Instant>) -> Self {
        let end = clock.map(|clock| clock() + LOAD_TIME_MAX);
        LoadBudget { clock, end, yields_left: LOAD_TIME_MAX.as_millis() as u32 }
    }

    /// No time limit, for libraries from a master, an RDB file or the AOF.
    pub(crate) fn unlimited() -> Self {
        LoadBudget { clock: None, end: None, yields_left: u32::MAX }
    }

    fn is_exhausted(&mut self) -> bool {
        match (self.clock, self.end) {
            (Some(clock), Some(end)) => clock() > end,
            _ => {
                self.yields_left = self.yields_left.saturating_sub(1);
                self.yields_left == 0
            }
        }
    }
}

/// Level and text of the lines that a library logged while loading.
pub(crate) type LogLines = Vec<(u8, Vec<u8>)>;

impl Functions {
    /// Returns the Lua machine, creating it if needed. If a running function holds the machine when libraries
    /// arrive (from a replica's master, for example), a new machine is created and the existing libraries are
    /// reloaded into it.
    fn machine(&mut self) -> Result<&mut Machine, String> {
        if self.machine.is_none() {
            let world = build_for(self.compatibility, |_, _| Ok(()))
                .map_err(|error| format!("cannot initialize Lua for functions: {error}"))?;
            register::prepare(&world.lua)
                .map_err(|error| format!("cannot initialize Lua for functions: {error}"))?;
            let machine = Machine::new(world)
                .map_err(|error| format!("cannot allocate the stack for functions: {error}"))?;
            self.machine = Some(Box::new(machine));
            for (name, library) in std::mem::take(&mut self.libraries) {
                let moved = self.evaluate(&library.text, LoadBudget::unlimited(), &mut Vec::new())?;
                self.libraries.insert(name, moved);
            }
        }
        self.machine.as_deref_mut().ok_or_else(|| "cannot initialize Lua for functions".to_owned())
    }

    /// Loads and adds one library. Returns its name.
    pub(crate) fn load(
        &mut self,
        text: &[u8],
        replace: bool,
        budget: LoadBudget,
        log_lines: &mut LogLines,
    ) -> Result<String, String> {
        let (name, _) = metadata::parse(text)?;
        if self.libraries.contains_key(&name) && !replace {
            return Err(format!("Library '{name}' already exists"));
        }
        let library = self.evaluate(text, budget, log_lines)?;
        if let Err(reason) = self.check_conflicts(&library, &name) {
            self.drop_callbacks(&library);
            return Err(reason);
        }
        if let Some(old) = self.libraries.insert(name.clone(), library) {
            self.drop_callbacks(&old);
        }
        Ok(name)
    }

    /// Loads all the given libraries, or none of them.
    pub(crate) fn join(
        &mut self,
        texts: &[Vec<u8>],
        replace: bool,
        flush: bool,
        budget: impl Fn() -> LoadBudget,
        log_lines: &mut LogLines,
    ) -> Result<(), String> {
        let mut others = Functions::new(self.compatibility);
        // Load them on the same machine, because their callbacks are kept on success.
        std::mem::swap(&mut others.machine, &mut self.machine);
        let loaded =
            texts.iter().try_for_each(|text| others.load(text, false, budget(), log_lines).map(drop));
        std::mem::swap(&mut others.machine, &mut self.machine);
        let fits =
            loaded.and_then(|()| if flush { Ok(()) } else { self.check_all_conflicts(&others, replace) });
        if let Err(reason) = fits {
            for library in others.libraries.values() {
                self.drop_callbacks(library);
            }
            return Err(reason);
        }
        if flush {
            for library in std::mem::take(&mut self.libraries).values() {
                self.drop_callbacks(library);
            }
        }
        for (name, library) in others.libraries {
            if let Some(old) = self.libraries.insert(name, library) {
                self.drop_callbacks(&old);
            }
        }
        Ok(())
    }

    fn check_all_conflicts(&self, others: &Functions, replace: bool) -> Result<(), String> {
        if !replace
            && let Some(name) = others.libraries.keys().find(|name| self.libraries.contains_key(*name))
        {
            return Err(format!("Library {name} already exists"));
        }
        let stays = |library: &&Library| !others.libraries.contains_key(&library.name);
        for function in others.libraries.values().flat_map(|library| &library.functions) {
            let taken = self.libraries.values().filter(stays).any(|library| library.has(&function.name));
            if taken {
                return Err(format!("Function {} already exists", function.name));
            }
        }
        Ok(())
    }

    /// Fails if a function of `library` already exists in a library other than `replaced`.
    fn check_conflicts(&self, library: &Library, replaced: &str) -> Result<(), String> {
        let others = || self.libraries.values().filter(|other| other.name != replaced);
        match library.functions.iter().find(|function| others().any(|other| other.has(&function.name))) {
            Some(function) => Err(format!("Function {} already exists", function.name)),
            None => Ok(()),
        }
    }

    fn drop_callbacks(&mut self, library: &Library) {
        if let Some(machine) = &self.machine {
            for function in &library.functions {
                register::forget(&machine.world().lua, function.callback);
            }
        }
    }

    /// Deletes a library. Returns whether it existed.
    pub(crate) fn delete(&mut self, name: &str) -> bool {
        let Some(library) = self.libraries.remove(name) else { return false };
        self.drop_callbacks(&library);
        true
    }

    /// Runs a library's source. Its callbacks are stored in the machine, but the library is not added yet.
    fn evaluate(
        &mut self,
        text: &[u8],
        mut budget: LoadBudget,
        log_lines: &mut LogLines,
    ) -> Result<Library, String> {
        let (name, code) = metadata::parse(text)?;
        let compatibility = self.compatibility;
        let machine = self.machine()?;
        let program = machine
            .compile("@user_function", code)
            .map_err(|reason| format!("Error compiling function: {reason}"))?;
        let failed = |error: mlua::Error| format!("Error registering functions: ERR {error}");
        let lua = machine.world().lua.clone();
        let names = LibraryEnv::new(&lua, compatibility).map_err(failed)?;
        program.set_environment(names.table.clone()).map_err(failed)?;
        if let Some(mut collector) = lua.app_data_mut::<Collector>() {
            collector.is_open = true;
            collector.functions.clear();
        }
        let mut step = machine.start(program, MultiValue::new());
        let mut timed_out = false;
        let outcome = loop {
            let asks = match step {
                Ok(Step::Ends(outcome)) => break Ok(outcome),
                Ok(Step::Asks(ask)) => ask,
                Err(reason) => break Err(reason),
            };
            timed_out |= matches!(asks, ScriptRequest::Breath) && budget.is_exhausted();
            step = Ok(machine.resume(if timed_out { ScriptResponse::Die } else { ScriptResponse::Yes }));
        };
        let mut functions = Vec::new();
        if let Some(mut collector) = lua.app_data_mut::<Collector>() {
            collector.is_open = false;
            functions = std::mem::take(&mut collector.functions);
            log_lines.append(&mut collector.said);
        }
        let opened = names.open(&machine.world().globals).map_err(failed);
        let library = Library { name, text: text.to_vec(), functions };
        let problem = match outcome {
            Err(reason) => Some(reason),
            _ if timed_out => Some("Error registering functions: ERR FUNCTION LOAD timeout".to_owned()),
            Ok(Outcome::Failed(failure)) => Some(format!("Error registering functions: {}", failure.text)),
            Ok(_) if library.functions.is_empty() => Some("No functions registered".to_owned()),
            Ok(_) => opened.err(),
        };
        match problem {
            None => Ok(library),
            Some(reason) => {
                self.drop_callbacks(&library);
                Err(reason)
            }
        }
    }
}

impl Library {
    fn has(&self, name: &str) -> bool {
        self.functions.iter().any(|function| function.name.eq_ignore_ascii_case(name))
    }
}
