// Preloaded into a server, so that it believes that it started a day ago and has outlived any restart delay.
//
// Redis and Valkey take their start from time(), and the present from gettimeofday(). Only the former is changed, and only
// until the event loop runs, so that keys, TIME and timeouts follow the real clock.

#include <stdatomic.h>
#include <stddef.h>
#include <sys/epoll.h>
#include <time.h>

static atomic_long offset_seconds = 86400;

time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    now.tv_sec -= offset_seconds;
    if (result) *result = now.tv_sec;
    return now.tv_sec;
}

int epoll_wait(int poller, struct epoll_event *events, int capacity, int timeout) {
    offset_seconds = 0;
    return epoll_pwait(poller, events, capacity, timeout, NULL);
}
