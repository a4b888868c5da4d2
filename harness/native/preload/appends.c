#include "appends.h"

#include "journal.h"
#include "paths.h"

#define FOR_EACH_ENTRY(each)                                                                  \
  for (struct WaitingAppends* each = disk->waiting; each < disk->waiting + MAX_WAITING_FILES; \
       each++)

// Call before an append. If the table is full, the append is not counted, and leaves no zeros.
void count_append(const struct stat* file) {
  int64_t id = file_id(file);
  FOR_EACH_ENTRY(each) {
    if (each->file != id) continue;
    each->count++;
    return;
  }
  FOR_EACH_ENTRY(each) {
    int64_t unused = 0;
    if (each->file || !atomic_compare_exchange_strong(&each->file, &unused, id)) continue;
    each->first = file->st_size;
    each->number = next_sequence_number();
    each->count++;
    return;
  }
}

// The count is reset first, so that a process that is killed in between leaves no stale count.
static void release(struct WaitingAppends* entry) {
  entry->count = 0;
  entry->file = 0;
}

// Call when a sync of a file begins, and before the file is truncated or loses its name.
void forget_appends(const struct stat* file) {
  int64_t id = file_id(file);
  FOR_EACH_ENTRY(each) {
    if (each->file == id) release(each);
  }
}

void forget_all_appends(void) {
  FOR_EACH_ENTRY(each) { release(each); }
}

// Moves the counts to the journal. Call after the power has failed.
void record_waiting_appends(void) {
  FOR_EACH_ENTRY(each) {
    if (each->file)
      append_journal_line('A', next_sequence_number(),
                          (int64_t[]){each->file, each->first, each->count, each->number}, 4, NULL,
                          NULL);
    release(each);
  }
}
