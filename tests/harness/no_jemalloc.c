// Beside libfaketime, a server's memory comes from libc's allocator. Debian's Valkey also calls these functions of jemalloc, which
// would crash on that memory or misjudge its size.

#include <stdlib.h>

void sdallocx(void *pointer, size_t size, int flags) {
    free(pointer);
}

size_t nallocx(size_t size, int flags) {
    return size;
}
