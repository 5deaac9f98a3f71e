/* Library for LD_PRELOAD that puts a server into the zone $ZONE. Each sync takes $SYNC_US longer,
 * as on a network disk. A connection to another zone Z, at 127.0.Z.1, goes to the relay at
 * 127.0.Z.2 instead. */

#include <netinet/in.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int zone, sync_us;

__attribute__((constructor)) static void read_settings(void) {
    zone = atoi(getenv("ZONE"));
    sync_us = atoi(getenv("SYNC_US"));
}

static int sync_late(long call, int file) {
    if (sync_us > 0) usleep(sync_us);
    return syscall(call, file);
}

int fsync(int file) { return sync_late(SYS_fsync, file); }

int fdatasync(int file) { return sync_late(SYS_fdatasync, file); }

int connect(int socket, const struct sockaddr *address, socklen_t len) {
    if (address->sa_family != AF_INET) return syscall(SYS_connect, socket, address, len);
    struct sockaddr_in target = *(const struct sockaddr_in *)address;
    unsigned char *octets = (unsigned char *)&target.sin_addr;
    if (octets[0] == 127 && octets[2] != 0 && octets[2] != zone) octets[3] = 2;
    return syscall(SYS_connect, socket, &target, sizeof target);
}
