// slow_syncs MICROSECONDS PROGRAM [ARGUMENT...]: runs a program, and delays each fsync and fdatasync of it and of its
// descendants. A seccomp filter also reaches Go programs, which bypass libc, and stops no other system call. It needs
// Linux 5.19.
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000L

struct held_sync {
  __u64 id;
  struct timespec until;
};

static int listener;
// A pipe of `held_sync`. All syncs have the same delay, so the oldest one is due first.
static int held[2];

static void fail(const char *step) {
  perror(step);
  _exit(1);
}

static void *release_syncs(void *unused) {
  struct held_sync next;
  while (read(held[0], &next, sizeof next) == sizeof next) {
    clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &next.until, NULL);
    struct seccomp_notif_resp response = {.id = next.id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
  }
  return unused;
}

static void hold_syncs(long delay_ns) {
  pthread_t thread;
  if (pipe(held) != 0 || pthread_create(&thread, NULL, release_syncs, NULL) != 0) fail("cannot start a thread");
  for (;;) {
    struct seccomp_notif call = {0};
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) != 0) {
      // A signal has interrupted this thread or the caller.
      if (errno == EINTR || errno == ENOENT) continue;
      fail("cannot wait for a sync");
    }
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    long ns = now.tv_nsec + delay_ns;
    struct held_sync next = {call.id, {now.tv_sec + ns / NS_PER_S, ns % NS_PER_S}};
    if (write(held[1], &next, sizeof next) != sizeof next) fail("cannot hold a sync");
  }
}

int main(int count, char **arguments) {
  if (count < 3) {
    fputs("usage: slow_syncs MICROSECONDS PROGRAM [ARGUMENT...]\n", stderr);
    return 2;
  }
  struct sock_filter rules[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
  };
  struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
  prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
  int flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
  listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter);
  if (listener < 0) fail("cannot install the seccomp filter");
  // The program keeps this process id, and so gets the caller's signals.
  pid_t program = getpid();
  pid_t child = fork();
  if (child < 0) fail("cannot fork");
  if (child == 0) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() == program) hold_syncs(1000 * atol(arguments[1]));
    return 0;
  }
  execvp(arguments[2], arguments + 2);
  fail(arguments[2]);
}
