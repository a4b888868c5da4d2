// Python bindings of the fault proxy's data path and its recorder.
#pragma once

#include <nanobind/nanobind.h>

void bind_proxy(nanobind::module_& m);
