// A launcher that injects disk faults into static and Go binaries, without root:
//
//     harness-supervisor DATA_DIRECTORY PROGRAM [ARGUMENT...]
//
// A seccomp filter suspends each file operation of the program and its descendants. The supervisor
// records the operation in the same journal as the LD_PRELOAD library, and then lets the kernel
// execute it, or returns an injected error. See seccomp_unotify(2).
//
// The supervisor never executes a call for the server. A signal, such as Go's SIGURG, can interrupt
// and restart a suspended call at any time. Recording a call twice is harmless, but executing it
// twice is not. SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV would prevent most restarts, but a thread
// that waits for a paused supervisor could then be neither stopped nor frozen.
#pragma once

#include "seccomp.h"

// A suspended system call.
typedef struct SeccompNotification Call;

// A path argument, in a form that the supervisor can pass to the *at functions.
struct Path {
  int dir;
  char name[PATH_BYTES];
};

// supervisor.c
extern int listener;  // the descriptor on which calls arrive
void note_listen(const Call* call);

// supervisor_calls.c
int install_supervisor_filter(void);
void handle_call(const Call* call);

// supervisor_pending.c
void expect_creation(const Call* call, const char* path);
void expect_directory_rename(const Call* call, const struct RenamedPaths* names);
void record_completed_changes(uint32_t finished_thread);
void hold_sync(const Call* call, const struct Sync* sync);
bool release_due_syncs(void);

// supervisor_thread.c
bool respond(const Call* call, int error);
void close_borrowed(void);
int borrow_descriptor(const Call* call, int fd);
int borrow_data_descriptor(const Call* call, int fd);
bool read_position(const Call* call, int fd, int64_t* position, int* flags);
bool read_memory(const Call* call, uint64_t address, void* to, size_t length);
bool read_path(const Call* call, int dir, uint64_t address, struct Path* path);
bool maps_data_file(const Call* call, uint64_t address, uint64_t length);
pid_t process_of(const Call* call);
