/* The network between zones: `relay MICROSECONDS FD...`. Each FD listens at 127.0.Z.2. The relay
 * passes its connections on to the same port of 127.0.Z.1, and delays the bytes of each direction
 * by this time. It has no limit of bandwidth, so a load must wait for its replies. */

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { FILES_MAX = 4096, EVENTS_MAX = 256, READ_MAX = 1 << 16, SECOND_NS = 1000000000 };

/* Bytes on their way to a socket. Without bytes, the end of its stream. */
struct segment {
    struct segment *next;
    int64_t due_ns;
    int to;
    size_t len;
    char bytes[];
};

/* All segments have the same delay, so one queue keeps them in the order of their times. */
static struct segment *first, *last;

/* The other socket of each connection; 0 for a listener. */
static int partner[FILES_MAX];
static char has_ended[FILES_MAX];
static int poller;

static int64_t now_ns(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (int64_t)time.tv_sec * SECOND_NS + time.tv_nsec;
}

static void watch(int file, int other) {
    if (file >= FILES_MAX) errx(1, "too many connections");
    partner[file] = other;
    has_ended[file] = 0;
    setsockopt(file, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    struct epoll_event event = {.events = EPOLLIN, .data.fd = file};
    if (epoll_ctl(poller, EPOLL_CTL_ADD, file, &event)) err(1, "epoll_ctl");
}

static void accept_from(int listener) {
    int client = accept(listener, NULL, NULL), server = socket(AF_INET, SOCK_STREAM, 0);
    if (client < 0 || server < 0) err(1, "no socket");
    struct sockaddr_in target;
    getsockname(listener, (struct sockaddr *)&target, &(socklen_t){sizeof target});
    ((unsigned char *)&target.sin_addr)[3] = 1;
    if (connect(server, (struct sockaddr *)&target, sizeof target)) {
        /* The server has not started yet. */
        close(client);
        close(server);
        return;
    }
    watch(client, server);
    watch(server, client);
}

static void read_from(int file, int64_t due_ns) {
    static char buffer[READ_MAX];
    ssize_t len = recv(file, buffer, sizeof buffer, MSG_DONTWAIT);
    if (len < 0 && errno == EAGAIN) return;
    if (len <= 0) {
        len = 0;
        epoll_ctl(poller, EPOLL_CTL_DEL, file, NULL);
    }
    struct segment *segment = malloc(sizeof *segment + len);
    if (!segment) err(1, "malloc");
    *segment = (struct segment){.due_ns = due_ns, .to = partner[file], .len = len};
    memcpy(segment->bytes, buffer, len);
    *(first ? &last->next : &first) = segment;
    last = segment;
}

static void deliver(const struct segment *segment) {
    int to = segment->to;
    if (segment->len > 0) {
        /* After a failure, the next read of this socket ends the connection. */
        send(to, segment->bytes, segment->len, MSG_NOSIGNAL);
    } else if (has_ended[partner[to]]) {
        /* Only now does the queue hold nothing for either socket. */
        close(partner[to]);
        close(to);
    } else {
        has_ended[to] = 1;
        shutdown(to, SHUT_WR);
    }
}

int main(int argc, char **argv) {
    if (argc < 3) errx(2, "usage: relay MICROSECONDS FD...");
    int64_t delay_ns = atoll(argv[1]) * 1000;
    /* The default slack would add 50 µs to each delay. */
    prctl(PR_SET_TIMERSLACK, 1);
    poller = epoll_create1(0);
    for (int at = 2; at < argc; at++) watch(atoi(argv[at]), 0);
    for (;;) {
        /* The time-out of epoll_wait has only milliseconds. */
        int64_t wait_ns = first ? first->due_ns - now_ns() : SECOND_NS;
        struct timespec wait = {wait_ns / SECOND_NS, wait_ns % SECOND_NS};
        if (wait_ns > 0) ppoll(&(struct pollfd){.fd = poller, .events = POLLIN}, 1, &wait, NULL);
        struct epoll_event events[EVENTS_MAX];
        int count = epoll_wait(poller, events, EVENTS_MAX, 0);
        for (int at = 0; at < count; at++) {
            int file = events[at].data.fd;
            if (partner[file]) read_from(file, now_ns() + delay_ns);
            else accept_from(file);
        }
        while (first && first->due_ns <= now_ns()) {
            struct segment *segment = first;
            first = segment->next;
            deliver(segment);
            free(segment);
        }
    }
}
