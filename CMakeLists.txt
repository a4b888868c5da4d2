cmake_minimum_required(VERSION 3.15...3.30)
project(consistency_harness LANGUAGES NONE)
if(WIN32)
  message(FATAL_ERROR "harness does not run on native Windows: run `wsl --install`, and install "
    "harness inside WSL 2, as on Linux")
endif()
include(CheckLanguage)
check_language(CXX)
if(NOT CMAKE_CXX_COMPILER)
  message(FATAL_ERROR "harness is built from its sources, which needs a C++20 compiler: install one "
    "(apt install g++, dnf install gcc-c++, xcode-select --install), or install a wheel")
endif()
enable_language(CXX)
option(HARNESS_STRICT "Treat warnings as errors, as CI does" OFF)
set(CMAKE_CXX_STANDARD 20)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
# Every installation from source waits for the compiler. With GCC, -O1 and these passes compile much
# faster than -O2 or -O3, and parts of the core run about a tenth slower. Published wheels keep
# -O3, because their users compile nothing. Flags that the user has set are kept too.
if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU" AND NOT DEFINED ENV{CIBUILDWHEEL}
    AND CMAKE_CXX_FLAGS_RELEASE STREQUAL "-O3 -DNDEBUG")
  string(JOIN " " CMAKE_CXX_FLAGS_RELEASE -DNDEBUG -O1
    # With comdat-sharing-probability, GCC usually inlines `push_back` but not its reallocation.
    -finline-functions -finline-small-functions --param=comdat-sharing-probability=100
    -fcaller-saves -fipa-ra -foptimize-sibling-calls -fno-plt
    -fstrict-aliasing -ftree-pre -fexpensive-optimizations -fpeephole2 -foptimize-strlen
    -ftree-loop-vectorize -ftree-loop-distribute-patterns
    -freorder-blocks-algorithm=stc -falign-functions -falign-jumps -falign-loops
    # GCC then collects its garbage less often, which does not change the generated code.
    --param=ggc-min-heapsize=786432)
endif()
find_package(Python 3.14 COMPONENTS Interpreter Development.Module REQUIRED)
find_package(nanobind CONFIG REQUIRED)
nanobind_add_module(_core NB_STATIC NOMINSIZE
  harness/native/formats/bindings.cpp
  harness/native/formats/records.cpp
  harness/native/proxy/bindings.cpp
  harness/native/resp/fast_path.cpp
  harness/native/simulation/simulation.cpp
  harness/native/module.cpp
  harness/native/log/bindings.cpp
  harness/native/isolation/bindings.cpp)
target_include_directories(_core PRIVATE harness/native)
# Unity builds parse the headers and instantiate the templates once for several files. The core has
# two units of similar cost, the checkers and the rest, so that two cores finish together.
set_target_properties(_core PROPERTIES UNITY_BUILD ON UNITY_BUILD_BATCH_SIZE 5
  VISIBILITY_INLINES_HIDDEN ON)
if(TARGET nanobind-static)
  set_target_properties(nanobind-static PROPERTIES UNITY_BUILD ON UNITY_BUILD_BATCH_SIZE 0
    CXX_STANDARD 17)  # the standard headers of C++17 are smaller
endif()
if(HARNESS_STRICT)
  # -Wrestrict: GCC 12 reports string concatenations that are correct (its bug 105651).
  target_compile_options(_core PRIVATE -Wall -Wextra -Werror
    $<$<CXX_COMPILER_ID:GNU>:-Wno-restrict>)
endif()
install(TARGETS _core LIBRARY DESTINATION harness/native)
# Messages cite the pages of the manual (harness/manual.py), and reports quote them.
install(DIRECTORY docs/ DESTINATION harness/docs FILES_MATCHING
  PATTERN "*.md" PATTERN "*.svg" PATTERN "*.json" PATTERN "_*" EXCLUDE)

# Disks and clocks of real processes: harness/native/preload/start.c. It names no C library and no
# version of one, so that glibc and musl load the same file.
if(CMAKE_SYSTEM_NAME STREQUAL "Linux" AND CMAKE_SIZEOF_VOID_P EQUAL 8)
  enable_language(C)
  set(DISK_SOURCES state.c paths.c journal.c contents.c mappings.c directories.c syncs.c operations.c
    shortages.c appends.c)
  list(TRANSFORM DISK_SOURCES PREPEND harness/native/preload/)
  add_library(harness-preload MODULE harness/native/preload/start.c harness/native/preload/clocks.c
    harness/native/preload/files.c harness/native/preload/names.c ${DISK_SOURCES}
    harness/native/preload/descriptors.c harness/native/preload/streams.c
    harness/native/preload/direct.c harness/native/preload/processes.c
    harness/native/preload/signals.c harness/native/preload/waits.c
    harness/native/preload/timed_calls.c harness/native/preload/conditions.c
    harness/native/preload/timers.c harness/native/preload/time_syscalls.c)
  target_compile_options(harness-preload PRIVATE -std=gnu11 -fvisibility=hidden -fno-stack-protector
    -D_GNU_SOURCE -U_FORTIFY_SOURCE -fno-builtin)
  target_link_options(harness-preload PRIVATE -nostdlib -Wl,-Bsymbolic-functions)
  if(CMAKE_SYSTEM_PROCESSOR STREQUAL "aarch64")
    target_compile_options(harness-preload PRIVATE -mno-outline-atomics)
  endif()
  if(HARNESS_STRICT)
    target_compile_options(harness-preload PRIVATE -Wall -Wextra -Werror)
  endif()
  install(TARGETS harness-preload LIBRARY DESTINATION harness/native)

  # Disks of static and Go binaries: harness/native/preload/supervisor.c.
  if(CMAKE_SYSTEM_PROCESSOR MATCHES "^(x86_64|aarch64)$")
    add_executable(harness-supervisor harness/native/preload/supervisor.c
      harness/native/preload/supervisor_calls.c harness/native/preload/supervisor_pending.c
      harness/native/preload/supervisor_signals.c harness/native/preload/supervisor_thread.c
      ${DISK_SOURCES})
    target_compile_options(harness-supervisor PRIVATE -std=gnu11 -D_GNU_SOURCE)
    # The image of a static server may have no C library, so link statically if libc.a is installed.
    include(CheckCSourceCompiles)
    set(CMAKE_REQUIRED_LINK_OPTIONS -static)
    check_c_source_compiles("int main(void) { return 0; }" HARNESS_STATIC_LIBC)
    unset(CMAKE_REQUIRED_LINK_OPTIONS)
    if(HARNESS_STATIC_LIBC)
      target_link_options(harness-supervisor PRIVATE -static)
    endif()
    if(HARNESS_STRICT)
      target_compile_options(harness-supervisor PRIVATE -Wall -Wextra -Werror)
    endif()
    install(TARGETS harness-supervisor RUNTIME DESTINATION harness/native)
  endif()
endif()

# Real servers in the simulator: harness/native/lockstep/kernel.c. Its traps are specific to x86-64,
# and it replaces functions of glibc. On other platforms, the harness refuses such runs.
if(CMAKE_SYSTEM_NAME STREQUAL "Linux" AND CMAKE_SYSTEM_PROCESSOR STREQUAL "x86_64"
    AND CMAKE_SIZEOF_VOID_P EQUAL 8)
  include(CheckSymbolExists)
  check_symbol_exists(__GLIBC__ "features.h" HARNESS_GLIBC)
endif()
if(HARNESS_GLIBC)
  file(GLOB LOCKSTEP_SOURCES harness/native/lockstep/*.c)
  add_library(harness-lockstep MODULE ${LOCKSTEP_SOURCES})
  target_compile_options(harness-lockstep PRIVATE -std=gnu11 -fvisibility=hidden -D_GNU_SOURCE
    -U_FORTIFY_SOURCE)
  # With lazy binding, the loader would run inside signal handlers and in a new fork child.
  target_link_options(harness-lockstep PRIVATE -pthread -Wl,-z,now)
  target_link_libraries(harness-lockstep PRIVATE ${CMAKE_DL_LIBS})
  if(HARNESS_STRICT)
    target_compile_options(harness-lockstep PRIVATE -Wall -Wextra -Werror)
  endif()
  install(TARGETS harness-lockstep LIBRARY DESTINATION harness/native)
endif()
