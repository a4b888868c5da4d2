// Finds the files that a server keeps appending to without a sync. A power loss can leave zeros in
// place of such appends; power.py has the rule.
//
// A journal line for every append would slow the server down. The appends are therefore counted in
// shared memory, and reach the journal only when the power fails.
#pragma once

#include "state.h"

void count_append(const struct stat* file);
void forget_appends(const struct stat* file);
void forget_all_appends(void);
void record_waiting_appends(void);
