#pragma once

#include "kernel.h"

#define MEMORY_BYTES (8L << 30)

void fill_with_random_bytes(void* destination, size_t size);
