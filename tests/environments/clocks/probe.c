// Waits with many calls at once: `probe SECONDS ACTION CALL/CLOCK...`; see scenarios.toml.
//
// It prints "ready" once all waits have a deadline, and then a line "CALL/CLOCK RESULT" for each
// wait that ends. RESULT is "timeout", "woken", "EINTR", an error, or "early" for a timeout before
// the deadline on the program's own clock. ACTION is "none", "wake" or "signal".
#include <errno.h>
#include <fcntl.h>
#include <mqueue.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/select.h>
#include <sys/sem.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <threads.h>
#include <unistd.h>

enum { NANOS = 1000000000, MAX_WAITS = 100, PERIODS = 4 };
enum { FUTEX_WAIT = 0, FUTEX_WAKE = 1, FUTEX_WAIT_BITSET = 9, FUTEX_ON_WALL_CLOCK = 256 };

static struct Wait {
  char name[64], *label;
  clockid_t clock;
  bool is_relative;
  struct timespec time;       // the deadline, or the duration
  pthread_cond_t* condition;  // on a page of its own
  cnd_t c11_condition;
} waits[MAX_WAITS];
static int64_t duration_ns;
static const char* action;

// What the calls wait for. `main` holds the locks until it wakes the waiters.
static pthread_mutex_t held = PTHREAD_MUTEX_INITIALIZER, guard = PTHREAD_MUTEX_INITIALIZER;
static pthread_rwlock_t held_rwlock = PTHREAD_RWLOCK_INITIALIZER;
static mtx_t c11_held, c11_guard;
static sem_t semaphore;
static int pipe_ends[2];
static _Atomic int futex_word;

static pthread_mutex_t start_lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t all_started = PTHREAD_COND_INITIALIZER;
static int starting;

static int64_t to_ns(struct timespec time) { return time.tv_sec * (int64_t)NANOS + time.tv_nsec; }
static struct timespec to_time(int64_t ns) { return (struct timespec){ns / NANOS, ns % NANOS}; }

// Each wait reads its clock in the way that its callers do.
static int64_t now_ns(const struct Wait* wait) {
  struct timespec now;
  if (!strncmp(wait->name, "cnd_", 4) || !strncmp(wait->name, "mtx_", 4))
    timespec_get(&now, TIME_UTC);
  else if (!strncmp(wait->name, "SYS_", 4))
    syscall(SYS_clock_gettime, wait->clock, &now);
  else
    clock_gettime(wait->clock, &now);
  return to_ns(now);
}

static void report_start(void) {
  pthread_mutex_lock(&start_lock);
  if (--starting == 0) pthread_cond_signal(&all_started);
  pthread_mutex_unlock(&start_lock);
}

// --- the calls, each of which returns 0 if it was woken, ETIMEDOUT or another error

static int from_errno(long result) { return result < 0 ? errno : 0; }
static int from_poll(int count) { return count < 0 ? errno : count ? 0 : ETIMEDOUT; }
static int from_sleep(int error) { return error ? error : ETIMEDOUT; }
static int from_c11(int code) { return code == thrd_timedout ? ETIMEDOUT : code ? EINVAL : 0; }

// Releases a lock that a call has taken, for the other waiters.
#define AND_UNLOCK(call, unlock, lock) \
  ({                                   \
    int error_ = call;                 \
    if (!error_) unlock(lock);         \
    error_;                            \
  })

static int wait_on_condition(struct Wait* wait) {
  bool names_clock = strstr(wait->name, "clockwait");
  pthread_condattr_t attributes;
  pthread_condattr_init(&attributes);
  if (!names_clock) pthread_condattr_setclock(&attributes, wait->clock);
  if (strstr(wait->name, "shared"))
    pthread_condattr_setpshared(&attributes, PTHREAD_PROCESS_SHARED);
  pthread_cond_init(wait->condition, &attributes);
  pthread_mutex_lock(&guard);
  report_start();
  int error =
#ifdef __GLIBC__
      names_clock ? pthread_cond_clockwait(wait->condition, &guard, wait->clock, &wait->time) :
#endif
                  pthread_cond_timedwait(wait->condition, &guard, &wait->time);
  pthread_mutex_unlock(&guard);
  return error;
}

static int wait_on_c11_condition(struct Wait* wait) {
  mtx_lock(&c11_guard);
  report_start();
  int code = cnd_timedwait(&wait->c11_condition, &c11_guard, &wait->time);
  mtx_unlock(&c11_guard);
  return from_c11(code);
}

// A periodic timer's last period ends at the deadline. Its expirations are read only then, and the
// earlier ones must not be lost when a fault moves the timer.
static int wait_on_timerfd(struct Wait* wait) {
  bool is_periodic = strstr(wait->name, "periodic");
  int64_t period_ns = is_periodic ? duration_ns / PERIODS : 0;
  struct itimerspec setting = {to_time(period_ns),
                               to_time(to_ns(wait->time) - (PERIODS - 1) * period_ns)};
  int fd = timerfd_create(wait->clock, 0), flags = wait->is_relative ? 0 : TFD_TIMER_ABSTIME;
  if (!strncmp(wait->name, "SYS_", 4) ? syscall(SYS_timerfd_settime, fd, flags, &setting, NULL)
                                      : timerfd_settime(fd, flags, &setting, NULL))
    return errno;
  int64_t began_ns = wait->is_relative ? now_ns(wait) : to_ns(wait->time) - duration_ns;
  report_start();
  uint64_t count;
  if (!is_periodic) return read(fd, &count, sizeof count) < 0 ? errno : ETIMEDOUT;
  clock_nanosleep(wait->clock, flags, &wait->time, NULL);
  // Expirations may be reported late, but lost ones would be missing from every total.
  for (int64_t reads = 0, total = 0; reads < 20; reads++) {
    poll(&(struct pollfd){fd, POLLIN, 0}, 1, -1);
    int64_t due = (now_ns(wait) - began_ns) / period_ns;
    if (read(fd, &count, sizeof count) < 0) return errno;
    if ((total += count) >= due) return ETIMEDOUT;
  }
  return ENODATA;
}

static timer_t signal_timer(clockid_t clock, int number) {
  // The C libraries name the thread's field differently, and both put it after `sigev_notify`.
  struct sigevent event = {.sigev_signo = number, .sigev_notify = SIGEV_THREAD_ID};
  pid_t thread = syscall(SYS_gettid);
  memcpy((char*)&event + offsetof(struct sigevent, sigev_notify) + sizeof(int), &thread,
         sizeof thread);
  timer_t timer;
  if (timer_create(clock, &event, &timer)) abort();
  return timer;
}

static sigset_t block_signal(int number) {
  sigset_t signals;
  sigemptyset(&signals);
  sigaddset(&signals, number);
  pthread_sigmask(SIG_BLOCK, &signals, NULL);
  return signals;
}

static int wait_on_timer(struct Wait* wait) {
  sigset_t signals = block_signal(SIGUSR2);
  timer_t timer = signal_timer(wait->clock, SIGUSR2);
  struct itimerspec setting = {.it_value = wait->time};
  if (timer_settime(timer, wait->is_relative ? 0 : TIMER_ABSTIME, &setting, NULL)) return errno;
  report_start();
  int number;
  return from_sleep(sigwait(&signals, &number));
}

static void* end_when_woken(void* unused) {
  pthread_mutex_lock(&held);
  pthread_mutex_unlock(&held);
  return unused;
}

static pthread_t new_thread(void) {
  pthread_t thread;
  pthread_create(&thread, NULL, end_when_woken, NULL);
  return thread;
}

static mqd_t new_queue(bool is_full) {
  char name[64];
  snprintf(name, sizeof name, "/harness-probe-%ld", syscall(SYS_gettid));
  struct mq_attr attributes = {.mq_maxmsg = 1, .mq_msgsize = 1};
  mqd_t queue = mq_open(name, O_RDWR | O_CREAT, 0600, &attributes);
  mq_unlink(name);
  if (is_full) mq_send(queue, "x", 1, 0);
  return queue;
}

static int wait_on_semaphore_set(const struct timespec* duration) {
  int set = semget(IPC_PRIVATE, 1, 0600);
  int error = from_errno(semtimedop(set, &(struct sembuf){.sem_op = -1}, 1, duration));
  semctl(set, 0, IPC_RMID);
  return error == EAGAIN ? ETIMEDOUT : error;
}

static int wait_for_signal(const struct timespec* duration) {
  sigset_t signals = block_signal(SIGUSR2);
  int error = from_errno(sigtimedwait(&signals, NULL, duration));
  return error == EAGAIN ? ETIMEDOUT : error;
}

static int wait_on_futex(int operation, const struct timespec* time) {
  int error = from_errno(syscall(SYS_futex, &futex_word, operation, 0, time, NULL, -1));
  return error == EAGAIN ? 0 : error;
}

static int new_epoll(void) {
  int fd = epoll_create1(0);
  epoll_ctl(fd, EPOLL_CTL_ADD, pipe_ends[0], &(struct epoll_event){.events = EPOLLIN});
  return fd;
}

static int make_simple_call(const struct Wait* wait) {
  const struct timespec* time = &wait->time;
  clockid_t clock = wait->clock;
  int ms = duration_ns < 0 ? -1 : duration_ns / 1000000, fd = pipe_ends[0];
  int flags = wait->is_relative ? 0 : TIMER_ABSTIME;
  int futex_clock = clock == CLOCK_REALTIME ? FUTEX_ON_WALL_CLOCK : 0;
  struct timeval timeval = {time->tv_sec, time->tv_nsec / 1000};
  struct pollfd polled = {fd, POLLIN, 0};
  struct epoll_event event;
  char byte;
  sigset_t none;
  sigemptyset(&none);
  fd_set readable;
  FD_ZERO(&readable);
  FD_SET(fd, &readable);
#define CALL(text, result) \
  if (!strcmp(wait->name, text)) return result
#define LOCK(call, unlock, lock, ...) CALL(#call, AND_UNLOCK(call(lock, __VA_ARGS__), unlock, lock))
  LOCK(pthread_mutex_timedlock, pthread_mutex_unlock, &held, time);
  LOCK(pthread_rwlock_timedrdlock, pthread_rwlock_unlock, &held_rwlock, time);
  LOCK(pthread_rwlock_timedwrlock, pthread_rwlock_unlock, &held_rwlock, time);
  CALL("mtx_timedlock", from_c11(mtx_timedlock(&c11_held, time)));
  CALL("sem_timedwait", from_errno(sem_timedwait(&semaphore, time)));
  CALL("pthread_timedjoin_np", pthread_timedjoin_np(new_thread(), NULL, time));
#ifdef __GLIBC__
  LOCK(pthread_mutex_clocklock, pthread_mutex_unlock, &held, clock, time);
  LOCK(pthread_rwlock_clockrdlock, pthread_rwlock_unlock, &held_rwlock, clock, time);
  LOCK(pthread_rwlock_clockwrlock, pthread_rwlock_unlock, &held_rwlock, clock, time);
  CALL("sem_clockwait", from_errno(sem_clockwait(&semaphore, clock, time)));
  CALL("pthread_clockjoin_np", pthread_clockjoin_np(new_thread(), NULL, clock, time));
#endif
  CALL("futex",
       wait_on_futex(wait->is_relative ? FUTEX_WAIT : FUTEX_WAIT_BITSET | futex_clock, time));
  CALL("mq_timedsend", from_errno(mq_timedsend(new_queue(true), "x", 1, 0, time)));
  CALL("mq_timedreceive", from_errno(mq_timedreceive(new_queue(false), &byte, 1, NULL, time)));
  CALL("semtimedop", wait_on_semaphore_set(time));
  CALL("sigtimedwait", wait_for_signal(time));
  CALL("clock_nanosleep", from_sleep(clock_nanosleep(clock, flags, time, NULL)));
  CALL("SYS_clock_nanosleep",
       from_sleep(from_errno(syscall(SYS_clock_nanosleep, clock, flags, time, NULL))));
  CALL("nanosleep", from_sleep(from_errno(nanosleep(time, NULL))));
  CALL("usleep", from_sleep(from_errno(usleep(duration_ns / 1000))));
  CALL("thrd_sleep", thrd_sleep(time, NULL) ? EINTR : ETIMEDOUT);
  CALL("poll", from_poll(poll(&polled, 1, ms)));
  CALL("ppoll", from_poll(ppoll(&polled, 1, time, &none)));
  CALL("select", from_poll(select(fd + 1, &readable, NULL, NULL, &timeval)));
  CALL("pselect", from_poll(pselect(fd + 1, &readable, NULL, NULL, time, &none)));
  CALL("epoll_wait", from_poll(epoll_wait(new_epoll(), &event, 1, ms)));
  CALL("epoll_pwait", from_poll(epoll_pwait(new_epoll(), &event, 1, ms, &none)));
  return ENOSYS;
}

// --- the action "signal"

// The library in real time waits in slices of 20 ms. A signal that arrives just as a slice times
// out interrupts no system call, so it is the easiest to lose.
static const struct itimerspec AT_END_OF_SLICE = {.it_value.tv_nsec = 20030000};
static __thread timer_t interrupter;
static __thread volatile long sleeps_before_call = -1;

static long count_sleeps(void) {
  struct rusage usage;
  getrusage(RUSAGE_THREAD, &usage);
  return usage.ru_nvcsw;
}

// On a busy machine, the signal may precede the call, and is then repeated.
static void on_signal(int number) {
  (void)number;
  if (sleeps_before_call < 0 || count_sleeps() == sleeps_before_call)
    timer_settime(interrupter, 0, &AT_END_OF_SLICE, NULL);
}

static void interrupt_next_call(void) {
  interrupter = signal_timer(CLOCK_MONOTONIC, SIGUSR1);
  timer_settime(interrupter, 0, &AT_END_OF_SLICE, NULL);
  sleeps_before_call = count_sleeps();
}

// --- the threads

static int make_call(struct Wait* wait) {
  if (!strncmp(wait->name, "pthread_cond", 12)) return wait_on_condition(wait);
  if (!strcmp(wait->name, "cnd_timedwait")) return wait_on_c11_condition(wait);
  if (strstr(wait->name, "timerfd")) return wait_on_timerfd(wait);
  if (!strcmp(wait->name, "timer_settime")) return wait_on_timer(wait);
  report_start();
  if (!strcmp(action, "signal")) interrupt_next_call();
  return make_simple_call(wait);
}

static void* run_wait(void* argument) {
  struct Wait* wait = argument;
  int64_t deadline_ns = now_ns(wait) + duration_ns;
  wait->time = to_time(wait->is_relative ? duration_ns : deadline_ns);
  int error = make_call(wait);
  const char* result = error == 0                   ? "woken"
                       : error == EINTR             ? "EINTR"
                       : error != ETIMEDOUT         ? strerror(error)
                       : now_ns(wait) < deadline_ns ? "early"
                                                    : "timeout";
  dprintf(1, "%s %s\n", wait->label, result);
  return NULL;
}

// The guards are held for several slices first. A waiter whose slice has timed out then waits for
// its guard, and is no waiter of the condition variable when the signal is sent. A variable without
// waiters may be destroyed at once, and its memory unmapped.
static void wake_all(int count) {
  pthread_mutex_lock(&guard);
  mtx_lock(&c11_guard);
  usleep(70000);
  for (struct Wait* wait = waits; wait < waits + count; wait++) {
    pthread_cond_signal(wait->condition);
    pthread_cond_destroy(wait->condition);
    munmap(wait->condition, sizeof *wait->condition);
    cnd_signal(&wait->c11_condition);
    sem_post(&semaphore);
  }
  pthread_mutex_unlock(&guard);
  mtx_unlock(&c11_guard);
  pthread_mutex_unlock(&held);
  pthread_rwlock_unlock(&held_rwlock);
  mtx_unlock(&c11_held);
  futex_word = 1;
  syscall(SYS_futex, &futex_word, FUTEX_WAKE, MAX_WAITS);
  if (write(pipe_ends[1], "x", 1) != 1) abort();
}

int main(int argc, char** argv) {
  duration_ns = (int64_t)(atof(argv[1]) * 1000) * 1000000;
  action = argv[2];
  int count = starting = argc - 3;
  if (count > MAX_WAITS || pipe(pipe_ends)) abort();
  sigaction(SIGUSR1, &(struct sigaction){.sa_handler = on_signal}, NULL);
  sem_init(&semaphore, 0, 0);
  mtx_init(&c11_held, mtx_timed);
  mtx_init(&c11_guard, mtx_plain);
  mtx_lock(&c11_held);
  pthread_mutex_lock(&held);
  pthread_rwlock_wrlock(&held_rwlock);
  for (int i = 0; i < count; i++) {
    struct Wait* wait = &waits[i];
    wait->label = argv[3 + i];
    sscanf(wait->label, "%63[^/]", wait->name);
    wait->clock = strstr(wait->label, "/wall") ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    wait->is_relative = strstr(wait->label, "/relative");
    wait->condition = mmap(NULL, sizeof *wait->condition, PROT_READ | PROT_WRITE,
                           MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    cnd_init(&wait->c11_condition);
    pthread_t thread;
    pthread_create(&thread, NULL, run_wait, wait);
  }
  pthread_mutex_lock(&start_lock);
  while (starting) pthread_cond_wait(&all_started, &start_lock);
  pthread_mutex_unlock(&start_lock);
  dprintf(1, "ready\n");
  if (!strcmp(action, "wake")) wake_all(count);
  for (;;) sleep(1000);
}
