// Python bindings of the history file readers.
#pragma once

#include <nanobind/nanobind.h>

#include "formats/edn.hpp"

namespace harness {

// Wraps a Python function such as `harness.formats.jepsen.translate_edn_operation`.
EdnToJson::Fallback edn_fallback(nanobind::object translate);

void bind_formats(nanobind::module_& m);
void bind_records(nanobind::module_& m);

}  // namespace harness
