// Makes timerfds and POSIX timers follow the faulty clocks.
//
// A timer expires while the program makes no call, so it cannot be sliced as a wait is. Instead, it
// is armed for the true time at which the faulty clock will reach its expiry, and a thread arms it
// again after each change of the clocks. Only a process that has a timer in a run with clock faults
// gets that thread.
#include "timers.h"

#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>

#include "futex.h"
#include "intercept.h"
#include "signals.h"

#define CURRENT_VERSION "GLIBC_2.3.3"
typedef struct itimerspec Setting;

struct Timer {
  enum TimerKind kind;
  long id;
  clockid_t clock;
  bool is_armed;
  int flags;  // as the program passed them
  // The first expiry and the interval on the faulty clock, and as the kernel has them.
  int64_t first_ns, interval_ns, true_first_ns, true_interval_ns;
  int64_t since_ns, jumped_ns;  // those of the `ClockState` for which the timer is armed
};

// Closing a timerfd leaves its entry, for the next timerfd with that number.
static struct Timer* timers;
static size_t timer_count, timer_capacity;
static _Atomic bool is_locked, has_thread;

// Signals are blocked while the lock is held, because a handler may set a timer.
static void lock_timers(sigset_t* blocked) {
  sigset_t all;
  sigfillset(&all);
  sigprocmask(SIG_SETMASK, &all, blocked);
  while (atomic_exchange(&is_locked, true)) sleep_ns(1000);
}

static void unlock_timers(const sigset_t* blocked) {
  int saved_errno = errno;
  is_locked = false;
  sigprocmask(SIG_SETMASK, blocked, NULL);
  errno = saved_errno;
}

static struct Timer* find_timer(enum TimerKind kind, long id) {
  for (size_t i = 0; i < timer_count; i++)
    if (timers[i].kind == kind && timers[i].id == id) return &timers[i];
  return NULL;
}

// Doubles the table. It is mapped, because a signal handler may not allocate.
static void grow_table(void) {
  size_t old_bytes = timer_capacity * sizeof *timers;
  timer_capacity = timers ? 2 * timer_capacity : 32;
  size_t bytes = timer_capacity * sizeof *timers;
  long address = timers ? raw_syscall(SYS_mremap, timers, old_bytes, bytes, MREMAP_MAYMOVE)
                        : raw_syscall6(SYS_mmap, 0, bytes, PROT_READ | PROT_WRITE,
                                       MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  if (address == -1) exit_with_error("map", "the table of timers");
  timers = (struct Timer*)address;
}

static struct Timer* add_timer(enum TimerKind kind, long id, clockid_t clock) {
  struct Timer* timer = find_timer(kind, id);
  if (!timer && timer_count == timer_capacity) grow_table();
  if (!timer) timer = &timers[timer_count++];
  *timer = (struct Timer){.kind = kind, .id = id, .clock = clock};
  return timer;
}

// --- the kernel's timers

// Makes a system call for the program. It carries no cookie (see kernel.h), so that the simulator,
// which has no timers, still detects it.
static long forward_syscall(long call, long a, long b, long c, long d) {
  return raw_syscall6(call, a, b, c, d, 0, 0);
}

static int set_true_timer(enum TimerKind kind, long id, int flags, const Setting* setting,
                          Setting* previous) {
  static int (*_Atomic real)(long, int, const Setting*, Setting*);
  if (kind != LIBRARY_TIMER) {
    long call = kind == KERNEL_TIMER ? SYS_timer_settime : SYS_timerfd_settime;
    return forward_syscall(call, id, flags, (long)setting, (long)previous);
  }
  LOAD_FUNCTION(real, "timer_settime", CURRENT_VERSION);
  return real(id, flags, setting, previous);
}

static int get_true_timer(enum TimerKind kind, long id, Setting* setting) {
  static int (*_Atomic real)(long, Setting*);
  if (kind != LIBRARY_TIMER) {
    long call = kind == KERNEL_TIMER ? SYS_timer_gettime : SYS_timerfd_gettime;
    return forward_syscall(call, id, (long)setting, 0, 0);
  }
  LOAD_FUNCTION(real, "timer_gettime", CURRENT_VERSION);
  return real(id, setting);
}

// A jump of the wall clock does not affect a timer that was set with a duration.
static clockid_t followed_clock(const struct Timer* timer) {
  return timer->flags & TIMER_ABSTIME ? timer->clock : CLOCK_MONOTONIC;
}

static int64_t count_expirations(const struct Timer* timer) {
  int64_t overdue_ns = true_clock_ns(timer->clock) - timer->true_first_ns;
  return overdue_ns < 0 ? 0 : timer->interval_ns ? overdue_ns / timer->true_interval_ns + 1 : 1;
}

static int arm_at(const struct Timer* timer, int64_t true_ns, Setting* previous) {
  Setting setting = {.it_value = ns_to_timespec(true_ns),
                     .it_interval = ns_to_timespec(timer->true_interval_ns)};
  return set_true_timer(timer->kind, timer->id, timer->flags | TIMER_ABSTIME, &setting, previous);
}

// Arms the kernel's timer for `first_ns` and `interval_ns`, under the current faults. If the first
// expiry is in the past, the kernel counts the expirations since then.
static int arm(struct Timer* timer, Setting* previous) {
  enum { SET_EXPIRATIONS = 0x40085400 };  // TFD_IOC_SET_TICKS, which a kernel may lack
  timer->since_ns = clocks->since_ns;
  timer->jumped_ns = clocks->jumped_ns;
  int64_t ppm = clocks->ppm;
  int64_t delay_ns = timer->first_ns - faulty_clock_ns(followed_clock(timer));
  timer->true_first_ns = true_clock_ns(timer->clock) + true_duration_ns(delay_ns, ppm);
  timer->true_interval_ns = timer->interval_ns ? true_duration_ns(timer->interval_ns, ppm) : 0;
  if (timer->true_first_ns > 0) return arm_at(timer, timer->true_first_ns, previous);
  // The kernel accepts no expiry before the machine's boot.
  if (timer->interval_ns && timer->kind == DESCRIPTOR_TIMER) {
    int64_t missed = count_expirations(timer);
    if (arm_at(timer, timer->true_first_ns + missed * timer->true_interval_ns, previous)) return -1;
    if (raw_syscall(SYS_ioctl, timer->id, SET_EXPIRATIONS, &missed) == 0) return 0;
    previous = NULL;
  }
  return arm_at(timer, timer->true_first_ns = 1, previous);
}

// Returns the expirations of a timerfd that the program has not read, without consuming them.
static int64_t count_unread_expirations(int fd) {
  char path[64], text[256] = {0};
  snprintf(path, sizeof path, "/proc/self/fdinfo/%d", fd);
  int info = raw_syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC);
  if (info < 0) return 0;
  raw_syscall(SYS_read, info, text, sizeof text - 1);
  raw_syscall(SYS_close, info);
  const char* field = strstr(text, "ticks: ");
  return field ? parse_int(field + strlen("ticks: ")) : 0;
}

// Arms a timer again, if a change of the clocks has moved its next expiry.
static void move_timer(struct Timer* timer) {
  bool has_jumped = is_wall_clock(followed_clock(timer)) && timer->jumped_ns != clocks->jumped_ns;
  if (!timer->is_armed || (timer->since_ns == clocks->since_ns && !has_jumped)) return;
  int64_t expirations = count_expirations(timer);
  // A timer that is closed, or has expired for the last time, stays as it is.
  Setting current;
  timer->is_armed = get_true_timer(timer->kind, timer->id, &current) == 0 &&
                    (timespec_to_ns(&current.it_value) || timespec_to_ns(&current.it_interval));
  if (!timer->is_armed) return;
  // Arming discards a timerfd's unread expirations, so the timer restarts at the first of them.
  // They are counted last: an expiration in between is then repeated, but never lost.
  bool can_have_unread = expirations && timer->kind == DESCRIPTOR_TIMER;
  int64_t unread = can_have_unread ? count_unread_expirations(timer->id) : 0;
  if (expirations > unread) timer->first_ns += (expirations - unread) * timer->interval_ns;
  arm(timer, NULL);
}

// --- the thread

void announce_clock_change(void) {
  raw_syscall(SYS_futex, &clocks->changes, FUTEX_WAKE, INT32_MAX);
}

static void* follow_clocks(void* unused) {
  for (;;) {
    sigset_t blocked;
    uint32_t changes = clocks->changes;  // the futex is the lower half, on a little-endian machine
    lock_timers(&blocked);
    for (size_t i = 0; changes % 2 == 0 && i < timer_count; i++) move_timer(&timers[i]);
    unlock_timers(&blocked);
    raw_syscall(SYS_futex, &clocks->changes, FUTEX_WAIT, changes, NULL);
  }
  return unused;
}

static void start_following_clocks(void) {
  if (!atomic_exchange(&has_thread, true)) has_thread = start_own_thread(follow_clocks);
}

// The child inherits no POSIX timer and no thread. The parent still moves the timerfds that it set.
void forget_parents_timers(void) {
  if (is_locked) timers = NULL, timer_capacity = timer_count = 0;  // the table may be half changed
  is_locked = has_thread = false;
  for (size_t i = 0; i < timer_count; i++) timers[i].is_armed = false;
}

// --- the program's calls

// Records the clock of a new timer. The thread starts here, because `timer_settime` may be called
// in a signal handler, where no thread can be started.
static void after_creation(enum TimerKind kind, long id, clockid_t clock) {
  if (!has_clock_faults()) return;
  sigset_t blocked;
  lock_timers(&blocked);
  add_timer(kind, id, clock);
  unlock_timers(&blocked);
  if (is_faulty_clock(clock)) start_following_clocks();
}

// Converts the kernel's report of a timer to the faulty clock.
static void convert_report(const struct Timer* timer, Setting* setting) {
  int64_t left_ns = timespec_to_ns(&setting->it_value);
  if (!timer->is_armed || !left_ns) return;
  int64_t next_ns = timer->first_ns + count_expirations(timer) * timer->interval_ns;
  left_ns = next_ns - faulty_clock_ns(followed_clock(timer));
  setting->it_value = ns_to_timespec(left_ns > 0 ? left_ns : 1);
  setting->it_interval = ns_to_timespec(timer->interval_ns);
}

// Returns the clock of a timer whose creation the library has not seen, such as the copy of a
// timerfd. An expiry beyond ten years is wall-clock time, since no machine has been up that long.
static clockid_t guess_clock(enum TimerKind kind, int flags, const Setting* setting) {
  enum { NO_CLOCK = -1 };
  if (kind != DESCRIPTOR_TIMER || !(flags & TIMER_ABSTIME)) return NO_CLOCK;
  return setting->it_value.tv_sec > 3e8 ? CLOCK_REALTIME : CLOCK_MONOTONIC;
}

int set_timer(enum TimerKind kind, long id, int flags, const Setting* setting, Setting* previous) {
  if (!has_clock_faults() || !setting) return set_true_timer(kind, id, flags, setting, previous);
  sigset_t blocked;
  lock_timers(&blocked);
  struct Timer* known = find_timer(kind, id);
  struct Timer old = known ? *known : (struct Timer){0};
  struct Timer new = {.kind = kind, .id = id, .flags = flags};
  new.clock = known ? known->clock : guess_clock(kind, flags, setting);
  new.is_armed = is_faulty_clock(new.clock) && is_finite_time(&setting->it_value) &&
                 is_finite_time(&setting->it_interval) && timespec_to_ns(&setting->it_value) > 0;
  if (new.is_armed) {
    new.first_ns = timespec_to_ns(&setting->it_value);
    if (!(flags & TIMER_ABSTIME)) new.first_ns += faulty_clock_ns(CLOCK_MONOTONIC);
    new.interval_ns = timespec_to_ns(&setting->it_interval);
  }
  int result =
      new.is_armed ? arm(&new, previous) : set_true_timer(kind, id, flags, setting, previous);
  if (result == 0 && (known || new.is_armed)) *add_timer(kind, id, new.clock) = new;
  if (result == 0 && previous) convert_report(&old, previous);
  unlock_timers(&blocked);
  if (result == 0 && new.is_armed) start_following_clocks();
  return result;
}

int get_timer(enum TimerKind kind, long id, Setting* setting) {
  if (!has_clock_faults()) return get_true_timer(kind, id, setting);
  sigset_t blocked;
  lock_timers(&blocked);
  int result = get_true_timer(kind, id, setting);
  struct Timer* timer = find_timer(kind, id);
  if (result == 0 && timer) convert_report(timer, setting);
  unlock_timers(&blocked);
  return result;
}

void forget_timer(enum TimerKind kind, long id) {
  if (!has_clock_faults()) return;
  sigset_t blocked;
  lock_timers(&blocked);
  struct Timer* timer = find_timer(kind, id);
  if (timer) *timer = timers[--timer_count];
  unlock_timers(&blocked);
}

int create_kernel_timer(clockid_t clock, void* event, int* id) {
  int result = forward_syscall(SYS_timer_create, clock, (long)event, (long)id, 0);
  if (result == 0) after_creation(KERNEL_TIMER, *id, clock);
  return result;
}

INTERCEPT(int, timerfd_create, clockid_t clock, int flags) {
  int fd = forward_syscall(SYS_timerfd_create, clock, flags, 0, 0);
  if (fd >= 0) after_creation(DESCRIPTOR_TIMER, fd, clock);
  return fd;
}

INTERCEPT(int, timerfd_settime, int fd, int flags, const Setting* setting, Setting* previous) {
  return set_timer(DESCRIPTOR_TIMER, fd, flags, setting, previous);
}

INTERCEPT(int, timerfd_gettime, int fd, Setting* setting) {
  return get_timer(DESCRIPTOR_TIMER, fd, setting);
}

INTERCEPT(int, timer_create, clockid_t clock, void* event, long* id) {
  LOAD_ORIGINAL_SINCE(timer_create, CURRENT_VERSION);
  int result = real(clock, event, id);
  if (result == 0) after_creation(LIBRARY_TIMER, *id, clock);
  return result;
}

INTERCEPT(int, timer_settime, long id, int flags, const Setting* setting, Setting* previous) {
  return set_timer(LIBRARY_TIMER, id, flags, setting, previous);
}

INTERCEPT(int, timer_gettime, long id, Setting* setting) {
  return get_timer(LIBRARY_TIMER, id, setting);
}

INTERCEPT(int, timer_delete, long id) {
  LOAD_ORIGINAL_SINCE(timer_delete, CURRENT_VERSION);
  forget_timer(LIBRARY_TIMER, id);
  return real(id);
}
