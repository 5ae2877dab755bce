/*
 * Simulates a slow disk: makes each fsync, fdatasync and msync take at least SLOW_DISK_MICROS microseconds.
 * `tests/peers/run --disk-delay` preloads this library into both the PostgreSQL servers and the JVMs, so that all
 * compared systems write their transaction logs equally slowly.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int slowly(long call, long first, long second, long third) {
    struct timespec until;
    clock_gettime(CLOCK_MONOTONIC, &until);
    long nanos = until.tv_nsec + SLOW_DISK_MICROS * 1000L;
    until.tv_sec += nanos / 1000000000L;
    until.tv_nsec = nanos % 1000000000L;

    int result = (int)syscall(call, first, second, third);
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL) == EINTR) {
    }
    return result;
}

int fsync(int file) { return slowly(SYS_fsync, file, 0, 0); }

int fdatasync(int file) { return slowly(SYS_fdatasync, file, 0, 0); }

int msync(void *start, size_t length, int flags) { return slowly(SYS_msync, (long)start, (long)length, flags); }
