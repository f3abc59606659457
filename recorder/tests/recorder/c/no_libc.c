/* A dynamic program without libc, for x86-64. It creates `f` and calls syncfs. */
static long call(long number, long a, long b, long c) {
    long result;
    __asm__ volatile("syscall" : "=a"(result) : "a"(number), "D"(a), "S"(b), "d"(c) : "rcx", "r11", "memory");
    return result;
}

void _start(void) {
    call(60, call(306, call(2, (long)"f", 0101, 0644), 0, 0), 0, 0);
}
