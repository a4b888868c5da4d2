// Python bindings of the simulator.
#pragma once

#include <nanobind/nanobind.h>

namespace harness {

void bind_simulation(nanobind::module_& m);

}  // namespace harness
