// Python bindings of the isolation checker.
#pragma once

#include <nanobind/nanobind.h>

namespace harness {

void bind_isolation(nanobind::module_& m);

}  // namespace harness
