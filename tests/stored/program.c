/* The only program of the recorded machines' image. Without a C library, it takes under 1 KB.
   It logs one line, and answers each request on port 80. With an argument, it fails at once. */

static long call(long number, long a, long b, long c) {
    long result;
    __asm__ volatile("syscall" : "=a"(result) : "a"(number), "D"(a), "S"(b), "d"(c) : "rcx", "r11", "memory");
    return result;
}

enum { READ = 0, WRITE = 1, CLOSE = 3, PAUSE = 34, SOCKET = 41, ACCEPT = 43, BIND = 49, LISTEN = 50, EXIT = 60 };

__asm__(".globl _start\n_start: mov (%rsp), %rdi\n call run");

void run(long arguments) {
    static const char line[] = "started\n", answer[] = "HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\nhello";
    static const char address[16] = {2, 0, 0, 80};
    char request[4096];
    call(WRITE, 1, (long)line, sizeof line - 1);
    if (arguments > 1) call(EXIT, 3, 0, 0);
    long listener = call(SOCKET, 2, 1, 0);
    if (call(BIND, listener, (long)address, sizeof address)) for (;;) call(PAUSE, 0, 0, 0); /* a sidecar */
    call(LISTEN, listener, 16, 0);
    for (;;) {
        long client = call(ACCEPT, listener, 0, 0);
        call(READ, client, (long)request, sizeof request);
        call(WRITE, client, (long)answer, sizeof answer - 1);
        call(CLOSE, client, 0, 0);
    }
}
