// Reads, writes and syncs of data files; see files.c.
#pragma once

#include "state.h"

void init_files(void);
bool should_fail_write(int fd, int64_t offset, size_t* length);
ssize_t write_vector(long call, int fd, const struct iovec* parts, int count, off_t offset,
                     int flags);
int sync_file(long call, int fd);
