// Threads that write and sync until they are killed, while signals keep restarting their calls, as
// in Go. After each round, a thread prints its index and the round. See test_supervisor.py.
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { THREADS = 3, RECORD = 16 };
#define CHECK(condition) ((condition) ? (void)0 : (perror(#condition), exit(1)))

static void ignore(int number) { (void)number; }

static void* write_forever(void* argument) {
  long index = (long)argument;
  char record[64], temporary[32], name[32];
  sprintf(temporary, "temporary%ld", index);
  sprintf(name, "replaced%ld", index);
  int log = open("log", O_WRONLY | O_CREAT | O_APPEND, 0600), folder = open(".", O_RDONLY);
  int table = open("table", O_WRONLY | O_CREAT, 0600);
  for (long round = 0;; round++) {
    sprintf(record, "%ld %13ld\n", index, round);
    CHECK(write(log, record, RECORD) == RECORD && fdatasync(log) == 0);
    CHECK(pwrite(table, record, RECORD, (round * THREADS + index) * RECORD) == RECORD);
    CHECK(fsync(table) == 0);
    int fd = open(temporary, O_WRONLY | O_CREAT | O_EXCL, 0600);
    CHECK(write(fd, record, RECORD) == RECORD && fsync(fd) == 0 && close(fd) == 0);
    CHECK(rename(temporary, name) == 0 && fsync(folder) == 0);
    CHECK(write(1, record, RECORD) == RECORD);
  }
}

int main(void) {
  pthread_t threads[THREADS];
  sigaction(SIGURG, &(struct sigaction){.sa_handler = ignore, .sa_flags = SA_RESTART}, NULL);
  for (long i = 0; i < THREADS; i++) pthread_create(&threads[i], NULL, write_forever, (void*)i);
  for (long i = 0;; i++) pthread_kill(threads[i % THREADS], SIGURG), usleep(100);
}
