/* A library for LD_PRELOAD that counts positioned reads and syncs, in the file $COUNTS. It can also delay each read. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Each read adds the number of reads in flight at its start, itself included, to `depths`. */
static struct { atomic_llong delay_us, reads, depths, syncs; } *counts;
static atomic_llong in_flight;

__attribute__((constructor)) static void map_counts(void) {
    counts = mmap(NULL, sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("COUNTS"), O_RDWR), 0);
    if (counts == MAP_FAILED) abort();
}

ssize_t pread64(int file, void *buffer, size_t length, off64_t offset) {
    counts->reads++;
    counts->depths += ++in_flight;
    if (counts->delay_us) usleep(counts->delay_us);
    ssize_t result = syscall(SYS_pread64, file, buffer, length, offset);
    in_flight--;
    return result;
}

static int counted_sync(long call, int file) {
    counts->syncs++;
    return syscall(call, file);
}

int fsync(int file) { return counted_sync(SYS_fsync, file); }
int fdatasync(int file) { return counted_sync(SYS_fdatasync, file); }
