// Selects the system calls that the supervisor intercepts, and decodes their arguments for
// operations.c. Each `on_` function returns an error to inject, PROCEED, SYNC_FIRST or ANSWERED.
#include "supervisor_calls.h"

#include <sys/mman.h>

#include "journal.h"
#include "operations.h"
#include "paths.h"
#include "shortages.h"
#include "supervisor_pending.h"
#include "supervisor_signals.h"

enum { MAY_CHANGE = O_CREAT | O_TRUNC | O_WRONLY | O_RDWR };
enum { ANSWERED = -2 };  // the call needs no further response

static struct Sync current_sync;  // describes the call that has returned SYNC_FIRST

// clang-format off
static const int CALLS[] = {
    SYS_write, SYS_writev, SYS_pwrite64, SYS_pwritev, SYS_pwritev2, SYS_sendfile, SYS_splice,
    SYS_copy_file_range, SYS_truncate, SYS_ftruncate, SYS_fallocate, SYS_fsync, SYS_fdatasync,
    SYS_sync, SYS_syncfs, SYS_msync, OPENAT2, SYS_renameat, SYS_renameat2, SYS_linkat, SYS_unlinkat,
    SYS_io_submit, IO_URING_SETUP, SYS_listen,
#ifdef SYS_open
    SYS_creat, SYS_rename, SYS_link, SYS_unlink,
#endif
};
static const int READS[] = {SYS_read, SYS_readv, SYS_pread64, SYS_preadv, SYS_preadv2};
// The calls that matter only if an argument has one of the given bits.
static const struct { int call, argument, bits; } FLAGGED[] = {
    {SYS_openat, 2, MAY_CHANGE}, {SYS_mmap, 3, MAP_SHARED}, {SYS_mprotect, 2, PROT_WRITE},
    {SYS_rt_sigaction, 1, ~0},
#ifdef SYS_open
    {SYS_open, 1, MAY_CHANGE},
#endif
};
// clang-format on
#define COUNT(array) (sizeof array / sizeof *array)

// Returns the descriptor on which calls arrive, or -1.
int install_supervisor_filter(void) {
  // Reads are frequent, and `unreadable-disk` restarts the server after it has set the fault.
  bool with_reads = disk->unreadable;
  struct BpfInstruction code[4 + 2 * (COUNT(CALLS) + COUNT(READS)) + 5 * COUNT(FLAGGED) + 1] = {
      {LOAD, 0, 0, AT_ARCH},
      {IF_EQUAL, 1, 0, AUDIT_ARCH},
      {RETURN, 0, 0, NOTIFY},
      {LOAD, 0, 0, AT_CALL}};
  struct BpfInstruction* end = code + 4;
  for (size_t i = 0; i < COUNT(CALLS) + (with_reads ? COUNT(READS) : 0); i++) {
    int call = i < COUNT(CALLS) ? CALLS[i] : READS[i - COUNT(CALLS)];
    *end++ = (struct BpfInstruction){IF_EQUAL, 0, 1, call};
    *end++ = (struct BpfInstruction){RETURN, 0, 0, NOTIFY};
  }
  for (size_t i = 0; i < COUNT(FLAGGED); i++) {
    *end++ = (struct BpfInstruction){IF_EQUAL, 0, 4, FLAGGED[i].call};
    *end++ = (struct BpfInstruction){LOAD, 0, 0, AT_ARGS + 8 * FLAGGED[i].argument};
    *end++ = (struct BpfInstruction){IF_ANY_BIT, 0, 1, FLAGGED[i].bits};
    *end++ = (struct BpfInstruction){RETURN, 0, 0, NOTIFY};
    *end++ = (struct BpfInstruction){RETURN, 0, 0, ALLOW};
  }
  *end++ = (struct BpfInstruction){RETURN, 0, 0, ALLOW};
  return load_filter(code, end);
}

// --- contents

// Returns whether the thread's `fd` is a regular data file, and if so fills in `file`.
static bool find_file(const Call* call, int fd, struct OpenFile* file) {
  file->fd = borrow_data_descriptor(call, fd);
  return file->fd >= 0 && fstat(file->fd, &file->state) == 0 && S_ISREG(file->state.st_mode) &&
         read_position(call, fd, &file->position, &file->flags);
}

// Like `find_file`, for a call that changes the file. Records what the library records on `open`.
static bool find_changed_file(const Call* call, int fd, struct OpenFile* file) {
  static uint64_t tracked[1024];  // a cache that avoids a journal line for each append
  if (!find_file(call, fd, file) || (file->flags & O_ACCMODE) == O_RDONLY) return false;
  uint64_t inode = file_id(&file->state), *cached = &tracked[inode % COUNT(tracked)];
  bool is_empty = !file->state.st_size;   // so it may be a new file with a reused inode
  if (is_empty && !file->state.st_nlink)  // O_TMPFILE
    record_creation(&file->state, NULL);
  if ((is_empty || *cached != inode) && record_tracked_file(file->fd)) *cached = inode;
  return true;
}

// Linux transfers less than 2 GiB in one call.
static size_t clamp_length(size_t length) { return length < INT32_MAX ? length : INT32_MAX; }

enum Buffers { SINGLE, VECTOR };

// Returns the number of bytes that a read or write requests.
static size_t requested_bytes(const Call* call, enum Buffers buffers) {
  struct iovec parts[UIO_MAXIOV];
  size_t count = call->args[2];
  if (buffers == SINGLE) return clamp_length(count);
  if (count > UIO_MAXIOV || !read_memory(call, call->args[1], parts, count * sizeof *parts))
    return 0;
  return clamp_length(total_iovec_bytes(parts, count));
}

// Copies the first `length` bytes of a write to `offset` in the file `to`.
static bool copy_written_bytes(const Call* call, enum Buffers buffers, size_t length, int to,
                               int64_t offset) {
  char bytes[FILE_PAGE_BYTES];
  struct iovec part = {(void*)call->args[1], buffers == SINGLE ? length : 0};
  for (uint64_t next = call->args[1]; length;) {
    for (; !part.iov_len; next += sizeof part)
      if (!read_memory(call, next, &part, sizeof part)) return false;
    size_t count = part.iov_len < length ? part.iov_len : length;
    if (count > sizeof bytes) count = sizeof bytes;
    if (!read_memory(call, (uint64_t)part.iov_base, bytes, count) ||
        pwrite(to, bytes, count, offset) != (ssize_t)count)
      return false;
    part.iov_base += count, part.iov_len -= count, offset += count, length -= count;
  }
  return true;
}

// Writes the `length` bytes that fit on a full disk, because seccomp cannot shorten a call. The
// position and the size are restored if a signal interrupts the call, which then starts again.
static int write_short(const Call* call, enum Buffers buffers, const struct OpenFile* file,
                       int64_t offset, size_t length, bool is_synchronous) {
  bool moves = offset < 0;
  int to = moves ? open_for_writing(call, call->args[0], true) : -1;
  if (to < 0 && (!moves || file->flags & O_APPEND))
    to = open_for_writing(call, call->args[0], false);
  if (to < 0) return ENOSPC;
  offset = write_offset(file, offset);
  if (is_synchronous) record_sync(&current_sync);
  bool is_done = copy_written_bytes(call, buffers, length, to, offset) &&
                 (!moves || lseek(to, offset + length, SEEK_SET) >= 0) &&
                 respond_with_result(call, length);
  if (!is_done) {
    raw_syscall(SYS_ftruncate, to, file->state.st_size);
    if (moves) lseek(to, file->position, SEEK_SET);
  }
  close(to);
  return is_done ? ANSWERED : ENOSPC;
}

static int on_write(const Call* call, enum Buffers buffers, int64_t offset, int flags) {
  struct OpenFile file;
  if (!find_changed_file(call, call->args[0], &file)) return PROCEED;
  file.flags |= to_open_flags(flags);
  struct Buffer from = {call->thread, buffers == SINGLE ? call->args[1] : 0};
  size_t requested = requested_bytes(call, buffers), length = requested;
  int outcome = before_write(&file, offset, &length, from, &current_sync);
  if (length == requested) return outcome;
  return write_short(call, buffers, &file, offset, length, outcome == SYNC_FIRST);
}

// `from_pointer` and `to_pointer` are the addresses of the offsets, or 0 for the current positions.
static int on_copy(const Call* call, int from, uint64_t from_pointer, int to, uint64_t to_pointer,
                   size_t length) {
  struct OpenFile file, source;
  int64_t offset = AT_POSITION;
  if (!find_changed_file(call, to, &file) ||
      (to_pointer && !read_memory(call, to_pointer, &offset, sizeof offset)))
    return PROCEED;
  // Callers often request far more than the source contains.
  if (fstat(borrow_descriptor(call, from), &source.state) == 0 && S_ISREG(source.state.st_mode) &&
      (from_pointer ? read_memory(call, from_pointer, &source.position, sizeof source.position)
                    : read_position(call, from, &source.position, &source.flags))) {
    int64_t left = source.state.st_size - source.position;
    if (left < 0 || (size_t)left < length) length = left < 0 ? 0 : left;
  }
  size_t accepted = length = clamp_length(length);
  int outcome = before_write(&file, offset, &accepted, (struct Buffer){0}, &current_sync);
  return accepted < length ? ENOSPC : outcome;  // bytes taken from a pipe could not be put back
}

static int on_read(const Call* call, enum Buffers buffers, int64_t offset) {
  struct OpenFile file;
  if (!disk->unreadable || !find_file(call, call->args[0], &file)) return PROCEED;
  size_t length = requested_bytes(call, buffers);
  return should_fail_read(file.fd, offset < 0 ? file.position : offset, length) ? errno : PROCEED;
}

static int on_ftruncate(const Call* call, int fd, int64_t size) {
  struct OpenFile file;
  if (find_changed_file(call, fd, &file)) before_ftruncate(file.fd, size);
  return PROCEED;
}

static int on_truncate(const Call* call, uint64_t name, int64_t size) {
  struct Path path;
  if (read_path(call, AT_FDCWD, name, &path)) record_truncation(path.dir, path.name, size);
  return PROCEED;
}

static int on_fallocate(const Call* call, int fd, int mode, int64_t offset, int64_t length) {
  struct OpenFile file;
  if (!find_changed_file(call, fd, &file)) return PROCEED;
  return should_fail_fallocate(file.fd, mode, offset, length) ? errno : PROCEED;
}

static int sync_if(bool concerns_data) { return concerns_data ? SYNC_FIRST : PROCEED; }

static int on_fsync(const Call* call, int fd) {
  int borrowed = borrow_data_descriptor(call, fd);
  return should_fail_directory_sync(borrowed) ? errno
                                              : sync_if(begin_fsync(borrowed, &current_sync));
}

// --- names

static int on_open(const Call* call, int dir, uint64_t name, int flags) {
  struct Path path;
  char absolute[PATH_BYTES];
  if (!(flags & MAY_CHANGE) || !read_path(call, dir, name, &path)) return PROCEED;
  if (should_fail_open(path.dir, path.name)) return errno;
  if (!before_open(path.dir, path.name, flags)) {
    int fd = openat(path.dir, path.name, O_PATH);
    record_outside_file(fd, false);
    if (fd >= 0) close(fd);
  } else if (flags & O_CREAT && path_at(path.dir, path.name, absolute)) {
    expect_creation(call, absolute);
  }
  return PROCEED;
}

static int on_openat2(const Call* call, int dir, uint64_t name, uint64_t how) {
  uint64_t flags;  // the first field of struct open_how
  return read_memory(call, how, &flags, sizeof flags) ? on_open(call, dir, name, flags) : PROCEED;
}

static int on_rename(const Call* call, int from_dir, uint64_t from, int to_dir, uint64_t to,
                     int flags) {
  struct Path source, target;
  struct RenamedPaths names;
  if (read_path(call, from_dir, from, &source) && read_path(call, to_dir, to, &target) &&
      before_rename(source.dir, source.name, target.dir, target.name, flags, &names))
    expect_directory_rename(call, &names);
  return PROCEED;
}

static int on_link(const Call* call, int from_dir, uint64_t from, int to_dir, uint64_t to,
                   int flags) {
  struct Path source, target;
  if (read_path(call, from_dir, from, &source) && read_path(call, to_dir, to, &target))
    before_link(source.dir, source.name, target.dir, target.name, flags);
  return PROCEED;
}

static int on_unlink(const Call* call, int dir, uint64_t name, int flags) {
  struct Path path;
  if (!(flags & AT_REMOVEDIR) && read_path(call, dir, name, &path))
    record_removal(path.dir, path.name);
  return PROCEED;
}

// --- dispatch

static int on_call(const Call* call) {
  const uint64_t *args = call->args, a = args[0], b = args[1], c = args[2], d = args[3],
                 e = args[4];
  // clang-format off
  switch (call->arch == AUDIT_ARCH ? (int)call->call : -1) {
#ifdef SYS_open
    case SYS_open: return on_open(call, AT_FDCWD, a, b);
    case SYS_creat: return on_open(call, AT_FDCWD, a, O_WRONLY | O_CREAT | O_TRUNC);
    case SYS_rename: return on_rename(call, AT_FDCWD, a, AT_FDCWD, b, 0);
    case SYS_link: return on_link(call, AT_FDCWD, a, AT_FDCWD, b, 0);
    case SYS_unlink: return on_unlink(call, AT_FDCWD, a, 0);
#endif
    case SYS_openat: return on_open(call, a, b, c);
    case OPENAT2: return on_openat2(call, a, b, c);
    case SYS_renameat: return on_rename(call, a, b, c, d, 0);
    case SYS_renameat2: return on_rename(call, a, b, c, d, e);
    case SYS_linkat: return on_link(call, a, b, c, d, e);
    case SYS_unlinkat: return on_unlink(call, a, b, c);
    case SYS_write: return on_write(call, SINGLE, AT_POSITION, 0);
    case SYS_writev: return on_write(call, VECTOR, AT_POSITION, 0);
    case SYS_pwrite64: return on_write(call, SINGLE, d, 0);
    case SYS_pwritev: return on_write(call, VECTOR, d, 0);
    case SYS_pwritev2: return on_write(call, VECTOR, d, args[5]);
    case SYS_sendfile: return on_copy(call, b, c, a, 0, d);
    case SYS_splice:
    case SYS_copy_file_range: return on_copy(call, a, b, c, d, e);
    case SYS_read: return on_read(call, SINGLE, AT_POSITION);
    case SYS_readv: return on_read(call, VECTOR, AT_POSITION);
    case SYS_pread64: return on_read(call, SINGLE, d);
    case SYS_preadv:
    case SYS_preadv2: return on_read(call, VECTOR, d);
    case SYS_truncate: return on_truncate(call, a, b);
    case SYS_ftruncate: return on_ftruncate(call, a, b);
    case SYS_fallocate: return on_fallocate(call, a, b, c, d);
    case SYS_mmap: before_mmap(borrow_descriptor(call, e), c, d); break;
    case SYS_mprotect: before_mprotect(call->thread, a, b, c); break;
    case SYS_fsync:
    case SYS_fdatasync: return on_fsync(call, a);
    case SYS_sync: return sync_if(begin_syncfs(AT_FDCWD, &current_sync));
    case SYS_syncfs: return sync_if(begin_syncfs(borrow_descriptor(call, a), &current_sync));
    case SYS_msync: return sync_if(begin_msync(call->thread, a, b, c, &current_sync));
    case SYS_io_submit:
    case IO_URING_SETUP: record_bypass(ASYNCHRONOUS); break;
    case SYS_listen: note_server_call(call); break;
    case SYS_rt_sigaction: note_sigaction(call); break;
    default: record_bypass(UNINSPECTED);
  }
  // clang-format on
  return PROCEED;
}

void handle_call(const Call* call) {
  note_received_call(call);
  record_completed_changes(call->thread);
  int outcome = on_call(call);
  if (outcome == SYNC_FIRST) {
    note_server_call(call);
    hold_sync(call, &current_sync);
  }
  close_borrowed();
  if (outcome != SYNC_FIRST && outcome != ANSWERED) respond(call, outcome);
}
