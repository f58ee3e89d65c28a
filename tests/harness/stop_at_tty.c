/* Preloaded into a process, stops it (SIGSTOP) when it first opens /dev/tty. */

#define _GNU_SOURCE
#undef _FORTIFY_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdarg.h>
#include <string.h>

#undef open64

int open64(const char *path, int flags, ...) {
    static int has_stopped;
    if (!has_stopped && strcmp(path, "/dev/tty") == 0) {
        has_stopped = 1;
        raise(SIGSTOP);
    }

    va_list rest;
    va_start(rest, flags);
    int creates = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE;
    int mode = creates ? va_arg(rest, int) : 0;
    va_end(rest);
    return openat(AT_FDCWD, path, flags | O_LARGEFILE, mode);
}
