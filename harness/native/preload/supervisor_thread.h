// A thread whose system call is suspended; see supervisor_thread.c.
#pragma once

#include "seccomp.h"

// A suspended system call.
typedef struct SeccompNotification Call;

// A path argument, in a form that the supervisor can pass to the *at functions.
struct Path {
  int dir;
  char name[PATH_BYTES];
};

extern int listener;            // the descriptor on which calls arrive
extern bool has_lost_response;  // set when a call was interrupted before its response

bool respond(const Call* call, int error);
bool respond_with_result(const Call* call, uint64_t result);
void close_borrowed(void);
int borrow_descriptor(const Call* call, int fd);
int borrow_data_descriptor(const Call* call, int fd);
int open_for_writing(const Call* call, int fd, bool shares_position);
bool read_position(const Call* call, int fd, int64_t* position, int* flags);
bool read_memory(const Call* call, uint64_t address, void* to, size_t length);
bool read_path(const Call* call, int dir, uint64_t address, struct Path* path);
pid_t process_of(const Call* call);
