#pragma once

#include <nanobind/nanobind.h>

namespace harness {

void bind_scanned(nanobind::module_& m);

}  // namespace harness
