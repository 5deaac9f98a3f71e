/* Library for LD_PRELOAD that makes a disk slow. Before each sync it waits for the number of
 * milliseconds in the file $SYNC_DELAY_FILE, which a test changes while the node runs.
 *
 * A negative number stalls the sync until that changes. A text after the number spares the files
 * whose paths lack it. */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long delay_of(int file) {
    long delay_ms;
    char part[256] = "", link[64], path[4096] = "";
    FILE *setting = fopen(getenv("SYNC_DELAY_FILE"), "re");
    if (setting == NULL || fscanf(setting, "%ld %255s", &delay_ms, part) < 1) abort();
    fclose(setting);
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (part[0] != 0 && readlink(link, path, sizeof path - 1) < 0) abort();
    return strstr(path, part) == NULL ? 0 : delay_ms;
}

static void sleep_for(long ms) {
    nanosleep(&(struct timespec){ms / 1000, ms % 1000 * 1000000}, NULL);
}

static int sync_late(long call, int file) {
    long delay_ms;
    while ((delay_ms = delay_of(file)) < 0) sleep_for(10);
    sleep_for(delay_ms);
    return syscall(call, file);
}

int fsync(int file) { return sync_late(SYS_fsync, file); }

int fdatasync(int file) { return sync_late(SYS_fdatasync, file); }
