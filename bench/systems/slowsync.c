/*
 * slowsync FILE COMMAND...
 *
 * Runs COMMAND in this process, and delays its fsync and fdatasync calls. FILE is read again for each call, and
 * contains two numbers, in seconds: the delay of every sync, and a CLOCK_MONOTONIC time before which no sync ends.
 *
 * A seccomp filter hands the calls to a child process (see seccomp_unotify(2)). Unlike LD_PRELOAD, this also works
 * for Go programs. It needs Linux 5.19, and no privileges.
 */
#define _GNU_SOURCE
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#ifndef SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
#define SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV (1UL << 5)
#endif

static int listener;
static const char *control_path;

static void die(const char *what) {
    perror(what);
    exit(2);
}

static double delay_s(void) {
    double delay, until;
    FILE *control = fopen(control_path, "r");
    if (!control || fscanf(control, "%lf %lf", &delay, &until) != 2) die(control_path);
    fclose(control);
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    double stall = until - (now.tv_sec + now.tv_nsec / 1e9);
    return stall > delay ? stall : delay;
}

static void resume_call(uint64_t id) {
    struct seccomp_notif_resp reply = {.id = id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &reply); /* fails if the caller was killed meanwhile */
}

/* Runs in a thread of its own, so that concurrent syncs do not queue behind each other. */
static void *delay_call(void *id) {
    usleep(delay_s() * 1e6);
    resume_call((uintptr_t)id);
    return NULL;
}

static void install_filter(void) {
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
    control_path = argv[1];
    install_filter();
    pid_t parent = getpid(), child = fork();
    if (child < 0) die("slowsync: fork");
    if (child) {
        /* The listener is close-on-exec, so syncs fail instead of hanging if the child exits. */
        execvp(argv[2], argv + 2);
        die(argv[2]);
    }
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    while (getppid() == parent) {
        struct seccomp_notif call = {0};
        pthread_t thread;
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call)) continue; /* the caller was interrupted */
        if (delay_s() <= 0) {
            resume_call(call.id);
            continue;
        }
        if (pthread_create(&thread, NULL, delay_call, (void *)(uintptr_t)call.id)) die("slowsync: pthread_create");
        pthread_detach(thread);
    }
    return 0;
}
