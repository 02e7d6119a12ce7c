/* swim: cluster membership and failure detection, as a state machine. The library uses no sockets,
 * clock, threads, callbacks or malloc: your application passes in datagrams and the current time,
 * and sends the datagrams that the library returns. On POSIX systems swim_udp.h does this for you,
 * and also serves as an example of a complete driver.
 *
 * - A node lives in memory that you provide, so there is nothing to free. Zero that memory when you
 *   are done with the node: it contains the keys, and could be mistaken for a started node.
 * - Pointer arguments must be aligned for their types and must not overlap.
 * - Only one thread at a time may use a node. Nodes share no state. After fork(), only one of the
 *   two processes may keep using a node.
 * - `now` is a monotonic timestamp in microseconds. If it wraps, stops or is in a coarser unit, the
 *   node keeps acking but detects no failure, and does not warn.
 * - The library rejects NULL, zeroed memory and a node that was moved. Too little memory,
 *   concurrent calls, use after free, and memory that was neither started nor zeroed cause
 *   undefined behavior.
 * - Strings are NUL-terminated UTF-8.
 * - Functions that return int return 0 on success, or a negative enum swim_node_error. A failed
 *   call does not change any member or setting.
 * - Functions that write a string return its full length, like snprintf. The string was truncated
 *   if that length is `size` or more. */
#ifndef SWIM_NODE_H
#define SWIM_NODE_H
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#ifdef __cplusplus
extern "C" {
#endif

typedef struct swim_node swim_node;

enum swim_node_error {
    SWIM_NODE_OK = 0,
    /* A NULL pointer, invalid UTF-8, an invalid setting, or a misaligned or unstarted node. */
    SWIM_NODE_INVALID_ARGUMENT = -1,
    /* The memory is smaller than swim_node_size(8) bytes. */
    SWIM_NODE_TOO_SMALL = -2,
    /* A name or tag is empty, contains control characters, or is too long for max_datagram_len. */
    SWIM_NODE_INVALID_TAG = -3,
    /* The address cannot belong to a member (such as 0.0.0.0), or a seed is this node itself. */
    SWIM_NODE_INVALID_ADDRESS = -4,
    /* The node has left the cluster, or has lost its name to another node. */
    SWIM_NODE_NOT_ALIVE = -5,
    /* The node already has the maximum number of seeds. */
    SWIM_NODE_BUSY = -6,
    /* The datagram is corrupt or belongs to another cluster. */
    SWIM_NODE_REJECTED = -7,
    /* The string is not a valid key file. */
    SWIM_NODE_INVALID_KEYS = -8,
    /* A system call failed; see errno. Only swim_udp.h returns this error. */
    SWIM_NODE_SYSTEM = -9,
    /* Other users can read or write the key file. Only swim_udp.h returns this error. */
    SWIM_NODE_EXPOSED_KEYS = -10
};
/* Returns a static string that describes an error code. */
const char *swim_node_strerror(int error);

/* An IP address and port. IPv4 addresses are mapped as in a sockaddr_in6, so 10.0.0.1 is
 * ::ffff:10.0.0.1. The library for embedded targets supports only IPv4. */
struct swim_node_address {
    uint8_t ip[16];
    uint16_t port;     /* in host byte order */
    uint16_t reserved; /* set to 0 by the library, so that memcmp can compare addresses */
    uint32_t scope;
};
/* Parses "10.0.0.1:7946" or "[fd00::1]:7946". Host names are not resolved. */
int swim_node_parse_address(const char *text, struct swim_node_address *address);
/* Formats an address as IP:PORT. */
size_t swim_node_address_to_string(const struct swim_node_address *address, char *buffer,
                                   size_t size);

/* Timing presets for the failure detector. Use the same preset on all members. */
enum swim_node_preset {
    SWIM_NODE_LAN,
    SWIM_NODE_LAN_FAST,
    SWIM_NODE_WAN,
    SWIM_NODE_LOCAL,
    SWIM_NODE_RADIO /* 114-byte datagrams: with encryption, IPv4 and names of up to 9 bytes */
};

enum swim_node_flag {
    /* The application reports ICMP errors with swim_node_handle_port_unreachable. Other members
     * rely on this once the flag is set. */
    SWIM_NODE_READS_ICMP = 1,
    /* Ignore "port unreachable" for a member's port, so that a killed process is detected like a
     * hung one. Use this on all members if attackers can see packets, because a forged error
     * shortens the time for which a process may pause. Equivalent to the agent's
     * --distrust-icmp. */
    SWIM_NODE_DISTRUST_ICMP = 2,
    /* Without a key, accept public addresses outside the node's own IPv6 /64 too. Any host that
     * reaches the node can then add and accuse members, so use a firewall. */
    SWIM_NODE_ALLOW_PUBLIC_ADDRESSES = 4
};

/* The settings for swim_node_start. Zero the whole struct first. The first three fields are
 * required. The strings need not outlive the call. */
struct swim_node_settings {
    const char *name;                 /* unique in the cluster; up to 128 bytes (30 if embedded) */
    struct swim_node_address address; /* the address at which other members reach this node */
    uint8_t secret[16];               /* cryptographically random, and new for every start */
    const char *cluster;              /* the cluster label, like the agent's --label */
    uint32_t preset;                  /* an enum swim_node_preset */
    uint32_t flags;                   /* a bitwise OR of enum swim_node_flag values */
    /* How long an isolated node keeps its member list, in microseconds; see swim_node_is_isolated.
     * 0 selects the preset's value (30 s, or 300 s for radio), 1 reports the deaths at once, and
     * UINT64_MAX means no limit. */
    uint64_t isolation_timeout;
    /* Orders this run after earlier runs with the same name: one more than the last swim_node_epoch
     * that you saved, or the Unix time in seconds. Any value is safe, but with one that does not
     * exceed that of the previous run, the node can appear suspect or left for a moment. */
    uint32_t epoch;
    /* The maximum size of a datagram, from 64 to SWIM_NODE_MAX_DATAGRAM bytes. 0 selects the
     * preset's value. The node's name and tags must fit in one datagram, also with encryption.
     * On a radio or a bus, use the payload of one frame; the IP addresses can be arbitrary. */
    uint32_t max_datagram_len;
    /* How long this node may be unresponsive before it is declared dead, in microseconds, from 1 ms
     * to 1 hour. 0 selects the preset's value. Use 7 s on Wi-Fi. */
    uint64_t pause_tolerance;
    /* A second label to accept, or NULL, like the agent's --also-accept-label. */
    const char *also_accept_cluster;
    const char *reserved; /* must be NULL */
};

/* Returns the number of bytes that a node needs to track `members` members, including itself. The
 * capacity ranges from 8 to 32760. In a larger cluster, the node has a partial view. Be generous on
 * servers, where untouched memory costs nothing. */
size_t swim_node_size(size_t members);

/* Do not call this directly. Use swim_node_start, which is defined at the end of this file. */
int swim_node_start_sized(swim_node *node, size_t size, const struct swim_node_settings *settings,
                          size_t settings_size, uint64_t now);

/* Starts joining a cluster through `seed`, which can be any member, and retries until the seed
 * responds. The first member of a cluster needs no seed. */
int swim_node_join(swim_node *node, const struct swim_node_address *seed, uint64_t now);
/* Stops contacting `seed`, if it is a seed. A node keeps its seeds until they are canceled.
 * Canceling them does not make the node synchronized. */
int swim_node_cancel_join(swim_node *node, const struct swim_node_address *seed);
/* Starts leaving the cluster gracefully. Keep driving the node until it emits the event
 * SWIM_NODE_LEFT_CLUSTER, whose `cause` says whether a member has acknowledged the leave. A node
 * that has seeds but has not joined yet first keeps trying, until it has searched for 5 s. */
int swim_node_leave(swim_node *node, uint64_t now);
/* Sets a tag that all members can see, or removes it if `value` is NULL. The name and all tags
 * share 512 bytes (32 on embedded targets). A single value can have up to 255 bytes. */
int swim_node_set_tag(swim_node *node, const char *key, const char *value, uint64_t now);

/* Enables encryption, after which the node sends and accepts only encrypted datagrams. Call this
 * before swim_node_join, and again to rotate keys. Requires the `crypto` feature.
 *
 * `keys` is the contents of a key file from `swim keygen`: the first key encrypts, and all keys
 * decrypt. `salt` must be random and new for every start. `seconds` is the Unix time, or 0 if it is
 * unknown. On error the node is unchanged, so it may still be sending cleartext.
 * SWIM_NODE_INVALID_TAG means that max_datagram_len is too small for the name and tags. */
int swim_node_set_keys(swim_node *node, const char *keys, uint64_t salt, uint32_t seconds,
                       uint64_t now);

/* Processes a received datagram. The contents of `datagram` are overwritten. */
int swim_node_handle_datagram(swim_node *node, const struct swim_node_address *from, void *datagram,
                              size_t size, uint64_t now);
/* Fires expired timers. Call this once the time returned by swim_node_poll_timeout has come. A busy
 * loop should process its queued datagrams first, because an ack that is still queued at its
 * deadline costs a needless indirect probe. */
int swim_node_handle_timeout(swim_node *node, uint64_t now);
/* Processes an ICMP error for a datagram that was sent to `address`. swim_udp.h shows which errors
 * qualify. `quoted` is the start of the original datagram, as quoted in the error; 64 bytes are
 * enough. Pass it even if it is shorter or empty, and NULL only if the system never provides it,
 * because the node then cannot recognize forged errors. An error for a member's port makes that
 * member a suspect sooner. It is declared dead only after its pause tolerance. */
int swim_node_handle_port_unreachable(swim_node *node, const struct swim_node_address *address,
                                      const void *quoted, size_t size, uint64_t now);

/* Writes the next outgoing datagram to `buffer` and its destination to `to`, and returns its
 * length. After each call above, call this function repeatedly until it returns 0. It always
 * returns 0 if `size` is less than the node's max_datagram_len, because otherwise only large
 * datagrams would be lost, and only once the cluster had grown. SWIM_NODE_MAX_DATAGRAM suffices. */
size_t swim_node_poll_transmit(swim_node *node, struct swim_node_address *to, void *buffer,
                               size_t size, uint64_t now);
enum { SWIM_NODE_MAX_DATAGRAM = 1232 };
/* Returns the time at which to call swim_node_handle_timeout, or UINT64_MAX if no timer is set. */
uint64_t swim_node_poll_timeout(const swim_node *node);

/* Returns true if no other member responds, in a cluster of three or more. Either the node's own
 * network or all other members have failed. The node lists them as suspect for isolation_timeout,
 * and then reports them as dead. It stays isolated until a member responds. */
bool swim_node_is_isolated(const swim_node *node);
/* Returns true once the node has received the member list, which is usually a few round trips
 * after a seed has admitted it. Check this after each datagram. Returns false again once the node
 * has left or lost its name, because its list then stops following the cluster, and while it
 * fetches the list of another cluster that it has found. */
bool swim_node_is_synchronized(const swim_node *node);
/* Returns true while another running process has this node's name. The node then owns nothing: it
 * has forgotten all members and lists itself as left. Either exit, or keep driving it, and it
 * rejoins as soon as a member reports that the other process has died or left. Limit that wait
 * yourself, because no member may be left to report it. */
bool swim_node_has_lost_name(const swim_node *node);
/* Returns the epoch that the node has reached. It rises above the one in the settings if the
 * cluster remembers a later run, so check it after driving the node, and save it if it changed. */
uint32_t swim_node_epoch(const swim_node *node);

enum swim_node_status { SWIM_NODE_ALIVE = 1, SWIM_NODE_SUSPECT, SWIM_NODE_DEAD, SWIM_NODE_LEFT };

struct swim_node_member {
    uint64_t id;
    /* The version of the member's record, with the epoch in the upper 32 bits. Of two processes
     * with one name, the cluster prefers the greater value. That is not always the process that
     * started later, and the value is not a fencing token. */
    uint64_t incarnation;
    struct swim_node_address address; /* all zero if unknown */
    uint32_t status;                  /* an enum swim_node_status, or 0 if only the id is known */
    uint32_t level;                   /* the protocol level of its release, or 0 if unknown */
    uint32_t pause_tolerance_ms;      /* what the member announces, or 0 if unknown */
    /* Unique among the members. If the id is not the hash of the name that the member claims, this
     * is "NAME@ID" (or empty on embedded targets). */
    char name[148];
};
/* Iterates over the members. Start with a zeroed `member`; each call replaces it with the next one,
 * and returns false at the end. The list includes this node and members that recently died or
 * left. */
bool swim_node_next_member(const swim_node *node, struct swim_node_member *member);
/* Returns the rendezvous score of the member `id` for the `len` bytes at `key`. In any list of
 * members, the one with the highest score owns the key, as in the Rust libraries. */
uint64_t swim_node_key_score(const void *key, size_t len, uint64_t id);
/* Writes the value of a member's tag to `buffer`, or an empty string if there is no such tag. */
size_t swim_node_get_tag(const swim_node *node, uint64_t id, const char *key, char *buffer,
                         size_t size);

enum swim_node_event_kind {
    SWIM_NODE_OTHER,         /* an event that is newer than this header */
    SWIM_NODE_JOIN_ACCEPTED, /* `member` admitted this node to its cluster */
    SWIM_NODE_MEMBER_JOINED,
    SWIM_NODE_MEMBER_SUSPECTED, /* fail over now; the death follows after the pause tolerance */
    SWIM_NODE_MEMBER_RECOVERED,
    SWIM_NODE_MEMBER_DEAD,
    SWIM_NODE_MEMBER_LEFT,
    SWIM_NODE_MEMBER_RESTARTED,
    SWIM_NODE_MEMBER_UPDATED,   /* the member's tags or address changed */
    SWIM_NODE_MEMBER_FORGOTTEN, /* the table is full or the name is lost; only `id` is set */
    SWIM_NODE_NAME_LOST,        /* see swim_node_has_lost_name */
    SWIM_NODE_LEFT_CLUSTER,     /* leaving is complete, so the process may exit */
    SWIM_NODE_ISOLATED,         /* see swim_node_is_isolated; only in a cluster of three or more */
    SWIM_NODE_ISOLATION_ENDED,
    SWIM_NODE_DECLARED_DEAD, /* a member had declared this node dead; the node has refuted that */
    SWIM_NODE_JOIN_REJECTED, /* a seed refused this node, which retries */
    SWIM_NODE_NAME_DEFENDED, /* another process claimed the name; this node keeps it */
    SWIM_NODE_NAME_REGAINED, /* the process that had won the name is gone */
    SWIM_NODE_ASLEEP,        /* reserved: this API cannot announce a sleep */
    SWIM_NODE_WARNING        /* see `cause`, and log swim_node_event_to_string */
};

enum swim_node_death_cause {
    SWIM_NODE_CAUSE_SILENCE = 1, /* the member did not respond to this node's pings */
    SWIM_NODE_CAUSE_EXIT,        /* the same, and its host reported "port unreachable" */
    SWIM_NODE_CAUSE_ISOLATION,   /* this node reached no member until its isolation timeout */
    SWIM_NODE_CAUSE_REPORT       /* another member declared it dead */
};

/* What has caused SWIM_NODE_LEFT_CLUSTER. */
enum swim_node_leave_cause {
    SWIM_NODE_CAUSE_ACKNOWLEDGED = 5, /* a member has acknowledged the leave */
    SWIM_NODE_CAUSE_NO_PEERS,         /* no other member is live and awake */
    SWIM_NODE_CAUSE_UNACKNOWLEDGED    /* no ack came; the others may report this node as dead */
};

/* What has caused SWIM_NODE_WARNING. */
enum swim_node_warning {
    SWIM_NODE_CAUSE_SEED_UNRESPONSIVE = 8, /* a seed does not respond; the node retries */
    SWIM_NODE_CAUSE_ADDRESS_UNREACHABLE,   /* peers cannot reach the advertised address */
    SWIM_NODE_CAUSE_UNKNOWN_KEY,           /* a peer uses a key that this node lacks */
    SWIM_NODE_CAUSE_PACKETS_REJECTED,      /* a peer cannot read this node's packets */
    SWIM_NODE_CAUSE_CLEARTEXT_REJECTED,    /* a peer sends unencrypted packets */
    SWIM_NODE_CAUSE_CLOCK_BEHIND,          /* the cluster time is over two minutes ahead */
    SWIM_NODE_CAUSE_ALL_PROBES_FAILING,    /* neither targets nor relays respond */
    SWIM_NODE_CAUSE_TABLE_FULL,            /* the cluster has outgrown the member table */
    SWIM_NODE_CAUSE_RECORD_TOO_LONG,       /* the record of `member` exceeds a datagram */
    SWIM_NODE_CAUSE_MEMBERS_MISSING,       /* a peer lists members that this node cannot get */
    SWIM_NODE_CAUSE_UNKNOWN_VERSION,       /* a peer uses another version of the wire format */
    SWIM_NODE_CAUSE_CONGESTION,            /* a link seems full, so detection slows down */
    SWIM_NODE_CAUSE_NOT_SYNCHRONIZED,      /* this node is still waiting for the member list */
    SWIM_NODE_CAUSE_STARTED_ALONE,         /* this node has stopped waiting, and has no peer */
    SWIM_NODE_CAUSE_METADATA_TRUNCATED     /* the node keeps only the name and the tags that fit */
};

struct swim_node_event {
    uint32_t kind;                  /* an enum swim_node_event_kind */
    uint32_t cause;                 /* a SWIM_NODE_CAUSE_ value, or 0 if the kind has none */
    struct swim_node_member member; /* its current state; zero if the event concerns no member */
};
/* Writes the next event to `event`. Returns false if no event is pending. */
bool swim_node_poll_event(swim_node *node, struct swim_node_event *event);
/* Formats the most recently polled event as a log line: "db-2 at 10.0.0.2:7946 joined". */
size_t swim_node_event_to_string(const swim_node *node, char *buffer, size_t size);

#ifdef __cplusplus
}
#endif

/* Initializes a node in the `size` bytes at `node`. The memory must be aligned to 8 bytes, and must
 * not be moved afterward. */
static inline int swim_node_start(swim_node *node, size_t size,
                                  const struct swim_node_settings *settings, uint64_t now) {
    return swim_node_start_sized(node, size, settings, sizeof *settings, now);
}
#endif
