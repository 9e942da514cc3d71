// Writes and reads /dev/vda from several threads, and prints a line after each round in which all data was correct.
//
// After the start, only the device writes to the read buffers, so QEMU learns of their changes from the dirty log alone.
// A buffer is seldom reused and is checked in every round, so a later read is unlikely to hide a missing mark.

#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

// migration_tests/stream.py knows the marker and the number of buffers.
#define MARKER "verified-buffer"
enum { THREADS = 8, PAGES = 256, WORDS = 510, REQUESTS_PER_ROUND = 4 };

struct page {
    _Alignas(4096) char marker[16];
    uint64_t words[WORDS];
};

// Each thread has its own part of the disk. A stamp identifies one version of one block.
static struct worker {
    struct page buffers[PAGES], scratch;
    uint64_t buffer_stamps[PAGES], disk_stamps[PAGES], last_stamp;
    off_t start;
    unsigned seed;
} workers[THREADS];

static int disk;
// A lost request stops all rounds.
static pthread_barrier_t end_of_round;

static void fill(struct page *page, uint64_t stamp) {
    strcpy(page->marker, MARKER);
    for (int word = 0; word < WORDS; word++)
        page->words[word] = stamp;
}

static void check(const struct worker *worker, int buffer, int words) {
    for (int word = 0; word < words; word++) {
        uint64_t found = worker->buffers[buffer].words[word], expected = worker->buffer_stamps[buffer];
        if (found != expected)
            errx(1, "FAILED: wrong data in a read buffer: %#lx instead of %#lx", found, expected);
    }
}

static void write_or_read(struct worker *worker) {
    int block = rand_r(&worker->seed) % PAGES, buffer = rand_r(&worker->seed) % PAGES;
    off_t offset = worker->start + block * sizeof(struct page);
    if (rand_r(&worker->seed) % 3 == 0) {
        worker->disk_stamps[block] = ++worker->last_stamp;
        fill(&worker->scratch, worker->last_stamp);
        if (pwrite(disk, &worker->scratch, sizeof(struct page), offset) != sizeof(struct page))
            err(1, "FAILED: write");
    } else {
        if (pread(disk, &worker->buffers[buffer], sizeof(struct page), offset) != sizeof(struct page))
            err(1, "FAILED: read");
        worker->buffer_stamps[buffer] = worker->disk_stamps[block];
        check(worker, buffer, WORDS);
    }
}

static void *work(void *argument) {
    struct worker *worker = argument;
    for (int page = 0; page < PAGES; page++) {
        worker->buffer_stamps[page] = worker->disk_stamps[page] = ++worker->last_stamp;
        fill(&worker->buffers[page], worker->last_stamp);
    }
    if (pwrite(disk, worker->buffers, sizeof worker->buffers, worker->start) != sizeof worker->buffers)
        err(1, "FAILED: first write");
    for (;;) {
        for (int request = 0; request < REQUESTS_PER_ROUND; request++)
            write_or_read(worker);
        // QEMU copies whole pages, so one word shows whether a page is stale.
        for (int buffer = 0; buffer < PAGES; buffer++)
            check(worker, buffer, 1);
        if (pthread_barrier_wait(&end_of_round) == PTHREAD_BARRIER_SERIAL_THREAD)
            dprintf(STDOUT_FILENO, "round passed\n");
    }
}

int main(void) {
    disk = open("/dev/vda", O_RDWR | O_DIRECT);
    if (disk < 0)
        err(1, "FAILED: open");
    pthread_barrier_init(&end_of_round, NULL, THREADS);
    for (int number = 0; number < THREADS; number++) {
        struct worker *worker = &workers[number];
        worker->start = number * sizeof worker->buffers;
        worker->last_stamp = (uint64_t)number << 32;
        worker->seed = number;
        pthread_t thread;
        if (pthread_create(&thread, NULL, work, worker))
            errx(1, "FAILED: cannot start a thread");
    }
    pause();
}
