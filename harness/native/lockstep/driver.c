#include "driver.h"

#include "signals.h"
#include "sockets.h"

// The driver sends nothing between turns, so this buffer is empty whenever another process runs.
static char input[64 << 10];
static size_t input_begin, input_end;

// The driver has gone, so the run is over.
static _Noreturn void exit_without_driver(void) {
  for (;;) raw_syscall(SYS_exit_group, 1);
}

void receive_bytes(void* destination, size_t size) {
  for (size_t done = 0; done < size;) {
    if (input_begin == input_end) {
      long count = raw_syscall(SYS_read, DRIVER_FD, input, sizeof input);
      if (count == -1 && errno == EINTR) continue;
      if (count <= 0) exit_without_driver();
      input_begin = 0;
      input_end = count;
    }
    size_t part = smaller(size - done, input_end - input_begin);
    if (destination) memcpy((char*)destination + done, input + input_begin, part);
    input_begin += part;
    done += part;
  }
}

static void write_to_driver(const void* bytes, size_t size) {
  for (size_t done = 0; done < size;) {
    long count = raw_syscall(SYS_write, DRIVER_FD, (const char*)bytes + done, size - done);
    if (count == -1 && errno == EINTR) continue;
    if (count <= 0) exit_without_driver();
    done += count;
  }
}

static void flush_output(void) {
  write_to_driver(kernel->output, kernel->output_size);
  kernel->output_size = 0;
}

void send_bytes(const void* bytes, size_t size) {
  if (kernel->output_size + size > OUTPUT_BYTES) flush_output();
  if (size > OUTPUT_BYTES) {
    write_to_driver(bytes, size);
    return;
  }
  if (size) memcpy(kernel->output + kernel->output_size, bytes, size);
  kernel->output_size += size;
}

void send_message(struct Message message) { send_bytes(&message, sizeof message); }

void send_escape(const char* text, size_t size) {
  if (kernel) flush_output();
  write_to_driver(&(struct Message){ESCAPE, .size = size}, sizeof(struct Message));
  write_to_driver(text, size);
}

static struct Message receive_message(void) {
  struct Message message;
  receive_bytes(&message, sizeof message);
  return message;
}

struct Message receive_start(void) {
  struct Message message = receive_message();
  if (message.kind != START) escape("was not started by the simulator");
  return message;
}

void begin_turn(void) {
  struct Message message;
  while ((message = receive_message()).kind != RUN) {
    if (message.kind == SIGNAL && message.number == SIGCONT)
      kernel->resumptions++;
    else if (message.kind == SIGNAL)
      post_signal(&kernel->tasks[0], message.number);
    else if (message.kind == SHORTEN_READS)
      kernel->shortens_reads = true;
    else
      apply_socket_event(&message);
  }
  // The server is ahead of a slow clock, by the drift during the time that it was charged.
  if (message.run.monotonic_ns > kernel->now_ns) kernel->now_ns = message.run.monotonic_ns;
  kernel->wall_offset_ns = message.run.wall_ns - message.run.monotonic_ns;
  kernel->turn_began_ns = kernel->now_ns;
  kernel->longest_computation_ns = 0;
  kernel->cpu = message.run.cpu;
  kernel->needs_driver = false;
  FOR_EACH_SOCKET(each) each->sent_in_turn = 0;
}

void end_turn(int64_t deadline_ns, bool is_wall_clock_awaited) {
  report_unread_data();
  int64_t charged_ns = kernel->now_ns - kernel->turn_began_ns;
  send_message((struct Message){WAIT, is_wall_clock_awaited,
                                .wait = {deadline_ns, charged_ns, kernel->longest_computation_ns}});
  flush_output();
}

void end_last_turn(void) {
  send_message((struct Message){.kind = EXIT});
  flush_output();
}
