// An output buffer for many small appends. It is faster than `std::string`, which writes a
// terminator after each append and calls memcpy even for a few bytes.
#pragma once
#include <cstdlib>
#include <cstring>
#include <memory>
#include <new>
#include <string_view>

#include "formats/words.hpp"

namespace harness {

// A growable byte buffer without a terminator.
class TextBuffer {
 public:
  static constexpr size_t BLOCK_BYTES = 16;  // short pieces are copied as one fixed-size block

  // `expected` is the estimated final size. Untouched pages cost no memory.
  explicit TextBuffer(size_t expected = 0) { grow(expected + BLOCK_BYTES); }

  std::string_view text() const { return {begin_.get(), size_}; }
  size_t size() const { return size_; }
  void truncate(size_t size) { size_ = size; }

  void add(char c) {
    *reserve(1) = c;
    size_++;
  }

  // Appends `piece`. `readable` is the number of bytes that may safely be read from its start,
  // which lets a short piece be copied as a whole block.
  void add(std::string_view piece, size_t readable = 0) {
    char* at = reserve(piece.size() + BLOCK_BYTES);
    if (piece.size() <= BLOCK_BYTES && readable >= BLOCK_BYTES)
      std::memcpy(at, piece.data(), BLOCK_BYTES);
    else if (piece.size() - 1 < 8)
      words::store(at, words::load_prefix(piece));
    else
      std::memcpy(at, piece.data(), piece.size());
    size_ += piece.size();
  }

 private:
  struct Free {
    void operator()(char* memory) const { std::free(memory); }
  };
  std::unique_ptr<char, Free> begin_;
  size_t size_ = 0, capacity_ = 0;

  // Makes room for `more` bytes, and returns the position at which to write them.
  char* reserve(size_t more) {
    if (capacity_ - size_ < more) grow(size_ + size_ / 2 + more);
    return begin_.get() + size_;
  }

  [[gnu::noinline]] void grow(size_t capacity) {
    void* moved = std::realloc(begin_.get(), capacity);
    if (!moved) throw std::bad_alloc();
    // The old block must not be freed here, because realloc has already freed or reused it.
    (void)begin_.release();
    begin_.reset(static_cast<char*>(moved));
    capacity_ = capacity;
  }
};

}  // namespace harness
