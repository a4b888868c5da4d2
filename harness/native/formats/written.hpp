// A long text that is written in many small pieces. `std::string` would end it with a zero after
// each, and call memcpy for a few characters.
#pragma once
#include <cstdlib>
#include <cstring>
#include <memory>
#include <new>
#include <string_view>

namespace harness {

class Written {
 public:
  static constexpr size_t SHORT = 16;  // characters that are copied at once

  // `expected`: its length. Pages that are not used cost nothing.
  explicit Written(size_t expected = 0) { grow(expected + SHORT); }

  std::string_view text() const { return {begin_.get(), size_}; }
  size_t size() const { return size_; }
  void cut(size_t size) { size_ = size; }

  void add(char c) {
    *room(1) = c;
    size_++;
  }

  // `readable`: so many characters may be read from the beginning of the piece on.
  void add(std::string_view piece, size_t readable = 0) {
    char* at = room(piece.size() + SHORT);
    if (piece.size() <= SHORT && readable >= SHORT)
      std::memcpy(at, piece.data(), SHORT);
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

  char* room(size_t more) {
    if (capacity_ - size_ < more) grow(size_ + size_ / 2 + more);
    return begin_.get() + size_;
  }

  [[gnu::noinline]] void grow(size_t capacity) {
    void* moved = std::realloc(begin_.get(), capacity);
    if (!moved) throw std::bad_alloc();
    (void)begin_.release();
    begin_.reset(static_cast<char*>(moved));
    capacity_ = capacity;
  }
};

}  // namespace harness
