/* Library for LD_PRELOAD that makes a disk slow. Before each sync it waits for the number of
 * milliseconds in the file $SYNC_DELAY_FILE, which a test changes while the node runs. */

#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int sync_late(long call, int file) {
    long delay_ms;
    FILE *setting = fopen(getenv("SYNC_DELAY_FILE"), "re");
    if (setting == NULL || fscanf(setting, "%ld", &delay_ms) != 1) abort();
    fclose(setting);
    nanosleep(&(struct timespec){delay_ms / 1000, delay_ms % 1000 * 1000000}, NULL);
    return syscall(call, file);
}

int fsync(int file) { return sync_late(SYS_fsync, file); }

int fdatasync(int file) { return sync_late(SYS_fdatasync, file); }
