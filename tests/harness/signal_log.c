// A process and its child, which wait for signals: signal_log MAIN CHILD.
//
// Each argument is "record" or "default". A process that records appends the number of each signal to the file
// main.signals or child.signals. Once it is ready, each process writes its ID to main.pid or child.pid.

#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

// In case a test fails to kill the processes.
enum { LIFETIME_SECONDS = 600 };

static int log_file;

static void record(int number) {
    unsigned char byte = (unsigned char)number;
    if (write(log_file, &byte, 1) != 1) _exit(1);
}

static int create(const char *name, const char *extension) {
    char path[32];
    snprintf(path, sizeof path, "%s.%s", name, extension);
    return open(path, O_WRONLY | O_CREAT | O_APPEND, 0600);
}

int main(int count, char **arguments) {
    if (count != 3) return 2;
    pid_t child = fork();
    if (child < 0) return 1;
    const char *name = child ? "main" : "child";
    log_file = create(name, "signals");
    if (strcmp(arguments[child ? 1 : 2], "record") == 0) {
        struct sigaction action = {.sa_handler = record};
        for (int number = 1; number < 32; number++) {
            if (number != SIGCHLD) sigaction(number, &action, NULL);
        }
    }
    dprintf(create(name, "pid"), "%d\n", (int)getpid());
    for (time_t end = time(NULL) + LIFETIME_SECONDS; time(NULL) < end;) sleep(LIFETIME_SECONDS);
    return 0;
}
