// Python bindings of links with faults and of what records them.
#pragma once

#include <nanobind/nanobind.h>

void bind_links(nanobind::module_& m);
