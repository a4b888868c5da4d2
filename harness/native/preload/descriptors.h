// The state of file descriptors; see descriptors.c.
#pragma once

#include "state.h"

void init_descriptors(void);
void track_inherited_descriptors(void);
bool may_overwrite(int fd, int64_t offset);
void count_append_to(int fd);
bool is_synchronous(int fd);
void mark_stream_seeked(int fd);
bool is_stream_seeked(int fd);
int after_open(int fd, int flags, bool is_new);
int open_at(int dir, const char* name, int flags, mode_t mode);
int after_dup(int fd, int copy);
int after_fcntl(int fd, int command, long argument, int result);
