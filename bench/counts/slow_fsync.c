// Preloaded into a broker: lengthens each fsync by FSYNC_MICROS, and appends a byte to the file FSYNC_TALLY for each
// one outside the WAL.

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int slowly(long call, int file) {
    char link[32], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0 && !strstr(path, "/storage/wal")) {
        int tally = open(getenv("FSYNC_TALLY"), O_WRONLY | O_APPEND | O_CREAT, 0600);
        if (write(tally, ".", 1) != 1) {
            abort();
        }
        close(tally);
    }
    usleep(atoi(getenv("FSYNC_MICROS")));
    return syscall(call, file);
}

int fsync(int file) { return slowly(SYS_fsync, file); }

int fdatasync(int file) { return slowly(SYS_fdatasync, file); }
