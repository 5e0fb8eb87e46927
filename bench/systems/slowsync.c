/*
 * slowsync FILE COMMAND...
 *
 * Runs COMMAND in this process, and delays its fsync and fdatasync calls. FILE contains a `struct control`, which
 * another process may read and change at any time.
 *
 * A seccomp filter hands the calls to a child process (see seccomp_unotify(2)). Unlike LD_PRELOAD, this also works
 * for Go programs. It needs Linux 5.19, and no privileges. The child shares the cores with the servers of a
 * benchmark, so it has one thread, and makes only a few system calls per sync.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#ifndef SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
#define SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV (1UL << 5)
#endif

enum { PENDING_MAX = 256 }; /* further concurrent syncs wait in the kernel's queue */

/* slow_syncs.py has the same layout, as an array of doubles. */
struct control {
    double delay_s;   /* input: the delay of every sync */
    double until_s;   /* input: a CLOCK_MONOTONIC time before which no sync ends */
    double syncs;     /* output: the number of syncs that were delayed */
    double delayed_s; /* output: the sum of their actual delays */
    double pid;       /* output: the child process */
};

static int listener;
static volatile struct control *control;
static struct { uint64_t id; double received_s, due_s; } pending[PENDING_MAX];
static int pending_count;

[[noreturn]] static void die(const char *what) {
    perror(what);
    exit(2);
}

static double now_s() {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec + now.tv_nsec / 1e9;
}

static void resume_call(uint64_t id) {
    struct seccomp_notif_resp reply = {.id = id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &reply); /* fails if the caller was killed meanwhile */
}

static void receive_call() {
    struct seccomp_notif call = {};
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call)) return; /* the caller was interrupted */
    double now = now_s(), due = now + control->delay_s;
    if (due < control->until_s) due = control->until_s;
    if (due <= now) {
        resume_call(call.id);
        return;
    }
    pending[pending_count].id = call.id;
    pending[pending_count].received_s = now;
    pending[pending_count++].due_s = due;
}

/* Returns the seconds until the next call is due, or 0 if none is pending. */
static double resume_due_calls() {
    double now = now_s(), wait = 0;
    for (int i = 0; i < pending_count;) {
        double left = pending[i].due_s - now;
        if (left > 0) {
            if (!wait || left < wait) wait = left;
            i++;
            continue;
        }
        control->syncs += 1;
        control->delayed_s += now - pending[i].received_s;
        resume_call(pending[i].id);
        pending[i] = pending[--pending_count];
    }
    return wait;
}

static void serve(pid_t parent) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    /* Like a disk's interrupt, the end of a delay should not wait for a busy core. The priority needs root. */
    prctl(PR_SET_TIMERSLACK, 1);
    sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){.sched_priority = 1});
    control->pid = getpid();
    while (getppid() == parent) {
        double wait = resume_due_calls();
        struct timespec timeout = {(time_t)wait, (wait - (time_t)wait) * 1e9};
        struct pollfd calls = {.fd = listener, .events = POLLIN};
        int ready = ppoll(&calls, pending_count < PENDING_MAX, wait ? &timeout : nullptr, nullptr);
        if (ready < 0 && errno != EINTR) die("slowsync: ppoll");
        if (ready > 0) receive_call();
    }
}

static void install_filter() {
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog program = {sizeof code / sizeof *code, code};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)) die("slowsync: prctl");
    /* Like a real sync, a delayed one is interrupted only by a fatal signal. */
    unsigned long flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program);
    if (listener < 0) die("slowsync: seccomp (Linux 5.19 or later is required)");
}

int main(int argc, char **argv) {
    if (argc < 3) {
        fputs("usage: slowsync FILE COMMAND...\n", stderr);
        return 2;
    }
    int file = open(argv[1], O_RDWR | O_CLOEXEC);
    if (file < 0) die(argv[1]);
    control = mmap(nullptr, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (control == MAP_FAILED) die(argv[1]);
    install_filter();
    pid_t parent = getpid(), child = fork();
    if (child < 0) die("slowsync: fork");
    if (child) {
        /* The listener is close-on-exec, so syncs fail instead of hanging if the child exits. */
        execvp(argv[2], argv + 2);
        die(argv[2]);
    }
    serve(parent);
    return 0;
}
