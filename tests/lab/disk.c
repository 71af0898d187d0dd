/* A disk that fails on command, and whose cache is lost with the power, for the machines of these runs: preloaded, it
   stands in front of fsync and fdatasync. The file that CHAOS_DISK names says what happens: "delay MS", or "error"; without
   it, nothing. The file that CHAOS_SYNCED names is told what is safe: a line "inode size" for each sync that worked. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

static int fails(void) {
    const char *path = getenv("CHAOS_DISK");
    FILE *file = path ? fopen(path, "re") : NULL;
    char word[16] = "";
    long ms = 0;
    if (!file)
        return 0;
    if (fscanf(file, "%15s %ld", word, &ms) < 1)
        word[0] = 0;
    fclose(file);
    if (!strcmp(word, "delay")) {
        struct timespec left = {ms / 1000, ms % 1000 * 1000000};
        while (nanosleep(&left, &left) && errno == EINTR)
            ;
    }
    return !strcmp(word, "error");
}

/* Opened once, for a process may have no descriptor left when it matters. Lines of processes and threads do not mix. */
static int safe = -1;

__attribute__((constructor)) static void begin(void) {
    const char *path = getenv("CHAOS_SYNCED");
    safe = path ? open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600) : -1;
}

/* `before`: how it was when the sync began. What was written meanwhile may be safe or not. */
static void note(const struct stat *before) {
    char line[48];
    int length = snprintf(line, sizeof line, "%llu %lld\n", (unsigned long long)before->st_ino, (long long)before->st_size);
    if (safe >= 0 && write(safe, line, length) != length)
        abort();
}

#define STANDS_BEFORE(name)                                              \
    int name(int descriptor) {                                           \
        int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, #name);        \
        if (fails()) {                                                   \
            errno = EIO;                                                 \
            return -1;                                                   \
        }                                                                \
        struct stat before;                                              \
        int known = !fstat(descriptor, &before);                         \
        int failed = real(descriptor);                                   \
        if (known && !failed)                                            \
            note(&before);                                               \
        return failed;                                                   \
    }

STANDS_BEFORE(fsync)
STANDS_BEFORE(fdatasync)
