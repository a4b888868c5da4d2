// Defines replacements for functions of the C library.
#pragma once

#include <dlfcn.h>

#include "state.h"

#pragma weak dlsym   // a program may lack it with glibc before 2.34
#pragma weak dlvsym  // musl lacks it

// Returns the C library's original function.
static inline void* find_original(const char* name) {
  if (!dlsym) exit_with_error("find", "dlsym, preload libdl.so.2 with it");
  return dlsym(RTLD_NEXT, name);
}

// Like `find_original`, for a function that glibc changed in `version`. Before 2.36, dlsym returns
// the obsolete function.
static inline void* find_original_since(const char* name, const char* version) {
  void* found = NULL;
#ifdef __GLIBC__
  if (version && dlvsym) found = dlvsym(RTLD_NEXT, name, version);
#endif
  (void)version;
  return found ? found : find_original(name);
}

// Defines `our_<name>` and exports it as the C library function `name`. The separate C identifier
// avoids conflicts with how the headers declare that name.
#define INTERCEPT(type, name, ...)                                                    \
  __attribute__((visibility("default"))) type our_##name(__VA_ARGS__) __asm__(#name); \
  type our_##name(__VA_ARGS__)
// Declares `our_<name>`, a replacement for a C library function that another file defines.
#define DECLARE_INTERCEPTOR(type, name, ...) type our_##name(__VA_ARGS__) __asm__(#name)
// Exports this library's replacement for the C library function `name` under the symbol `other` as
// well.
#define INTERCEPT_ALIAS(other, name)                                                               \
  __attribute__((visibility("default"), alias(#name))) __typeof__(our_##name) our_##other __asm__( \
      #other)

// An entry in the list of all original functions, which the linker collects; see `load_originals`.
struct Original {
  const char *name, *version;
  void* _Atomic* function;
} __attribute__((aligned(32)));

// Makes the static variable `pointer` point to an original function. `version` may be NULL.
#define LOAD_FUNCTION(pointer, name, version)                                                  \
  static struct Original pointer##_entry                                                       \
      __attribute__((used, section("originals"))) = {name, version, (void* _Atomic*)&pointer}; \
  if (!pointer) pointer = find_original_since(name, version)

// Inside a function defined with INTERCEPT, declares `real` as the C library's original function.
#define LOAD_ORIGINAL_SINCE(name, version)     \
  static __typeof__(our_##name)* _Atomic real; \
  LOAD_FUNCTION(real, #name, version)
#define LOAD_ORIGINAL(name) LOAD_ORIGINAL_SINCE(name, NULL)
