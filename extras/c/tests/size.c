/* A member on a microcontroller, without string formatting or encryption, to measure its size.
 * It is linked, not run. */
#include "swim.h"

extern volatile uint32_t RADIO[4];

static size_t radio_receive(struct swim_node_address *from, void *buffer) {
    from->port = (uint16_t)RADIO[0];
    *(volatile uint32_t *)buffer = RADIO[1];
    return RADIO[2];
}

static void radio_send(const struct swim_node_address *to, const void *buffer, size_t size) {
    RADIO[0] = to->port;
    RADIO[1] = *(const uint32_t *)buffer;
    RADIO[2] = size;
}

static uint64_t clock_us(void) { return RADIO[3]; }

/* Stands for a word of flash or EEPROM. */
static uint32_t load_epoch(void) { return RADIO[1]; }
static void save_epoch(uint32_t epoch) { RADIO[1] = epoch; }

static uint64_t memory[2048], buffer[1232 / 8];

int main(void) {
    swim_node *node = (swim_node *)memory;
    struct swim_node_settings settings = {.name = "pump-1", .address = {.port = 7946}};
    settings.epoch = load_epoch() + 1;
    if (swim_node_start(node, sizeof memory, &settings, clock_us())) return 1;
    swim_node_join(node, &settings.address, clock_us());
    swim_node_set_tag(node, "role", "pump", clock_us());
    for (;;) {
        struct swim_node_address peer;
        struct swim_node_event event;
        struct swim_node_member member = {0};
        size_t size;
        if (swim_node_epoch(node) != load_epoch()) save_epoch(swim_node_epoch(node));
        while ((size = swim_node_poll_transmit(node, &peer, buffer, sizeof buffer, clock_us())))
            radio_send(&peer, buffer, size);
        while (swim_node_poll_event(node, &event)) RADIO[0] = event.kind;
        while (swim_node_next_member(node, &member)) RADIO[0] = member.status;
        if (RADIO[1]) swim_node_leave(node, clock_us());
        if ((size = radio_receive(&peer, buffer)))
            swim_node_handle_datagram(node, &peer, buffer, size, clock_us());
        else if (clock_us() >= swim_node_poll_timeout(node))
            swim_node_handle_timeout(node, clock_us());
        RADIO[2] = swim_node_get_tag(node, member.id, "role", (char *)buffer, sizeof buffer);
    }
}
