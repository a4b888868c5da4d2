// Exchanges messages with the driver.
#pragma once

#include "kernel.h"

struct Message receive_start(void);
// Waits for the driver's next turn, and applies its events.
void begin_turn(void);
// Tells the driver that the server has nothing to do before `deadline_ns`, unless an event arrives.
// If a task waits for the wall clock, a jump of that clock is such an event.
void end_turn(int64_t deadline_ns, bool is_wall_clock_awaited);
void end_last_turn(void);
void send_message(struct Message message);
// Sends the bytes that follow a DATA message.
void send_bytes(const void* bytes, size_t size);
void send_escape(const char* text, size_t size);
// Receives the bytes that follow a DATA message; discards them if `destination` is NULL.
void receive_bytes(void* destination, size_t size);
