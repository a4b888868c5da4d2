#pragma once

#include "kernel.h"

// Takes this process out of the simulation. The caller must then end the process.
void leave_simulation(void);
