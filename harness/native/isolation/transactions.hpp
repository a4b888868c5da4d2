#pragma once

#include <nanobind/nanobind.h>

namespace harness {

void bind_transactions(nanobind::module_& m);

}  // namespace harness
