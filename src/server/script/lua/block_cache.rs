//! Free lists of small blocks in front of Lua's allocator. Scripts allocate and free strings, tables and
//! closures of a few sizes at a high rate, and each request otherwise passes through `mlua`'s accounting, the
//! memory meter and the general allocator.
//!
//! Blocks are listed by their exact size and stay allocated in `mlua`'s accounts. The memory limit therefore
//! includes them, and the cache can be enabled or disabled at any time.
//!
//! Invariant: `mlua` never runs while the cache is enabled, because it finds its accounts through the state's
//! allocator. Every callback into `mlua` calls [`disable`] first.

use mlua::ffi::*;
use std::cell::Cell;
use std::ffi::c_void;
use std::ptr::{fn_addr_eq, null_mut};
use std::rc::Rc;

/// A free block holds the address of the next one.
const BLOCK_BYTES_MIN: usize = size_of::<*mut c_void>();
const BLOCK_BYTES_MAX: usize = 320;
/// Enough for the garbage of one collection cycle of a typical state, which is freed in a burst.
const CACHED_BYTES_MAX: usize = 256 << 10;
/// Misses of a well-filled cache after which it is emptied, because it holds sizes that are no longer used.
const MISSES_MAX: u32 = 4096;

/// A static has one address, unlike a function, so it identifies the allocator.
static ALLOCATE: lua_Alloc = allocate;

pub(crate) struct BlockCache {
    /// `mlua`'s allocator and its argument.
    inner: (lua_Alloc, *mut c_void),
    /// The first free block of each size.
    heads: [Cell<*mut c_void>; BLOCK_BYTES_MAX + 1],
    bytes: Cell<usize>,
    misses: Cell<u32>,
}

impl BlockCache {
    /// # Safety
    /// `state` is live, has no cache enabled, and outlives the result.
    pub(crate) unsafe fn new(state: *mut lua_State) -> Rc<Self> {
        let mut argument = null_mut();
        // SAFETY: guaranteed by the caller.
        let allocator = unsafe { lua_getallocf(state, &raw mut argument) };
        Rc::new(BlockCache {
            inner: (allocator, argument),
            heads: [const { Cell::new(null_mut()) }; BLOCK_BYTES_MAX + 1],
            bytes: Cell::new(0),
            misses: Cell::new(0),
        })
    }

    /// # Safety
    /// `state` is the one given to `new`, and [`disable`] is called before the cache is dropped.
    pub(crate) unsafe fn enable(self: &Rc<Self>, state: *mut lua_State) {
        // SAFETY: guaranteed by the caller.
        unsafe { lua_setallocf(state, ALLOCATE, Rc::as_ptr(self).cast_mut().cast()) };
    }

    fn list(&self, size: usize) -> Option<&Cell<*mut c_void>> {
        self.heads.get(size).filter(|_| size >= BLOCK_BYTES_MIN)
    }

    fn take(&self, size: usize) -> Option<*mut c_void> {
        let head = self.list(size)?;
        let block = head.get();
        if block.is_null() {
            if self.bytes.get() > CACHED_BYTES_MAX / 2 {
                self.count_miss();
            }
            return None;
        }
        // SAFETY: `put` stored the next block's address at the start of this one.
        head.set(unsafe { block.cast::<*mut c_void>().read() });
        self.bytes.set(self.bytes.get() - size);
        Some(block)
    }

    /// Returns whether the cache kept the block, which must be an unused allocation of `size` bytes.
    unsafe fn put(&self, block: *mut c_void, size: usize) -> bool {
        let Some(head) = self.list(size).filter(|_| self.bytes.get() < CACHED_BYTES_MAX) else {
            return false;
        };
        // SAFETY: the block is large enough for a pointer, and allocations are aligned for any value.
        unsafe { block.cast::<*mut c_void>().write(head.replace(block)) };
        self.bytes.set(self.bytes.get() + size);
        true
    }

    #[cold]
    fn count_miss(&self) {
        self.misses.set(self.misses.get() + 1);
        if self.misses.get() >= MISSES_MAX {
            self.clear();
        }
    }

    fn clear(&self) {
        let (allocator, argument) = self.inner;
        for (size, head) in self.heads.iter().enumerate() {
            let mut block = head.replace(null_mut());
            while !block.is_null() {
                // SAFETY: each listed block came from this allocator with this size, and starts with the
                // address of the next. The state, which owns the allocator's argument, is still live.
                unsafe {
                    let next = block.cast::<*mut c_void>().read();
                    allocator(argument, block, size, 0);
                    block = next;
                }
            }
        }
        self.bytes.set(0);
        self.misses.set(0);
    }
}

impl Drop for BlockCache {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Restores `mlua`'s allocator if a cache is enabled.
///
/// # Safety
/// `state` is a live Lua state or one of its threads.
pub(crate) unsafe fn disable(state: *mut lua_State) {
    let mut cache = null_mut();
    // SAFETY: the argument of `ALLOCATE` is always a live cache.
    unsafe {
        if fn_addr_eq(lua_getallocf(state, &raw mut cache), ALLOCATE) {
            let (allocator, argument) = (*cache.cast::<BlockCache>()).inner;
            lua_setallocf(state, allocator, argument);
        }
    }
}

unsafe extern "C" fn allocate(cache: *mut c_void, block: *mut c_void, old: usize, new: usize) -> *mut c_void {
    // SAFETY: `enable` passed the cache. Lua passes the exact size of each block that it frees.
    unsafe {
        let cache = &*cache.cast::<BlockCache>();
        if block.is_null() {
            if new == 0 {
                return null_mut();
            }
            if let Some(block) = cache.take(new) {
                return block;
            }
        } else if new == 0 {
            if cache.put(block, old) {
                return null_mut();
            }
        } else if new > old
            && let Some(larger) = cache.take(new)
        {
            larger.cast::<u8>().copy_from_nonoverlapping(block.cast(), old);
            if !cache.put(block, old) {
                (cache.inner.0)(cache.inner.1, block, old, 0);
            }
            return larger;
        }
        (cache.inner.0)(cache.inner.1, block, old, new)
    }
}

#[cfg(test)]
mod tests {
    use super::super::stack::main_state;
    use super::*;

    #[test]
    fn cached_blocks_are_bounded_and_accounted() {
        let lua = mlua::Lua::new();
        let state = main_state(&lua).unwrap();
        let source = c"local t = {} for i = 1, 30000 do t[i] = {i, ('x'):rep(i % 400) .. i} end
            for i = 1, 30000 do assert(t[i][1] == i and t[i][2] == ('x'):rep(i % 400) .. i) end
            t = nil collectgarbage()";
        // SAFETY: the cache is disabled before `mlua` runs again, and dropped before the state.
        let (cache, lua_bytes) = unsafe {
            let cache = BlockCache::new(state);
            cache.enable(state);
            for _ in 0..2 {
                assert_eq!(luaL_dostring(state, source.as_ptr()), 0);
            }
            disable(state);
            (cache, (lua_gc(state, LUA_GCCOUNT, 0) * 1024 + lua_gc(state, LUA_GCCOUNTB, 0)) as usize)
        };
        assert!((1..CACHED_BYTES_MAX + BLOCK_BYTES_MAX).contains(&cache.bytes.get()));
        assert_eq!(lua.used_memory(), lua_bytes + cache.bytes.get());
        drop(cache);
        assert_eq!(lua.used_memory(), lua_bytes);
    }
}
