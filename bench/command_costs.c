/* Counts the allocations, their bytes, and the readings of a clock in the process that preloads it. command_costs.py reads the counts. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>

extern void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t), *__libc_memalign(size_t, size_t);

static struct counts {
    atomic_long allocations, bytes, clocks;
} before_start, *counts = &before_start;
static int (*read_clock)(clockid_t, struct timespec *);

__attribute__((constructor)) static void start(void) {
    read_clock = dlsym(RTLD_NEXT, "clock_gettime");
    counts = mmap(NULL, sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("COSTS_FILE"), O_RDWR), 0);
}

static void count(size_t bytes) {
    counts->allocations++;
    counts->bytes += bytes;
}

void *malloc(size_t bytes) {
    count(bytes);
    return __libc_malloc(bytes);
}

void *calloc(size_t items, size_t bytes) {
    count(items * bytes);
    return __libc_calloc(items, bytes);
}

void *realloc(void *block, size_t bytes) {
    count(bytes);
    return __libc_realloc(block, bytes);
}

int posix_memalign(void **block, size_t alignment, size_t bytes) {
    count(bytes);
    return (*block = __libc_memalign(alignment, bytes)) == NULL;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    counts->clocks++;
    return read_clock(clock, time);
}
