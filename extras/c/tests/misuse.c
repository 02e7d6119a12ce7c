/* Misuses of the API. None may crash, and each must return the right error. */
#include <stdlib.h>

#include "expect.h"
#include "swim_udp.h"

static const struct swim_node_address A = {.ip = {[10] = 255, 255, 127, 0, 0, 1}, .port = 7946};
static struct swim_node_event event;
static struct swim_node_member member;
static unsigned char packet[1500];
static char text[64];

/* NULL, zeroed memory, a pointer that is not aligned, or a copy of a node. */
static void not_started(swim_node *node) {
    struct swim_node_address address = A;
    EXPECT(swim_node_join(node, &A, 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_leave(node, 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_set_tag(node, "a", "b", 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_handle_datagram(node, &A, packet, 9, 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_set_keys(node, KEY, 1, 0, 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_handle_timeout(node, 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_handle_port_unreachable(node, &A, NULL, 0, 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_poll_transmit(node, &address, packet, sizeof packet, 1), 0);
    EXPECT(swim_node_poll_event(node, &event), 0);
    EXPECT(swim_node_event_to_string(node, text, sizeof text), 0);
    EXPECT(swim_node_poll_timeout(node), UINT64_MAX);
    EXPECT(swim_node_epoch(node), 0);
    EXPECT(swim_node_has_lost_name(node), 0);
    EXPECT(swim_node_next_member(node, &member), 0);
    EXPECT(swim_node_get_tag(node, 1, "a", text, sizeof text), 0);
}

/* What swim_node_start returns if `change` was made to valid settings. */
#define EXPECT_START(change, expected)                               \
    do {                                                             \
        struct swim_node_settings settings = good;                   \
        settings.change;                                             \
        EXPECT(swim_node_start(node, size, &settings, 1), expected); \
    } while (0)

static void start(swim_node *node, size_t size) {
    const struct swim_node_settings good = {.name = "x", .address = A, .secret = {1}};
    EXPECT(swim_node_start(NULL, size, &good, 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_start(node, size, NULL, 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_start((swim_node *)((char *)node + 1), size, &good, 1),
           SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_start((swim_node *)((char *)node + 4), size, &good, 1),
           SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_start(node, swim_node_size(1) - 1, &good, 1), SWIM_NODE_TOO_SMALL);
    EXPECT(swim_node_start(node, 0, &good, 1), SWIM_NODE_TOO_SMALL);
    EXPECT(swim_node_size(SIZE_MAX), SIZE_MAX);
    EXPECT_START(name = NULL, SWIM_NODE_INVALID_ARGUMENT);
    EXPECT_START(name = "", SWIM_NODE_INVALID_TAG);
    EXPECT_START(name = "a\nb", SWIM_NODE_INVALID_TAG);
    EXPECT_START(name = "\xff", SWIM_NODE_INVALID_ARGUMENT);
    EXPECT_START(cluster = "\xff", SWIM_NODE_INVALID_ARGUMENT);
    EXPECT_START(secret[0] = 0, SWIM_NODE_INVALID_ARGUMENT);
    EXPECT_START(preset = SWIM_NODE_RADIO + 1, SWIM_NODE_INVALID_ARGUMENT);
    EXPECT_START(flags = 8, SWIM_NODE_INVALID_ARGUMENT);
    EXPECT_START(max_datagram_len = 63, SWIM_NODE_INVALID_ARGUMENT);
    EXPECT_START(max_datagram_len = SWIM_NODE_MAX_DATAGRAM + 1, SWIM_NODE_INVALID_ARGUMENT);
    EXPECT_START(max_datagram_len = 65536 + 100, SWIM_NODE_INVALID_ARGUMENT);
    EXPECT_START(pause_tolerance = 999, SWIM_NODE_INVALID_ARGUMENT);
    EXPECT_START(pause_tolerance = UINT64_MAX, SWIM_NODE_INVALID_ARGUMENT);
    EXPECT_START(address.port = 0, SWIM_NODE_INVALID_ADDRESS);
    EXPECT_START(address.ip[12] = 224, SWIM_NODE_INVALID_ADDRESS);
    EXPECT_START(also_accept_cluster = "\xff", SWIM_NODE_INVALID_ARGUMENT);
    EXPECT_START(reserved = "", SWIM_NODE_INVALID_ARGUMENT);
    const size_t first_size = offsetof(struct swim_node_settings, also_accept_cluster);
    EXPECT(swim_node_start_sized(node, size, &good, first_size - 1, 1), SWIM_NODE_INVALID_ARGUMENT);
    not_started(node);

    /* The settings of an application built against the first swim.h. */
    EXPECT(swim_node_start_sized(node, size, &good, first_size, 1), 0);

    /* Without a key, a public address needs a flag. */
    struct swim_node_address public_address = A;
    public_address.ip[12] = 8;
    EXPECT(swim_node_join(node, &public_address, 1), SWIM_NODE_INVALID_ADDRESS);
    EXPECT_START(flags = SWIM_NODE_ALLOW_PUBLIC_ADDRESSES, 0);
    EXPECT(swim_node_join(node, &public_address, 1), 0);

    /* The settings of an application built against a newer swim.h. */
    struct { struct swim_node_settings known; uint64_t added; } later = {good, 1};
    EXPECT(swim_node_start_sized(node, size, &later.known, sizeof later, 1),
           SWIM_NODE_INVALID_ARGUMENT);
    later.added = 0;
    EXPECT(swim_node_start_sized(node, size, &later.known, sizeof later, 1), 0);
}

static void started(swim_node *node) {
    struct swim_node_address b = A;
    EXPECT(swim_node_join(node, NULL, 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_join(node, &A, 1), 0); /* its own address */
    for (b.port = 1; b.port <= 8; b.port++) EXPECT(swim_node_join(node, &b, 1), 0);
    EXPECT(swim_node_join(node, &b, 1), SWIM_NODE_BUSY);
    b.port--;
    EXPECT(swim_node_cancel_join(node, &b), 0);
    b.port++;
    EXPECT(swim_node_join(node, &b, 1), 0);
    EXPECT(swim_node_set_tag(node, NULL, "v", 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_set_tag(node, "", "v", 1), SWIM_NODE_INVALID_TAG);
    EXPECT(swim_node_set_tag(node, "k", "value that is longer", 1), 0);
    EXPECT(swim_node_set_tag(node, "none", NULL, 1), 0);
    EXPECT(swim_node_handle_datagram(node, NULL, packet, 9, 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_handle_datagram(node, &b, NULL, 9, 1), SWIM_NODE_REJECTED);
    EXPECT(swim_node_handle_datagram(node, &b, packet, 0, 1), SWIM_NODE_REJECTED);
    EXPECT(swim_node_handle_port_unreachable(node, NULL, packet, 9, 1), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_handle_port_unreachable(node, &b, packet, 9, 1), 0);
    EXPECT(swim_node_poll_event(node, NULL), 0);
    EXPECT(swim_node_event_to_string(node, text, sizeof text), 0); /* none was polled */
    EXPECT(swim_node_next_member(node, NULL), 0);
    EXPECT(swim_node_next_member(node, &member), 1);
    EXPECT(swim_node_get_tag(node, member.id, NULL, text, 8), 0);
    EXPECT(swim_node_get_tag(node, member.id, "k", text, 8), 20);
    EXPECT(strcmp(text, "value t"), 0);
    EXPECT(swim_node_get_tag(node, member.id, "k", text, 1), 20);
    EXPECT(text[0], 0);
    EXPECT(swim_node_get_tag(node, member.id, "k", NULL, 0), 20);
    EXPECT(swim_node_get_tag(node, member.id, "k", NULL, 5), 20);
    EXPECT(swim_node_get_tag(node, member.id, "none", text, 8), 0);
    EXPECT(swim_node_get_tag(node, 12345, "k", text, 8), 0);
    EXPECT(swim_node_next_member(node, &member), 0);
    EXPECT(swim_node_handle_timeout(node, 2), 0); /* the joins are due */
    EXPECT(swim_node_poll_transmit(node, NULL, packet, sizeof packet, 2), 0);
    EXPECT(swim_node_poll_transmit(node, &b, NULL, 1232, 2), 0);
    EXPECT(swim_node_poll_transmit(node, &b, packet, 3, 2), 0);
    EXPECT(swim_node_poll_transmit(node, &b, packet, SWIM_NODE_MAX_DATAGRAM - 1, 2), 0);
    EXPECT(swim_node_poll_transmit(node, &b, packet, SWIM_NODE_MAX_DATAGRAM, 2) > 0, 1);
    EXPECT(swim_node_set_keys(node, NULL, 1, 0, 2), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_set_keys(node, "# no key", 1, 0, 2), SWIM_NODE_INVALID_KEYS);
    EXPECT(swim_node_set_keys(node, "c2hvcnQ=", 1, 0, 2), SWIM_NODE_INVALID_KEYS);
    EXPECT(swim_node_set_keys(node, KEY, 1, 0, 2), 0);
    EXPECT(swim_node_udp_read_keys(node, NULL), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_udp_read_keys(node, "/dev/null/keys"), SWIM_NODE_SYSTEM);
    EXPECT(errno, ENOTDIR);
    EXPECT(swim_node_udp_read_keys(node, "/"), SWIM_NODE_SYSTEM);
    EXPECT(swim_node_udp_read_keys(node, "/dev/null"), SWIM_NODE_INVALID_KEYS);
    EXPECT(swim_node_udp_read_keys(node, "/dev/urandom"), SWIM_NODE_INVALID_KEYS);
    EXPECT(swim_node_leave(node, 3), 0);
    EXPECT(swim_node_handle_timeout(node, 6000000), 0); /* it gives up on its seeds */
    EXPECT(swim_node_join(node, &b, 6000000), SWIM_NODE_NOT_ALIVE);
}

static int read_keys(swim_node *node, const char *content, size_t size, mode_t mode) {
    char path[] = "/tmp/swim-keys-XXXXXX";
    int file = mkstemp(path);
    EXPECT(write(file, content, size) == (ssize_t)size && fchmod(file, mode) == 0, 1);
    int result = swim_node_udp_read_keys(node, path);
    close(file);
    unlink(path);
    return result;
}

static void key_files(swim_node *node) {
    static char too_long[2 * SWIM_NODE_UDP_MAX_KEY_FILE];
    memset(too_long, '\n', sizeof too_long);
    memcpy(too_long, KEY, strlen(KEY));
    EXPECT(read_keys(node, too_long, sizeof too_long, 0600), SWIM_NODE_INVALID_KEYS);
    EXPECT(read_keys(node, "\xff\xfe#\0\n\0", 6, 0600), SWIM_NODE_INVALID_KEYS);
    EXPECT(read_keys(node, KEY, strlen(KEY), 0600), 0);
    EXPECT(read_keys(node, KEY, strlen(KEY), 0400), 0);
    for (mode_t bit = 02; bit < 0100; bit *= 2) {
        int expected = bit == S_IXGRP ? 0 : SWIM_NODE_EXPOSED_KEYS;
        EXPECT(read_keys(node, KEY, strlen(KEY), 0600 | bit), expected);
    }
    EXPECT(swim_node_udp_is_private(&(struct stat){.st_uid = 0, .st_mode = 0440}, 7), 1);
    EXPECT(swim_node_udp_is_private(&(struct stat){.st_uid = 0, .st_mode = 0444}, 7), 0);
    EXPECT(swim_node_udp_is_private(&(struct stat){.st_uid = 8, .st_mode = 0600}, 0), 0);
}

static void texts(void) {
    struct swim_node_address address;
    EXPECT(swim_node_parse_address(NULL, &address), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_parse_address("10.0.0.1:7946", NULL), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_parse_address("localhost:7946", &address), SWIM_NODE_INVALID_ADDRESS);
    EXPECT(swim_node_parse_address("127.0.0.1:7946", &address), 0);
    EXPECT(memcmp(address.ip, A.ip, 16) || address.port != A.port, 0);
    EXPECT(swim_node_address_to_string(&address, text, sizeof text), 14);
    EXPECT(strcmp(text, "127.0.0.1:7946"), 0);
    EXPECT(swim_node_address_to_string(&address, text, 4), 14);
    EXPECT(strcmp(text, "127"), 0);
    EXPECT(swim_node_address_to_string(NULL, NULL, 0), 0);
    for (int error = SWIM_NODE_EXPOSED_KEYS - 2; error < 3; error++) {
        bool is_known = strcmp(swim_node_strerror(error), "unknown error") != 0;
        EXPECT(is_known, error >= SWIM_NODE_EXPOSED_KEYS && error <= 0);
    }
}

static void sockets(swim_node *node, size_t size) {
    struct swim_node_settings settings = {.name = "x"};
    EXPECT(swim_node_udp_start(node, size, NULL), SWIM_NODE_INVALID_ARGUMENT);
    EXPECT(swim_node_udp_start(node, size, &settings) < 0, 1); /* no address */
    EXPECT(swim_node_parse_address("192.0.2.1:7946", &settings.address), 0);
    EXPECT(swim_node_udp_start(node, size, &settings), SWIM_NODE_SYSTEM);
    EXPECT(errno, EADDRNOTAVAIL);
    EXPECT(swim_node_udp_process(NULL, -1), 1000); /* no busy loop */
}

int main(void) {
    size_t size = swim_node_size(8);
    swim_node *node = calloc(1, size);
    swim_node *copy = malloc(size);
    not_started(NULL);
    start(node, size);
    not_started(memcpy(copy, node, size));
    not_started((swim_node *)((char *)node + 1));
    started(node);
    key_files(node);
    sockets(node, size);
    texts();
    free(node);
    free(copy);
    printf("%d results as expected\n", passed);
    return failed;
}
