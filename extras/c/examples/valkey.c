/* A module that makes a Valkey (or Redis 7) server a cluster member:
 *
 *     cc -shared -fPIC -Iinclude examples/valkey.c lib/x86_64-linux/libswim.a -o swim.so
 *     valkey-server --loadmodule ./swim.so cache-1 10.0.0.1:7946 10.0.0.2:7946
 *
 * The arguments are the node's name, its address and a seed. SWIM.MEMBERS lists the live members,
 * and SUBSCRIBE swim reports every event. redismodule.h is part of the server's source code. */
#include <stdio.h>

#include "redismodule.h"
#include "swim_udp.h"

static swim_node *node;
static int udp;
static RedisModuleCtx *server;
static RedisModuleTimerID timer;

static void on_timer(RedisModuleCtx *ctx, void *data);

static void drive_node(void) {
    struct swim_node_event event;
    char text[512];
    int wait = swim_node_udp_process(node, udp);
    while (swim_node_poll_event(node, &event)) {
        swim_node_event_to_string(node, text, sizeof text);
        RedisModuleString *channel = RedisModule_CreateString(server, "swim", 4);
        RedisModuleString *message = RedisModule_CreateString(server, text, strlen(text));
        RedisModule_PublishMessage(server, channel, message);
        RedisModule_FreeString(server, channel);
        RedisModule_FreeString(server, message);
    }
    RedisModule_StopTimer(server, timer, NULL);
    timer = RedisModule_CreateTimer(server, wait, on_timer, NULL);
}

static void on_timer(RedisModuleCtx *ctx, void *data) {
    (void)ctx;
    (void)data;
    timer = 0; /* Redis 7.0 crashes if a timer is stopped while it runs. */
    drive_node();
}

static void on_socket(int fd, void *data, int mask) {
    (void)fd;
    (void)data;
    (void)mask;
    drive_node();
}

static int members(RedisModuleCtx *ctx, RedisModuleString **argv, int argc) {
    struct swim_node_member member = {0};
    long count = 0;
    (void)argv;
    (void)argc;
    RedisModule_ReplyWithArray(ctx, REDISMODULE_POSTPONED_LEN);
    while (swim_node_next_member(node, &member)) {
        char text[256], address[64];
        if (member.status != SWIM_NODE_ALIVE && member.status != SWIM_NODE_SUSPECT) continue;
        swim_node_address_to_string(&member.address, address, sizeof address);
        snprintf(text, sizeof text, "%s %s", member.name, address);
        RedisModule_ReplyWithCString(ctx, text);
        count++;
    }
    RedisModule_ReplySetArrayLength(ctx, count);
    return REDISMODULE_OK;
}

/* Starts the node. Returns 0 or an enum swim_node_error. `seed` may be NULL. */
static int start(const char *name, const char *address, const char *seed) {
    struct swim_node_settings settings = {.name = name};
    struct swim_node_address seed_address;
    int error = swim_node_parse_address(address, &settings.address);
    if (!error && seed) error = swim_node_parse_address(seed, &seed_address);
    if (error) return error;
    size_t size = swim_node_size(1000);
    node = RedisModule_Alloc(size);
    udp = swim_node_udp_start(node, size, &settings);
    if (udp < 0) return udp;
    error = swim_node_set_tag(node, "role", "cache", swim_node_udp_now());
    if (!error && seed) error = swim_node_join(node, &seed_address, swim_node_udp_now());
    return error;
}

int RedisModule_OnLoad(RedisModuleCtx *ctx, RedisModuleString **argv, int argc) {
    if (RedisModule_Init(ctx, "swim", 1, REDISMODULE_APIVER_1) || argc < 2 ||
        RedisModule_CreateCommand(ctx, "swim.members", members, "readonly", 0, 0, 0)) {
        return REDISMODULE_ERR;
    }
    const char *name = RedisModule_StringPtrLen(argv[0], NULL);
    const char *address = RedisModule_StringPtrLen(argv[1], NULL);
    int error = start(name, address, argc > 2 ? RedisModule_StringPtrLen(argv[2], NULL) : NULL);
    if (error) {
        RedisModule_Log(ctx, "warning", "swim: %s", swim_node_udp_strerror(error));
        return REDISMODULE_ERR;
    }
    server = RedisModule_GetDetachedThreadSafeContext(ctx);
    RedisModule_EventLoopAdd(udp, REDISMODULE_EVENTLOOP_READABLE, on_socket, NULL);
    drive_node();
    return REDISMODULE_OK;
}
