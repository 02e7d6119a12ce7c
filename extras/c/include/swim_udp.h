/* Runs a swim node on a POSIX UDP socket, in any event loop. Include this header, or copy and adapt
 * it. On Linux it reads ICMP errors, so a killed process is suspected within a second or two (and
 * dead 5 s later, because a firewall sends the same error as a closed port), and a process may
 * pause for 10 s instead of 5 s.
 *
 * Start the node with swim_node_udp_start. Then call swim_node_udp_process:
 *
 * - once right away,
 * - whenever the socket is readable or has an error,
 * - when the timeout returned by the previous call expires, and
 * - after every call that changes the node.
 *
 * After each call, read the pending events with swim_node_poll_event. */
#ifndef SWIM_NODE_UDP_H
#define SWIM_NODE_UDP_H
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#if !defined(CLOCK_MONOTONIC) || !defined(O_CLOEXEC)
#error "compile with -std=gnu99 or later, or with -D_DEFAULT_SOURCE"
#endif

#include "swim.h"

/* Like swim_node_start, but generates the secret and binds a socket to the address in `settings`.
 * That address is also advertised, so it must be a local IP address that other members can reach:
 * not 0.0.0.0, and not behind a port mapping.
 * The epoch is at least the Unix time, so only a machine with an unreliable clock has to save it.
 * Returns the socket, which the caller must close, or a negative enum swim_node_error. */
static inline int swim_node_udp_start(swim_node *node, size_t size,
                                      const struct swim_node_settings *settings);
/* Enables encryption with a key file from `swim keygen`. Call this before swim_node_join.
 * Returns SWIM_NODE_EXPOSED_KEYS unless the file belongs to this user or root, and only its owner
 * can read and write it. A file of root may also be readable by its group. */
static inline int swim_node_udp_read_keys(swim_node *node, const char *path);
/* Receives pending datagrams, fires expired timers and sends outgoing datagrams. Never blocks.
 * Returns the timeout until the next call, in milliseconds (0 to 1000). Works with edge-triggered
 * epoll. */
static inline int swim_node_udp_process(swim_node *node, int udp);
/* Returns the current time, to pass as `now` to the functions in swim.h. */
static inline uint64_t swim_node_udp_now(void);
/* Like swim_node_strerror, but describes errno for SWIM_NODE_SYSTEM. */
static inline const char *swim_node_udp_strerror(int error);

/* The rest of this file is the implementation. */

enum {
    /* Limits per swim_node_udp_process call, so that timers fire even during a flood. The call
     * returns a timeout of 0 if it reaches one of them. */
    SWIM_NODE_UDP_MAX_DATAGRAMS = 1024,
    SWIM_NODE_UDP_MAX_ERRORS = 32,
    /* Fits a jumbo frame, for members with a larger --packet-size. Longer ones are rejected. */
    SWIM_NODE_UDP_MAX_RECEIVE = 9000,
    SWIM_NODE_UDP_MAX_SENDS = 4,
    SWIM_NODE_UDP_MAX_KEY_FILE = 4096,
    /* The node pings this port to find out whether an unresponsive member's host is up. */
    SWIM_NODE_UDP_CLOSED_PORT = 9
};

union swim_node_udp_sockaddr {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
};

/* An ICMP "port unreachable" error for a datagram that was sent to `to`. */
struct swim_node_udp_error {
    struct swim_node_address to;
    unsigned char quoted[64];
    size_t size;
};

static const uint8_t swim_node_udp_v4_prefix[12] = {0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255};

static inline struct swim_node_address
swim_node_udp_from_sockaddr(const union swim_node_udp_sockaddr *from) {
    struct swim_node_address address;
    memset(&address, 0, sizeof address);
    if (from->any.sa_family == AF_INET) {
        memcpy(address.ip, swim_node_udp_v4_prefix, 12);
        memcpy(address.ip + 12, &from->v4.sin_addr, 4);
        address.port = ntohs(from->v4.sin_port);
    } else if (from->any.sa_family == AF_INET6) {
        memcpy(address.ip, &from->v6.sin6_addr, 16);
        address.port = ntohs(from->v6.sin6_port);
        address.scope = from->v6.sin6_scope_id;
    }
    return address;
}

/* Converts `address` to a sockaddr and returns its size. IPv4 addresses use AF_INET, because the
 * kernel may not support IPv6. */
static inline socklen_t swim_node_udp_to_sockaddr(const struct swim_node_address *address,
                                                  union swim_node_udp_sockaddr *to) {
    memset(to, 0, sizeof *to);
    if (memcmp(address->ip, swim_node_udp_v4_prefix, 12) == 0) {
        to->v4.sin_family = AF_INET;
        memcpy(&to->v4.sin_addr, address->ip + 12, 4);
        to->v4.sin_port = htons(address->port);
        return sizeof to->v4;
    }
    to->v6.sin6_family = AF_INET6;
    memcpy(&to->v6.sin6_addr, address->ip, 16);
    to->v6.sin6_port = htons(address->port);
    to->v6.sin6_scope_id = address->scope;
    return sizeof to->v6;
}

/* Closes `file` and returns `error`, preserving errno. */
static inline int swim_node_udp_close(int file, int error) {
    int reason = errno;
    close(file);
    errno = reason;
    return error;
}

/* Sends all of the node's outgoing datagrams. */
static inline void swim_node_udp_send(swim_node *node, int udp) {
    unsigned char buffer[SWIM_NODE_MAX_DATAGRAM];
    struct swim_node_address to;
    size_t size;
    while ((size = swim_node_poll_transmit(node, &to, buffer, sizeof buffer,
                                           swim_node_udp_now()))) {
        union swim_node_udp_sockaddr address;
        socklen_t address_size = swim_node_udp_to_sockaddr(&to, &address);
        /* An ICMP error for an earlier datagram makes one send fail, so retry. If every attempt
         * fails, the datagram is dropped, like any other packet loss. */
        for (int i = 0; i < SWIM_NODE_UDP_MAX_SENDS; i++) {
            if (sendto(udp, buffer, size, 0, &address.any, address_size) >= 0) break;
        }
    }
}

/* Receives and processes pending datagrams. Returns true if the socket was drained. */
static inline bool swim_node_udp_receive(swim_node *node, int udp) {
    unsigned char buffer[SWIM_NODE_UDP_MAX_RECEIVE];
    for (int i = 0; i < SWIM_NODE_UDP_MAX_DATAGRAMS; i++) {
        union swim_node_udp_sockaddr address;
        socklen_t address_size = sizeof address;
        ssize_t size = recvfrom(udp, buffer, sizeof buffer, 0, &address.any, &address_size);
        if (size < 0 && (errno == EAGAIN || errno == EBADF || errno == ENOTSOCK)) return true;
        if (size < 0) continue; /* an ICMP error for an earlier datagram */
        struct swim_node_address from = swim_node_udp_from_sockaddr(&address);
        swim_node_handle_datagram(node, &from, buffer, (size_t)size, swim_node_udp_now());
        /* Send right away, because the node can queue only a few responses. */
        swim_node_udp_send(node, udp);
    }
    return false;
}

#ifdef __linux__
/* Mirrors Linux's struct sock_extended_err, because musl toolchains often lack kernel headers. */
struct swim_node_udp_icmp {
    uint32_t number;
    uint8_t origin, type, code, padding;
    uint32_t info, data;
};
enum { SWIM_NODE_UDP_ORIGIN_ICMP = 2, SWIM_NODE_UDP_ORIGIN_ICMP6 = 3 };

/* Reads one ICMP error. Returns 1 for "port unreachable", 0 for any other error, and -1 if the
 * error queue is empty. */
static inline int swim_node_udp_read_error(int udp, struct swim_node_udp_error *error) {
    union { size_t aligned; unsigned char bytes[256]; } control;
    union swim_node_udp_sockaddr address;
    struct iovec part = {error->quoted, sizeof error->quoted};
    struct msghdr message;
    memset(&address, 0, sizeof address);
    memset(&message, 0, sizeof message);
    message.msg_name = &address;
    message.msg_namelen = sizeof address;
    message.msg_iov = &part;
    message.msg_iovlen = 1;
    message.msg_control = &control;
    message.msg_controllen = sizeof control;
    ssize_t size = recvmsg(udp, &message, MSG_ERRQUEUE);
    if (size < 0) return -1;
    error->to = swim_node_udp_from_sockaddr(&address);
    error->size = (size_t)size;
    for (struct cmsghdr *it = CMSG_FIRSTHDR(&message); it; it = CMSG_NXTHDR(&message, it)) {
        bool is_v4 = it->cmsg_level == IPPROTO_IP && it->cmsg_type == IP_RECVERR;
        bool is_v6 = it->cmsg_level == IPPROTO_IPV6 && it->cmsg_type == IPV6_RECVERR;
        if (!is_v4 && !is_v6) continue;
        struct swim_node_udp_icmp icmp;
        memcpy(&icmp, CMSG_DATA(it), sizeof icmp);
        /* Match type "destination unreachable" and code "port unreachable" (RFC 792, RFC 4443). */
        bool is_icmp4 = icmp.origin == SWIM_NODE_UDP_ORIGIN_ICMP;
        if (!is_icmp4 && icmp.origin != SWIM_NODE_UDP_ORIGIN_ICMP6) return 0;
        if (icmp.type != (is_icmp4 ? 3 : 1)) return 0;
        /* For the closed port, any rejection shows that the host runs. */
        if (error->to.port != SWIM_NODE_UDP_CLOSED_PORT && icmp.code != (is_icmp4 ? 3 : 4)) {
            return 0;
        }
        /* A router, or the firewall of this host, knows nothing about the target. */
        memcpy(&address, CMSG_DATA(it) + sizeof icmp,
               is_v4 ? sizeof address.v4 : sizeof address.v6);
        struct swim_node_address sender = swim_node_udp_from_sockaddr(&address);
        return memcmp(sender.ip, error->to.ip, sizeof sender.ip) == 0;
    }
    return 0;
}

/* Enables ICMP error reporting on the socket. Returns true on success. */
static inline bool swim_node_udp_enable_errors(int udp, int family) {
    int yes = 1;
    /* An IPv6 socket also carries IPv4, whose errors need their own option. */
    if (setsockopt(udp, IPPROTO_IP, IP_RECVERR, &yes, sizeof yes) != 0) return false;
    return family == AF_INET || setsockopt(udp, IPPROTO_IPV6, IPV6_RECVERR, &yes, sizeof yes) == 0;
}
#else
/* Other systems do not report the destination address of an ICMP error. */
static inline int swim_node_udp_read_error(int udp, struct swim_node_udp_error *error) {
    (void)udp;
    (void)error;
    return -1;
}

static inline bool swim_node_udp_enable_errors(int udp, int family) {
    (void)udp;
    (void)family;
    return false;
}
#endif

static inline int swim_node_udp_start(swim_node *node, size_t size,
                                      const struct swim_node_settings *settings) {
    if (!settings) return SWIM_NODE_INVALID_ARGUMENT;
    struct swim_node_settings completed = *settings;
    union swim_node_udp_sockaddr address;
    socklen_t address_size = swim_node_udp_to_sockaddr(&settings->address, &address);
    if (getentropy(completed.secret, sizeof completed.secret) < 0) return SWIM_NODE_SYSTEM;
    uint32_t seconds = (uint32_t)time(NULL);
    if (completed.epoch < seconds) completed.epoch = seconds;
    int udp = socket(address.any.sa_family, SOCK_DGRAM, 0);
    if (udp < 0) return SWIM_NODE_SYSTEM;
    if (swim_node_udp_enable_errors(udp, address.any.sa_family)) {
        completed.flags |= SWIM_NODE_READS_ICMP;
    }
    /* A child that inherited the socket would keep the port open after this process is killed. */
    if (fcntl(udp, F_SETFD, FD_CLOEXEC) < 0 || fcntl(udp, F_SETFL, O_NONBLOCK) < 0 ||
        bind(udp, &address.any, address_size) < 0) {
        return swim_node_udp_close(udp, SWIM_NODE_SYSTEM);
    }
    int error = swim_node_start(node, size, &completed, swim_node_udp_now());
    return error ? swim_node_udp_close(udp, error) : udp;
}

/* Applies the agent's rule for key files. Root can hand a key to a service through a group, as
 * Kubernetes does with fsGroup. */
static inline bool swim_node_udp_is_private(const struct stat *file, uid_t user) {
    mode_t forbidden = S_IWGRP | S_IROTH | S_IWOTH;
    if (file->st_uid == user) forbidden |= S_IRGRP;
    return (file->st_uid == user || file->st_uid == 0) && !(file->st_mode & forbidden);
}

static inline int swim_node_udp_read_keys(swim_node *node, const char *path) {
    struct stat status;
    char text[SWIM_NODE_UDP_MAX_KEY_FILE + 1] = {0};
    size_t size = 0;
    ssize_t part;
    uint64_t salt;
    if (!path) return SWIM_NODE_INVALID_ARGUMENT;
    if (getentropy(&salt, sizeof salt) < 0) return SWIM_NODE_SYSTEM;
    int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0) return SWIM_NODE_SYSTEM;
    if (fstat(file, &status) < 0) return swim_node_udp_close(file, SWIM_NODE_SYSTEM);
    /* Reading a directory fails below, with a better message. */
    if (!S_ISDIR(status.st_mode)) {
        bool is_file = S_ISREG(status.st_mode) || S_ISFIFO(status.st_mode);
        if (!is_file) return swim_node_udp_close(file, SWIM_NODE_INVALID_KEYS);
        if (!swim_node_udp_is_private(&status, geteuid())) {
            return swim_node_udp_close(file, SWIM_NODE_EXPOSED_KEYS);
        }
    }
    while ((part = read(file, text + size, sizeof text - size)) > 0) size += (size_t)part;
    int error = part < 0 ? SWIM_NODE_SYSTEM : SWIM_NODE_INVALID_KEYS;
    /* The last byte must remain the NUL terminator. An earlier one, as in UTF-16, would hide keys. */
    if (part == 0 && size < sizeof text && strlen(text) == size) {
        error = swim_node_set_keys(node, text, salt, (uint32_t)time(NULL), swim_node_udp_now());
    }
    /* Wipe the keys through a volatile pointer, because a memset would be optimized away. */
    for (size_t i = 0; i < size; i++) ((volatile char *)text)[i] = 0;
    return swim_node_udp_close(file, error);
}

static inline int swim_node_udp_process(swim_node *node, int udp) {
    struct swim_node_udp_error errors[SWIM_NODE_UDP_MAX_ERRORS];
    int count = 0;
    int result = 0;
    /* Take the time first. If the process is paused during this call, a timer that expires in the
     * meantime must not fire before the pending responses have been read. */
    uint64_t read_at = swim_node_udp_now();
    /* Read errors first but handle them last, because a member that responded since is alive. */
    for (int i = 0; i < SWIM_NODE_UDP_MAX_ERRORS && result >= 0; i++) {
        result = swim_node_udp_read_error(udp, &errors[count]);
        if (result > 0) count++;
    }
    bool is_all_read = swim_node_udp_receive(node, udp) && result < 0;
    for (int i = 0; i < count; i++) {
        struct swim_node_udp_error *error = &errors[i];
        swim_node_handle_port_unreachable(node, &error->to, error->quoted, error->size, read_at);
        swim_node_udp_send(node, udp);
    }
    swim_node_handle_timeout(node, read_at);
    swim_node_udp_send(node, udp);

    uint64_t now = swim_node_udp_now();
    uint64_t due = swim_node_poll_timeout(node);
    /* Ask to be called again, because an edge-triggered loop would not report unread data. */
    if (!is_all_read || due <= now) return 0;
    return due - now < 1000000 ? (int)((due - now + 999) / 1000) : 1000;
}

static inline uint64_t swim_node_udp_now(void) {
    struct timespec now;
#ifdef __linux__
    clock_gettime(CLOCK_BOOTTIME, &now); /* keeps running while the machine is suspended */
#else
    clock_gettime(CLOCK_MONOTONIC, &now);
#endif
    return (uint64_t)now.tv_sec * 1000000 + (uint64_t)now.tv_nsec / 1000;
}

static inline const char *swim_node_udp_strerror(int error) {
    return error == SWIM_NODE_SYSTEM ? strerror(errno) : swim_node_strerror(error);
}
#endif
