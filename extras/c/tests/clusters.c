/* Clusters in memory and in virtual time. Every run is deterministic. */
#include <stdlib.h>

#include "expect.h"
#include "swim.h"

enum { MAX_NODES = 50, CAPACITY = 40, PORT = 7946, SECOND = 1000000 };
enum process { RUNNING, KILLED, PAUSED };

static struct {
    swim_node *node;
    enum process process;
    bool gets_icmp;
    int events[SWIM_NODE_WARNING + 1];
    uint32_t last_cause;
} nodes[MAX_NODES];
static int count;
static uint64_t now;
/* One datagram in sixteen is lost, and one is corrupted. */
static bool is_noisy;
/* ICMP errors quote nothing, as those of macOS and forged ones may. */
static bool is_quote_empty;
/* Longer datagrams are lost. */
static size_t mtu = SIZE_MAX;
static long accepted;
static long rejected;

static struct swim_node_address address_of(int i) {
    return (struct swim_node_address){.ip = {[10] = 255, 255, 10, 0, 0, (uint8_t)i}, .port = PORT};
}

static void deliver(int from, struct swim_node_address to, const void *datagram, size_t size) {
    int fate = is_noisy ? rand() % 16 : -1;
    if (fate == 0 || size > mtu || to.ip[15] >= count) return;
    if (to.port != PORT || nodes[to.ip[15]].process == KILLED) {
        if (!nodes[from].gets_icmp) return;
        size_t quoted = is_quote_empty ? 0 : size;
        swim_node_handle_port_unreachable(nodes[from].node, &to, datagram, quoted, now);
        return;
    }
    if (nodes[to.ip[15]].process == PAUSED) return;
    unsigned char *exact = memcpy(malloc(size), datagram, size); /* so an overrun is noticed */
    for (int damage = fate == 1 ? 1 + rand() % 4 : 0; damage; damage--) {
        size_t position = (size_t)rand() % size;
        exact[position] = (unsigned char)rand();
    }
    struct swim_node_address sender = address_of(from);
    int error = swim_node_handle_datagram(nodes[to.ip[15]].node, &sender, exact, size, now);
    *(error ? &rejected : &accepted) += 1;
    free(exact);
}

static void run(int seconds) {
    for (uint64_t end = now + (uint64_t)seconds * SECOND; now < end; now += SECOND / 100) {
        for (int i = 0; i < count; i++) {
            unsigned char buffer[SWIM_NODE_MAX_DATAGRAM];
            char text[16]; /* too short */
            struct swim_node_address to;
            struct swim_node_event event;
            size_t size;
            swim_node *node = nodes[i].node;
            if (nodes[i].process != RUNNING) continue;
            swim_node_handle_timeout(node, now);
            while ((size = swim_node_poll_transmit(node, &to, buffer, sizeof buffer, now))) {
                deliver(i, to, buffer, size);
            }
            while (swim_node_poll_event(node, &event)) {
                EXPECT(swim_node_event_to_string(node, text, sizeof text) > 0, 1);
                nodes[i].events[event.kind]++;
                if (event.cause) nodes[i].last_cause = event.cause;
            }
        }
    }
}

static void stop(void) {
    for (int i = 0; i < count; i++) free(nodes[i].node);
    memset(nodes, 0, sizeof nodes);
    count = 0;
}

/* Starts one more node, which joins the first one. `keys` may be NULL. */
static void add(struct swim_node_settings settings, const char *keys) {
    char name[16];
    snprintf(name, sizeof name, "n%d", count);
    if (!settings.name) settings.name = name;
    settings.address = address_of(count);
    settings.secret[0] = (uint8_t)(count + 1);
    swim_node *node = malloc(swim_node_size(CAPACITY));
    struct swim_node_address seed = address_of(0);
    EXPECT(swim_node_start(node, swim_node_size(CAPACITY), &settings, now), 0);
    if (keys) EXPECT(swim_node_set_keys(node, keys, (uint64_t)count, 0, now), 0);
    if (count) EXPECT(swim_node_join(node, &seed, now), 0);
    nodes[count].gets_icmp = settings.flags & SWIM_NODE_READS_ICMP;
    nodes[count++].node = node;
}

static void start(int members, uint32_t flags, const char *keys) {
    stop();
    while (count < members) add((struct swim_node_settings){.flags = flags}, keys);
    run(10);
}

static int known_to(int i) {
    struct swim_node_member member = {0};
    int known = 0;
    while (swim_node_next_member(nodes[i].node, &member)) known++;
    return known;
}

/* Whether the first of three members reports the death of the last one within `seconds`. */
static bool dies(uint32_t flags, enum process process, int seconds) {
    start(3, flags, NULL);
    nodes[2].process = process;
    run(seconds);
    return nodes[0].events[SWIM_NODE_MEMBER_DEAD];
}

static void icmp_errors_tell_a_kill_from_a_pause(void) {
    EXPECT(dies(SWIM_NODE_READS_ICMP, KILLED, 2), false);
    EXPECT(nodes[0].events[SWIM_NODE_MEMBER_SUSPECTED], 1);
    run(5);
    EXPECT(nodes[0].events[SWIM_NODE_MEMBER_DEAD], 1);
    EXPECT(nodes[0].last_cause, SWIM_NODE_CAUSE_EXIT);
    EXPECT(dies(SWIM_NODE_READS_ICMP, PAUSED, 8), false);
    EXPECT(dies(0, KILLED, 2), false);
    run(6);
    EXPECT(nodes[0].events[SWIM_NODE_MEMBER_DEAD], 1);
    EXPECT(nodes[0].last_cause == SWIM_NODE_CAUSE_EXIT, false);
    EXPECT(dies(0, PAUSED, 8), true);
    EXPECT(dies(SWIM_NODE_READS_ICMP | SWIM_NODE_DISTRUST_ICMP, KILLED, 8), false);
}

/* Whether the death of a paused member takes over 8 s, if the others get ICMP errors. */
static bool tolerates_a_pause(uint32_t flags) {
    start(3, flags, NULL);
    nodes[0].gets_icmp = true;
    nodes[1].gets_icmp = true;
    nodes[2].process = PAUSED;
    run(8);
    return !nodes[0].events[SWIM_NODE_MEMBER_DEAD];
}

static void only_members_that_announce_icmp_errors_ping_hosts(void) {
    EXPECT(tolerates_a_pause(SWIM_NODE_READS_ICMP), true);
    EXPECT(tolerates_a_pause(0), false);
}

/* Whether the first of three members reports the exit of the last one, however late. */
static bool reports_an_exit(const char *keys) {
    start(3, SWIM_NODE_READS_ICMP, keys);
    nodes[2].process = KILLED;
    run(15);
    EXPECT(nodes[0].events[SWIM_NODE_MEMBER_DEAD], 1);
    return nodes[0].last_cause == SWIM_NODE_CAUSE_EXIT;
}

static void an_error_with_an_empty_quote_counts_only_without_a_key(void) {
    EXPECT(reports_an_exit(KEY), true);
    is_quote_empty = true;
    EXPECT(reports_an_exit(KEY), false);
    EXPECT(reports_an_exit(NULL), true);
    is_quote_empty = false;
}

static void keys_and_labels_keep_other_nodes_out(void) {
    start(2, 0, KEY);
    add((struct swim_node_settings){0}, NULL);
    add((struct swim_node_settings){.cluster = "other"}, KEY);
    run(10);
    EXPECT(known_to(0), 2);
    EXPECT(nodes[2].events[SWIM_NODE_WARNING] > 0, true);
    EXPECT(nodes[3].events[SWIM_NODE_JOIN_REJECTED] > 0, true);
}

static void events_have_the_numbers_of_the_header(void) {
    start(4, 0, NULL);
    EXPECT(nodes[1].events[SWIM_NODE_JOIN_ACCEPTED], 1);
    EXPECT(nodes[1].events[SWIM_NODE_MEMBER_JOINED], 3);
    EXPECT(swim_node_set_tag(nodes[0].node, "role", "db", now), 0);
    EXPECT(swim_node_leave(nodes[3].node, now), 0);
    add((struct swim_node_settings){.name = "n2"}, NULL);
    run(20);
    EXPECT(nodes[1].events[SWIM_NODE_MEMBER_UPDATED], 1);
    EXPECT(nodes[1].events[SWIM_NODE_MEMBER_LEFT], 1);
    EXPECT(nodes[3].events[SWIM_NODE_LEFT_CLUSTER], 1);
    EXPECT(nodes[3].last_cause, SWIM_NODE_CAUSE_ACKNOWLEDGED);
    EXPECT(nodes[4].events[SWIM_NODE_NAME_LOST], 1);
}

/* The incarnation at which node `i` lists `name`, or 0. */
static uint64_t incarnation_at(int i, const char *name) {
    struct swim_node_member member = {0};
    while (swim_node_next_member(nodes[i].node, &member)) {
        if (strcmp(member.name, name) == 0) return member.incarnation;
    }
    return 0;
}

static void a_run_with_a_lost_epoch_reaches_a_later_one(void) {
    start(2, 0, NULL);
    add((struct swim_node_settings){.name = "pump", .epoch = 7}, NULL);
    run(5);
    EXPECT(swim_node_epoch(nodes[2].node), 7);
    uint64_t before = incarnation_at(0, "pump");
    EXPECT(before >> 32, 7);
    nodes[2].process = KILLED;
    add((struct swim_node_settings){.name = "pump", .epoch = 1}, NULL);
    run(10);
    EXPECT(swim_node_epoch(nodes[3].node), 8);
    EXPECT(incarnation_at(0, "pump") > before, true);
}

static void a_duplicate_gets_the_name_when_the_member_has_left(void) {
    start(3, 0, NULL);
    add((struct swim_node_settings){.name = "n2", .epoch = 9}, NULL);
    run(10);
    EXPECT(swim_node_has_lost_name(nodes[2].node), false);
    EXPECT(swim_node_has_lost_name(nodes[3].node), true);
    EXPECT(swim_node_leave(nodes[2].node, now), 0);
    run(5);
    EXPECT(swim_node_has_lost_name(nodes[3].node), false);
    EXPECT(incarnation_at(0, "n2") >> 32, 9);
}

static void isolate_the_first_of_four(uint64_t timeout) {
    stop();
    while (count < 4) add((struct swim_node_settings){.isolation_timeout = timeout}, NULL);
    EXPECT(swim_node_is_synchronized(nodes[3].node), false);
    run(10);
    EXPECT(swim_node_is_synchronized(nodes[3].node), true);
    EXPECT(swim_node_key_score("user/4711", 9, 1), 2036919072320813946);
    for (int i = 1; i < count; i++) nodes[i].process = PAUSED;
}

static void an_isolated_node_reports_no_death_before_its_timeout(void) {
    isolate_the_first_of_four(UINT64_MAX);
    run(1000);
    EXPECT(swim_node_is_isolated(nodes[0].node), true);
    EXPECT(nodes[0].events[SWIM_NODE_ISOLATED], 1);
    EXPECT(nodes[0].events[SWIM_NODE_MEMBER_DEAD], 0);
    EXPECT(known_to(0), 4);
    nodes[1].process = nodes[2].process = RUNNING;
    run(40);
    EXPECT(swim_node_is_isolated(nodes[0].node), false);
    EXPECT(nodes[0].events[SWIM_NODE_ISOLATION_ENDED], 1);
    EXPECT(nodes[0].events[SWIM_NODE_MEMBER_DEAD], 1);

    isolate_the_first_of_four(0);
    run(35);
    EXPECT(nodes[0].events[SWIM_NODE_MEMBER_DEAD], 0);
    run(15);
    EXPECT(swim_node_is_isolated(nodes[0].node), true);
    EXPECT(nodes[0].events[SWIM_NODE_MEMBER_DEAD], 3);
    EXPECT(nodes[0].last_cause, SWIM_NODE_CAUSE_ISOLATION);
}

static void a_pause_within_the_tolerance_is_not_a_death(void) {
    stop();
    while (count < 3) add((struct swim_node_settings){.pause_tolerance = 20 * SECOND}, NULL);
    run(10);
    nodes[2].process = PAUSED;
    run(19);
    EXPECT(nodes[0].events[SWIM_NODE_MEMBER_DEAD], 0);
    run(10);
    EXPECT(nodes[0].events[SWIM_NODE_MEMBER_DEAD], 1);
}

/* Whether three members find each other over a link that carries up to `len` bytes. */
static bool joins(struct swim_node_settings settings, const char *keys, size_t len) {
    stop();
    mtu = len;
    while (count < 3) add(settings, keys);
    run(60);
    mtu = SIZE_MAX;
    return known_to(2) == 3;
}

static void datagrams_can_be_limited_to_the_frames_of_a_link(void) {
    EXPECT(joins((struct swim_node_settings){0}, NULL, 88), false);
    EXPECT(joins((struct swim_node_settings){.max_datagram_len = 88}, NULL, 88), true);
    EXPECT(joins((struct swim_node_settings){.preset = SWIM_NODE_RADIO}, KEY, 114), true);

    /* The longest name that swim.h promises, with a Unix time as the epoch. */
    struct swim_node_settings radio = {.name = "pump-1234", .preset = SWIM_NODE_RADIO};
    radio.epoch = 1800000000;
    add(radio, KEY);
}

static void a_paused_node_learns_that_it_was_declared_dead(void) {
    EXPECT(dies(0, PAUSED, 30), true);
    nodes[2].process = RUNNING;
    run(30);
    EXPECT(nodes[2].events[SWIM_NODE_DECLARED_DEAD], 1);
    EXPECT(nodes[0].events[SWIM_NODE_DECLARED_DEAD], 0);
}

// Attack: sending arbitrary bytes. The C library leaves all parsing to the core.
static void a_cluster_larger_than_its_tables_survives_damaged_datagrams(void) {
    is_noisy = true;
    accepted = 0;
    rejected = 0;
    start(MAX_NODES, SWIM_NODE_READS_ICMP, NULL);
    run(50);
    for (int i = 0; i < count; i++) EXPECT(known_to(i), CAPACITY);
    EXPECT(rejected > 0, true);
    printf("%d members: %ld datagrams accepted, %ld rejected\n", count, accepted, rejected);
    is_noisy = false;
}

int main(void) {
    icmp_errors_tell_a_kill_from_a_pause();
    only_members_that_announce_icmp_errors_ping_hosts();
    an_error_with_an_empty_quote_counts_only_without_a_key();
    keys_and_labels_keep_other_nodes_out();
    events_have_the_numbers_of_the_header();
    a_run_with_a_lost_epoch_reaches_a_later_one();
    a_duplicate_gets_the_name_when_the_member_has_left();
    an_isolated_node_reports_no_death_before_its_timeout();
    a_pause_within_the_tolerance_is_not_a_death();
    datagrams_can_be_limited_to_the_frames_of_a_link();
    a_paused_node_learns_that_it_was_declared_dead();
    a_cluster_larger_than_its_tables_survives_damaged_datagrams();
    stop();
    return failed;
}
