/* Lua as one translation unit, so that the compiler can inline across its files. build.rs takes those files from the
 * lua-src crate and patches them to use the string hash below. */

/* These come before Lua, whose macros would change them: `getline` is one. */
#include <ctype.h>
#include <errno.h>
#include <locale.h>
#include <math.h>
#include <setjmp.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* The hash decides the order in which `pairs` and `cjson.encode` visit a table's keys. Up to this length, it is Lua's
 * own function applied to every byte, which gives the same order as Redis. That function takes several cycles for each
 * byte, so longer strings, which are rarely keys, use a faster one. */
#define SHORT_STRING_BYTES_MAX 128

#define LANES 4
#define BLOCK_BYTES (LANES * sizeof(uint64_t))

/* One round of XXH64. */
static uint64_t hash_round(uint64_t state, uint64_t word) {
  state += word * UINT64_C(0xC2B2AE3D27D4EB4F);
  return (state << 31 | state >> 33) * UINT64_C(0x9E3779B185EBCA87);
}

static uint64_t word_at(const char *bytes) {
  uint64_t word;
  memcpy(&word, bytes, sizeof word);
  return word;
}

/* `length` is at least BLOCK_BYTES. The last block may overlap the one before it. */
static unsigned int hash_long_string(const char *bytes, size_t length) {
  const char *last = bytes + length - BLOCK_BYTES;
  uint64_t lanes[LANES] = {1, 2, 3, 4};
  uint64_t hash = length;
  for (; bytes < last; bytes += BLOCK_BYTES) {
    lanes[0] = hash_round(lanes[0], word_at(bytes));
    lanes[1] = hash_round(lanes[1], word_at(bytes + 8));
    lanes[2] = hash_round(lanes[2], word_at(bytes + 16));
    lanes[3] = hash_round(lanes[3], word_at(bytes + 24));
  }
  for (int lane = 0; lane < LANES; lane++) {
    hash = hash_round(hash, hash_round(lanes[lane], word_at(last + 8 * lane)));
  }
  /* Lua selects a bucket by the low bits, and a product mixes best into the high ones. */
  return (unsigned int)(hash_round(0, hash) >> 32);
}

static unsigned int hash_string(const char *bytes, size_t length) {
  unsigned int hash = (unsigned int)length;
  if (length > SHORT_STRING_BYTES_MAX) {
    return hash_long_string(bytes, length);
  }
  while (length > 0) {
    hash ^= (hash << 5) + (hash >> 2) + (unsigned char)bytes[--length];
  }
  return hash;
}

/* Makes Lua's internal functions static. */
#define luaall_c

/* The core comes first, because the configuration that the first file selects applies to all. */
#include "lapi.c"
#include "lcode.c"
#include "ldebug.c"
#include "ldo.c"
#include "ldump.c"
#include "lfunc.c"
#include "lgc.c"
#include "llex.c"
#include "lmem.c"
#include "lobject.c"
#include "lopcodes.c"
#include "lparser.c"
#include "lstate.c"
#include "lstring.c"
#include "ltable.c"
#include "ltm.c"
#include "lundump.c"
#include "lvm.c"
#include "lzio.c"

/* `mlua` refers to every standard library, also those that the sandbox does not open. */
#include "lauxlib.c"
#include "lbaselib.c"
#include "ldblib.c"
#include "linit.c"
#include "liolib.c"
#include "lmathlib.c"
#include "loadlib.c"
#include "loslib.c"
#include "lstrlib.c"
#include "ltablib.c"
