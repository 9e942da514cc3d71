// The test server's operating system: it runs SCSI commands from the serial port on its virtio-scsi disks.
// It replaces Linux because the server is emulated inside an emulated host. nova_tests/console.py is the other end.
//
// A message is a colon, a struct in hexadecimal and a newline. The port is too slow for whole blocks, so a write
// repeats a pattern, and a read returns the first bytes and a checksum.
#include <stdint.h>

enum { SERIAL = 0x3f8, SERIAL_INTERRUPTS, SERIAL_FIFO, SERIAL_LINE, SERIAL_MODEM, SERIAL_STATUS };
enum { DATA_READY = 0x01, TRANSMITTER_EMPTY = 0x20 };
enum { PIC_MASK = 0x21, TIMER_IRQ = 0, SERIAL_IRQ = 4 };
enum { PCI_ADDRESS = 0xcf8, PCI_DATA = 0xcfc, PCI_BAR0 = 0x10, VIRTIO_SCSI_ID = 0x10041af4 };
// Virtio's legacy interface.
enum { QUEUE_ADDRESS = 8, QUEUE_SIZE = 12, QUEUE_SELECT = 14, QUEUE_NOTIFY = 16, DEVICE_STATUS = 18 };
enum { ACKNOWLEDGE = 1, DRIVER = 2, DRIVER_OK = 4 };
enum { REQUEST_QUEUE = 2, PAGE = 4096, NEXT = 1, DEVICE_WRITES = 2, NO_INTERRUPT = 1 };

struct request {
    uint32_t tag;
    uint8_t lun, is_write, cdb[10], pattern[12];
};

struct reply {
    uint32_t tag, adler32;
    uint8_t response, status, sense_key, head[49];
};

struct descriptor {
    uint64_t address;
    uint32_t length;
    uint16_t flags, next;
};

// The entries of the available ring stay zero, because every command starts at the first descriptor.
struct ring {
    uint16_t flags, index;
};

extern volatile struct descriptor queue[];
static volatile struct ring *available, *used;
static uint8_t data[3 * PAGE];

#define OUT(type, port, value) asm volatile("out %0, %1" : : "a"((type)(value)), "d"((uint16_t)(port)) : "memory")
#define IN(type, port) ({ type value; asm volatile("in %1, %0" : "=a"(value) : "d"((uint16_t)(port))); value; })

// The BIOS acknowledges the interrupt. With all others masked, an idle server uses no CPU.
static void wait_for(int irq) {
    OUT(uint8_t, PIC_MASK, ~(1 << irq));
    asm volatile("sti; hlt; cli" : : : "memory");
}

static char get(void) {
    while (!(IN(uint8_t, SERIAL_STATUS) & DATA_READY)) wait_for(SERIAL_IRQ);
    return IN(uint8_t, SERIAL);
}

static void put(char character) {
    while (!(IN(uint8_t, SERIAL_STATUS) & TRANSMITTER_EMPTY)) wait_for(TIMER_IRQ);
    OUT(uint8_t, SERIAL, character);
}

// Skips incomplete messages, which booting and live migration leave behind.
static void receive(uint8_t *bytes, unsigned length) {
    for (unsigned digits = 0;;) {
        char next = get();
        if (next == '\n' && digits == 2 * length) return;
        if (next == ':' || next == '\n') {
            digits = 0;
        } else if (digits < 2 * length) {
            uint8_t *byte = &bytes[digits++ / 2];
            *byte = *byte << 4 | (next <= '9' ? next - '0' : next - 'a' + 10);
        }
    }
}

static void send(const uint8_t *bytes, unsigned length) {
    static const char digits[] = "0123456789abcdef";
    put(':');
    for (unsigned i = 0; i < length; i++) {
        put(digits[bytes[i] >> 4]);
        put(digits[bytes[i] & 15]);
    }
    put('\n');
}

static uint32_t read_pci(unsigned slot, unsigned offset) {
    OUT(uint32_t, PCI_ADDRESS, 1u << 31 | slot << 11 | offset);
    return IN(uint32_t, PCI_DATA);
}

// Takes over the controller that the BIOS has booted from, and returns its first port.
static uint16_t start_controller(void) {
    unsigned slot = 0;
    while (read_pci(slot, 0) != VIRTIO_SCSI_ID) slot++;
    uint16_t port = read_pci(slot, PCI_BAR0) & ~3;
    OUT(uint8_t, port + DEVICE_STATUS, 0);
    OUT(uint8_t, port + DEVICE_STATUS, ACKNOWLEDGE | DRIVER);
    OUT(uint16_t, port + QUEUE_SELECT, REQUEST_QUEUE);
    unsigned size = IN(uint16_t, port + QUEUE_SIZE);
    available = (struct ring *)&queue[size];
    used = (struct ring *)(((uintptr_t)available + sizeof(uint16_t) * (3 + size) + PAGE - 1) & -PAGE);
    available->flags = NO_INTERRUPT;
    OUT(uint32_t, port + QUEUE_ADDRESS, (uintptr_t)queue / PAGE);
    OUT(uint8_t, port + DEVICE_STATUS, ACKNOWLEDGE | DRIVER | DRIVER_OK);
    return port;
}

static void describe(unsigned index, void *buffer, uint32_t length, uint16_t flags) {
    queue[index] = (struct descriptor){(uintptr_t)buffer, length, flags | (index < 2 ? NEXT : 0), index + 1};
}

static uint32_t adler32(void) {
    uint32_t low = 1, high = 0;
    for (unsigned i = 0; i < sizeof data; i++) {
        low = (low + data[i]) % 65521;
        high = (high + low) % 65521;
    }
    return high << 16 | low;
}

static struct reply execute(uint16_t controller, const struct request *request) {
    struct { uint8_t lun[8], unused[11], cdb[32]; } command = {.lun = {1, 0, 0x40, request->lun}};
    struct { uint8_t unused[10], status, response, sense[96]; } result = {0};
    for (unsigned i = 0; i < sizeof request->cdb; i++) command.cdb[i] = request->cdb[i];
    // Also before a read, so that data of an earlier command cannot pass for its result.
    for (unsigned i = 0; i < sizeof data; i++) data[i] = request->pattern[i % sizeof request->pattern];

    describe(0, &command, sizeof command, 0);
    describe(request->is_write ? 2 : 1, &result, sizeof result, DEVICE_WRITES);
    describe(request->is_write ? 1 : 2, data, sizeof data, request->is_write ? 0 : DEVICE_WRITES);
    asm volatile("" : : : "memory");
    available->index++;
    OUT(uint16_t, controller + QUEUE_NOTIFY, REQUEST_QUEUE);
    do wait_for(TIMER_IRQ);
    while (used->index != available->index);

    struct reply reply = {request->tag, adler32(), result.response, result.status, result.sense[2] & 15, {0}};
    for (unsigned i = 0; i < sizeof reply.head; i++) reply.head[i] = data[i];
    return reply;
}

void serve(void) {
    uint16_t controller = start_controller();
    OUT(uint8_t, SERIAL_LINE, 0x03);        // 8 data bits
    OUT(uint8_t, SERIAL_FIFO, 0xc1);        // on, 14 bytes
    OUT(uint8_t, SERIAL_MODEM, 0x08);       // connects the interrupt line
    OUT(uint8_t, SERIAL_INTERRUPTS, 0x01);  // for received data
    for (;;) {
        struct request request = {0};
        receive((uint8_t *)&request, sizeof request);
        struct reply reply = execute(controller, &request);
        send((uint8_t *)&reply, sizeof reply);
    }
}
